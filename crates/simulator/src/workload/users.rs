//! Each worker creates ACL users, logs in as them, tries a key that they may read and one that they may not,
//! and deletes most of them again.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use crate::history::users::name;
use resp::{ErrorKind, Frame};

const WORKERS: usize = 3;

/// A creation that takes this long is followed by no login. A node whose own catalog lags acknowledges a
/// change at `request-timeout`, before it knows the change itself.
const LATE_REPLY: u64 = 4_000 * MILLI;

/// The workload of ACL users. A command's id is its worker.
#[derive(Debug, Default)]
pub struct Users {
    /// Each worker's step, and the number of its user.
    workers: [(Step, usize); WORKERS],
    sent_at: [u64; WORKERS],
}

#[derive(Clone, Copy, Debug, Default)]
enum Step {
    #[default]
    Create,
    LogIn,
    ReadOwn,
    ReadOther,
    LogOut,
    Delete,
    List,
}

impl PoolWorkload for Users {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        let ((step, number), exist) = (&mut self.workers[worker], &mut history.users.exist);
        let command = match step {
            Step::Create => {
                *number = exist.len();
                exist.push(None);
                "ACL SETUSER @ on >@ ~@ +get +acl|users"
            }
            Step::LogIn => "AUTH @ @",
            Step::ReadOwn => "GET @",
            Step::ReadOther => "GET other",
            Step::LogOut => "AUTH default none",
            Step::Delete => {
                exist[*number] = None;
                "ACL DELUSER @"
            }
            Step::List => "ACL USERS",
        };
        out.push(worker, &Vec::from_iter(command.replace('@', &name(*number)).split(' ')));
        self.sent_at[worker] = now;
        out.think_time = out.rng.between(1, 300) * MILLI;
    }

    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if !history.users.listings.contains_key(&worker) {
            self.workers[worker].0 = Step::List;
            self.next(worker, now, history, out);
        }
    }

    fn final_reads_done(&self, history: &History) -> bool {
        history.users.listings.len() == WORKERS
    }

    fn handle_reply(&mut self, worker: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let ((step, number), users) = (&mut self.workers[worker], &mut history.users);
        *step = match (*step, &frame) {
            _ if frame.error_kind().is_some_and(ErrorKind::is_transient) => return Ok(false),
            (Step::Create, Frame::Simple(_)) => {
                users.exist[*number] = Some(true);
                if now - self.sent_at[worker] < LATE_REPLY { Step::LogIn } else { Step::Delete }
            }
            (Step::LogIn, Frame::Simple(_)) => Step::ReadOwn,
            (Step::ReadOwn, Frame::Null) => Step::ReadOther,
            (Step::ReadOther, _) if frame.error_kind() == Some(ErrorKind::AccessDenied) => Step::LogOut,
            (Step::LogOut, Frame::Simple(_)) if number.is_multiple_of(4) => Step::Create,
            (Step::LogOut, Frame::Simple(_)) => Step::Delete,
            (Step::Delete, Frame::Integer(_)) => {
                users.exist[*number] = Some(false);
                Step::Create
            }
            (Step::List, Frame::Array(names)) => {
                let names = names.iter().filter_map(Frame::as_bytes).map(|it| it.escape_ascii().to_string());
                users.listings.insert(worker, names.collect());
                Step::List
            }
            _ => {
                return Err(format!("{step:?} of {} got {}", name(*number), crate::commands::render(&frame)));
            }
        };
        Ok(true)
    }

    fn handle_disconnect(&mut self, worker: usize) {
        // The next node may not know the user yet, and must delete it all the same.
        let step = &mut self.workers[worker].0;
        *step = if matches!(step, Step::Create) { Step::Create } else { Step::Delete };
    }
}
