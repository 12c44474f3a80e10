//! A follower hears that an entry is committed with the next entry or heartbeat: that costs nothing, and nobody waits for it. But while a
//! node's clients live on its own copies (invalidations, a Redis that follows, large values of scripts), it asks the leaders to tell it at once.
//!
//! Nothing but speed rests on it: a wish that is lost, or has run out, leaves a copy a heartbeat behind.

use crate::hub::Hub;
use crate::meta::BATCHES_VERSION;
use crate::node::{Copy, Node};
use crate::wire::PeerMessage;
use base::{Duration, NodeId, Time};
use std::collections::BTreeMap;

/// For so long a wish holds.
const LASTS: Duration = Duration::from_secs(1);
/// After so long it is said again.
const AGAIN: Duration = Duration::from_millis(300);

/// Who wants notices of commits.
#[derive(Debug, Default)]
pub struct Notices {
    /// Other nodes, and until when.
    wanted: BTreeMap<NodeId, Time>,
    /// Before this, this node doesn't say again that it does.
    said_until: Time,
}

impl Notices {
    /// The other nodes that do.
    pub(crate) fn wanted_by(&self) -> impl Iterator<Item = NodeId> {
        self.wanted.keys().copied()
    }
}

impl Hub {
    /// Asks for notices, before whatever is sent next.
    pub(crate) fn want_notices(&mut self) {
        if self.now >= self.notices.said_until && self.cluster_version >= BATCHES_VERSION {
            self.notices.said_until = self.now + AGAIN;
            self.send_to_all(&PeerMessage::WantNotices);
        }
    }

    /// Renews this node's wish while it has a reason, and forgets those of others that have run out.
    pub(crate) fn tend_notices(&mut self) {
        self.notices.wanted.retain(|_, until| *until > self.now);
        if self.tracks || self.feeds {
            self.want_notices();
        }
    }
}

impl Node {
    /// Another node asks for notices; first of all for those that it has missed.
    pub(crate) fn notices_wanted(&mut self, by: NodeId) {
        if self.hub.notices.wanted.insert(by, self.hub.now + LASTS).is_none() {
            let leaders = self.replicas.iter().filter_map(Copy::as_live).filter(|replica| replica.serves());
            self.hub.dirty.extend(leaders.map(|replica| replica.group));
        }
    }
}
