//! The scene on growth: a fifth node joins and takes over part of the shards, while a client keeps writing.

use super::key_in;
use crate::cluster::model::{Cluster, Shard};
use crate::demo::client::Client;
use crate::demo::stage::{Failure, Stage, Wait};
use crate::demo::text::Text;
use crate::demo::transcript::Fact;
use crate::demo::{Action, NODES, ZHANG};
use crate::layout::Tone;

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    let (mut client, before) = (stage.client(ZHANG).await?, stage.cluster().await?);
    let keys: Vec<String> = before.shards().filter_map(|shard| key_in(&before, shard.id, "orders")).collect();
    client.call(&format!("DEL {}", keys.join(" "))).await?.number()?;
    stage.heading(text!("The business grows", "生意越做越大"));
    stage
        .say(text!(
            "The books are divided into shards, and three brothers keep each. Now a fifth, Sun Qi, wants to help. The shop stays open: a customer keeps ordering from every shard.",
            "账本分成若干分片，每片由三位兄弟保管。现在五弟孙七也想来帮忙。店不打烊：一位顾客不停地向每个分片下单。"
        ))
        .await;
    report(stage, &before).await;

    stage.heading(text!("He takes over", "他接手了一部分"));
    stage
        .apply(&[Action::Join], text!("Sun Qi starts with empty books, and joins.", "孙七带着空账本加入。"))
        .await?;
    let (wait, mut rounds) = (Wait::new(text!("Sun Qi to get his share", "孙七分到他的那份")), 0);
    let (after, guest, shard) = loop {
        rounds += 1;
        order(&mut client, &keys, rounds).await?;
        let cluster = stage.cluster().await?;
        if let Some((guest, shard)) = shard_of_guest(&cluster) {
            break (cluster, guest, shard);
        }
        wait.again().await?;
    };
    report(stage, &after).await;
    stage
        .conclude(text!(
            "He has copied each of his shards before he got a vote in it, and only then did another brother give it up. Now he leads some of them.",
            "每个分片他都先抄完，才获得投票权，之后另一位兄弟才放手。现在其中几个分片由他领导。"
        ))
        .await;
    let key = key_in(&after, shard, "orders").unwrap_or_default();
    stage.ask(&mut client, &format!("GET {key}")).await?.require(&format!("\"{rounds}\""))?;
    order(&mut client, &keys, rounds + 1).await?;
    let orders = (rounds + 1) * keys.len() as u64;
    Ok(text!(
        "That answer came from a shard that {guest} leads. All {orders} orders were taken, none refused and none counted twice. Then he handed his shards back, and went home.",
        "这个回答来自{guest}领导的分片。{orders} 笔订单全部接下，没有一笔被拒，也没有一笔记重。随后他交还分片，回家去了。",
        guest
    ))
}

/// Increments each key, which must then have the value `expected`.
async fn order(client: &mut Client, keys: &[String], expected: u64) -> Result<(), Failure> {
    for key in keys {
        let answer = client.call(&format!("INCR {key}")).await?;
        if answer.number()? != expected {
            return Err(answer.unexpected());
        }
    }
    Ok(())
}

/// The fifth node and a shard that it leads, once it has its share and no replica is moving.
fn shard_of_guest(cluster: &Cluster) -> Option<(u32, u32)> {
    let guest = cluster.members.iter().rfind(|member| !NODES.contains(&member.id))?;
    let is_settled = cluster.shards().all(|shard| shard.leader.is_some() && shard.arriving.is_empty());
    let has_share = guest.leads >= cluster.shards().count() / cluster.members.len();
    let led = cluster.shards().find(|shard| shard.leader == Some(guest.id))?;
    (is_settled && has_share).then_some((guest.id, led.id))
}

async fn report(stage: &Stage<'_>, cluster: &Cluster) {
    let facts = cluster.members.iter().map(|member| {
        let holds = |shard: &&Shard| shard.replicas.iter().any(|it| it.voter && it.node == member.id);
        let (kept, led) = (cluster.shards().filter(holds).count(), member.leads);
        let shards = crate::format::plural(kept as u64, "shard");
        Fact {
            node: member.id,
            tone: Tone::Good,
            text: text!("keeps {shards}, leads {led}", "保管 {kept} 个分片，领导 {led} 个"),
        }
    });
    stage
        .report(text!("The shards · from SIHAI STATUS", "分片的分布 · 来自 SIHAI STATUS"), facts.collect())
        .await;
}
