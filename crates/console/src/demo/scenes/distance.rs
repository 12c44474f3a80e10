//! The scene on distance: one node, Zhao Liu, is moved far away. A client of that node and a client of a near
//! node time their commands in a consistent and in an available database.

use super::{key_in, measured};
use crate::cluster::model::Cluster;
use crate::demo::client::Client;
use crate::demo::stage::{Failure, Stage};
use crate::demo::text::Text;
use crate::demo::transcript::{Fact, Mode};
use crate::demo::{Action, FAR_ROUND_TRIP, ZHANG, ZHAO};
use crate::layout::Tone;
use std::time::Duration;
use tokio::time::Instant;

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    stage.create_available_database().await?;
    let key = stage.watch(text!("a leader at home", "留在家里的领导者"), key_led_at_home).await?;
    stage.heading(text!("Across the sea", "远渡重洋"));
    let round_trip = measured(FAR_ROUND_TRIP);
    let moved =
        text!("Zhao Liu is now {round_trip} away, there and back.", "现在与赵六往返一次要 {round_trip}。");
    stage.apply(&[Action::MoveAway(ZHAO)], moved).await?;
    stage
        .say(text!(
            "A client beside Zhang San and one beside Zhao Liu each set the price of tea, and read it again.",
            "张三身边和赵六身边各有一个客户端，都先写下茶价，再把它读回来。"
        ))
        .await;

    stage.heading(text!("The consistent book", "一致模式的账本"));
    let [near, far] = compare(stage, Mode::Consistent, &key).await?.map(measured);
    stage
        .conclude(text!(
            "At home, the leader and a majority are near, and a write takes {near}. Zhao Liu must ask that leader, even for a read, and his write takes {far}.",
            "在家里，领导者和多数派都在近处，写入用了 {near}。赵六连读取也得问这位领导者，他的写入用了 {far}。"
        ))
        .await;

    stage.heading(text!("The available book", "可用模式的账本"));
    let [_, alone] = compare(stage, Mode::Available, &key).await?.map(measured);
    Ok(text!(
        "In the available database Zhao Liu asks nobody, and his write takes {alone} instead of {far}. His brothers learn of it later. So even without a partition, you choose between the latest answer and the quickest.",
        "在可用模式的数据库里，赵六谁也不用问，写入用了 {alone}，而不是 {far}；兄弟们稍后才会得知。所以即使没有网络分区，也要在最新的回答和最快的回答之间取舍。"
    ))
}

/// Times a write and a read in a database of `mode`. Returns the write's time at the near and at the far
/// node.
async fn compare(stage: &Stage<'_>, mode: Mode, key: &str) -> Result<[Duration; 2], Failure> {
    let (mut facts, mut writes) = (Vec::new(), [Duration::ZERO; 2]);
    for (node, took) in [ZHANG, ZHAO].into_iter().zip(&mut writes) {
        let mut client = stage.caller_in(mode, text!("Client", "客户端"), node).await?;
        *took = time(stage, &mut client, &format!("SET {key} 30"), "OK").await?;
        let read = measured(time(stage, &mut client, &format!("GET {key}"), r#""30""#).await?);
        let (write, tone) = (measured(*took), if *took < FAR_ROUND_TRIP { Tone::Good } else { Tone::Warn });
        facts.push(Fact {
            node,
            tone,
            text: text!("write {write}, read {read}", "写入 {write}，读取 {read}"),
        });
    }
    stage.report(text!("How long the clients have waited", "客户端等了多久"), facts).await;
    Ok(writes)
}

async fn time(
    stage: &Stage<'_>,
    client: &mut Client,
    command: &str,
    expected: &str,
) -> Result<Duration, Failure> {
    let since = Instant::now();
    let answer = stage.ask(client, command).await?;
    answer.require(expected).map(|()| answer.at - since)
}

fn key_led_at_home(cluster: &Cluster) -> Option<String> {
    let shard = cluster.shards().find(|shard| shard.leader.is_some_and(|leader| leader != ZHAO))?;
    key_in(cluster, shard.id, "tea")
}
