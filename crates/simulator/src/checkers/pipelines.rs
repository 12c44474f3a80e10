//! A pipeline takes effect in order. Once one of its writes is visible, so are its earlier writes, and no
//! write takes effect after a command that was rejected. Each read sees the pipeline's earlier writes and
//! none of its later writes, and the reads take effect in their own order.

use super::Violation;
use crate::history::History;
use crate::history::pipelines::Observation;

/// Checks the order of every pipeline.
pub fn check(history: &History) -> Vec<Violation> {
    let sent = &history.pipelines.sent;
    let mut by_pipeline = vec![Vec::new(); sent.len()];
    for observation in &history.pipelines.observations {
        by_pipeline[observation.write.0].push(*observation);
    }
    let mut violations = Vec::new();
    for (pipeline, observations) in sent.iter().zip(&by_pipeline) {
        let narrowed = observations.iter().map(|seen| narrow(*seen, &by_pipeline[seen.read.0]));
        let (present, absent): (Vec<_>, Vec<_>) = narrowed.partition(|seen| seen.is_present);
        let text = present.iter().find_map(|found| {
            if let Some(rejected) = pipeline.rejected.iter().find(|position| **position <= found.write.1) {
                return Some(format!("{found:?}, although command {rejected} of its pipeline was rejected"));
            }
            let is_behind = |missed: &Observation| missed.read.0 == found.read.0 && missed.read > found.read;
            let is_later = |missed: &&Observation| {
                missed.write <= found.write && (missed.called > found.returned || is_behind(missed))
            };
            absent.iter().find(is_later).map(|missed| format!("{found:?}, and later {missed:?}"))
        });
        violations.extend(text.map(|text| Violation::new("pipelines", text)));
    }
    violations
}

/// Narrows the time window of a read, by the observations of the writes in the read's own pipeline. The read
/// took effect after any time at which an earlier, acknowledged write was absent, and before any time at
/// which a later write was present.
fn narrow(mut read: Observation, of_own_writes: &[Observation]) -> Observation {
    // A write whose outcome is unknown may never take effect, although a read behind it was answered.
    let is_acknowledged = |write| of_own_writes.iter().any(|seen| seen.read == write);
    for seen in of_own_writes {
        if seen.is_present && seen.write > read.read {
            read.returned = read.returned.min(seen.returned);
        } else if !seen.is_present && seen.write < read.read && is_acknowledged(seen.write) {
            read.called = read.called.max(seen.called);
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::History;
    use crate::history::pipelines::{CommandId, Observation, Pipeline, Pipelines};

    /// A read that is alone in its pipeline.
    const ALONE: CommandId = (2, 0);

    fn violations(first: Pipeline, seen: &[(CommandId, bool, CommandId, u64, u64)]) -> usize {
        let observation = |&(write, is_present, read, called, returned)| Observation {
            write,
            is_present,
            read,
            called,
            returned,
        };
        let sent = vec![first, Pipeline::default(), Pipeline::default()];
        let pipelines = Pipelines { sent, observations: seen.iter().map(observation).collect() };
        check(&History { pipelines, ..History::default() }).len()
    }

    #[test]
    fn earlier_write_must_be_visible_once_a_later_one_is() {
        let with_miss = |write, at| [((0, 1), true, ALONE, 1, 5), (write, false, ALONE, at, 9)];
        assert_eq!(violations(Pipeline::default(), &with_miss((0, 0), 6)), 1);
        assert_eq!(violations(Pipeline::default(), &with_miss((0, 0), 4)), 0);
        assert_eq!(violations(Pipeline::default(), &with_miss((0, 2), 6)), 0);
    }

    #[test]
    fn reads_of_a_pipeline_must_take_effect_in_order() {
        let with_miss = |position| [((0, 1), true, (1, 1), 1, 5), ((0, 0), false, (1, position), 1, 5)];
        assert_eq!(violations(Pipeline::default(), &with_miss(2)), 1);
        assert_eq!(violations(Pipeline::default(), &with_miss(0)), 0);
    }

    #[test]
    fn write_behind_a_rejected_command_must_not_take_effect() {
        let failed = Pipeline { rejected: vec![1], ..Pipeline::default() };
        assert_eq!(violations(failed.clone(), &[((0, 0), true, ALONE, 1, 2)]), 0);
        assert_eq!(violations(failed, &[((0, 2), true, ALONE, 1, 2)]), 1);
    }

    #[test]
    fn read_must_not_precede_an_earlier_write_of_its_pipeline() {
        let seen = [
            ((0, 0), true, ALONE, 1, 2),
            ((0, 0), false, (1, 1), 0, 9),
            ((1, 0), false, ALONE, 3, 4),
            ((1, 0), true, (1, 0), 0, 9),
        ];
        assert_eq!(violations(Pipeline::default(), &seen[..3]), 0);
        assert_eq!(violations(Pipeline::default(), &seen), 1);
    }

    #[test]
    fn read_must_not_follow_a_later_write_of_its_pipeline() {
        let seen = [((0, 0), false, ALONE, 3, 4), ((0, 0), true, (1, 0), 0, 9), ((1, 1), true, ALONE, 1, 2)];
        assert_eq!(violations(Pipeline::default(), &seen[..2]), 0);
        assert_eq!(violations(Pipeline::default(), &seen), 1);
    }
}
