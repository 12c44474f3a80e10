//! A bounded step of SCAN, HSCAN, SSCAN or ZSCAN.

use crate::error::Error;
use crate::session::{Command, Reply, Session, command};
use resp::Frame;

/// The most calls in one step.
const CALLS_MAX: usize = 32;
/// The largest COUNT. The node serves nobody else during a call.
const COUNT_MAX: usize = 2000;

/// A scan's command, without its cursor and COUNT.
pub(super) struct Scan {
    /// The words before the cursor.
    pub(super) head: Command,
    /// The words after the cursor and COUNT.
    pub(super) options: Command,
    /// The first COUNT, which is also about the most matches that one call should return.
    pub(super) count: usize,
}

/// The result of a step.
pub(super) struct Step {
    pub(super) matches: Vec<Frame>,
    /// The cursor to go on from; 0 at the end.
    pub(super) cursor: u64,
    /// The sum of the COUNTs, which is about the number of names examined.
    pub(super) examined: u64,
}

impl Scan {
    /// Scans from `cursor` until `wanted` matches are found, the scan ends, or `CALLS_MAX` calls were made.
    pub(super) async fn step(
        &self,
        session: &mut Session<'_>,
        cursor: u64,
        wanted: usize,
    ) -> Result<Step, Error> {
        let mut step = Step { matches: Vec::new(), cursor, examined: 0 };
        let mut count = self.count;
        for _ in 0..CALLS_MAX {
            let position = command![step.cursor.to_string(), "COUNT", count.to_string()];
            let reply = session.call([&self.head[..], &position, &self.options].concat()).await?;
            let [cursor, matches] = reply.items() else {
                return Err(Error::Malformed("a scan's reply has no cursor".into()));
            };
            let matches = matches.items();
            if count > self.count && matches.len() > 4 * self.count {
                // Too many matches came at once. None may be dropped, so the range is scanned again with a
                // small COUNT.
                count = self.count;
                continue;
            }
            step.cursor = cursor.text().parse().map_err(|_| Error::Malformed("invalid cursor".into()))?;
            step.examined += count as u64;
            step.matches.extend_from_slice(matches);
            if step.cursor == 0 || step.matches.len() >= wanted {
                break;
            }
            if matches.len() * 4 < self.count {
                count = (count * 4).min(COUNT_MAX);
            }
        }
        Ok(step)
    }
}
