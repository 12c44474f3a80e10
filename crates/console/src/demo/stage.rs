//! A scene's actions: narrate, send commands, apply faults and watch the cluster. Each step is recorded in
//! the transcript, and followed by a pause for the reader.

use super::client::{Answer, Client};
use super::player::{Pace, Player};
use super::text::Text;
use super::transcript::{Entry, Exchange, Fact, Flight, Message, Mode, Reply, caller_place};
use super::{Action, Demo, NODES, ZHANG};
use crate::cluster::model::{Cluster, LinkState};
use crate::cluster::observer::Observer;
use crate::error::Error;
use crate::language::Language;
use crate::layout::Tone;
use crate::trace::Trace;
use crate::viewer::Viewer;
use futures_util::future::join_all;
use resp::Frame;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// The pause after any step, at the reading pace.
const BEAT: Duration = Duration::from_millis(900);
/// The further pause for each character of an English text.
const READING_PER_CHARACTER: Duration = Duration::from_millis(38);
/// How long a message takes across the map, at the reading pace.
const FLIGHT: Duration = Duration::from_millis(650);
/// How long a message takes across the map at the fast pace, where the scene doesn't wait for all of its
/// flight.
const FAST_FLIGHT: Duration = Duration::from_millis(250);
/// About how long the browser takes to play a trace.
const TRACE_PLAYBACK: Duration = Duration::from_millis(4500);
/// How many flights the transcript keeps.
const FLIGHTS_MAX: usize = 32;
/// How long a scene waits for something that should happen within seconds.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a scene waits for the leaders to be spread evenly. After that, the scene begins anyway.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(6);
/// The available database of the scenes. Their consistent database is database 0.
const AVAILABLE_DATABASE: &str = "market";

/// Why a scene can't go on.
pub(super) struct Failure(pub(super) Text);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(Text::new(|language| error.message(language)))
    }
}

/// The deadline of a loop that polls for something.
pub(super) struct Wait {
    what: Text,
    since: Instant,
}

impl Wait {
    /// `what` completes the sentence "The scene has waited for …".
    pub(super) fn new(what: Text) -> Self {
        Self { what, since: Instant::now() }
    }

    /// Pauses before the next poll, or fails the scene.
    pub(super) async fn again(&self) -> Result<(), Failure> {
        if self.since.elapsed() < WAIT_TIMEOUT {
            sleep(POLL_INTERVAL).await;
            return Ok(());
        }
        Err(Failure(Text::new(|language| {
            let (what, seconds) = (self.what.get(language), WAIT_TIMEOUT.as_secs());
            tr!(
                language,
                "The scene has waited {seconds} s for {what}, in vain.",
                "等待{what}已有 {seconds} 秒，仍未等到。"
            )
        })))
    }
}

/// The position of some exchanges in the transcript.
#[derive(Clone, Copy)]
pub(super) struct Opened(usize);

/// The cluster and the transcript, for one scene.
pub(super) struct Stage<'a> {
    viewer: &'a Viewer,
    player: &'a Player,
    observer: Mutex<Observer>,
}

/// Narration.
impl<'a> Stage<'a> {
    pub(super) fn new(viewer: &'a Viewer) -> Self {
        Self { viewer, player: &Demo::of(viewer).player, observer: Mutex::default() }
    }

    /// Adds an entry without a pause.
    fn add(&self, entry: Entry) {
        self.player.record(|transcript| transcript.entries.push(entry));
    }

    pub(super) async fn beat(&self) {
        self.player.pause(BEAT).await;
    }

    pub(super) fn heading(&self, text: Text) {
        self.add(Entry::Heading(text));
    }

    pub(super) async fn say(&self, text: Text) {
        self.read(Entry::Narration, text).await;
    }

    pub(super) async fn conclude(&self, text: Text) {
        self.read(Entry::Finding, text).await;
    }

    pub(super) async fn report(&self, title: Text, facts: Vec<Fact>) {
        self.add(Entry::Report(title, facts));
        self.player.pause(2 * BEAT).await;
    }

    async fn read(&self, entry: fn(Text) -> Entry, text: Text) {
        let characters = text.get(Language::English).len() as u32;
        self.add(entry(text));
        self.player.pause(BEAT + READING_PER_CHARACTER * characters).await;
    }

