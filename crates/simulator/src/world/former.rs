//! The *former cluster*, which runs before the simulated cluster. The simulated cluster is recovered from its
//! disk, or restores its backup. At the end of the run, the former cluster's keys must be intact, and a write
//! must give them a higher revision than they had there.

use super::restore::Restore;
use super::{MILLI, OWN_DATABASE, Past, Program, SECOND, Settings, World};
use crate::checkers::Violation;
use crate::faults::Injector;
use crate::workload::WorkloadSet;
use resp::Frame;

/// How long before the run the former cluster has lived.
const AGE_MS: i64 = 3_600_000;

const WRITES: &str = "SET old:a 1 EX 9000000;RPUSH old:b 1 2;HSET old:c f 1;SADD old:d 1;ZADD old:e 1 m;\
    XADD old:f * f 1;XGROUP CREATE old:f g 0;JSON.SET old:g $ [1];BF.ADD old:h 1";
const READS: &str = "GET old:a;PEXPIRETIME old:a;LRANGE old:b 0 -1;HGETALL old:c;SMEMBERS old:d;\
    ZSCORE old:e m;XRANGE old:f - +;XINFO GROUPS old:f;JSON.GET old:g;BF.EXISTS old:h 1";
const CHANGE: &str = "INCR old:i;OBJECT REVISION old:i";

/// The replies to `READS`, and the revision of `CHANGE`.
#[derive(Debug)]
pub(super) struct FormerKeys {
    values: Frame,
    revision: i64,
}

impl<P: Program> World<P> {
    /// How long the cluster's shards were down before the run.
    pub(crate) fn downtime_ms(&self) -> i64 {
        if self.settings.past == Past::Recovered { AGE_MS } else { 0 }
    }

    /// Runs the former cluster, if the past has one.
    pub(super) fn inherit_from_former_cluster(&mut self) -> Result<(), String> {
        let restore_at = match self.settings.past {
            Past::None | Past::Split | Past::Release(_) => return Ok(()),
            Past::Recovered => None,
            Past::Restored => Some(0),
            Past::RestoredBesideLiveData => Some(self.rngs.driver.between(3 * SECOND, 20 * SECOND)),
        };
        let mut former = self.former_cluster(restore_at.is_some());
        let result = self.inherit_from(&mut former, restore_at);
        self.violations.extend(former.violations());
        result
    }

    fn inherit_from(&mut self, former: &mut Self, restore_at: Option<u64>) -> Result<(), String> {
        // After the split and the swap, neither the shards' nor the databases' ids follow their order.
        former.call(0, &["SIHAI SPLIT 1".into()])?;
        former.call(0, &[format!("SWAPDB 0 {OWN_DATABASE}")])?;
        // At `maxmemory`, the former cluster's keys could be refused or evicted.
        if !self.settings.workloads.maxmemory {
            former.transact(WRITES)?;
            self.former_keys = Some(former.read_former_keys()?);
        }
        let written = former.now;
        former.run_until(written + 300 * MILLI);
        former.wait(20 * SECOND, 100 * MILLI, |it| it.is_backed_up_since(written));
        if let Some(at) = restore_at {
            self.restore = Some(Restore::of(&former.workload.history.backups, at)?);
        } else {
            (0..former.hosts.len()).for_each(|host| former.lose_power(host));
            former.recover(&[0], recovery::Options::default())?;
            self.hosts[0].disks = std::mem::take(&mut former.hosts[0].disks);
        }
        Ok(())
    }

    fn former_cluster(&self, has_backup: bool) -> Self {
        let settings = Settings {
            // With the same seed, the new directories would get the ids of the lost ones.
            seed: !self.settings.seed,
            hosts: if has_backup { 1 } else { self.hosts.len().min(3) },
            engines: [].into(),
            clients: 0,
            workloads: WorkloadSet { backups: has_backup, ..WorkloadSet::default() },
            past: Past::None,
            lossy: false,
            inspects: false,
            ..self.settings.clone()
        };
        let mut former = Self::new(settings, Injector::default());
        former.set_archive_outage(0);
        (0..former.hosts.len()).for_each(|host| former.set_wall_clock(host, -AGE_MS));
        former.run_until(2 * SECOND);
        former.wait(20 * SECOND, 100 * MILLI, |it| it.not_ready().is_empty());
        former
    }

    /// Compares the former cluster's keys with the keys in this cluster.
    pub(crate) fn check_former_keys(&mut self) -> Result<(), Violation> {
        let Some(former) = self.former_keys.take() else { return Ok(()) };
        match self.read_former_keys() {
            Ok(found) if found.values == former.values && found.revision > former.revision => Ok(()),
            found => {
                Err(Violation::new("past", format!("the former cluster had {former:?}; this has {found:?}")))
            }
        }
    }

    fn read_former_keys(&mut self) -> Result<FormerKeys, String> {
        match self.transact(CHANGE)?.elements() {
            Some(&[_, Frame::Integer(revision)]) => {
                Ok(FormerKeys { values: self.transact(READS)?, revision })
            }
            other => Err(format!("{CHANGE} got {other:?}")),
        }
    }

    fn transact(&mut self, commands: &str) -> Result<Frame, String> {
        let all = format!("SELECT {OWN_DATABASE};MULTI;{commands};EXEC");
        let reply = self.call(0, &Vec::from_iter(all.split(';').map(String::from)))?;
        match reply.elements().into_iter().flatten().find_map(Frame::error) {
            Some(error) => Err(format!("{commands} got {error}")),
            None => Ok(reply),
        }
    }
}
