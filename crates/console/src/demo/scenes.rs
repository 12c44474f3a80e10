//! The guided scenes. Each sends real commands, draws its conclusions from the replies, and fails if a reply
//! doesn't bear them out. A scene sets all the keys that it reads, so scenes can be played in any order.

mod distance;
mod election;
mod growth;
mod investment;
mod messaging;
mod partition;
mod sharing;

use super::stage::{Failure, Stage};
use super::text::Text;
use crate::cluster::model::Cluster;
use crate::language::Language;
use serde::Deserialize;
use std::time::Duration;

/// How many names `key_in` tries to find a key in a given shard.
const KEY_SUFFIX_MAX: u32 = 10_000;

/// One of the scenes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scene {
    Messaging,
    Partition,
    Election,
    Investment,
    Sharing,
    Growth,
    Distance,
}

impl Scene {
    /// All scenes, in the order of the story.
    pub(super) const ALL: [Self; 7] = [
        Self::Messaging,
        Self::Partition,
        Self::Election,
        Self::Investment,
        Self::Sharing,
        Self::Growth,
        Self::Distance,
    ];

    /// The scene's name in forms.
    pub(super) fn id(self) -> &'static str {
        match self {
            Self::Messaging => "messaging",
            Self::Partition => "partition",
            Self::Election => "election",
            Self::Investment => "investment",
            Self::Sharing => "sharing",
            Self::Growth => "growth",
            Self::Distance => "distance",
        }
    }

    pub(super) fn title(self, language: Language) -> &'static str {
        match self {
            Self::Messaging => language.pick("How news travels", "消息怎样传开"),
            Self::Partition => language.pick("Jack and Jim ask", "Jack 和 Jim 来问账"),
            Self::Election => language.pick("The leader falls", "领导者倒下了"),
            Self::Investment => language.pick("All or nothing", "要么全成，要么全不成"),
            Self::Sharing => language.pick("Many hands", "众人拾柴"),
            Self::Growth => language.pick("A fifth brother", "五弟来了"),
            Self::Distance => language.pick("Far from home", "远在他乡"),
        }
    }

    /// The technical subject of the scene, which is shown under its title.
    pub(super) fn subject(self, language: Language) -> &'static str {
        match self {
            Self::Messaging => language.pick("Unicast, broadcast and gossip", "单播、广播与 gossip"),
            Self::Partition => language.pick("CAP: consistent or available", "CAP：要一致，还是要可用"),
            Self::Election => language.pick("A Raft election, with nothing lost", "一次 Raft 选举，数据不丢"),
            Self::Investment => language.pick("Two-phase commit, and a crash", "两阶段提交，协调者中途崩溃"),
            Self::Sharing => language.pick("A job, done exactly once", "分工的任务，恰好做一次"),
            Self::Growth => language.pick("Growing while it serves", "一边营业，一边扩容"),
            Self::Distance => language.pick("What distance costs", "距离的代价"),
        }
    }

    pub(super) fn next(self) -> Option<Self> {
        Self::ALL.into_iter().skip_while(|scene| *scene != self).nth(1)
    }

    /// Plays the scene on a cluster without faults, and returns the scene's conclusion.
    pub(super) async fn play(self, stage: &Stage<'_>) -> Result<Text, Failure> {
        match self {
            Self::Messaging => messaging::play(stage).await,
            Self::Partition => partition::play(stage).await,
            Self::Election => election::play(stage).await,
            Self::Investment => investment::play(stage).await,
            Self::Sharing => sharing::play(stage).await,
            Self::Growth => growth::play(stage).await,
            Self::Distance => distance::play(stage).await,
        }
    }
}

/// The first of `name:1`, `name:2` and so on that falls into `shard`.
fn key_in(cluster: &Cluster, shard: u32, name: &str) -> Option<String> {
    let mut keys = (1..=KEY_SUFFIX_MAX).map(|suffix| format!("{name}:{suffix}"));
    keys.find(|key| cluster.shard_of(key.as_bytes()).is_some_and(|found| found.id == shard))
}

/// Formats a measured time for the narration.
fn measured(time: Duration) -> String {
    crate::format::micros(time.as_micros() as u64)
}
