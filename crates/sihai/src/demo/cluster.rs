//! The demo's nodes and the faults between them, as the console controls them.
//!
//! A link is cut by sending `DEBUG DROP` to the nodes at both ends. A paused or killed node can't receive
//! that command, and a restarted node has forgotten it. So each node has a set of unsent link changes.

use super::process::{NodeProcess, State};
use super::{NODES, name};
use base::OrdSet;
use console::demo::{Action, DemoNode, FAR_ROUND_TRIP, Process, Supervisor};
use console::{BoxFuture, Connector, Stream};
use resp::Frame;
use resp::push_command;
use status::json::Report;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How often a node that doesn't serve yet is asked again.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long one reply may take. A starting node without a quorum holds `DEBUG DROP` for two seconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an action may wait for a node; less than the console's timeout for a request.
const ACTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The demo's cluster.
pub(super) struct Cluster {
    binary: PathBuf,
    folder: PathBuf,
    nodes: Vec<Node>,
    /// Every fifth node that has been added to the demo's four. Only the last one may still be running.
    guests: Mutex<Vec<Arc<Node>>>,
    /// The links that are cut, each with the lower id first.
    cuts: Mutex<OrdSet<(u32, u32)>>,
    /// The nodes that were moved far away, which `DEBUG DELAY` simulates.
    far: Mutex<OrdSet<u32>>,
}

struct Node {
    id: u32,
    port: u16,
    process: Mutex<NodeProcess>,
    /// The peers whose link changes haven't been sent to this node yet. The lock is held while they are sent,
    /// so that the commands arrive in order.
    unsent: tokio::sync::Mutex<OrdSet<u32>>,
}

impl Cluster {
    /// A cluster whose nodes haven't been started.
    pub(super) fn new(binary: &Path, folder: &Path, first_port: u16) -> Self {
        let node = |index: u16| {
            Node::new(
                binary,
                folder,
                u32::from(index) + 1,
                first_port + index,
                (index > 0).then_some(first_port),
            )
        };
        let nodes = (0..NODES).map(node).collect();
        Self {
            binary: binary.into(),
            folder: folder.into(),
            nodes,
            guests: Mutex::default(),
            cuts: Mutex::default(),
            far: Mutex::default(),
        }
    }

    /// Kills all nodes. Their data is about to be removed, so a graceful shutdown would only take longer.
    pub(super) fn stop(&self) {
        self.nodes.iter().for_each(|node| lock(&node.process).kill());
        lock(&self.guests).iter().for_each(|node| lock(&node.process).kill());
    }

    /// Executes a command on a node, waiting while it loads. An error reply is an error.
    pub(super) async fn call(&self, id: u32, args: &[&str]) -> Result<Frame, String> {
        let node = self.node(id)?;
        node.call(args, Instant::now() + ACTION_TIMEOUT)
            .await?
            .ok_or_else(|| node.ended())
            .and_then(|reply| reply.error().map(|error| node.refused(args, &error)).map_or(Ok(reply), Err))
    }

    /// A node's report.
    pub(super) async fn status(&self, id: u32) -> Result<Report, String> {
        let reply = self.call(id, &["SIHAI", "STATUS"]).await?;
        serde_json::from_slice(reply.as_bytes().unwrap_or_default())
            .map_err(|error| format!("the status of {} can't be read: {error}", name(id)))
    }

    fn node(&self, id: u32) -> Result<&Node, String> {
        self.nodes.iter().find(|node| node.id == id).ok_or_else(|| format!("The demo has no node {id}."))
    }

    /// Resumes or restarts a node, sends it the links that are cut, and waits until it serves.
    async fn start(&self, node: &Node) -> Result<(), String> {
        let deadline = Instant::now() + ACTION_TIMEOUT;
        let before = node.state();
        let started = match before {
            State::Ended => lock(&node.process).spawn(),
            State::Paused => lock(&node.process).resume(),
            State::Starting | State::Running => Ok(()),
        };
        started.map_err(|error| format!("{} can't be started: {error}.", name(node.id)))?;
        if before == State::Ended {
            lock(&self.far).remove(&node.id);
            let peers = self.nodes.iter().map(|peer| peer.id);
            node.unsent.lock().await.extend(peers.filter(|peer| self.is_cut(node.id, *peer)));
        }
        let synced = self.send_drops(node, deadline).await;
        // Any reply will do: a password may have been set.
        let serves = node.call(&["EXISTS", "demo"], deadline).await;
        lock(&node.process).mark_started();
        if node.state() == State::Ended {
            return Err(node.ended());
        }
        synced.and(serves.map(drop))
    }

