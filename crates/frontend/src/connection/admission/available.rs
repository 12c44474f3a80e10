//! Admission of commands on available databases, which wait briefly in two cases:
//! - Under a memory cap, writes wait while too many of this node's deltas are on their way to its peers.
//! - After this node's wall clock has jumped forward, all data commands wait until the peers' clocks show
//!   which time is right.

use super::growth::may_grow;
use super::{Admitter, Class, needs_admission};
use command::id;
use env::request::ConnectionId;

impl Admitter<'_> {
    /// The class that a command on an available database must wait for, if any.
    #[inline]
    pub(super) fn awaited_by_available(&self, connection: ConnectionId, args: &[&[u8]]) -> Option<Class> {
        let is_time_unknown = self.env.is_local_clock_in_doubt();
        if !is_time_unknown && self.connections.admission.is_open_to(Class::Deltas, connection) {
            return None;
        }
        self.awaited_while_unready(connection, args, is_time_unknown)
    }

    /// The class that a command must wait for while the time is unknown, or the peers are behind.
    #[cold]
    fn awaited_while_unready(
        &self,
        connection: ConnectionId,
        args: &[&[u8]],
        is_time_unknown: bool,
    ) -> Option<Class> {
        let (client, spec) = self.connections.at(connection).zip(command::resolve(args).ok())?;
        let is_queued = client.transaction.in_multi() && spec.id != id::EXEC;
        if is_queued || !client.uses_available_database(self.raft) {
            None
        } else if is_time_unknown {
            needs_admission(spec).then_some(Class::Clock)
        } else {
            // A write such as RENAME adds no data, but sends a whole value.
            (may_grow(spec) || spec.is_write() && !command::is_bounded(spec, args)).then_some(Class::Deltas)
        }
    }

    /// Opens or closes `Class::Deltas` and `Class::Clock`. Nothing is reserved in these budgets, so each is
    /// open exactly while its limit is above 0.
    #[inline]
    pub(in crate::connection) fn update_available_classes(&mut self) {
        let budgets = &mut self.connections.admission.budgets;
        budgets[Class::Deltas].limit = self.available.room_for_deltas(self.env);
        budgets[Class::Clock].limit = u64::from(!self.env.is_local_clock_in_doubt());
    }
}