    /// Shows messages on the map, all at the same time.
    pub(super) async fn animate(&self, messages: Vec<Message>) {
        let duration = if self.player.pace() == Pace::Fast { FAST_FLIGHT } else { FLIGHT };
        self.player.record(|transcript| {
            let flights = &mut transcript.flights;
            for message in messages {
                let serial = flights.last().map_or(1, |flight| flight.serial + 1);
                flights.push(Flight { serial, message, since: Instant::now(), duration });
            }
            flights.drain(..flights.len().saturating_sub(FLIGHTS_MAX));
        });
        self.player.pause(FLIGHT).await;
    }

    /// Shows rounds of messages that no trace has recorded, with a note that says so.
    pub(super) async fn sketch(&self, note: Text, rounds: Vec<Vec<Message>>) {
        self.add(Entry::Note(note));
        for messages in rounds {
            self.animate(messages).await;
        }
    }
}

/// Commands.
impl Stage<'_> {
    /// Connects an anonymous client to database 0.
    pub(super) async fn client(&self, node: u32) -> Result<Client, Failure> {
        self.caller(text!("Client", "客户端"), node).await
    }

    pub(super) async fn caller(&self, name: Text, node: u32) -> Result<Client, Failure> {
        Ok(Client::new(self.viewer.connect_to(Some(node)).await?, name, node))
    }

    /// Creates the available database, unless an earlier scene has.
    pub(super) async fn create_available_database(&self) -> Result<(), Failure> {
        let mut client = self.client(ZHANG).await?;
        let mut info = client.call(&format!("DATABASE INFO {AVAILABLE_DATABASE}")).await?;
        if info.frame.error().is_some() {
            client.call(&format!("DATABASE CREATE {AVAILABLE_DATABASE} MODE available")).await?.number()?;
            info = client.call(&format!("DATABASE INFO {AVAILABLE_DATABASE}")).await?;
        }
        let mut fields = info.frame.elements().unwrap_or_default().as_chunks::<2>().0.iter();
        let is_available = fields
            .any(|pair| pair[0].as_bytes() == Some(b"mode") && pair[1].as_bytes() == Some(b"available"));
        if is_available { Ok(()) } else { Err(info.unexpected()) }
    }

    /// Connects to the scenes' database of this `mode`.
    pub(super) async fn caller_in(&self, mode: Mode, name: Text, node: u32) -> Result<Client, Failure> {
        let mut client = self.caller(name, node).await?;
        client.mode = Some(mode);
        if mode == Mode::Available {
            client.call(&format!("SELECT {AVAILABLE_DATABASE}")).await?.require("OK")?;
            // A node that has just started loads its available databases last.
            let wait = Wait::new(text!("{node} to load his data", "{node}加载数据", node));
            while client.call("EXISTS income").await?.is("LOADING") {
                wait.again().await?;
            }
        }
        Ok(client)
    }

    /// Executes one command.
    pub(super) async fn ask(&self, client: &mut Client, command: &str) -> Result<Answer, Failure> {
        let [answer] = self.ask_each([client], command).await?;
        Ok(answer)
    }

    /// Executes a command on several connections at the same time.
    pub(super) async fn ask_each<const N: usize>(
        &self,
        clients: [&mut Client; N],
        command: &str,
    ) -> Result<[Answer; N], Failure> {
        let opened = self.open(clients.iter().map(|client| client.exchange(&[command])).collect());
        let mut calls = Vec::new();
        for (index, client) in clients.into_iter().enumerate() {
            calls.push(self.call(opened, index, client, command));
        }
        let answers = join_all(calls).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        self.beat().await;
        Ok(answers.try_into().unwrap_or_else(|_| unreachable!("each client has one answer")))
    }

    async fn call(
        &self,
        opened: Opened,
        index: usize,
        client: &mut Client,
        command: &str,
    ) -> Result<Answer, Error> {
        let node = client.node;
        // The command doesn't wait for its animation, so that measured times are real.
        let (answer, ()) = tokio::join!(client.call(command), self.animate_request(node));
        let answer = answer?;
        self.deliver(opened, index, node, &answer.frame).await;
        Ok(answer)
    }

    /// Sends commands as a pipeline, and checks the replies to all but the last, which is left pending.
    pub(super) async fn pipeline(&self, client: &mut Client, commands: &[&str]) -> Result<Opened, Failure> {
        let opened = self.open(vec![client.exchange(commands)]);
        for command in commands {
            client.send(command).await?;
        }
        for command in &commands[..commands.len() - 1] {
            let answer = client.receive(command).await?;
            self.fill(opened, 0, Reply::Frame(answer.frame.clone()));
            if answer.frame.error().is_some() {
                return Err(answer.unexpected());
            }
        }
        Ok(opened)
    }

    /// Executes the commands `before`, and then `command` with a trace, which the map plays in slow motion.
    pub(super) async fn trace(
        &self,
        client: &mut Client,
        before: &[&str],
        command: &str,
    ) -> Result<(Answer, Trace), Failure> {
        let command = format!("DEBUG JOURNEY {command}");
        let opened = self.pipeline(client, &[before, &[&command]].concat()).await?;
        let mut answer = client.receive(&command).await?;
        let (reply, trace) = Trace::parse(&answer.frame).ok_or_else(|| answer.unexpected())?;
        self.fill(opened, 0, Reply::Frame(reply.clone()));
        answer.frame = reply;
        self.beat().await;
        self.add(Entry::Trace(trace.clone()));
        self.player.pause(TRACE_PLAYBACK).await;
        Ok((answer, trace))
    }

    /// Records exchanges whose replies are still to come.
    pub(super) fn open(&self, exchanges: Vec<Exchange>) -> Opened {
        let position = self.player.transcript().entries.len();
        self.add(Entry::Exchanges(exchanges));
        Opened(position)
    }

    pub(super) async fn animate_request(&self, node: u32) {
        self.animate(vec![Message::new(caller_place(node), node, "request")]).await;
    }

    /// Shows a reply on its way from `node` to the client, and then records it.
    async fn deliver(&self, opened: Opened, index: usize, node: u32, frame: &Frame) {
        let kind = if frame.error().is_some() { "refusal" } else { "reply" };
        self.animate(vec![Message::new(node, caller_place(node), kind)]).await;
        self.fill(opened, index, Reply::Frame(frame.clone()));
    }

    /// Records the next reply of the exchange at `index`.
    pub(super) fn fill(&self, opened: Opened, index: usize, reply: Reply) {
        self.player.record(|transcript| {
            if let Entry::Exchanges(exchanges) = &mut transcript.entries[opened.0]
                && let Some(line) =
                    exchanges[index].lines.iter_mut().find(|line| matches!(line.reply, Reply::Pending))
            {
                line.reply = reply;
            }
        });
    }
}

