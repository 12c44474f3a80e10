//! Turns a blocking write, such as BLPOP, into attempts that don't wait.
//!
//! A pop that waited on the node would take an element even if the page had gone offline or been closed in
//! the meantime, and nobody would see that element. So each request of the page makes one attempt, and
//! nothing waits on the node between two requests.

use command::Spec;
use command::blocking::timeout_ms;
use std::time::Duration;
use tokio::time::Instant;

/// One millisecond, in both units that commands use for their timeouts.
const SHORTEST_TIMEOUTS: [&[u8]; 2] = [b"0.001", b"1"];

/// A blocking write that is repeated until it returns data or times out.
pub(super) struct Attempts {
    /// The command, with the shortest timeout in place of the user's.
    pub(super) args: Vec<Vec<u8>>,
    /// The end of the user's timeout, or `None` if the command waits forever.
    deadline: Option<Instant>,
}

impl Attempts {
    /// The attempts that stand for a command, if it is a write that may wait.
    pub(super) fn of(spec: &Spec, args: &[&[u8]]) -> Option<Self> {
        let wanted_ms =
            timeout_ms(spec, args).filter(|wanted_ms| spec.is_write() && *wanted_ms != Some(1))?;
        let deadline = wanted_ms.and_then(|millis| Instant::now().checked_add(Duration::from_millis(millis)));
        // To find the timeout, replace each argument in turn until the command's parser reads one
        // millisecond.
        let mut changed = args.to_vec();
        for position in 1..args.len() {
            for shortest in SHORTEST_TIMEOUTS {
                changed[position] = shortest;
                if timeout_ms(spec, &changed) == Some(Some(1)) {
                    return Some(Self { args: changed.into_iter().map(<[u8]>::to_vec).collect(), deadline });
                }
            }
            changed[position] = args[position];
        }
        None
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(line: &str) -> Option<String> {
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let attempts = Attempts::of(command::resolve(&args).expect("the command exists"), &args)?;
        Some(String::from_utf8_lossy(&attempts.args.join(&b' ')).into_owned())
    }

    #[test]
    fn only_the_timeout_of_a_blocking_write_is_replaced() {
        for (line, wanted) in [
            ("BLPOP 0 5 0", "BLPOP 0 5 0.001"),
            ("BLMOVE a b LEFT RIGHT 2.5", "BLMOVE a b LEFT RIGHT 0.001"),
            ("BZMPOP 0 1 a MIN COUNT 3", "BZMPOP 0.001 1 a MIN COUNT 3"),
            (
                "XREADGROUP GROUP block c COUNT 2 BLOCK 0 STREAMS s >",
                "XREADGROUP GROUP block c COUNT 2 BLOCK 1 STREAMS s >",
            ),
        ] {
            assert_eq!(attempt(line).as_deref(), Some(wanted));
        }
        for line in ["LPOP a", "BLPOP a soon", "BLPOP a 0.001", "XREAD BLOCK 0 STREAMS s $"] {
            assert_eq!(attempt(line), None, "{line}");
        }
    }
}
