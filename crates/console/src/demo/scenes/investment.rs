//! The scene on two-phase commit: one transaction runs undisturbed, and one has its coordinator killed
//! between the phases.
//!
//! Prepared shards begin to ask each other for the outcome after a fraction of a second, and a leader that is
//! cut off yields to a better connected replica. To hold the transaction for as long as a reader needs, the
//! scene therefore splits the cluster in two, with a majority of one shard on each side. Only the messages of
//! the coordinator, Zhang San, still cross. So the prepare request arrives, but neither its reply nor a
//! shard's query does.

use super::{key_in, measured};
use crate::cluster::model::Cluster;
use crate::demo::client::Client;
use crate::demo::stage::{Failure, Stage, Wait};
use crate::demo::text::Text;
use crate::demo::transcript::{Fact, Message, Reply};
use crate::demo::{Action, LI, WANG, ZHANG, ZHAO};
use crate::format::count;
use crate::layout::Tone;
use base::OrdMap;
use status::gather::{Gathered, Transaction};
use tokio::time::Instant;

const SAVINGS: u64 = 500_000;
const STAKE: u64 = 100_000;

/// The keys of the three accounts. The company's account is on Li Si's shard, so that there are two
/// participants.
struct Accounts {
    li: String,
    wang: String,
    company: String,
    /// The shard that Li Si leads, and the shard that Wang Wu leads.
    shards: [u32; 2],
}

impl Accounts {
    fn find(cluster: &Cluster) -> Option<Self> {
        let shard = |leader, partner| {
            let mut led = cluster.shards().filter(|shard| shard.leader == Some(leader));
            Some(
                led.find(|shard| {
                    shard.replicas.iter().any(|replica| replica.voter && replica.node == partner)
                })?
                .id,
            )
        };
        let shards = [shard(LI, ZHANG)?, shard(WANG, ZHAO)?];
        Some(Self {
            li: key_in(cluster, shards[0], "lisi")?,
            wang: key_in(cluster, shards[1], "wangwu")?,
            company: key_in(cluster, shards[0], "capital")?,
            shards,
        })
    }

    /// The transaction, up to its EXEC.
    fn investment(&self) -> [String; 4] {
        [
            "MULTI".into(),
            format!("DECRBY {} {STAKE}", self.li),
            format!("DECRBY {} {STAKE}", self.wang),
            format!("INCRBY {} {}", self.company, 2 * STAKE),
        ]
    }
}

/// The balances after a number of investments.
fn balances(investments: u64) -> [u64; 3] {
    let paid = investments * STAKE;
    [SAVINGS - paid, SAVINGS - paid, 2 * paid]
}

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    let leaders = text!("Li Si and Wang Wu to lead a shard each", "李四和王五各领导一个分片");
    let accounts = stage.watch(leaders, Accounts::find).await?;
    invest(stage, &accounts).await?;
    interrupt(stage, &accounts).await?;
    let sum = count(recover(stage, &accounts).await?);
    stage.apply(&[Action::Start(ZHANG)], text!("Zhang San is restarted.", "张三重新启动。")).await?;
    Ok(text!(
        "The coordinator died halfway, and the books still add up to {sum}. A transaction that all its shards have prepared is committed, so they can finish it without him.",
        "协调者半途倒下，总账仍然是 {sum}，分文不差。所有分片都准备好，事务就算提交了，所以没有他也能收尾。"
    ))
}