/// Faults, and the state of the cluster.
impl Stage<'_> {
    /// Applies faults or ends them, and records that without a pause.
    pub(super) async fn apply(&self, actions: &[Action], done: Text) -> Result<(), Failure> {
        Demo::of(self.viewer).faults.apply(actions.to_vec()).await?;
        let ends_faults = actions.iter().all(|action| {
            !matches!(action, Action::Kill(_) | Action::Pause(_) | Action::Cut(..) | Action::MoveAway(_))
        });
        self.add(Entry::Fault(if ends_faults { Tone::Good } else { Tone::Bad }, done));
        Ok(())
    }

    pub(super) async fn cluster(&self) -> Result<Cluster, Failure> {
        Ok(self.observer.lock().await.cluster(self.viewer).await?)
    }

    /// Polls the cluster until `find` returns a value. `what` names the awaited state in the error message.
    pub(super) async fn watch<T>(
        &self,
        what: Text,
        find: impl Fn(&Cluster) -> Option<T>,
    ) -> Result<T, Failure> {
        let wait = Wait::new(what);
        loop {
            if let Some(found) = find(&self.cluster().await?) {
                return Ok(found);
            }
            wait.again().await?;
        }
    }

    /// Ends all faults, and waits until every node serves every shard.
    pub(super) async fn repair(&self) -> Result<(), Failure> {
        Demo::of(self.viewer).faults.repair(self.viewer).await?;
        self.watch(text!("the cluster to recover", "集群恢复"), |cluster| is_whole(cluster).then_some(()))
            .await
    }

    /// Waits until restarted nodes have their leaderships back, so that no leadership moves during a scene.
    pub(super) async fn await_balance(&self) -> Result<(), Failure> {
        let since = Instant::now();
        self.watch(text!("the cluster to recover", "集群恢复"), |cluster| {
            let fair = cluster.shards().count() / cluster.members.len().max(1);
            let is_balanced = cluster.members.iter().all(|member| member.leads >= fair);
            (is_whole(cluster) && (is_balanced || since.elapsed() > BALANCE_TIMEOUT)).then_some(())
        })
        .await
    }
}

fn is_whole(cluster: &Cluster) -> bool {
    NODES
        .iter()
        .all(|node| cluster.fresh().any(|report| report.node == *node && report.unsettled().next().is_none()))
        && cluster.links.iter().all(|link| matches!(link.state, LinkState::Up(_)))
        && cluster.groups.iter().all(|group| group.leader.is_some())
}
