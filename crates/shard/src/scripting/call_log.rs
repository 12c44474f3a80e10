//! Records the commands that a script calls, for statistics, tracking and `MONITOR`.

use crate::error_counts::{count_error, error_name};
use base::{DatabaseId, OrdMap, OrdSet};
use bytes::Bytes;
use command::{CommandId, Spec};
use smallvec::SmallVec;

/// The limit on the call bytes that MONITOR shows for one script.
const MONITOR_BYTES_MAX: usize = 16 << 20;

/// The features that need more than call counts.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallObservers {
    /// A client is in MONITOR mode.
    pub monitors: bool,
    /// The calling client has tracking enabled.
    pub is_tracking: bool,
}

/// The commands that a script has called.
#[derive(Debug, Default)]
pub struct CallLog {
    /// The statistics of each command.
    pub counts: SmallVec<(CommandId, Count), 4>,
    /// Counts of the errors that the script received and didn't return, by error code.
    pub errors: OrdMap<String, u64>,
    /// The last error that the script received. If the script returns this error, the error is counted as the
    /// script's reply instead.
    last_error: Vec<u8>,
    /// The calls for MONITOR: database, command and arguments.
    pub monitored: Vec<(DatabaseId, &'static Spec, Vec<Bytes>)>,
    monitored_bytes: usize,
    /// The keys read, if the client has tracking enabled.
    pub read: OrdSet<Bytes>,
    /// The keys written, if the client has tracking enabled.
    pub written: OrdSet<Bytes>,
}

/// The statistics of one command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Calls that were executed.
    pub calls: u32,
    /// Executed calls that returned an error.
    pub failed: u32,
    /// Calls that were rejected before execution.
    pub rejected: u32,
}

impl CallLog {
    fn count_of(&mut self, spec: &Spec) -> &mut Count {
        let at = self.counts.iter().position(|(id, _)| *id == spec.id).unwrap_or_else(|| {
            self.counts.push((spec.id, Count::default()));
            self.counts.len() - 1
        });
        &mut self.counts[at].1
    }

    /// Records a command that was rejected before execution.
    pub(super) fn record_rejection(&mut self, spec: &Spec) {
        self.count_of(spec).rejected += 1;
    }

    /// Records a reply that a script received.
    pub fn record_reply(&mut self, reply: &[u8]) {
        if error_name(reply).is_some() {
            count_error(&mut self.errors, &std::mem::replace(&mut self.last_error, reply.to_vec()));
        }
    }

    /// Records the reply that a script ended with.
    pub(super) fn record_end(&mut self, reply: &[u8]) {
        let last = std::mem::take(&mut self.last_error);
        if error_name(&last) != error_name(reply) {
            count_error(&mut self.errors, &last);
        }
    }

    /// Records an executed command.
    pub fn record_call(
        &mut self,
        observers: CallObservers,
        database: DatabaseId,
        spec: &'static Spec,
        args: &[&[u8]],
        failed: bool,
    ) {
        let count = self.count_of(spec);
        count.calls += 1;
        count.failed += u32::from(failed);
        if observers.monitors && self.monitored_bytes <= MONITOR_BYTES_MAX {
            self.monitored_bytes += args.iter().map(|arg| size_of::<Bytes>() + arg.len()).sum::<usize>();
            let args = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
            self.monitored.push((database, spec, args));
        }
        if observers.is_tracking {
            let keys = if spec.is_readonly() { &mut self.read } else { &mut self.written };
            for key in spec.keys(args) {
                if !keys.contains(key) {
                    keys.insert(Bytes::copy_from_slice(key));
                }
            }
        }
    }
}
