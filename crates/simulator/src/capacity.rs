//! Checks the memory limits: at the end of a run, it fills the healthy cluster as a *cache*, which evicts
//! keys, or as a *store*, which has the policy `noeviction`.
//!
//! No node may exceed its limit by more than a tenth. A cache must refuse no write, and empty no shard. A
//! store may refuse writes for good only once the nodes together are nine tenths full, and its status must
//! then say so.

use crate::checkers::Violation;
use crate::commands::is_out_of_memory;
use crate::world::{MILLI, OWN_DATABASE, Program, SECOND, World};
use status::Status;

/// The room for new keys. `maxmemory` is set this far above the memory that remains after FLUSHALL, which is
/// the digests of available databases.
const ROOM_BYTES: u64 = 256 << 10;
const VALUE_BYTES: usize = 1000;

/// The number of commands in each host's pipeline.
const PIPELINE: usize = 12;
const REPLY_MAX: u64 = 60 * SECOND;

/// How long the balancer may take to make room. `BALANCED` is how long it must then rest.
const BALANCE_MAX: u64 = 180 * SECOND;
const BALANCED: u64 = 5 * SECOND;

/// Deletes all keys, and checks the cluster as a cache with this `policy`, or with `None` as a store.
pub fn check<P: Program>(world: &mut World<P>, policy: Option<&str>) {
    let filled = prepare(world, policy)
        .and_then(|limit| if policy.is_some() { fill_cache(world, limit) } else { fill_store(world, limit) });
    filled.unwrap_or_else(|text| world.report(Violation::new("capacity", text)));
}

/// Flushes all keys, and sets `maxmemory` and the policy. Returns the limit.
fn prepare<P: Program>(world: &mut World<P>, policy: Option<&str>) -> Result<u64, String> {
    world.stop_inspecting_searches();
    (0..world.host_count()).try_for_each(|host| world.call(host, &["FLUSHALL".into()]).map(drop))?;
    world.run_until(world.now() + SECOND);
    let limit = ROOM_BYTES + statuses(world).map(|status| used_bytes(&status)).max().unwrap_or(0);
    let policy = policy.unwrap_or("noeviction");
    let settings = format!("maxmemory {limit} maxmemory-policy {policy} auto-split yes auto-balance yes");
    world.call(0, &[format!("CONFIG SET {settings}")])?;
    world.run_until(world.now() + SECOND);
    Ok(limit)
}

fn fill_cache<P: Program>(world: &mut World<P>, limit: u64) -> Result<(), String> {
    // Write three times as much as the cluster can hold with three replicas of each key.
    for _ in 0..ROOM_BYTES as usize / (PIPELINE * VALUE_BYTES) {
        if !write(world, limit)? {
            return Err("a cache has refused a write".into());
        }
        world.run_until(world.now() + 200 * MILLI);
    }
    for group in statuses(world).flat_map(|status| status.groups) {
        let slots: u16 = group.slots.iter().map(|(first, last)| last - first + 1).sum();
        if group.local.is_some_and(|own| own.leads && own.keys == 0) && slots >= 2048 {
            return Err(format!("a cache has emptied {}", group.group));
        }
    }
    Ok(())
}

fn fill_store<P: Program>(world: &mut World<P>, limit: u64) -> Result<(), String> {
    let refuses = |status: Status| status.nodes.iter().any(|node| node.is_refusing_writes());
    // A host that has returned gets replicas only after a delay.
    if !world.wait(BALANCE_MAX, SECOND, |world| !world.has_dead_host()) {
        return Err("a host that has returned still counts as dead".into());
    }
    for _ in 0..20 {
        while write(world, limit)? {}
        if !world.wait_for_placement(BALANCE_MAX, BALANCED) {
            return Err("the balancer keeps moving the shards of a full store".into());
        }
        if statuses(world).all(refuses) {
            let used = Vec::from_iter(statuses(world).map(|status| used_bytes(&status)));
            // The sum isn't checked with zones: a zone with few nodes must hold as much as the others, and
            // fills first.
            let is_used = !world.settings().zones.is_empty()
                || used.iter().sum::<u64>() * 10 >= limit * used.len() as u64 * 9;
            return is_used
                .then_some(())
                .ok_or(format!("a store refuses writes with {used:?} of {limit} bytes"));
        }
    }
    Err("a store refuses writes, and its status doesn't say so".into())
}

/// Sends a pipeline of new keys through each host. Returns whether none was refused.
fn write<P: Program>(world: &mut World<P>, limit: u64) -> Result<bool, String> {
    let (now, value) = (world.now(), "v".repeat(VALUE_BYTES));
    let mut requests = Vec::from_iter((0..world.host_count()).map(|host| {
        let sets = (0..PIPELINE).map(|nth| format!("SET {nth}:{host}:{now} {value} EX 3600"));
        world.request(host, &Vec::from_iter([format!("SELECT {OWN_DATABASE}")].into_iter().chain(sets)))
    }));
    let (mut replies, mut most) = (Vec::new(), 0);
    let is_answered = world.wait(REPLY_MAX, 20 * MILLI, |world| {
        requests.retain(|request| world.poll_replies(*request).map(|all| replies.extend(all)).is_none());
        most = statuses(world).map(|status| used_bytes(&status)).fold(most, u64::max);
        requests.is_empty()
    });
    match replies.iter().filter(|reply| !is_out_of_memory(reply)).find_map(|reply| reply.error()) {
        _ if most > limit + limit / 10 => Err(format!("a node holds {most} of {limit} bytes")),
        _ if !is_answered => Err("a write got no reply".into()),
        Some(error) => Err(format!("a write got {error}")),
        None => Ok(!replies.iter().any(is_out_of_memory)),
    }
}

fn statuses<P: Program>(world: &World<P>) -> impl Iterator<Item = Status> {
    (0..world.host_count()).filter_map(|host| world.status_of(host))
}

fn used_bytes(status: &Status) -> u64 {
    status
        .nodes
        .iter()
        .find(|node| node.id == status.me)
        .and_then(|node| node.memory)
        .expect("its own size")
        .0
}
