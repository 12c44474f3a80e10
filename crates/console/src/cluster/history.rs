//! The last hour of all nodes: fetched incrementally, and summed into one time series.

use super::model::Cluster;
use super::observer::Observer;
use crate::error::Error;
use crate::viewer::Viewer;
use base::OrdMap;
use status::gather::{Event, History, SAMPLE_INTERVAL_MS, SAMPLES_MAX, SLOT_RANGES, Sample};

/// The number of points on a chart.
pub(super) const POINTS: usize = 60;
/// The time per point for charts of five minutes, a quarter of an hour and an hour. The shortest step that
/// shows all samples is used, so that a new cluster's charts aren't empty.
const STEPS_MS: [u64; 3] = [5_000, 15_000, 60_000];
const HOUR_MS: u64 = SAMPLE_INTERVAL_MS * SAMPLES_MAX as u64;
/// How many events of one node are kept.
const EVENTS_MAX: usize = 2_000;

/// The samples and events of each node. An open page keeps them across that node's restart.
#[derive(Default)]
pub(super) struct Histories(OrdMap<u32, NodeHistory>);

#[derive(Default)]
struct NodeHistory {
    samples: OrdMap<u64, Sample>,
    events: Vec<Event>,
    /// All samples and events before this time, on the node's clock, have been fetched.
    complete_ms: u64,
}

/// The cluster's measurements over time.
#[derive(Default)]
pub(super) struct Series {
    /// The end of the last point, in Unix milliseconds.
    pub(super) end_ms: u64,
    pub(super) step_ms: u64,
    /// [`POINTS`] points, oldest first; `None` where no node has a sample.
    pub(super) points: Vec<Option<Point>>,
}

/// The samples of all nodes during one step.
#[derive(Clone, Default)]
pub(super) struct Point {
    /// The time that the samples cover.
    pub(super) seconds: f64,
    pub(super) commands: u64,
    pub(super) errors: u64,
    pub(super) elections: u64,
    pub(super) latency: Histogram,
    pub(super) fsync: Histogram,
    /// The memory of the node that uses most. A sum would count the engines of one process several times.
    pub(super) memory_bytes: u64,
    pub(super) log_bytes: u64,
    /// The free disk space of the node that has least.
    pub(super) disk_free_bytes: Option<u64>,
    pub(super) slots: Vec<u64>,
}

/// A histogram of durations: the count of each bucket, by its upper bound in microseconds.
#[derive(Clone, Default)]
pub(super) struct Histogram(OrdMap<u64, u64>);

impl Histories {
    pub(super) async fn update(
        &mut self,
        observer: &mut Observer,
        viewer: &Viewer,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let complete = |node| self.0.get(&node).map_or(0, |history| history.complete_ms);
        let since = cluster.fresh().map(|report| complete(report.node)).min().unwrap_or(0);
        for answer in observer.gather::<History>(viewer, &["HISTORY", &since.to_string()]).await?.reports {
            if let Some(report) = cluster.fresh().find(|report| report.node == answer.node) {
                self.0.entry(answer.node).or_default().merge(answer.report, report.wall_ms);
            }
        }
        Ok(())
    }

    /// All events, each with the node that saw it.
    pub(super) fn events(&self) -> Vec<(u32, &Event)> {
        self.0.iter().flat_map(|(node, history)| history.events.iter().map(|event| (*node, event))).collect()
    }

    pub(super) fn series(&self) -> Series {
        let samples = || self.0.values().flat_map(|history| history.samples.values());
        let Some(end_ms) = samples().map(|sample| sample.at_ms).max() else { return Series::default() };
        let start_ms = samples().map(|sample| sample.at_ms).min().unwrap_or(end_ms);
        let step_ms = STEPS_MS.into_iter().find(|step| end_ms - start_ms < step * POINTS as u64);
        let step_ms = step_ms.unwrap_or(HOUR_MS / POINTS as u64);
        // Aligned steps keep a chart's shape while it scrolls.
        let end_ms = end_ms.next_multiple_of(step_ms);
        let mut steps = vec![Vec::new(); POINTS];
        for sample in samples() {
            if let Some(index) = (POINTS - 1).checked_sub(((end_ms - sample.at_ms) / step_ms) as usize) {
                steps[index].push(sample);
            }
        }
        let points = steps.iter().map(|samples| (!samples.is_empty()).then(|| Point::of(samples))).collect();
        Series { end_ms, step_ms, points }
    }
}

