//! Job queues: two producers, and a pool of workers that block on several queues across shards. Some workers
//! disconnect while blocked.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::History;
use crate::history::jobs::{Call, Kind, Status};
use resp::Frame;
use std::ops::Range;

/// The number of queues.
pub const QUEUES: usize = 6;
/// The queues that are lists; the others are sorted sets.
const LISTS: Range<usize> = 0..4;
const SORTED_SETS: Range<usize> = LISTS.end..QUEUES;
/// The prefix of the queues' keys. They have no hash tag.
pub const KEY_PREFIX: &str = "jobs:";

const PRODUCERS: usize = 2;
const WORKERS: usize = 24;

/// The job queue workload. Its clients are one watcher per host, then the producers, then the workers.
#[derive(Debug)]
pub struct Jobs {
    /// The number of hosts.
    pub hosts: usize,
}

fn send(kind: Kind, command: &str, now: u64, history: &mut History, out: &mut Submission) {
    out.push_line(history.jobs.calls.len(), command);
    history.jobs.calls.push(Call { kind, host: out.host, called: now, status: Status::Unknown });
}

/// The numbers of the jobs in a reply.
fn jobs_in(frame: &Frame) -> Vec<usize> {
    if let Some(elements) = frame.elements() {
        return elements.iter().flat_map(jobs_in).collect();
    }
    let number = || std::str::from_utf8(frame.as_bytes()?).ok()?.strip_prefix("job-")?.parse().ok();
    number().into_iter().collect()
}

impl Jobs {
    fn push(&self, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.between(5, 200) * MILLI;
        for _ in 0..out.rng.between(1, 4) {
            let (queue, job) = (out.rng.below(QUEUES as u64) as usize, history.jobs.calls.len());
            let command = if LISTS.contains(&queue) {
                format!("LPUSH {KEY_PREFIX}{queue} job-{job}")
            } else {
                format!("ZADD {KEY_PREFIX}{queue} {job} job-{job}")
            };
            send(Kind::Push, &command, now, history, out);
        }
        if out.rng.chance(1, 4) {
            let worker = self.hosts + PRODUCERS + out.rng.below(WORKERS as u64) as usize;
            out.disconnect = Some((worker, out.rng.between(100, 8_000) * MILLI / 1_000));
        }
    }

    fn pop(worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        let of_lists = !worker.is_multiple_of(3);
        let mut keys: Vec<String> =
            if of_lists { LISTS } else { SORTED_SETS }.map(|queue| format!("{KEY_PREFIX}{queue}")).collect();
        let first = out.rng.below(keys.len() as u64) as usize;
        keys.rotate_left(first);
        if out.rng.chance(1, 5) {
            keys.truncate(1);
        }
        let (count, keys, seconds) = (keys.len(), keys.join(" "), out.rng.between(1, 3));
        let command = match (of_lists, out.rng.below(4)) {
            (true, 0) => format!("BLMPOP {seconds} {count} {keys} RIGHT"),
            (true, _) => format!("BRPOP {keys} {seconds}"),
            (false, 0) => format!("BZMPOP {seconds} {count} {keys} MIN"),
            (false, _) => format!("BZPOPMIN {keys} {seconds}"),
        };
        (out.block_time, out.blocks, out.think_time) =
            (seconds * 1_000 * MILLI, true, out.rng.between(1, 100) * MILLI);
        send(Kind::Pop, &command, now, history, out);
    }
}

impl PoolWorkload for Jobs {
    fn workers(&self) -> usize {
        self.hosts + PRODUCERS + WORKERS
    }

    fn watchers(&self) -> usize {
        self.hosts
    }

    fn handle_host_down(&mut self, host: usize, now: u64, history: &mut History) {
        history.jobs.crashes.push((host, now));
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if worker < self.hosts + PRODUCERS {
            self.push(now, history, out);
        } else {
            Self::pop(worker, now, history, out);
        }
    }

    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        for queue in (0..QUEUES).filter(|_| worker == self.hosts) {
            if history.jobs.remaining(queue).is_none() {
                let name = if LISTS.contains(&queue) { "LRANGE" } else { "ZRANGE" };
                send(Kind::Remaining(queue), &format!("{name} {KEY_PREFIX}{queue} 0 -1"), now, history, out);
            }
        }
    }

    fn final_reads_done(&self, history: &History) -> bool {
        (0..QUEUES).all(|queue| history.jobs.remaining(queue).is_some())
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, history: &mut History) -> Handled {
        let call = &mut history.jobs.calls[command];
        let Frame::Error(text) = &frame else {
            call.status = Status::Done(jobs_in(&frame));
            return Ok(true);
        };
        let text = String::from_utf8_lossy(text).into_owned();
        call.status = match codec::error_code(&text) {
            "NOQUORUM" | "TRYAGAIN" | "LOADING" => Status::Rejected(text),
            "UNKNOWN" => Status::RepliedUnknown,
            _ => return Err(format!("{:?} was answered {text}", call.kind)),
        };
        history.unknown += u64::from(call.status == Status::RepliedUnknown);
        Ok(false)
    }

    fn handle_undelivered(&mut self, frame: Frame, history: &mut History) {
        history.jobs.undelivered.extend(jobs_in(&frame));
    }
}
