//! Budgets. A budget limits how much of one resource a gateway's clients hold together, and queues the
//! clients that wait for the resource.

use base::Time;
use env::api::ClientId;
use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

/// A resource that a client may have to wait for. Each class has one [`Budget`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class {
    /// The cost of commands from connections with at most `SMALL_INPUT_BYTES` of input.
    #[default]
    SmallCost,
    /// The cost of commands from connections with more input.
    OtherCost,
    /// The cost of writes and scripts that need cold values, which go at the pace of the disk.
    ColdCost,
    /// The data that the writes in flight will add.
    Growth,
    /// The memory of the large writes in flight.
    Writes,
    /// The deltas of available databases that are on their way to the peers.
    Deltas,
    /// The time of available databases, which is unknown for a moment after the wall clock has jumped.
    Clock,
    /// The memory of the large requests that aren't dispatched yet.
    Input,
    /// The memory of the large replies that are expected or unsent.
    Output,
    /// The part of `Output` that waits for slow clients or for the disk.
    SlowOutput,
}

impl Class {
    pub(super) const COSTS: [Self; 3] = [Self::SmallCost, Self::OtherCost, Self::ColdCost];
    pub(super) const ALL: [Self; 10] = {
        use Class::*;
        [SmallCost, OtherCost, ColdCost, Growth, Writes, Deltas, Clock, Input, Output, SlowOutput]
    };
}

/// One resource of a gateway. A request is admitted while the budget has any room at all, so even a request
/// that is larger than the budget gets its turn.
#[derive(Debug, Default)]
pub(super) struct Budget {
    pub(super) limit: u64,
    used: u64,
    /// The clients that wait, in the order of their arrival.
    pub(super) waiting: VecDeque<(ClientId, Time)>,
}

/// One holder's part of a [`Budget`]. The holder must resize a reservation to 0 before dropping it.
#[derive(Debug, Default)]
pub(super) struct Reservation(u64);

impl Reservation {
    #[inline]
    pub(super) fn amount(&self) -> u64 {
        self.0
    }
}

impl Budget {
    /// The sum of all reservations.
    #[inline]
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.used < self.limit
    }

    /// Sets the amount of a reservation, and returns its former amount.
    #[inline]
    pub(super) fn resize(&mut self, reservation: &mut Reservation, amount: u64) -> u64 {
        self.used = self.used - reservation.0 + amount;
        std::mem::replace(&mut reservation.0, amount)
    }

    #[inline]
    pub(super) fn add(&mut self, reservation: &mut Reservation, amount: u64) {
        self.resize(reservation, reservation.0 + amount);
    }

    /// Divides a reservation into `parts` equal parts, releases one part, and returns the released amount.
    #[inline]
    pub(super) fn release_part(&mut self, reservation: &mut Reservation, parts: u64) -> u64 {
        // The usual amounts need no division.
        let part = match reservation.0 {
            0 => 0,
            amount if amount == parts => 1,
            amount => amount / parts,
        };
        self.resize(reservation, reservation.0 - part);
        part
    }
}

/// A gateway's budgets, by their class.
#[derive(Debug, Default)]
pub(super) struct Budgets([Budget; Class::ALL.len()]);

impl Budgets {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Budget> {
        self.0.iter()
    }
}

impl Index<Class> for Budgets {
    type Output = Budget;

    #[inline]
    fn index(&self, class: Class) -> &Budget {
        &self.0[class as usize]
    }
}

impl IndexMut<Class> for Budgets {
    #[inline]
    fn index_mut(&mut self, class: Class) -> &mut Budget {
        &mut self.0[class as usize]
    }
}
