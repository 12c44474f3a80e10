//! The scene on CAP: during a partition, two clients, Jack and Jim, read from different sides, in a
//! consistent and in an available database.

use crate::cluster::model::Cluster;
use crate::demo::client::{Answer, Client};
use crate::demo::stage::{Failure, Stage};
use crate::demo::text::Text;
use crate::demo::transcript::Mode;
use crate::demo::{Action, LI, WANG, ZHANG, ZHAO};

const KEY: &str = "income";

/// One caller's connections to the two databases.
struct Books {
    consistent: Client,
    available: Client,
}

impl Books {
    async fn open(stage: &Stage<'_>, caller: Text, node: u32) -> Result<Self, Failure> {
        Ok(Self {
            consistent: stage.caller_in(Mode::Consistent, caller.clone(), node).await?,
            available: stage.caller_in(Mode::Available, caller, node).await?,
        })
    }

    /// Executes a command in both databases, which must give the same reply.
    async fn write(&mut self, stage: &Stage<'_>, command: &str, expected: &str) -> Result<(), Failure> {
        let answers = stage.ask_each([&mut self.consistent, &mut self.available], command).await?;
        answers.iter().try_for_each(|answer| answer.require(expected))
    }

    /// Waits until the other three nodes have this node's writes to the available database.
    async fn await_gossip(&mut self) -> Result<(), Failure> {
        self.available.call("WAIT 3 15000").await?.require("3")
    }
}

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    stage.create_available_database().await?;
    let mut zhang = Books::open(stage, text!("Client", "客户端"), ZHANG).await?;
    let mut li = Books::open(stage, text!("Client", "客户端"), LI).await?;
    let mut jack = Books::open(stage, text!("Jack", "Jack"), ZHANG).await?;
    let mut jim = Books::open(stage, text!("Jim", "Jim"), LI).await?;
    stage.heading(text!("Two books", "两本账"));
    stage
        .say(text!(
            "The company has earned 400. The brothers write that into two databases, a consistent and an available one.",
            "公司今年挣了 400。兄弟们把它记进两个数据库：一个是一致模式，一个是可用模式。"
        ))
        .await;
    zhang.write(stage, &format!("SET {KEY} 400"), "OK").await?;
    zhang.await_gossip().await?;

    stage.heading(text!("A storm", "一场暴风雨"));
    let others = [LI, WANG, ZHAO];
    let cut = text!("All three links to Zhang San are cut.", "通往张三的三条链路全部被切断。");
    stage.apply(&others.map(|node| Action::Cut(ZHANG, node)), cut).await?;
    stage
        .say(text!(
            "Meanwhile Li Si closes a deal worth 200. Zhang San can't hear of it.",
            "这时李四又谈成一笔 200 的生意，张三却无从得知。"
        ))
        .await;
    stage.watch(text!("the majority to elect its leaders", "多数派选出领导者"), has_split).await?;
    li.write(stage, &format!("INCRBY {KEY} 200"), "600").await?;
    stage
        .say(text!(
            "At the same moment, Jack asks Zhang San and Jim asks Li Si: what have you earned?",
            "Jack 去问张三，Jim 同时去问李四：你们今年挣了多少？"
        ))
        .await;
    let [refusal, stale, majority, fresh] = ask_both(stage, &mut jack, &mut jim).await?;
    if !refusal.is("NOQUORUM") && !refusal.is("TRYAGAIN") {
        return Err(refusal.unexpected());
    }
    stale.require(r#""400""#)?;
    [&majority, &fresh].into_iter().try_for_each(|answer| answer.require(r#""600""#))?;
    let (stale, fresh, majority) = (stale.number()?, fresh.number()?, majority.number()?);
    stage
        .conclude(text!(
            "Available: both get an answer, but Jack hears {stale} and Jim {fresh}. Consistent: Li Si, with the majority, says {majority}, and Zhang San refuses. There are never two answers.",
            "可用模式：两人都得到了回答，但 Jack 听到 {stale}，Jim 听到 {fresh}。一致模式：多数派一边的李四回答 {majority}，张三拒绝回答，绝不会有两种说法。"
        ))
        .await;

    stage.heading(text!("After the storm", "雨过天晴"));
    stage
        .apply(&others.map(|node| Action::Heal(ZHANG, node)), text!("The links are healed.", "链路已恢复。"))
        .await?;
    stage
        .say(text!(
            "The brothers compare notes, and Jack and Jim ask again.",
            "兄弟们对了对账，Jack 和 Jim 再问一遍。"
        ))
        .await;
    stage.repair().await?;
    li.await_gossip().await?;
    let answers = ask_both(stage, &mut jack, &mut jim).await?;
    answers.iter().try_for_each(|answer| answer.require(r#""600""#))?;
    let agreed = answers[0].number()?;
    Ok(text!(
        "All four answers are {agreed} now. During a partition you can have an answer from everyone, or only the latest answer, but not both. That is the CAP theorem, and you choose for each database.",
        "现在四个回答都是 {agreed}。网络分区时，要么处处有回答，要么回答一定是最新的，不能两样都要。这就是 CAP 定理；怎么选，由你逐个数据库决定。"
    ))
}

/// Jack's answers and then Jim's, each with the consistent database first.
async fn ask_both(stage: &Stage<'_>, jack: &mut Books, jim: &mut Books) -> Result<[Answer; 4], Failure> {
    let clients = [&mut jack.consistent, &mut jack.available, &mut jim.consistent, &mut jim.available];
    stage.ask_each(clients, &format!("GET {KEY}")).await
}

/// `Some` once Zhang San has noticed the partition, and the other nodes have a leader for the key's shard.
fn has_split(cluster: &Cluster) -> Option<()> {
    let zhang = cluster.fresh().find(|report| report.node == ZHANG)?;
    let is_alone = zhang.nodes.iter().all(|node| node.me || !node.linked);
    (is_alone && cluster.shard_of(KEY.as_bytes())?.leader? != ZHANG).then_some(())
}