    /// The fifth node, if it runs.
    fn guest(&self) -> Option<Arc<Node>> {
        lock(&self.guests).last().filter(|guest| guest.state() != State::Ended).cloned()
    }

    async fn add_guest(&self) -> Result<(), String> {
        let guest = self.guest().unwrap_or_else(|| {
            let (mut guests, first_port) = (lock(&self.guests), self.nodes[0].port);
            let id = u32::from(NODES) + 1 + guests.len() as u32;
            let guest =
                Arc::new(Node::new(&self.binary, &self.folder, id, first_port + NODES, Some(first_port)));
            guests.push(guest.clone());
            guest
        });
        self.start(&guest).await
    }

    /// Removes the member that has the fifth node's port. A running node exits by itself once the cluster no
    /// longer needs it.
    async fn remove_guest(&self) -> Result<(), String> {
        let Some(guest) = lock(&self.guests).last().cloned() else { return Ok(()) };
        let (report, port) = (self.status(1).await?, format!(":{}", guest.port));
        for member in report.nodes.iter().filter(|member| member.client.ends_with(&port)) {
            self.call(1, &["SIHAI", "REMOVE", "NODE", &member.id.to_string()]).await?;
        }
        let deadline = Instant::now() + ACTION_TIMEOUT;
        while guest.state() != State::Ended && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        lock(&guest.process).kill();
        Ok(())
    }

    async fn set_far(&self, id: u32, is_far: bool) -> Result<(), String> {
        if self.node(id)?.state() != State::Running {
            return Err(format!("{} can move only while he runs.", name(id)));
        }
        let delay = if is_far { FAR_ROUND_TRIP } else { Duration::ZERO };
        self.call(id, &["DEBUG", "DELAY", &delay.as_millis().to_string()]).await?;
        match is_far {
            true => lock(&self.far).insert(id),
            false => lock(&self.far).remove(&id),
        };
        Ok(())
    }

    /// Cuts or heals a link. If a running node at either end refuses, the link stays as it was.
    async fn set_link(&self, a: u32, b: u32, is_cut: bool) -> Result<(), String> {
        let (a, b) = (self.node(a.min(b))?, self.node(a.max(b))?);
        if a.id == b.id {
            return Err("A link needs two different nodes.".into());
        }
        let (was_cut, deadline) = (self.is_cut(a.id, b.id), Instant::now() + ACTION_TIMEOUT);
        let result = self.change_link(a, b, is_cut, deadline).await;
        if result.is_err() {
            // Undo the change. An error here is ignored, because the first error explains the failure.
            let _ = self.change_link(a, b, was_cut, deadline).await;
        }
        result
    }

    async fn change_link(&self, a: &Node, b: &Node, is_cut: bool, deadline: Instant) -> Result<(), String> {
        match is_cut {
            true => lock(&self.cuts).insert((a.id, b.id)),
            false => lock(&self.cuts).remove(&(a.id, b.id)),
        };
        let update_end = async |end: &Node, peer: u32| {
            end.unsent.lock().await.insert(peer);
            self.send_drops(end, deadline).await
        };
        let (first, second) = tokio::join!(update_end(a, b.id), update_end(b, a.id));
        first.and(second)
    }

    /// Tells a node about the links that have changed, unless it is paused or has ended.
    async fn send_drops(&self, node: &Node, deadline: Instant) -> Result<(), String> {
        let mut unsent = node.unsent.lock().await;
        while let Some(&peer) = unsent.first() {
            let id = peer.to_string();
            let args = ["DEBUG", "DROP", &id, if self.is_cut(node.id, peer) { "1" } else { "0" }];
            let Some(reply) = node.call(&args, deadline).await? else { break };
            if let Some(error) = reply.error() {
                return Err(node.refused(&args, &error));
            }
            unsent.remove(&peer);
        }
        Ok(())
    }