async fn invest(stage: &Stage<'_>, accounts: &Accounts) -> Result<(), Failure> {
    let Accounts { li, wang, company, shards: [first, second] } = accounts;
    let (mut client, stake) = (stage.client(ZHANG).await?, count(STAKE));
    stage.heading(text!("The investment", "注资"));
    stage
        .say(text!(
            "Li Si and Wang Wu each put {stake} into the company. Li Si leads shard {first}, with his own account and the company's. Wang Wu leads shard {second}, with his.",
            "李四和王五各向公司注资 {stake}。李四领导分片 {first}，管着自己和公司的账户；王五领导分片 {second}，管着自己的账户。"
        ))
        .await;
    stage
        .ask(&mut client, &format!("MSET {li} {SAVINGS} {wang} {SAVINGS} {company} 0"))
        .await?
        .require("OK")?;
    stage
        .say(text!(
            "Zhang San coordinates. He asks both to get the money ready, and announces the deal only when both have.",
            "张三负责协调：先请两人把钱准备好，两人都说好了，才对外宣布。"
        ))
        .await;
    let queued = accounts.investment();
    let (answer, _) = stage.trace(&mut client, &queued.each_ref().map(String::as_str), "EXEC").await?;
    let after = answer.numbers()?;
    if after != balances(1) {
        return Err(answer.unexpected());
    }
    let capital = count(after[2]);
    stage
        .conclude(text!(
            "Both have paid, and the company has {capital}. That is two-phase commit: prepare, then commit.",
            "两人都付了款，公司账上有了 {capital}。这就是两阶段提交：先准备，再提交。"
        ))
        .await;
    Ok(())
}

/// Begins a second investment, and kills Zhang San once both shards have prepared it.
async fn interrupt(stage: &Stage<'_>, accounts: &Accounts) -> Result<(), Failure> {
    let mut client = stage.client(ZHANG).await?;
    let mut witnesses = [stage.client(LI).await?, stage.client(WANG).await?];
    stage.heading(text!("Once more, with a crash", "再来一次，中途出事"));
    stage
        .say(text!(
            "A commit takes milliseconds. To stop one halfway, we cut Li Si off from Wang Wu and Zhao Liu, and make Zhang San deaf to those two. His own words still reach them.",
            "一次提交只要几毫秒。为了让它停在半路，我们切断李四与王五、赵六的联系，再让张三听不见这两位的声音；他说的话，他们仍能听到。"
        ))
        .await;
    let cut = text!("Li Si's links to Wang Wu and Zhao Liu are cut.", "李四与王五、赵六之间的链路被切断。");
    stage.apply(&[Action::Cut(LI, WANG), Action::Cut(LI, ZHAO)], cut).await?;
    // All commands go in one pipeline, because a node that drops its peers' messages soon forgets the
    // leaders.
    let deafen = [WANG, ZHAO].map(|node| format!("DEBUG DROP {node} 1"));
    let queued = accounts.investment();
    let commands: Vec<&str> = deafen.iter().chain(&queued).map(String::as_str).chain(["EXEC"]).collect();
    let opened = stage.pipeline(&mut client, &commands).await?;
    let prepared = await_prepared(&mut witnesses, accounts.shards).await?;
    stage.animate_request(ZHANG).await;
    stage.animate(prepared.values().map(|node| Message::new(ZHANG, node, "request")).collect()).await;
    let facts = accounts.shards.map(|shard| Fact {
        node: prepared[&shard],
        tone: Tone::Warn,
        text: text!("shard {shard}: prepared, locked", "分片 {shard}：已准备，已加锁"),
    });
    let title =
        text!("In flight · from SIHAI GATHER TRANSACTIONS", "进行中的事务 · 来自 SIHAI GATHER TRANSACTIONS");
    stage.report(title, facts.into()).await;
    let killed =
        text!("Zhang San is killed before he has heard both.", "张三还没听全两人的答复，就被终止了。");
    stage.apply(&[Action::Kill(ZHANG)], killed).await?;
    match client.receive("EXEC").await {
        Err(_) => stage.fill(opened, 0, Reply::Lost),
        // The coordinator may have given up waiting just before it was killed.
        Ok(answer) => {
            stage.fill(opened, 0, Reply::Frame(answer.frame.clone()));
            answer.require("UNKNOWN")?;
        }
    }
    stage
        .say(text!(
            "The client doesn't know the outcome, the money is locked, and nobody will ever send the commit.",
            "客户端不知道结果，钱被锁着，而那句“提交”再也不会有人来说了。"
        ))
        .await;
    Ok(())
}

