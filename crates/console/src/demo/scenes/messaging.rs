//! The scene on messaging: unicast, broadcast and gossip.

use super::{key_in, measured};
use crate::demo::stage::{Failure, Stage, Wait};
use crate::demo::text::Text;
use crate::demo::transcript::{Message, Mode, Reply, caller_place};
use crate::demo::{Action, LI, NODES, WANG, ZHANG, ZHAO};
use crate::format;
use crate::trace::Trace;
use tokio::time::Instant;

pub(super) async fn play(stage: &Stage<'_>) -> Result<Text, Failure> {
    unicast(stage).await?;
    broadcast(stage).await?;
    gossip(stage).await?;
    Ok(text!(
        "Unicast reaches one brother, and broadcast all who are on the line. Gossip reaches everyone in the end, by any route that is open.",
        "单播只找一个人，广播传给所有在线的人；gossip 有路就走，最终人人都会知道。"
    ))
}

async fn unicast(stage: &Stage<'_>) -> Result<(), Failure> {
    let key = stage
        .watch(text!("Li Si to lead a shard", "李四领导一个分片"), |cluster| {
            key_in(cluster, cluster.shards().find(|shard| shard.leader == Some(LI))?.id, "order")
        })
        .await?;
    let mut client = stage.client(ZHANG).await?;
    stage.heading(text!("Unicast: a phone call", "单播：打电话"));
    stage
        .say(text!(
            "A customer orders tea from Zhang San. Each key has one brother in charge, the leader of its shard, and only he gets the call.",
            "有位客人向张三订茶叶。每个键都由一位兄弟负责，也就是它所在分片的领导者；电话只打给他一个人。"
        ))
        .await;
    let (answer, trace) = stage.trace(&mut client, &[], &format!("SET {key} tea")).await?;
    answer.require("OK")?;
    stage.conclude(route(&trace).ok_or_else(|| answer.unexpected())?).await;
    Ok(())
}

/// Describes the path of a write, from its trace. `None` if the trace has no log entry.
fn route(trace: &Trace) -> Option<Text> {
    let stored = || trace.events.iter().filter(|event| event.kind == "stored");
    let (gateway, leader, disks) = (trace.gateway, stored().next_back()?.node, stored().count());
    let time = format::micros(trace.total_us);
    Some(if leader == gateway {
        text!(
            "{gateway} led the shard himself. He said OK after {time}, and by then the order was on {disks} disks.",
            "该分片正好由{gateway}自己领导。{time} 后他回复 OK，此时订单已在 {disks} 块磁盘上。",
            gateway
        )
    } else {
        text!(
            "{gateway} forwarded the order to {leader} alone. The OK came after {time}, and by then the order was on {disks} disks.",
            "{gateway}只把订单转给了{leader}。{time} 后收到 OK，此时订单已在 {disks} 块磁盘上。",
            gateway,
            leader
        )
    })
}

