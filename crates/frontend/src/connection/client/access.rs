//! The accessors through which the features read and change a connection.

use super::{Client, ReplyMode, ReplyState};
use crate::swap::selection::Selection;
use base::{DatabaseIndex, Time};
use catalog::acl::permissions::Access;
use catalog::state::databases::{is_available, is_consistent};
use command::Spec;
use env::api::ClientId;
use multiraft::MultiRaft;
use resp::Protocol;
use std::sync::Arc;

/// Defines a getter for each named field. The getter of a field marked `&` returns a reference.
macro_rules! getters {
    ($($name:ident: $type:ty),+; $(&$borrowed:ident: $target:ty),+) => {
        $(pub(crate) fn $name(&self) -> $type { self.$name })+
        $(pub(crate) fn $borrowed(&self) -> &$target { &self.$borrowed })+
    };
}

/// An option that a client sets for its connection.
pub(crate) enum ClientOption<'a> {
    Protocol(Protocol),
    Name(&'a [u8]),
    LibraryName(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Reply(ReplyMode),
    NoEvict(bool),
    NoTouch(bool),
    CanRedirect,
}

impl Client {
    getters! {
        id: ClientId, is_remote: bool, is_sentinel: bool, since: Time, protocol: Protocol, can_redirect: bool,
        authenticated: bool, unrestricted: bool, subscribed: bool, closing: bool, reply_mode: ReplyMode,
        current: &'static Spec, arrived: Time, reply_state: ReplyState,
        last_command: &'static str, last_command_at: Time;
        &address: str, &name: [u8], &library: (Vec<u8>, Vec<u8>), &user: Arc<Access>
    }

    pub(crate) fn database(&self) -> DatabaseIndex {
        self.selection.index()
    }

    /// Whether the client has selected a consistent database. An outage doesn't affect the other databases.
    pub(crate) fn needs_quorum(&self, raft: &MultiRaft) -> bool {
        raft.database(self.database()).is_none_or(is_consistent)
    }

    /// Whether the client has selected an available database, or its open transaction will.
    pub(crate) fn uses_available_database(&self, raft: &MultiRaft) -> bool {
        self.transaction.selects_available() || raft.database(self.database()).is_some_and(is_available)
    }

    /// The size of the client's input and output buffers.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.input.capacity() + self.output_bytes()
    }

    pub(crate) fn set(&mut self, option: ClientOption<'_>) {
        match option {
            ClientOption::Protocol(protocol) => self.protocol = protocol,
            ClientOption::Name(name) => self.name = name.to_vec(),
            ClientOption::LibraryName(name) => self.library.0 = name.to_vec(),
            ClientOption::LibraryVersion(version) => self.library.1 = version.to_vec(),
            ClientOption::Reply(mode) => self.reply_mode = mode,
            ClientOption::NoEvict(is_on) => self.no_evict = is_on,
            ClientOption::NoTouch(is_on) => self.no_touch = is_on,
            ClientOption::CanRedirect => self.can_redirect = true,
        }
    }

    /// Switches the connection to `user`.
    pub(crate) fn set_user(&mut self, user: Arc<Access>, authenticated: bool) {
        self.unrestricted = authenticated && user.is_unrestricted();
        self.user = user;
        self.authenticated = authenticated;
    }

    /// Resets the connection as RESET does, except for its user.
    pub(crate) fn reset(&mut self) {
        (self.protocol, self.reply_mode) = (Protocol::Resp2, ReplyMode::On);
        (self.selection, self.name) = (Selection::new(DatabaseIndex(0)), Vec::new());
        (self.no_evict, self.no_touch, self.subscribed) = (false, false, false);
        self.transaction.discard();
    }

    pub(crate) fn set_current(&mut self, spec: &'static Spec, now: Time) {
        (self.current, self.last_command, self.last_command_at) = (spec, spec.name, now);
        let is_prefetched_later = spec.is_write() || spec.scope == command::Scope::Script;
        self.writes_in_a_row = if is_prefetched_later { self.writes_in_a_row.saturating_add(1) } else { 0 };
    }

    pub(crate) fn set_reply_state(&mut self, state: ReplyState) {
        self.reply_state = state;
    }

    pub(crate) fn set_argv_bytes(&mut self, bytes: usize) {
        self.argv_bytes = bytes;
    }

    pub(crate) fn set_subscribed(&mut self, is_subscribed: bool) {
        self.subscribed = is_subscribed;
    }

    pub(crate) fn mark_as_replica(&mut self) {
        self.is_replica = true;
    }

    pub(crate) fn discard_input(&mut self) {
        self.input = Vec::new();
    }
}
