//! Cuts a pipeline into *pieces*: shorter pipelines, which are committed one after the other. The client
//! asked for order, not for atomicity, so no request may fail or starve because of another.

use super::{Pipeline, Request, Target};
use crate::commit::contention::CONTENDED_ROUNDS;
use command::{Flags, Spec};
use multiraft::MultiRaft;
use shard::errors::RequestError;

impl Pipeline {
    /// Divides a pipeline that wasn't executed into the requests that get `error` as their reply, and the
    /// pieces to commit in its place.
    pub(in crate::commit) fn divide(
        mut self,
        raft: &MultiRaft,
        error: &RequestError,
    ) -> (Option<Self>, Vec<Self>) {
        // As in Redis, the commands that add no data are executed when memory is full.
        if error.is_out_of_memory() && !error.is_overdraft() && self.requests.iter().any(grows) {
            // The commands for shards and databases that have room are executed too, if this node knows which
            // are full.
            let refused = self.refused_requests(raft);
            let is_known = refused.contains(&true);
            let mut pieces =
                self.partition(|at, request| usize::from(!grows(request) || is_known && !refused[at]));
            return (Some(pieces.remove(0)), pieces);
        }
        // The parts on several shards need their memory at the same moment, which may never come.
        let needs_less = *error == RequestError::MemoryBusy && self.only_shard().is_none();
        if self.len() == 1 || !(needs_less || concerns_some_commands(error)) {
            return (Some(self), Vec::new());
        }
        base::mark!("pipeline_halved");
        (None, vec![self.take_front(self.len() / 2), self])
    }

    /// For each request, whether the request adds data to a shard or database whose memory is full.
    fn refused_requests(&self, raft: &MultiRaft) -> Vec<bool> {
        let mut parts = self.commands.parts().zip(self.invocations()).map(|((target, _), (part, _))| {
            target.shard().is_some_and(|it| raft.memory_view().refuses_growth(it, part.database))
        });
        let is_refused = |request: &Request| {
            parts.by_ref().take(request.parts).filter(|it| *it).count() > 0 && grows(request)
        };
        self.requests.iter().map(is_refused).collect()
    }

    /// Divides the pipeline into pieces of ordinary requests, and pieces of optimistic requests on one
    /// database.
    pub(crate) fn divide_by_kind(self) -> Vec<Self> {
        let databases: Vec<_> = self.invocations().map(|(part, _)| part.database).collect();
        let (mut part, mut piece, mut last_kind) = (0, 0, None);
        self.partition(|_, request| {
            if request.parts > 0 {
                let kind = request.is_optimistic.then(|| databases[part]);
                piece += usize::from(last_kind.replace(kind).is_some_and(|last| last != kind));
                part += request.parts;
            }
            piece
        })
    }

    /// Divides the pipeline so that its `contended` parts are in pieces that log no lock. The pipeline stays
    /// whole if a request fits into no such piece, or if there would be too many pieces.
    pub(in crate::commit) fn divide_at(self, contended: &[bool]) -> Vec<Self> {
        #[derive(Clone, Copy, PartialEq)]
        enum Piece {
            OneShard(Target),
            Reads,
            Uncontended,
        }
        let parts = Vec::from_iter(self.commands.parts().map(|(target, _)| target).zip(contended));
        let (mut rest, mut pieces, mut piece, mut last) = (&parts[..], Vec::new(), 0, None);
        for request in &self.requests {
            let own = rest.split_off(..request.parts).unwrap_or_default();
            let hot = own.iter().find(|(_, is_contended)| **is_contended).map(|(target, _)| *target);
            let fits = |kind: &Piece| match kind {
                Piece::OneShard(shard) => own.iter().all(|(target, _)| target == shard),
                Piece::Reads => !request.specs().any(Spec::is_write),
                Piece::Uncontended => hot.is_none(),
            };
            let kinds = [last, Some(Piece::Uncontended), hot.map(Piece::OneShard), Some(Piece::Reads)];
            let kind = kinds.into_iter().flatten().find(fits);
            piece += usize::from(last.is_some() && last != kind);
            last = kind;
            if kind.is_none() || piece + 1 == CONTENDED_ROUNDS {
                return vec![self];
            }
            pieces.push(piece);
        }
        base::mark!("contended_pipeline_divided");
        self.partition(|position, _| pieces[position])
    }

    /// Takes the requests of the first `count` parts, and the messages that follow them.
    pub(crate) fn take_parts(&mut self, count: usize) -> Self {
        let mut end = 0;
        let within = self.requests.iter().take_while(|request| {
            end += request.parts;
            end <= count
        });
        self.take_front(within.count())
    }

    /// Takes the first `count` requests.
    pub(crate) fn take_front(&mut self, count: usize) -> Self {
        if count == 0 {
            return Self::default();
        }
        let all = std::mem::take(self);
        if count >= all.len() {
            return all;
        }
        let mut pieces = all.partition(|position, _| usize::from(position >= count));
        *self = pieces.remove(1);
        pieces.remove(0)
    }

    /// Moves each request to the piece of the pipeline that `piece_of` chooses for the request's position.
    fn partition(self, mut piece_of: impl FnMut(usize, &Request) -> usize) -> Vec<Self> {
        let (mut pieces, mut parts) = (Vec::new(), self.commands.parts());
        for (position, request) in self.requests.into_iter().enumerate() {
            let nth = piece_of(position, &request);
            let empty = || Self { user: self.user.clone(), since: self.since, ..Self::default() };
            pieces.resize_with(pieces.len().max(nth + 1), empty);
            for (target, command) in parts.by_ref().take(request.parts) {
                pieces[nth].commands.add_encoded(target, command);
                pieces[nth].count_part(target);
            }
            pieces[nth].push_request(request);
        }
        pieces
    }
}

fn grows(request: &Request) -> bool {
    request.specs().any(|spec| spec.flags.has(Flags::DENYOOM))
}

/// Whether a rejection may be due to only some of the commands, or to the size of all their replies.
fn concerns_some_commands(error: &RequestError) -> bool {
    match error {
        RequestError::DatabaseGone
        | RequestError::LeaderDiskFull
        | RequestError::MajorityDisksFull
        | RequestError::UnknownTime => true,
        RequestError::Other(_) => error.is_retryable() || error.is_of_values() || error.is_out_of_memory(),
        _ => false,
    }
}
