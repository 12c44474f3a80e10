//! The scene on elections: the leader of a key's shard is killed, and returns.

use super::measured;
use crate::cluster::model::Cluster;
use crate::demo::Action;
use crate::demo::stage::{Failure, Stage, Wait};
use crate::demo::text::Text;
use crate::demo::transcript::{Fact, Message};
use crate::layout::Tone;
use status::json::Report;
use tokio::time::Instant;

const KEY: &str = "contract";

/// The replicas of the key's shard at one moment.
struct Roles {
    shard: u32,
    leader: u32,
    term: u64,
    voters: Vec<u32>,
}

impl Roles {
    fn of(cluster: &Cluster) -> Option<Self> {
        let shard = cluster.shard_of(KEY.as_bytes())?;
        let mut voters: Vec<u32> =
            shard.replicas.iter().filter(|replica| replica.voter).map(|replica| replica.node).collect();
        voters.sort_unstable();
        Some(Self { shard: shard.id, leader: shard.leader?, term: shard.term, voters })
    }

    async fn report(&self, stage: &Stage<'_>, killed: Option<u32>) {
        let facts = self.voters.iter().map(|&node| {
            let (tone, text) = match node {
                _ if Some(node) == killed => (Tone::Bad, text!("killed", "已终止")),
                _ if node == self.leader => (Tone::Good, text!("leader", "领导者")),
                _ => (Tone::Neutral, text!("follower", "跟随者")),
            };
            Fact { node, tone, text }
        });
        let Self { shard, term, .. } = self;
        let title = text!(
            "Shard {shard}, term {term} · from the nodes' status",
            "分片 {shard}，任期 {term} · 来自节点的状态报告"
        );
        stage.report(title, facts.collect()).await;
    }
}

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    let a_leader = || text!("the shard to have a leader", "分片选出领导者");
    let first = stage.watch(a_leader(), Roles::of).await?;
    let leader = first.leader;
    stage.heading(text!("A promise", "一句承诺"));
    stage
        .say(text!(
            "The brothers take turns to be in charge, shard by shard. {leader} leads the shard that holds the contract, and confirms a write only once a majority has it on disk.",
            "兄弟们轮流当家，每个分片各有一位。合同所在的分片由{leader}领导；多数副本写进了磁盘，他才确认。",
            leader
        ))
        .await;
    first.report(stage, None).await;
    let mut client = stage.client(leader).await?;
    // The key is deleted first, so that an earlier run's value can't pass for this run's.
    client.call(&format!("DEL {KEY}")).await?.number()?;
    stage.trace(&mut client, &[], &format!("SET {KEY} signed")).await?.0.require("OK")?;

    stage.heading(text!("A crash", "突然倒下"));
    stage
        .say(text!(
            "Now the leader dies without a word, and at once a client asks one of the others for the contract.",
            "现在领导者一声不响地倒下，紧接着就有客户端向另一位兄弟要合同。"
        ))
        .await;
    let before = stage.watch(a_leader(), Roles::of).await?;
    let old = before.leader;
    let survivor = before.voters.iter().copied().find(|node| *node != old);
    let survivor =
        survivor.ok_or_else(|| Failure(text!("The shard has only one replica.", "该分片只有一个副本。")))?;
    let mut client = stage.client(survivor).await?;
    let since = Instant::now();
    stage
        .apply(&[Action::Kill(old)], text!("{old} is killed with SIGKILL.", "{old}被 SIGKILL 终止。", old))
        .await?;
    let answer = stage.ask(&mut client, &format!("GET {KEY}")).await?;
    answer.require(r#""signed""#)?;
    let succeeded =
        |cluster: &Cluster| Roles::of(cluster).filter(|now| now.leader != old && now.term > before.term);
    let after = stage.watch(a_leader(), succeeded).await?;
    sketch_votes(stage, &after, old).await;
    after.report(stage, Some(old)).await;
    let (new, term, time) = (after.leader, after.term, measured(answer.at - since));
    stage
        .conclude(text!(
            "{new} has won the election for term {term}. The reply came {time} after the kill, and the contract is still signed.",
            "{new}赢得了任期 {term} 的选举。从终止进程到收到回复用了 {time}，签好的合同还在。",
            new
        ))
        .await;

    come_back(stage, old, after).await?;
    Ok(text!(
        "The leader died, {new} took over within {time}, and the acknowledged write survived. The client only had to wait. That is Raft.",
        "领导者倒下后，{new}在 {time} 之内接手，已确认的写入完好无损，客户端只是多等了一会儿。这就是 Raft。",
        new
    ))
}

async fn sketch_votes(stage: &Stage<'_>, roles: &Roles, killed: u32) {
    let voters = || roles.voters.iter().filter(|node| ![killed, roles.leader].contains(node));
    let requests = voters().map(|node| Message::new(roles.leader, node, "request")).collect();
    let votes = voters().map(|node| Message::new(node, roles.leader, "reply")).collect();
    let note = text!(
        "The vote on the map is schematic: elections aren't traced.",
        "图上的投票过程是示意：选举不在追踪范围内。"
    );
    stage.sketch(note, vec![requests, votes]).await;
}

async fn come_back(stage: &Stage<'_>, old: u32, roles: Roles) -> Result<(), Failure> {
    stage.heading(text!("The return", "归队"));
    let restarted = text!("{old} is restarted from his own disk.", "{old}从自己的磁盘重新启动。", old);
    // The node is watched while it starts, since it may get its leadership back within a second.
    let start = [Action::Start(old)];
    let ((), (leader, term)) = tokio::try_join!(stage.apply(&start, restarted), rejoin(stage, old, &roles))?;
    let back = Roles { leader, term, ..roles };
    back.report(stage, None).await;
    if leader != old {
        stage
            .conclude(text!(
                "{old} is back as a follower. He accepts {leader} as the leader of term {term}.",
                "{old}以跟随者的身份归队，承认{leader}是任期 {term} 的领导者。",
                old,
                leader
            ))
            .await;
    }
    if let Some(Roles { term, .. }) = Roles::of(&stage.cluster().await?).filter(|now| now.leader == old) {
        stage
            .conclude(text!(
                "Having caught up, {old} has been handed the lead again, in term {term}, so that the work is shared evenly.",
                "{old}补齐日志之后，领导权在任期 {term} 又交还给了他，好让兄弟们的担子一样重。",
                old
            ))
            .await;
    }
    Ok(())
}

/// The leader and the term that `node` reports first, once it has learned of the election.
async fn rejoin(stage: &Stage<'_>, node: u32, roles: &Roles) -> Result<(u32, u64), Failure> {
    let wait = Wait::new(text!("{node} to rejoin", "{node}归队", node));
    loop {
        // Until the node has started, it refuses connections and commands.
        if let Ok(mut client) = stage.client(node).await
            && let Ok(report) = client.call_json::<Report>("SIHAI STATUS").await
            && let Some(group) = report.groups.iter().find(|group| group.group == roles.shard)
            && let Some(leader) = group.leader.filter(|_| group.own.is_some() && group.term >= roles.term)
        {
            return Ok((leader, group.term));
        }
        wait.again().await?;
    }
}