impl NodeHistory {
    fn merge(&mut self, history: History, now_ms: u64) {
        self.samples.extend(history.samples.into_iter().map(|sample| (sample.at_ms, sample)));
        self.samples.retain(|at_ms, _| at_ms.abs_diff(now_ms) < HOUR_MS);
        let (first_ms, known) = (history.events.first().map(|event| event.at_ms), &mut self.events);
        known.retain(|event| Some(event.at_ms) < first_ms || !history.events.contains(event));
        known.extend(history.events);
        known.drain(..known.len().saturating_sub(EVENTS_MAX));
        // A sample is published shortly after its timestamp, so the last interval may be incomplete.
        self.complete_ms = now_ms.saturating_sub(SAMPLE_INTERVAL_MS);
    }
}

impl Point {
    fn of(samples: &[&Sample]) -> Self {
        let mut times: Vec<u64> = samples.iter().map(|sample| sample.at_ms).collect();
        times.sort_unstable();
        times.dedup();
        let seconds = (times.len() as u64 * SAMPLE_INTERVAL_MS) as f64 / 1000.0;
        let mut point = Self { seconds, slots: vec![0; SLOT_RANGES], ..Self::default() };
        for sample in samples {
            point.commands += sample.commands;
            point.errors += sample.errors;
            point.elections += sample.elections;
            point.latency.add(&sample.latency);
            point.fsync.add(&sample.fsync);
            point.memory_bytes = point.memory_bytes.max(sample.memory_bytes);
            point.log_bytes = point.log_bytes.max(sample.log_bytes);
            point.slots.iter_mut().zip(&sample.slots).for_each(|(sum, count)| *sum += count);
        }
        point.disk_free_bytes = samples.iter().map(|sample| sample.disk_free_bytes).min();
        point
    }
}

impl Histogram {
    fn add(&mut self, buckets: &[(u64, u64)]) {
        buckets.iter().for_each(|(bound, count)| *self.0.entry(*bound).or_default() += count);
    }

    /// A quantile in microseconds, interpolated within its bucket as Prometheus does.
    pub(super) fn quantile(&self, fraction: f64) -> Option<f64> {
        let mut rank = fraction * self.0.values().sum::<u64>() as f64;
        self.0.iter().find_map(|(bound, count)| {
            let (bound, count) = (*bound as f64, *count as f64);
            rank -= count;
            (rank <= 0.0 && count > 0.0).then(|| bound + bound / 2.0 * rank / count)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use status::gather::EventKind;

    fn history(times_ms: impl IntoIterator<Item = u64>) -> History {
        let samples = times_ms.into_iter().map(|at_ms| Sample { at_ms, commands: 50, ..Sample::default() });
        History { samples: samples.collect(), events: vec![Event { at_ms: 1, kind: EventKind::Started }] }
    }

    #[test]
    fn nodes_are_summed_and_overlapping_reports_count_once() {
        let mut all = Histories::default();
        for (node, times_ms) in [(1, [5_000, 10_000]), (1, [10_000, 15_000]), (2, [10_000, 15_000])] {
            all.0.entry(node).or_default().merge(history(times_ms), 16_000);
        }
        let commands: Vec<u64> = all.series().points.iter().flatten().map(|point| point.commands).collect();
        assert_eq!(commands, [50, 100, 100]);
        assert_eq!(all.events().len(), 2);
    }

    #[test]
    fn a_step_that_has_just_begun_has_the_same_rate() {
        let mut all = Histories::default();
        all.0.entry(1).or_default().merge(history((1..=721).map(|nth| nth * 5_000)), 3_606_000);
        let series = all.series();
        assert_eq!((series.step_ms, series.points.iter().flatten().count()), (60_000, POINTS));
        assert!(series.points.iter().flatten().all(|point| point.commands as f64 / point.seconds == 10.0));
    }

    #[test]
    fn quantiles_are_interpolated() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), None);
        histogram.add(&[(128, 50), (1024, 50)]);
        assert_eq!(
            [0.25, 0.5, 1.0].map(|at| histogram.quantile(at)),
            [Some(96.0), Some(128.0), Some(1024.0)]
        );
    }
}
