//! This node's report on each topic of SIHAI GATHER.

use crate::connection::Client;
use crate::connection::ids::public_id;
use crate::diagnostics::inspector::Inspector;
use crate::diagnostics::key_counts::key_report;
use crate::frontend::Frontend;
use base::{Duration, GroupId};
use bytes::Bytes;
use env::Io;
use env::wire::gather::Topic;
use status::gather::{self, Clients, SlowCommand, Transaction, to_json};
use status::json::status_json;
use status::model::PeerLag;
use std::cmp::Reverse;
use std::fmt::Write;
use twophase::PendingTxn;

/// The most transactions, slow commands or clients that one node reports (`gather-items-max`).
const ITEMS_MAX: usize = 100;

/// Names that clients choose are cut to this length (`gather-name-bytes-max`).
const NAME_BYTES_MAX: usize = 256;

/// The least time between two queries of the peers' lag in available databases.
const LAG_REFRESH_INTERVAL: Duration = Duration::from_millis(500);

impl Inspector<'_> {
    fn oldest_transactions(&self) -> Vec<Transaction> {
        let mut all: Vec<(PendingTxn<'_>, Option<GroupId>)> =
            self.coordinator.pending_transactions().map(|txn| (txn, None)).collect();
        for replica in self.raft.replicas().iter().filter(|replica| replica.is_serving()) {
            all.extend(replica.prepared_transactions().map(|(group, txn)| (txn, Some(group))));
        }
        let describe = |(txn, group): (PendingTxn<'_>, Option<GroupId>)| Transaction {
            id: txn.id.to_string(),
            coordinator: txn.id.session.node.0,
            shards: txn.participants.iter().map(|group| group.0).collect(),
            prepared_in: group.map(|group| group.0),
            age_ms: Some(self.env.now().since(txn.since).as_millis() as u64),
        };
        first_by_key(all, |(txn, group)| (txn.since, txn.id, *group)).into_iter().map(describe).collect()
    }

    fn newest_slow_commands(&self) -> Vec<SlowCommand> {
        let newest = self.state.slow_log.iter().take(ITEMS_MAX);
        newest
            .map(|(_, trace)| SlowCommand {
                at_s: trace.at_s,
                took_us: trace.took_us,
                args: trace.args.iter().map(|arg| escaped(arg)).collect(),
                address: trace.address.clone(),
                name: short_name(&trace.name),
            })
            .collect()
    }

    fn most_recent_clients(&self) -> Clients {
        let now = self.env.now();
        let describe = |client: &Client| gather::Client {
            id: public_id(self.env, self.raft, client.id()),
            address: client.address().to_string(),
            name: short_name(client.name()),
            user: short_name(client.user().name()),
            library: format!("{} {}", short_name(&client.library().0), short_name(&client.library().1))
                .trim()
                .to_string(),
            database: client.database().0,
            age_s: now.since(client.since()).as_secs(),
            idle_s: now.since(client.last_command_at()).as_secs(),
            command: client.last_command().to_string(),
        };
        let all = self.connections.iter().collect();
        let recent = first_by_key(all, |client| (Reverse(client.last_command_at()), client.id()));
        Clients { count: self.connections.len() as u64, clients: recent.into_iter().map(describe).collect() }
    }
}

impl Frontend<'_> {
    /// The report on a topic. All but the report on keys are JSON.
    pub(super) fn report(&mut self, topic: Topic) -> Bytes {
        Bytes::from(match topic {
            Topic::Status => self.status_report(),
            Topic::History { since_ms } => {
                let (history, startup) = (&mut self.state.history, &self.state.startup);
                to_json(&history.since(startup, self.connections, self.env, self.raft, since_ms))
            }
            Topic::Transactions => to_json(&self.inspector().oldest_transactions()),
            Topic::SlowLog => to_json(&self.inspector().newest_slow_commands()),
            Topic::Clients => to_json(&self.inspector().most_recent_clients()),
            Topic::Keys => return key_report(self.raft),
        })
    }

    /// This node's status as JSON. Anti-entropy hears from only one peer per second, so the other peers seem
    /// to lag long after they have received a write. If any seems to lag, all are queried for the next
    /// report.
    fn status_report(&mut self) -> String {
        let now = self.env.now();
        let status = self.inspector().status(now);
        let seems_to_lag = |peer: &PeerLag| peer.alive && peer.missing != Some(0);
        if now >= self.state.gathers.next_lag_refresh
            && status.available.as_ref().is_some_and(|available| available.peers.iter().any(seems_to_lag))
        {
            self.state.gathers.next_lag_refresh = now + LAG_REFRESH_INTERVAL;
            self.available.query_version_vectors(&mut Io::new(self.env, self.connections), self.raft);
        }
        status_json(&status)
    }
}

/// The [`ITEMS_MAX`] items with the lowest keys, sorted.
fn first_by_key<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    if items.len() > ITEMS_MAX {
        items.select_nth_unstable_by_key(ITEMS_MAX, &key);
        items.truncate(ITEMS_MAX);
    }
    items.sort_unstable_by_key(key);
    items
}

fn short_name(name: &[u8]) -> String {
    escaped(&name[..name.len().min(NAME_BYTES_MAX)])
}

/// The bytes as text, with `\xNN` for each byte that isn't valid UTF-8.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            // Writing to a String can't fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}
