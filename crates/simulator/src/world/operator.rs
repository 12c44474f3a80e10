//! An operator's actions: commands outside the workload, and recovery from a lost majority.

use super::clock::DRIFT_PPM_MAX;
use super::disk::SimDisk;
use super::{MILLI, Program, SECOND, World};
use base::{NodeId, UnixMillis};
use node::api::{ClientId, Input};
use recovery::{Options, Plan, Survivors};
use resp::Frame;
use storage::Store;

/// The most that two hosts' wall clocks differ without a fault.
const WALL_SKEW_MS_MAX: u64 = 200;

/// How long `call` waits.
const CALL_TIMEOUT: u64 = 20 * SECOND;

/// A database that no workload uses.
pub(crate) const OWN_DATABASE: u32 = 12;

/// Commands that were sent on a connection of their own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(super) host: usize,
    connection: u64,
    commands: usize,
}

impl Request {
    /// The request's connection, as the node knows it.
    pub(super) fn client(self) -> ClientId {
        ClientId(self.connection)
    }
}

impl<P: Program> World<P> {
    /// Sends commands, whose words are separated by spaces, straight to a host's process.
    pub(crate) fn request(&mut self, host: usize, commands: &[String]) -> Request {
        self.request_args(host, commands.iter().map(|it| it.split(' ').map(Vec::from).collect()).collect())
    }

    /// Like `request`, but waits for the last reply, which must be no error.
    pub(crate) fn call(&mut self, host: usize, commands: &[String]) -> Result<Frame, String> {
        let (request, mut replies) = (self.request(host, commands), None);
        self.wait(CALL_TIMEOUT, 20 * MILLI, |world| {
            replies = world.poll_replies(request);
            replies.is_some()
        });
        let last =
            replies.and_then(|mut all| all.pop()).ok_or_else(|| format!("{commands:?} got no reply"))?;
        last.error().map_or(Ok(last.clone()), |error| Err(format!("{commands:?}: {error}")))
    }

    /// Sends commands on a connection that stays open, and returns the last reply if that comes in time.
    pub fn open_session(&mut self, host: usize, commands: &[String]) -> Option<Frame> {
        let request = self.request(host, commands);
        self.wait(CALL_TIMEOUT, 20 * MILLI, |world| world.replies(request).is_some());
        self.replies(request)?.pop()
    }

    /// Like `request`, with any bytes as arguments.
    pub(super) fn request_args(&mut self, host: usize, commands: Vec<Vec<Vec<u8>>>) -> Request {
        let (connection, mut bytes) = (self.next_id(), Vec::new());
        commands.iter().for_each(|args| resp::push_command(&mut bytes, args));
        self.connections.operator.insert(connection, Vec::new());
        let client = ClientId(connection);
        self.inject(
            host,
            Input::Connected { client, address: "127.0.0.1:1".into(), loopback: true, is_sentinel: false },
        );
        self.inject(host, Input::Received { client, bytes: bytes.into() });
        Request { host, connection, commands: commands.len() }
    }

    /// The bytes that have arrived on the request's connection so far.
    pub(super) fn received(&self, request: Request) -> &[u8] {
        self.connections.operator.get(&request.connection).map_or(&[], Vec::as_slice)
    }

    /// The replies, once all have arrived. The connection is then closed.
    pub(crate) fn poll_replies(&mut self, request: Request) -> Option<Vec<Frame>> {
        let replies = self.replies(request)?;
        self.hang_up(request);
        Some(replies)
    }

    fn replies(&self, request: Request) -> Option<Vec<Frame>> {
        let (mut rest, mut replies) = (&self.connections.operator.get(&request.connection)?[..], Vec::new());
        while replies.len() < request.commands {
            let (reply, length) = Frame::parse(rest).expect("a node sends valid replies")?;
            replies.push(reply);
            rest = &rest[length..];
        }
        Some(replies)
    }

    /// Closes the request's connection, unless it is closed already.
    pub(crate) fn hang_up(&mut self, request: Request) {
        if self.connections.operator.remove(&request.connection).is_some() {
            self.inject(request.host, Input::Closed { client: ClientId(request.connection) });
        }
    }

    /// The node that runs on a host, or last ran there.
    pub(crate) fn node_on(&self, host: usize) -> NodeId {
        self.hosts[host].node
    }

    /// A lower bound on the wall time that a host's node computes. The node reads the wall clock about once a
    /// second, and counts on from there by a monotonic clock that drifts.
    pub(crate) fn earliest_node_time(&self, host: usize) -> UnixMillis {
        UnixMillis(self.wall_clock(host).0 - DRIFT_PPM_MAX as u64 / 1_000 - 2)
    }

    /// An upper bound on a host's hybrid clock. That clock follows other hosts' clocks and never goes back,
    /// so the lead of a fast monotonic clock adds up.
    pub(crate) fn latest_node_time(&self, host: usize) -> UnixMillis {
        self.wall_clock(host).plus(WALL_SKEW_MS_MAX + self.now / MILLI * DRIFT_PPM_MAX as u64 / 1_000_000)
    }

    /// The reading of a host's wall clock.
    fn wall_clock(&self, host: usize) -> UnixMillis {
        self.hosts[host].clock.wall(self.now)
    }

    /// Recovers the first of `survivors` from the disks of all survivors, and replaces every other host by an
    /// empty one. No process may be running.
    pub(crate) fn recover(&mut self, survivors: &[usize], options: Options) -> Result<Plan, String> {
        let disks = |host: &usize| self.hosts[*host].disks.iter().map(SimDisk::handle).collect();
        let found = Survivors::open(survivors.iter().map(disks).collect(), super::OFFLINE_CACHE)
            .map_err(|error| error.to_string())?;
        let plan = found.plan(options, &mut |_, _| {}).map_err(|error| error.to_string())?;
        let (host, cluster) = (survivors[0], u128::from(self.rngs.driver.next_u64()));
        let new: Vec<SimDisk> =
            (0..self.settings.mirrors).map(|mirror| SimDisk::new(format!("new disk {mirror}"))).collect();
        let options = storage::Options { segment_bytes: self.settings.segment_bytes, ..Default::default() };
        let (mut store, _) = Store::open(new.iter().map(SimDisk::handle).collect(), options)
            .map_err(|error| error.to_string())?;
        let node = found.rebuild(&plan, &mut store, (cluster, self.wall_clock(host)), &mut |_, _| {});
        let node = node.map_err(|error| error.to_string())?;
        drop((store, found));
        // Cut the power: the recovery's writes must be durable when it returns.
        new.iter().for_each(|disk| disk.crash(&mut self.rngs.faults));
        self.log(|| format!("host {host} is recovered as node {node}"));
        (self.elections, self.logs, self.splits, self.digests) = Default::default();
        self.heal();
        (0..self.hosts.len()).for_each(|host| self.replace(host));
        self.hosts[host].disks = new;
        Ok(plan)
    }
}
