//! Cluster-wide settings of failover: how clients are led to a healthy node, what subscribers are told, and
//! when a dead node's replicas are rebuilt.

use super::ClusterParameter;
use super::parse::{Choices, choose, name_of, names};
use crate::settings::parse::integer;
use crate::state::Catalog;
use base::Duration;

/// The failover settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// `on-no-quorum`.
    pub on_no_quorum: OnNoQuorum,
    /// `on-missed-message`.
    pub on_missed_message: OnMissedMessage,
    /// `keyspace-events-scope`.
    pub events_scope: EventsScope,
    /// `cluster-emulation`.
    pub emulation: ClusterEmulation,
    /// `sentinel-names`: the names that SENTINEL MASTERS always lists.
    pub sentinel_names: Vec<String>,
    /// `dead-node-timeout`: a node that is silent for this long has its replicas rebuilt. Zero disables that.
    pub dead_node_timeout: Duration,
}

/// The treatment of a connection whose command fails in an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnNoQuorum {
    /// The client gets the error. A node that is cut off then closes the connection, if the client has named
    /// its library.
    #[default]
    Auto,
    /// The connection is closed in place of the error.
    Disconnect,
    /// The client gets the error, and the connection stays open.
    Error,
}

/// The policy for subscribers that may have missed a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMissedMessage {
    /// The subscriber's connection is closed.
    #[default]
    Disconnect,
    /// The subscriber's connection stays open.
    Ignore,
}

/// The delivery scope of keyspace events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventsScope {
    /// The subscribers of all nodes.
    #[default]
    Cluster,
    /// The subscribers of the node that leads the key's shard.
    Leader,
}

/// How much of Redis Cluster a node presents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterEmulation {
    /// A standalone server that also answers CLUSTER.
    #[default]
    Auto,
    /// A master of the shards that it leads.
    Yes,
    /// A standalone server.
    No,
}

impl Failover {
    /// Whether a subscriber that may have missed a message is disconnected. `on-no-quorum error` prevents
    /// that.
    pub fn reports_missed_messages(&self) -> bool {
        self.on_missed_message == OnMissedMessage::Disconnect && self.on_no_quorum != OnNoQuorum::Error
    }
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            on_no_quorum: OnNoQuorum::default(),
            on_missed_message: OnMissedMessage::default(),
            events_scope: EventsScope::default(),
            emulation: ClusterEmulation::default(),
            sentinel_names: vec!["mymaster".into(), "sihai".into()],
            dead_node_timeout: Duration::from_secs(300),
        }
    }
}

/// The name of [`Failover::dead_node_timeout`], whose value is in milliseconds.
pub const DEAD_NODE_TIMEOUT: &str = "dead-node-timeout";
/// The lowest `dead-node-timeout`. With less, an election would count as a death. The limit also catches a
/// value that was meant as seconds.
const DEAD_NODE_TIMEOUT_MS_MIN: u64 = 1_000;

const ON_MISSED_MESSAGE: Choices<OnMissedMessage> =
    &[("disconnect", OnMissedMessage::Disconnect), ("ignore", OnMissedMessage::Ignore)];
const EVENTS_SCOPE: Choices<EventsScope> =
    &[("cluster", EventsScope::Cluster), ("leader", EventsScope::Leader)];
const ON_NO_QUORUM: Choices<OnNoQuorum> =
    &[("auto", OnNoQuorum::Auto), ("disconnect", OnNoQuorum::Disconnect), ("error", OnNoQuorum::Error)];
const EMULATION: Choices<ClusterEmulation> =
    &[("auto", ClusterEmulation::Auto), ("yes", ClusterEmulation::Yes), ("no", ClusterEmulation::No)];

/// The failover parameters.
pub static PARAMETERS: [ClusterParameter<Failover>; 6] = [
    ClusterParameter {
        key: "on-missed-message",
        alias: "",
        read: |value| choose(ON_MISSED_MESSAGE, value).map(|_| value.to_ascii_lowercase()),
        show: |failover| name_of(ON_MISSED_MESSAGE, failover.on_missed_message),
        set: |failover, value| {
            failover.on_missed_message = choose(ON_MISSED_MESSAGE, value).unwrap_or_default()
        },
    },
    ClusterParameter {
        key: "keyspace-events-scope",
        alias: "",
        read: |value| choose(EVENTS_SCOPE, value).map(|_| value.to_ascii_lowercase()),
        show: |failover| name_of(EVENTS_SCOPE, failover.events_scope),
        set: |failover, value| failover.events_scope = choose(EVENTS_SCOPE, value).unwrap_or_default(),
    },
    ClusterParameter {
        key: "on-no-quorum",
        alias: "",
        read: |value| choose(ON_NO_QUORUM, value).map(|_| value.to_ascii_lowercase()),
        show: |failover| name_of(ON_NO_QUORUM, failover.on_no_quorum),
        set: |failover, value| failover.on_no_quorum = choose(ON_NO_QUORUM, value).unwrap_or_default(),
    },
    ClusterParameter {
        key: "cluster-emulation",
        alias: "",
        read: |value| choose(EMULATION, value).map(|_| value.to_ascii_lowercase()),
        show: |failover| name_of(EMULATION, failover.emulation),
        set: |failover, value| failover.emulation = choose(EMULATION, value).unwrap_or_default(),
    },
    ClusterParameter {
        key: "sentinel-names",
        alias: "",
        read: |value| Ok(names(value).join(" ")),
        show: |failover| failover.sentinel_names.join(" "),
        set: |failover, value| failover.sentinel_names = names(value),
    },
    ClusterParameter {
        key: DEAD_NODE_TIMEOUT,
        alias: "",
        read: |value| match integer(value, 0, i32::MAX as u64)? {
            1..DEAD_NODE_TIMEOUT_MS_MIN => Err(format!(
                "argument must be 0 (never), or at least {DEAD_NODE_TIMEOUT_MS_MIN} milliseconds"
            )),
            millis => Ok(millis.to_string()),
        },
        show: |failover| failover.dead_node_timeout.as_millis().to_string(),
        set: |failover, value| failover.dead_node_timeout = Duration::from_millis(value.parse().unwrap_or(0)),
    },
];

/// Reads the failover settings from the catalog.
pub fn from_catalog(catalog: &Catalog) -> Failover {
    super::from_catalog(&PARAMETERS, catalog)
}