async fn broadcast(stage: &Stage<'_>) -> Result<(), Failure> {
    const SUBSCRIBE: &str = "SUBSCRIBE family";
    const PUBLISH: &str = "PUBLISH family hello";
    stage.heading(text!("Broadcast: a conference call", "广播：电话会议"));
    stage
        .say(text!(
            "A listener waits at each brother's house. Zhang San speaks once.",
            "每位兄弟家里都有一个人在听。张三只说一遍。"
        ))
        .await;
    let mut listeners = Vec::new();
    for node in NODES {
        let mut listener = stage.caller(text!("Listener", "听众"), node).await?;
        listener.call(SUBSCRIBE).await?.require(r#"["subscribe", "family", 1]"#)?;
        listeners.push(listener);
    }
    let listening = stage.open(listeners.iter().map(|listener| listener.exchange(&[SUBSCRIBE])).collect());
    stage.beat().await;
    let mut speaker = stage.client(ZHANG).await?;
    let speaking = stage.open(vec![speaker.exchange(&[PUBLISH])]);
    stage.animate_request(ZHANG).await;
    let published = speaker.call(PUBLISH).await?;
    let count = published.number()?;
    let mut messages = Vec::new();
    for listener in &mut listeners {
        let answer = listener.receive(SUBSCRIBE).await?;
        answer.require(r#"["message", "family", "hello"]"#)?;
        messages.push(answer.frame);
    }
    // PUBLISH goes straight to every peer, so the animation shows the real path of the messages.
    stage.animate([LI, WANG, ZHAO].map(|node| Message::new(ZHANG, node, "request")).into()).await;
    stage.animate(NODES.map(|node| Message::new(node, caller_place(node), "reply")).into()).await;
    let received = messages.len();
    for (index, frame) in messages.into_iter().enumerate() {
        stage.fill(listening, index, Reply::Frame(frame));
    }
    stage.fill(speaking, 0, Reply::Frame(published.frame));
    stage
        .conclude(text!(
            "PUBLISH counted {count} subscribers, and the listeners at all {received} houses heard it. Nothing was stored: whoever is away misses it.",
            "PUBLISH 数到 {count} 位订阅者，{received} 家的听众都听到了。广播不留记录，谁不在场，谁就错过。"
        ))
        .await;
    Ok(())
}

async fn gossip(stage: &Stage<'_>) -> Result<(), Failure> {
    const GET: &str = "GET rumour";
    stage.create_available_database().await?;
    let mut teller = stage.caller_in(Mode::Available, text!("Client", "客户端"), ZHANG).await?;
    let mut asker = stage.caller_in(Mode::Available, text!("Client", "客户端"), ZHAO).await?;
    teller.call("SET rumour sunshine").await?.require("OK")?;
    teller.call("WAIT 3 15000").await?.require("3")?;
    stage.heading(text!("Gossip: word of mouth", "Gossip：口口相传"));
    stage
        .say(text!(
            "Rumours go into an available database, where each brother passes on what he hears. The last one was of sunshine.",
            "传闻记在可用模式的数据库里，谁听到了就转告别人。上一条传闻说的是天晴。"
        ))
        .await;
    stage.ask(&mut asker, GET).await?.require(r#""sunshine""#)?;
    let cut = text!("The link between Zhang San and Zhao Liu is cut.", "张三与赵六之间的链路被切断。");
    stage.apply(&[Action::Cut(ZHANG, ZHAO)], cut).await?;
    stage.say(text!("Only now does Zhang San hear of rain.", "线断之后，张三才听说要下雨。")).await;
    let arrival = async {
        let wait = Wait::new(text!("the rumour to reach Zhao Liu", "传闻传到赵六"));
        loop {
            let answer = asker.call(GET).await?;
            if answer.is(r#""rain""#) {
                return Ok::<_, Failure>(answer.at);
            }
            answer.require(r#""sunshine""#)?;
            wait.again().await?;
        }
    };
    let since = Instant::now();
    let written = async { stage.ask(&mut teller, "SET rumour rain").await?.require("OK") };
    let ((), arrived) = tokio::try_join!(written, arrival)?;
    let note = text!(
        "The path on the map is schematic: gossip doesn't record which brother passed it on.",
        "图上的路径是示意：gossip 不记录是哪位兄弟转告的。"
    );
    let sent = [LI, WANG].map(|node| Message::new(ZHANG, node, "replicate"));
    let passed_on = [LI, WANG].map(|node| Message::new(node, ZHAO, "replicate"));
    stage.sketch(note, vec![sent.into(), passed_on.into()]).await;
    stage.ask(&mut asker, GET).await?.require(r#""rain""#)?;
    let time = measured(arrived - since);
    stage
        .conclude(text!(
            "Zhao Liu knew within {time}. With the direct link cut, he can only have heard it from Li Si or Wang Wu.",
            "{time} 之内，赵六就知道了。直通的线已断，他只可能是从李四或王五那里听来的。"
        ))
        .await;
    stage.apply(&[Action::Heal(ZHANG, ZHAO)], text!("The link is healed.", "链路已恢复。")).await
}
