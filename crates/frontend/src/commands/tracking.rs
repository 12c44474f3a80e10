//! CLIENT TRACKING, CACHING and TRACKINGINFO: a connection's options for client-side caching.

use super::{CommandResult, is, syntax};
use crate::args::require_number;
use crate::connection::ids::local_id;
use crate::tracking::{Invalidator, Tracker};
use base::OrdSet;
use bytes::Bytes;
use env::api::ClientId;
use env::request::ConnectionId;
use std::borrow::Cow;

const BCAST_SWITCHED: &str = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
    re-enabling it with a different mode.";

const OPT_MODE_SWITCHED: &str = "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
    re-enabling it with a different mode.";

const CACHING_NOT_ENABLED: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
    OPTOUT mode enabled";

const NOT_OPT_IN: &str = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";

const NOT_OPT_OUT: &str = "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";

/// The parsed options of CLIENT TRACKING ON, with the prefixes in the order given.
#[derive(Debug, Default)]
struct TrackingOptions {
    tracker: Tracker,
    prefixes: Vec<Bytes>,
}

impl TrackingOptions {
    fn parse(args: &[&[u8]]) -> Result<Self, Cow<'static, str>> {
        let mut options = Self::default();
        let mut rest = args;
        while let [option, tail @ ..] = rest {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), tail) {
                (b"redirect", [id, tail @ ..]) => {
                    rest = tail;
                    if options.tracker.redirect.is_some() {
                        return Err("ERR A client can only redirect to a single other client".into());
                    }
                    let id = require_number::<i64>(id)?;
                    options.tracker.redirect = Some(ClientId(u64::try_from(id).unwrap_or(0)));
                }
                (b"prefix", [prefix, tail @ ..]) => {
                    rest = tail;
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                }
                (b"bcast", _) => options.tracker.broadcast = true,
                (b"optin", _) => options.tracker.opt_in = true,
                (b"optout", _) => options.tracker.opt_out = true,
                (b"noloop", _) => options.tracker.no_loop = true,
                _ => return Err(syntax()),
            }
        }
        Ok(options)
    }

    /// Checks that the options are compatible with each other and with the current options, `before`.
    fn check(&self, before: Option<&Tracker>) -> Result<(), Cow<'static, str>> {
        let Tracker { broadcast, opt_in, opt_out, .. } = self.tracker;
        if !broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        if before.is_some_and(|before| before.broadcast != broadcast) {
            return Err(BCAST_SWITCHED.into());
        }
        if broadcast && (opt_in || opt_out) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
        }
        if opt_in && opt_out {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into());
        }
        if before.is_some_and(|before| (opt_in && before.opt_out) || (opt_out && before.opt_in)) {
            return Err(OPT_MODE_SWITCHED.into());
        }
        for (at, prefix) in self.prefixes.iter().enumerate() {
            let existing = before.iter().flat_map(|before| &before.prefixes);
            if let Some(other) = existing.into_iter().find(|other| overlap(other, prefix)) {
                return Err(collision(prefix, "an existing prefix", other));
            }
            if let Some(other) = self.prefixes[at + 1..].iter().find(|other| overlap(other, prefix)) {
                return Err(collision(prefix, "another provided prefix", other));
            }
        }
        Ok(())
    }
}

/// Whether either argument is a prefix of the other.
fn overlap(one: &[u8], other: &[u8]) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn collision(prefix: &[u8], what: &str, other: &[u8]) -> Cow<'static, str> {
    let (prefix, other) = (super::lossy(prefix), super::lossy(other));
    format!(
        "ERR Prefix '{prefix}' overlaps with {what} '{other}'. Prefixes for a single client must not overlap."
    )
    .into()
}

impl Invalidator<'_> {
    /// CLIENT TRACKING ON or OFF.
    pub(super) fn set_tracking(
        &mut self,
        connection: ConnectionId,
        switch: &[u8],
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(id) = self.connections.id_of(connection) else { return Ok(()) };
        let mut options = TrackingOptions::parse(args)?;
        // An id that doesn't belong to this node becomes 0, which no connection has.
        options.tracker.redirect =
            options.tracker.redirect.map(|id| local_id(self.env, self.raft, id.0).unwrap_or(ClientId(0)));
        if let Some(target) = options.tracker.redirect
            && self.connections.find_open(target).is_none()
        {
            return Err("ERR The client ID you want redirect to does not exist".into());
        }
        if is(switch, "off") {
            self.disable_tracking(id);
            return self.reply(connection).ok();
        } else if !is(switch, "on") {
            return Err(syntax());
        }
        options.check(self.tracking.of(id))?;
        let mut prefixes: OrdSet<Bytes> = options.prefixes.into_iter().collect();
        if options.tracker.broadcast && prefixes.is_empty() {
            prefixes.insert(Bytes::new());
        }
        let mut tracker = options.tracker;
        tracker.prefixes = prefixes;
        self.tracking.enable(id, tracker);
        self.update_tracking_enabled();
        self.reply(connection).ok()
    }

    /// CLIENT CACHING, which applies to the next command.
    pub(super) fn set_caching(&mut self, connection: ConnectionId, choice: &[u8]) -> CommandResult {
        let Some(id) = self.connections.id_of(connection) else { return Ok(()) };
        let tracker = self.tracking.of_mut(id).ok_or(CACHING_NOT_ENABLED)?;
        match choice {
            _ if is(choice, "yes") && !tracker.opt_in => return Err(NOT_OPT_IN.into()),
            _ if is(choice, "no") && !tracker.opt_out => return Err(NOT_OPT_OUT.into()),
            _ if is(choice, "yes") || is(choice, "no") => tracker.caching = true,
            _ => return Err(syntax()),
        }
        self.reply(connection).ok()
    }

    /// CLIENT TRACKINGINFO.
    pub(super) fn tracking_info(&mut self, connection: ConnectionId) {
        let Some(id) = self.connections.id_of(connection) else { return };
        let redirection = self.tracking.redirection(self.env, self.raft, id);
        let tracker = self.tracking.of(id);
        let off = tracker.is_none();
        let tracker = tracker.cloned().unwrap_or_default();
        let flags = [
            (off, "off"),
            (!off, "on"),
            (tracker.broadcast, "bcast"),
            (tracker.opt_in, "optin"),
            (tracker.opt_in && tracker.caching, "caching-yes"),
            (tracker.opt_out, "optout"),
            (tracker.opt_out && tracker.caching, "caching-no"),
            (tracker.no_loop, "noloop"),
            (tracker.redirect_broken, "broken_redirect"),
        ];
        let flags: Vec<&str> = flags.into_iter().filter(|(set, _)| *set).map(|(_, flag)| flag).collect();
        self.reply(connection).with(|reply| {
            reply.map(3);
            reply.text("flags");
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.text(flag));
            reply.text("redirect");
            reply.integer(redirection);
            reply.text("prefixes");
            reply.array(tracker.prefixes.len());
            tracker.prefixes.iter().for_each(|prefix| reply.bulk(prefix));
        });
    }
}
