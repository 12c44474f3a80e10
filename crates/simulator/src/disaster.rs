//! A run that loses a majority for good. Clients send transfers across shards, and the power of all hosts
//! fails. The cluster is recovered from the disks of some hosts, and empty hosts join it. The new cluster
//! must serve, and its data must match the recovery's plan.

use crate::checkers::Violation;
use crate::checkers::recovery::{self, Torn, Transfer, balance_key, receipt_key};
use crate::faults::{Injector, PlannedFault};
use crate::world::{MILLI, SECOND, Settings, World};
use ::recovery::{Options, Plan};
use base::{GroupId, OrdMap, Rng};
use node::Node;
use resp::Frame;

const ACCOUNTS: u64 = 12;
/// The time allowed for a cluster to become ready, and for a command to succeed.
const WAIT_MAX: u64 = 30 * SECOND;
/// Within this time, a healthy follower has an acknowledged write on its disk.
const REPLICATION_MAX: u64 = SECOND;

/// The scenario of a run that loses a majority.
#[derive(Clone, Debug)]
pub struct Disaster {
    /// The cluster, without clients of its own.
    pub settings: Settings,
    /// The faults before the power fails.
    pub faults: Vec<PlannedFault>,
    /// When the power fails.
    pub at: u64,
    /// The hosts whose disks survive. The first host becomes the recovered node.
    pub survivors: Vec<Survivor>,
    /// The number of bits that flip on the first survivor's first disk.
    pub flipped_bits: u64,
    /// Whether the survivors hold every acknowledged write.
    pub is_lossless: bool,
    /// The options of the recovery.
    pub options: Options,
}

/// A host whose disks survive.
#[derive(Clone, Copy, Debug)]
pub enum Survivor {
    /// The host with this index.
    Host(usize),
    /// The last leader of shard 1.
    Leader,
    /// The follower of shard 1 with the shortest log.
    Follower,
}

/// The result of a disaster.
#[derive(Debug)]
pub struct Aftermath {
    /// The violations detected.
    pub violations: Vec<Violation>,
    /// The plan that was carried out.
    pub plan: Plan,
    /// The transfers that were torn.
    pub torn: Torn,
}

impl Disaster {
    /// Runs the scenario. The error says which step has failed, with the last lines of the log.
    pub fn run(&self) -> Result<Aftermath, String> {
        let mut world = World::<Node>::new(self.settings.clone(), Injector::new(self.faults.clone()));
        self.run_in(&mut world).map_err(|why| {
            let violations = world.violations().into_iter().map(|violation| violation.to_string());
            let lines = [why].into_iter().chain(violations).chain(world.log_lines().map(String::from));
            lines.collect::<Vec<_>>().join("\n")
        })
    }

    fn run_in(&self, world: &mut World<Node>) -> Result<Aftermath, String> {
        wait_ready(world)?;
        call(world, 0, &["DATABASE CREATE carts MODE available"])?;
        call(world, 0, &["SELECT carts", "INCRBY items 7"])?;
        let transfers = self.transfer(world);
        let survivors: Option<Vec<usize>> = self.survivors.iter().map(|one| one.host(world)).collect();
        let survivors = survivors.ok_or("shard 1 has no such replica")?;
        let shards = (1..=self.settings.config.shards).map(GroupId);
        let issued = shards.flat_map(|shard| world.replicas_of(shard)).map(|(_, probe)| probe.last.0).max();
        (0..world.host_count()).for_each(|host| world.lose_power(host));
        world.corrupt(survivors[0], 0, self.flipped_bits);

        let plan = world.recover(&survivors, self.options)?;
        wait_ready(world)?;
        let gateway = (survivors[0] + 1) % world.host_count();
        let (mut violations, torn) = recovery::check(&transfers, &read_all(world, gateway)?, &plan);
        let mut require = |holds: bool, text: String| {
            violations.extend((!holds).then(|| Violation::new("recovery", text)));
        };
        for account in 0..ACCOUNTS {
            let [key, other] = [account, (account + 1) % ACCOUNTS].map(balance_key);
            call(world, gateway, &[&format!("MSET {key} 0 {other} 0")])?;
            let revision = call(world, gateway, &[&format!("OBJECT REVISION {key}")])?;
            let is_new = matches!(revision, Frame::Integer(new) if Some(new as u64) > issued);
            require(is_new, format!("{key} has revision {revision:?}, and up to {issued:?} were issued"));
        }
        if !plan.meta.iter().chain(&plan.local_groups).any(|report| report.is_damaged())
            && plan.meta.is_some()
        {
            let items = call(world, gateway, &["SELECT carts", "INCR items"])?;
            require(
                items == Frame::Integer(8),
                format!("an available counter of 7 became {items:?} by INCR"),
            );
        }
        world.compare_replicas();
        violations.extend(world.violations());
        Ok(Aftermath { violations, plan, torn })
    }