/// Waits until one transaction of Zhang San is prepared in both shards. Returns their leaders, by shard.
async fn await_prepared(witnesses: &mut [Client; 2], shards: [u32; 2]) -> Result<OrdMap<u32, u32>, Failure> {
    let wait = Wait::new(text!("both shards to prepare", "两个分片准备就绪"));
    loop {
        let [first, second] = witnesses;
        let (first, second) = tokio::try_join!(in_flight(first), in_flight(second))?;
        let mut by_id = OrdMap::<String, OrdMap<u32, u32>>::new();
        for (node, transaction) in first.into_iter().chain(second) {
            by_id
                .entry(transaction.id)
                .or_default()
                .extend(transaction.prepared_in.map(|shard| (shard, node)));
        }
        if let Some(leaders) =
            by_id.into_values().find(|leaders| shards.iter().all(|shard| leaders.contains_key(shard)))
        {
            return Ok(leaders);
        }
        wait.again().await?;
    }
}

/// Zhang San's transactions on the client's side of the partition, each with the node that reports it.
async fn in_flight(client: &mut Client) -> Result<Vec<(u32, Transaction)>, Failure> {
    let gathered: Gathered<Vec<Transaction>> = client.call_json("SIHAI GATHER TRANSACTIONS").await?;
    let reports = gathered.reports.into_iter();
    let all = reports
        .flat_map(|report| report.report.into_iter().map(move |transaction| (report.node, transaction)));
    Ok(all.filter(|(_, transaction)| transaction.coordinator == ZHANG).collect())
}

/// Lets the shards finish the transaction. Returns the sum of the accounts.
async fn recover(stage: &Stage<'_>, accounts: &Accounts) -> Result<u64, Failure> {
    let Accounts { li, wang, company, shards } = accounts;
    let mut client = stage.client(ZHAO).await?;
    stage.heading(text!("The shards settle it", "分片自己收尾"));
    let healed = text!("Li Si's links are healed. Zhang San stays dead.", "李四的链路已恢复，张三仍未启动。");
    let since = Instant::now();
    stage.apply(&[Action::Heal(LI, WANG), Action::Heal(LI, ZHAO)], healed).await?;
    // Only a leader that can be reached reports its locks.
    let [first, second] = stage
        .watch(text!("both shards to have a leader", "两个分片选出领导者"), |cluster| {
            let zhao = cluster.fresh().find(|report| report.node == ZHAO)?;
            let leader =
                |id| zhao.groups.iter().find(|group| group.group == id)?.leader.filter(|node| *node != ZHANG);
            Some([leader(shards[0])?, leader(shards[1])?])
        })
        .await?;
    let read = format!("MGET {li} {wang} {company}");
    let wait = Wait::new(text!("the shards to release their locks", "分片释放锁"));
    while client.call(&read).await?.is("TRYAGAIN") || !in_flight(&mut client).await?.is_empty() {
        wait.again().await?;
    }
    let time = measured(since.elapsed());
    stage
        .say(text!(
            "A shard whose coordinator is silent asks the other one: have you prepared too? Within {time}, the transaction was settled.",
            "协调者迟迟不出声，分片就互相询问：你也准备好了吗？{time} 之内，事务就了结了。"
        ))
        .await;
    let note = text!(
        "The messages on the map are schematic: recovery isn't traced.",
        "图上的消息是示意：恢复过程不在追踪范围内。"
    );
    let rounds =
        vec![vec![Message::new(first, second, "request")], vec![Message::new(second, first, "reply")]];
    stage.sketch(note, rounds).await;
    let answer = stage.ask(&mut client, &read).await?;
    let after = answer.numbers()?;
    if after != balances(2) {
        return Err(answer.unexpected());
    }
    let capital = count(after[2]);
    stage
        .conclude(text!(
            "Both have paid a second time, and the company has {capital}: all of the transaction, not a part of it.",
            "两人都付了第二笔，公司账上有了 {capital}：事务完整生效，没有只做一半。"
        ))
        .await;
    Ok(after.iter().sum())
}
