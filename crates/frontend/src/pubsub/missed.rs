//! Closes the subscribers that may have missed a message (`on-missed-message`). Applications reload their
//! state after a reconnect, but assume that an open connection has received every message.

use super::stream::{EVENTS, Missed};
use super::subscriptions::ClientSubscriptions;
use super::{Event, INVALIDATE_CHANNEL, PubSub};
use command::families::sentinel::is_sentinel_channel;
use env::api::{ClientId, Level};
use shard::keyspace_events::CHANNEL_PREFIXES;

impl ClientSubscriptions {
    /// Whether the subscriptions can match other nodes' PUBLISH messages, and other nodes' keyspace events.
    fn kinds(&self) -> [bool; 2] {
        let is_event = |name: &[u8]| CHANNEL_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let is_local = |name: &[u8]| is_sentinel_channel(name) || name == INVALIDATE_CHANNEL.as_bytes();
        let mut kinds = [!self.sharded.is_empty(), false];
        for channel in self.channels.iter().filter(|channel| !is_local(channel)) {
            kinds[usize::from(is_event(channel))] = true;
        }
        for pattern in self.patterns.iter().filter(|pattern| !is_local(pattern)) {
            let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
            kinds[usize::from(is_event(literal))] = true;
            kinds[EVENTS] |= CHANNEL_PREFIXES.iter().any(|prefix| prefix.starts_with(literal));
        }
        kinds
    }

    fn may_have_missed(&self, missed: Missed) -> bool {
        let is_affected =
            |(gets, until): (bool, Option<_>)| gets && until.is_some_and(|until| self.since <= until);
        !self.is_sentinel && self.kinds().into_iter().zip(missed).any(is_affected)
    }
}

impl PubSub<'_> {
    /// Closes the subscribers that may have missed a message according to `missed`, and logs why.
    pub(super) fn close_subscribers(&mut self, missed: Missed, why: std::fmt::Arguments<'_>) {
        if missed == [None; 2] || !self.view.failover.reports_missed_messages() {
            return;
        }
        let affected = self.subscriptions.by_client.iter().filter(|(_, own)| own.may_have_missed(missed));
        let affected: Vec<ClientId> = affected.map(|(id, _)| *id).collect();
        for id in &affected {
            // The subscriber must not get any message after the missing message either.
            self.subscriptions.forget(*id);
            self.events.push(Event::SubscriberClosed(*id));
        }
        if !affected.is_empty() {
            base::mark!("subscriber_closed_for_missed_message");
            self.env.counters_mut().missed_message_disconnections += affected.len() as u64;
            let whom = if affected.len() == 1 {
                "1 subscriber".into()
            } else {
                format!("{} subscribers", affected.len())
            };
            self.env.log(Level::Warn, format!("closed {whom} that may have missed a message: {why}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_are_classified_by_what_they_can_match() {
        let of_channel = |name: &'static str| {
            ClientSubscriptions { channels: [name.into()].into(), ..Default::default() }.kinds()
        };
        assert_eq!(["news", "+news"].map(of_channel), [[true, false]; 2]);
        assert_eq!(of_channel("__keyevent@0__:set"), [false, true]);
        assert_eq!(["+switch-master", "__redis__:invalidate"].map(of_channel), [[false; 2]; 2]);
        let of_pattern = |name: &'static str| {
            ClientSubscriptions { patterns: [name.into()].into(), ..Default::default() }.kinds()
        };
        assert_eq!(["*", "__key*__:*", "[_n]*", "\\__key*"].map(of_pattern), [[true; 2]; 4]);
        assert_eq!(["news.*", "__keyspace@*"].map(of_pattern), [[true, false], [false, true]]);
    }
}