    /// Sends transfers through all hosts until the power fails, the last ones just before.
    fn transfer(&self, world: &mut World<Node>) -> Vec<Transfer> {
        let mut rng = Rng::new(self.settings.seed ^ 0x00d1_5a57);
        let (mut transfers, mut pending) = (Vec::new(), Vec::new());
        let lag_begins = self.faults.iter().map(|planned| planned.at).min().unwrap_or(self.at);
        while world.now() < self.at && world.violations().is_empty() {
            let (number, host) = (transfers.len(), rng.below(world.host_count() as u64) as usize);
            let (from, amount) = (rng.below(ACCOUNTS), rng.between(1, 100) as i64);
            let halves = [(from, -amount), ((from + rng.between(1, ACCOUNTS)) % ACCOUNTS, amount)];
            let mut commands = vec!["MULTI".to_string()];
            for (account, change) in halves {
                commands.push(format!("INCRBY {} {change}", balance_key(account)));
                commands.push(format!("SET {} {change}", receipt_key(account, number)));
            }
            commands.push("EXEC".into());
            let (gateway, sent) = (world.node_on(host), world.earliest_node_time(host));
            transfers.push(Transfer { number, halves, gateway, sent, answered: None, must_survive: false });
            pending.push((number, host, world.request(host, &commands)));
            let pause_max = if world.now() + 60 * MILLI > self.at { MILLI } else { 50 * MILLI };
            world.run_until(world.now() + rng.below(pause_max));
            let is_safe = self.is_lossless || world.now() + REPLICATION_MAX < lag_begins;
            pending.retain(|(number, host, request)| {
                let Some(replies) = world.poll_replies(*request) else { return true };
                transfers[*number].answered = Some(world.latest_node_time(*host));
                transfers[*number].must_survive = is_safe && matches!(replies.last(), Some(Frame::Array(_)));
                false
            });
        }
        transfers
    }
}

impl Survivor {
    fn host(self, world: &World<Node>) -> Option<usize> {
        match self {
            Self::Host(host) => Some(host),
            Self::Leader => world.leader_of(GroupId(1)).map(|(host, _)| host),
            Self::Follower => world.followers_of(GroupId(1)).pop(),
        }
    }
}

fn wait_ready(world: &mut World<Node>) -> Result<(), String> {
    let (deadline, mut ready_since) = (world.now() + WAIT_MAX, world.now());
    // A node is ready for a moment before it learns that another has joined.
    while world.now() < ready_since + 200 * MILLI {
        world.run_until(world.now() + 20 * MILLI);
        let reasons = world.not_ready();
        if world.now() > deadline || !world.violations().is_empty() {
            return Err(format!("the cluster isn't ready: {reasons:?}"));
        }
        if !reasons.is_empty() {
            ready_since = world.now();
        }
    }
    Ok(())
}

/// Sends commands, and returns the last reply. Only `LOADING` is retried, which a new node answers during its
/// initial sync.
fn call(world: &mut World<Node>, host: usize, commands: &[&str]) -> Result<Frame, String> {
    let commands: Vec<String> = commands.iter().map(|command| command.to_string()).collect();
    let (deadline, mut request) = (world.now() + WAIT_MAX, world.request(host, &commands));
    while world.now() < deadline && world.violations().is_empty() {
        world.run_until(world.now() + 5 * MILLI);
        let Some(mut replies) = world.poll_replies(request) else { continue };
        match replies.iter().find_map(|reply| reply.error().map(String::from)) {
            Some(error) if error.starts_with("LOADING") => request = world.request(host, &commands),
            Some(error) => return Err(format!("{commands:?}: {error}")),
            None => return replies.pop().ok_or_else(|| "no command was sent".into()),
        }
    }
    Err(format!("{commands:?} got no reply"))
}

/// All keys of database 0, with their integer values.
fn read_all(world: &mut World<Node>, host: usize) -> Result<OrdMap<String, i64>, String> {
    let texts = |reply: Frame| -> Vec<String> {
        let text =
            |element: &Frame| String::from_utf8_lossy(element.as_bytes().unwrap_or_default()).into_owned();
        reply.elements().unwrap_or_default().iter().map(text).collect()
    };
    let mut found = OrdMap::new();
    for keys in texts(call(world, host, &["KEYS *"])?).chunks(200) {
        let values = texts(call(world, host, &[&format!("MGET {}", keys.join(" "))])?);
        for (key, value) in keys.iter().zip(values) {
            found.insert(key.clone(), value.parse().map_err(|_| format!("{key} holds {value:?}"))?);
        }
    }
    Ok(found)
}
