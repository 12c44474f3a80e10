//! The scene on jobs: the nodes share a job, and one node is killed in the middle of it.

use crate::demo::Action;
use crate::demo::client::Client;
use crate::demo::stage::{Failure, Stage, Wait};
use crate::demo::text::Text;
use crate::demo::transcript::Fact;
use crate::format::count;
use crate::jobs::status::Fields;
use crate::layout::Tone;
use resp::Frame;

const CRATES: usize = 6000;
/// The node that the client talks to. `VICTIM` is the node that is killed.
const GATEWAY: u32 = 1;
const VICTIM: u32 = 3;

const LIBRARY: &str = "#!lua name=warehouse
redis.register_function('stamp', function(keys)
  for _, key in ipairs(keys) do redis.call('INCR', key) end
end)";

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    let (mut client, crates) = (stage.client(GATEWAY).await?, count(CRATES as u64));
    let keys: Vec<String> = (1..=CRATES).map(|number| format!("crate:{number}")).collect();
    stage.heading(text!("Too much for one", "一个人干不完"));
    stage
        .say(text!(
            "Each of {crates} crates of tea needs a stamp: exactly one. Every brother stamps those in the shards that he leads, and logs each batch of stamps together with how far he has come.",
            "{crates} 箱茶叶，每箱要盖一个章，不能多也不能少。兄弟们各盖自己领导的分片里的那些，每盖一批，就把这批章和进度一起记进日志。"
        ))
        .await;
    // An earlier run may have left its job behind, in any state.
    for command in ["JOB CANCEL stamps", "JOB DELETE stamps"] {
        client.call(command).await?;
    }
    client.call_args(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]).await?.require(r#""warehouse""#)?;
    client.call(&format!("MSET {} 0", keys.join(" 0 "))).await?.require("OK")?;
    stage.ask(&mut client, "JOB START stamps stamp MATCH crate:* RATE 150").await?.require("OK")?;
    let is_shared = |job: Fields<'_>| seen_by(job, VICTIM) > 0;
    report(stage, &await_status(&mut client, is_shared).await?).await;

    stage.heading(text!("One of them falls", "有人倒下了"));
    let victim = VICTIM;
    let killed = text!("{victim} is killed with SIGKILL.", "{victim}被 SIGKILL 终止。", victim);
    stage.apply(&[Action::Kill(victim)], killed).await?;
    let is_taken_over =
        |job: Fields<'_>| job.shards_by_node().keys().all(|node| node.is_some_and(|node| node != victim));
    let status = await_status(&mut client, is_taken_over).await?;
    if Fields::of(&status).text("state") != "running" {
        return Err(Failure(text!("The job has ended before the crash.", "任务在故障发生之前就结束了。")));
    }
    report(stage, &status).await;
    stage
        .conclude(text!(
            "His shards have new leaders, who go on from the last batch in the log. Now the rate limit is lifted.",
            "他的分片选出了新的领导者，从日志里的最后一批接着干。现在取消限速。"
        ))
        .await;
    stage.ask(&mut client, "JOB RATE stamps 0").await?.require("OK")?;
    stage.ask(&mut client, "JOB WAIT stamps 15").await?.require(r#""done""#)?;

    let stamps = client.call(&format!("MGET {}", keys.join(" "))).await?.numbers::<CRATES>()?;
    let wrong = stamps.iter().filter(|stamps| **stamps != 1).count();
    if wrong > 0 {
        return Err(Failure(text!(
            "Crates without exactly one stamp: {wrong}.",
            "有 {wrong} 箱盖的不是恰好一个章。"
        )));
    }
    client.call(&format!("DEL {}", keys.join(" "))).await?.number()?;
    Ok(text!(
        "All {crates} crates were read back: each has exactly one stamp, although {victim} died at work. That is what distribution is for.",
        "{crates} 箱全部核对过了：虽然{victim}半路倒下，每箱都恰好盖了一个章。这就是分布式的用处。",
        victim
    ))
}

/// Polls the job's status until `is_wanted` accepts it.
async fn await_status(client: &mut Client, is_wanted: impl Fn(Fields<'_>) -> bool) -> Result<Frame, Failure> {
    let wait = Wait::new(text!("the job to make progress", "任务取得进展"));
    loop {
        let status = client.call("JOB STATUS stamps").await?.frame;
        if status.error().is_none() && is_wanted(Fields::of(&status)) {
            return Ok(status);
        }
        wait.again().await?;
    }
}

fn seen_by(job: Fields<'_>, node: u32) -> u64 {
    job.shards_by_node().get(&Some(node)).into_iter().flatten().map(|shard| shard.count("seen")).sum()
}

async fn report(stage: &Stage<'_>, status: &Frame) {
    let job = Fields::of(status);
    let facts = job.shards_by_node().into_iter().filter_map(|(node, shards)| {
        let (node, shards) = (node?, shards.len());
        let seen = count(seen_by(job, node));
        Some(Fact {
            node,
            tone: Tone::Good,
            text: text!("shards: {shards}, stamped: {seen}", "分片 {shards} 个，已盖 {seen} 箱"),
        })
    });
    stage
        .report(text!("The work so far · from JOB STATUS", "目前的进度 · 来自 JOB STATUS"), facts.collect())
        .await;
}
