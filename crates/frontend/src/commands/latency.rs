//! The LATENCY command. It covers this node only.

use super::{CommandResult, lossy};
use crate::diagnostics::Diagnostics;
use crate::diagnostics::command_stats::Spikes;
use base::Duration;
use command::{CommandId, Spec, id};
use env::request::ConnectionId;
use std::fmt::Write;

/// The bar heights of LATENCY GRAPH, lowest first.
const BARS: [char; 4] = ['_', 'o', 'O', '#'];

impl Diagnostics<'_> {
    pub(super) fn latency_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.short_name(), &args[2..]) {
            ("latest", _) => {
                let latest = self.connections.stats().spikes().iter().filter_map(|(name, spikes)| {
                    spikes.samples.back().map(|(at_s, ms)| (*name, [*at_s, *ms, spikes.max_ms]))
                });
                let latest: Vec<(&str, [u64; 3])> = latest.collect();
                self.reply(connection).with(|reply| {
                    reply.array(latest.len());
                    for (name, numbers) in latest {
                        reply.array(4);
                        reply.text(name);
                        numbers.into_iter().for_each(|number| reply.count(number));
                    }
                });
            }
            ("history", [event]) => {
                let samples =
                    self.spikes_of(event).map(|(_, spikes)| spikes.samples.clone()).unwrap_or_default();
                self.reply(connection).with(|reply| {
                    reply.array(samples.len());
                    for (at_s, ms) in samples {
                        reply.array(2);
                        reply.count(at_s);
                        reply.count(ms);
                    }
                });
            }
            ("reset", events) => {
                let count = self.connections.stats_mut().clear_spikes(events);
                self.reply(connection).with(|reply| reply.count(count as u64));
            }
            ("graph", [event]) => {
                let now_s = self.env.wall().0 / 1000;
                let graph = self.spikes_of(event).map(|(name, spikes)| graph(name, spikes, now_s));
                let graph =
                    graph.ok_or_else(|| format!("ERR No samples available for event '{}'", lossy(event)))?;
                self.reply(connection).verbatim(&graph);
            }
            ("doctor", _) => {
                let advice = self.latency_advice();
                self.reply(connection).verbatim(&advice);
            }
            ("histogram", names) => self.histograms(connection, names),
            ("help", _) => return self.reply(connection).help("latency"),
            _ => return Err(command::Error::Arity(spec.name).text().into_owned().into()),
        }
        Ok(())
    }

    fn spikes_of(&self, event: &[u8]) -> Option<(&'static str, &Spikes)> {
        let mut all = self.connections.stats().spikes().iter();
        all.find(|(name, _)| event.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(name, spikes)| (*name, spikes))
    }

    /// LATENCY HISTOGRAM of the named commands, or of all. Commands that were never called are omitted.
    fn histograms(&mut self, connection: ConnectionId, names: &[&[u8]]) {
        let stats = self.connections.stats();
        let mut wanted: Vec<CommandId> = Vec::new();
        for name in names {
            let Some(spec) = command::table::lookup_full(name) else { continue };
            wanted.push(spec.id);
            wanted.extend(spec.subcommands.iter().map(|child| child.id));
        }
        let found: Vec<_> = stats
            .all()
            .into_iter()
            .filter(|(spec, calls)| calls.calls() > 0 && spec.id != id::SIHAI_GATHER)
            .filter(|(spec, _)| names.is_empty() || wanted.contains(&spec.id))
            .map(|(spec, calls)| (spec.name, calls.calls(), calls.histogram()))
            .collect();
        self.reply(connection).with(|reply| {
            reply.map(found.len());
            for (name, calls, histogram) in found {
                reply.text(name);
                reply.map(2);
                reply.text("calls");
                reply.count(calls);
                reply.text("histogram_usec");
                reply.map(histogram.len());
                for (most, count) in histogram {
                    reply.count(most);
                    reply.count(count);
                }
            }
        });
    }

    fn latency_advice(&self) -> String {
        let stats = self.connections.stats();
        if stats.threshold() == Duration::ZERO {
            return "Latency monitoring is disabled. Set a threshold in milliseconds with CONFIG SET \
                    latency-monitor-threshold.\n"
                .to_string();
        }
        let mut text = String::new();
        for (name, spikes) in stats.spikes() {
            let count = spikes.samples.len() as u64;
            let sum: u64 = spikes.samples.iter().map(|(_, ms)| ms).sum();
            // Writing to a String can't fail.
            let _ = writeln!(
                text,
                "{name}: {count} latency spikes (average {} ms, worst all time event {} ms).",
                sum / count.max(1),
                spikes.max_ms
            );
            text.push_str(match *name {
                "aof-fsync-always" => {
                    "  Disk writes are slow. Check for other load on the disk, or use a faster one: nothing is acknowledged before \
                     a majority of the nodes has it on disk.\n"
                }
                _ => {
                    "  Latency counts from a command's arrival to its reply. SLOWLOG GET lists the slow commands; check \
                     aof-fsync-always and the links between the nodes for the cause.\n"
                }
            });
        }
        if text.is_empty() {
            text.push_str("No latency spike was seen since the start, or since LATENCY RESET.\n");
        }
        text
    }
}

/// Draws the samples as bars, scaled between the lowest and the highest.
fn graph(name: &str, spikes: &Spikes, now_s: u64) -> String {
    let times = || spikes.samples.iter().map(|(_, ms)| *ms);
    let (low, high) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
    let bars: String = times()
        .map(|ms| BARS[((ms - low) * (BARS.len() as u64 - 1)).checked_div(high - low).unwrap_or(0) as usize])
        .collect();
    let age = |sample: Option<&(u64, u64)>| sample.map_or(0, |(at_s, _)| now_s.saturating_sub(*at_s));
    format!(
        "{name} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n{bars}\n\nThe first was {} s ago, the last {} s.\n",
        spikes.max_ms,
        "-".repeat(80),
        age(spikes.samples.front()),
        age(spikes.samples.back()),
    )
}
