//! Remembers the scripts that were too long for the engine's thread. Such a script starts again on a worker,
//! so its execution on the engine is wasted. The engine therefore skips the script's next executions, twice
//! as many each time that it proves long again. This module affects only speed.

use super::step::ScriptCode;
use script::Sha;

/// The number of scripts that are remembered.
const SCRIPTS_MAX: usize = 16;

/// After this many skipped executions at most, the engine tries a script again.
const SKIPS_MAX: u32 = 64;

/// The scripts whose last execution on the engine was too long, oldest first.
#[derive(Debug, Default)]
pub(super) struct LongScripts(Vec<LongScript>);

#[derive(Debug)]
struct LongScript {
    sha: Sha,
    function: Option<String>,
    /// The number of executions to skip after the last long execution.
    skips: u32,
    skips_left: u32,
}

impl LongScripts {
    /// Whether the engine should skip this execution of a script.
    #[inline]
    pub(super) fn skips(&mut self, code: &ScriptCode) -> bool {
        let script = self.position(code).map(|at| &mut self.0[at]).filter(|script| script.skips_left > 0);
        script.map(|script| script.skips_left -= 1).is_some()
    }

    /// Records an execution on the engine.
    #[inline]
    pub(super) fn record(&mut self, code: &ScriptCode, was_long: bool) {
        let last_skips = self.position(code).map(|at| self.0.remove(at).skips);
        if was_long {
            if self.0.len() == SCRIPTS_MAX {
                self.0.remove(0);
            }
            let skips = last_skips.map_or(1, |skips| (2 * skips).min(SKIPS_MAX));
            let (sha, function) = (code.source.sha(), code.function.clone());
            self.0.push(LongScript { sha, function, skips, skips_left: skips });
        }
    }

    #[inline]
    fn position(&self, code: &ScriptCode) -> Option<usize> {
        self.0.iter().position(|script| script.sha == code.source.sha() && script.function == code.function)
    }
}

#[cfg(test)]
mod tests {
    use super::{LongScripts, ScriptCode};
    use script::Source;

    #[test]
    fn a_script_is_skipped_more_often_while_it_stays_long_and_never_once_it_is_short() {
        let source = Source::new("return 1".into());
        let code = ScriptCode { source, function: None, is_read_only: false, allows_oom: false };
        let mut scripts = LongScripts::default();
        let skips = [true, true, true, false, true].map(|was_long| {
            scripts.record(&code, was_long);
            std::iter::from_fn(|| scripts.skips(&code).then_some(())).count()
        });
        assert_eq!(skips, [1, 2, 4, 0, 1]);
    }
}