    fn is_cut(&self, a: u32, b: u32) -> bool {
        lock(&self.cuts).contains(&(a.min(b), a.max(b)))
    }
}

impl Supervisor for Cluster {
    fn nodes(&self) -> Vec<DemoNode> {
        let describe = |node: &Node| {
            let process = match node.state() {
                State::Running => Process::Running,
                State::Paused => Process::Paused,
                // The console must not choose a node that would answer LOADING.
                State::Starting | State::Ended => Process::Killed,
            };
            DemoNode { id: node.id, port: node.port, process, is_far: lock(&self.far).contains(&node.id) }
        };
        self.nodes.iter().map(describe).collect()
    }

    fn cuts(&self) -> Vec<(u32, u32)> {
        lock(&self.cuts).iter().copied().collect()
    }

    fn apply(&self, action: Action) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match action {
                Action::Kill(id) => self.node(id).map(|node| lock(&node.process).kill()),
                Action::Pause(id) => {
                    let paused = lock(&self.node(id)?.process).pause();
                    paused.map_err(|error| format!("{} can't be paused: {error}.", name(id)))
                }
                Action::Start(id) => self.start(self.node(id)?).await,
                Action::Cut(a, b) => self.set_link(a, b, true).await,
                Action::Heal(a, b) => self.set_link(a, b, false).await,
                Action::MoveAway(id) => self.set_far(id, true).await,
                Action::MoveBack(id) => self.set_far(id, false).await,
                Action::Join => self.add_guest().await,
                Action::Leave => self.remove_guest().await,
            }
        })
    }
}

impl Connector for Cluster {
    /// Connects to a node without passing on the browser's address. The console is served on loopback only,
    /// so the node sees a local client either way.
    fn connect(&self, node: Option<u32>, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let node = self.node(node.unwrap_or(1)).map_err(io::Error::other)?;
            // The kernel accepts connections for a paused process, so the request would hang until its
            // timeout.
            match node.state() {
                State::Paused => Err(io::Error::other(format!("{} is paused", name(node.id)))),
                State::Ended => Err(io::Error::other(format!("{} isn't running", name(node.id)))),
                State::Starting | State::Running => Ok(Box::new(node.connect().await?) as Box<dyn Stream>),
            }
        })
    }
}

impl Node {
    fn new(binary: &Path, folder: &Path, id: u32, port: u16, seed: Option<u16>) -> Self {
        let process = Mutex::new(NodeProcess::new(binary, folder, id, port, seed));
        Self { id, port, process, unsent: Default::default() }
    }

    fn state(&self) -> State {
        lock(&self.process).state()
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Repeats an idempotent command until the reply isn't LOADING. `None` if the node is paused or ended.
    async fn call(&self, args: &[&str], deadline: Instant) -> Result<Option<Frame>, String> {
        while matches!(self.state(), State::Starting | State::Running) {
            if let Ok(Ok(reply)) = timeout(REPLY_TIMEOUT, self.call_once(args)).await
                && reply.error_kind() != Some(resp::ErrorKind::Loading)
            {
                return Ok(Some(reply));
            }
            if Instant::now() >= deadline {
                let (name, log) = (name(self.id), lock(&self.process).log_tail());
                return Err(format!("{name} doesn't answer. Its log ends with:\n{log}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    async fn call_once(&self, args: &[&str]) -> io::Result<Frame> {
        let (mut stream, mut bytes) = (self.connect().await?, Vec::new());
        push_command(&mut bytes, args);
        stream.write_all(&bytes).await?;
        bytes.clear();
        while stream.read_buf(&mut bytes).await? > 0 {
            if let Some((reply, _)) =
                Frame::parse(&bytes).map_err(|error| io::Error::other(error.to_string()))?
            {
                return Ok(reply);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn ended(&self) -> String {
        format!("{} has ended. Its log ends with:\n{}", name(self.id), lock(&self.process).log_tail())
    }

    fn refused(&self, args: &[&str], error: &str) -> String {
        format!("{} has refused {}: {error}", name(self.id), args.join(" "))
    }
}

/// Locks a mutex, and ignores poisoning: a panic can't leave the demo's data inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
