//! Sends the rounds of `commands` to real nodes and to a real Redis, and compares the replies. Several
//! connections take turns in one order that the seed draws, so both servers must give the same replies. This
//! finds bugs in the commands' handlers, which the model can't find because it shares those handlers.

use crate::commands::{Action, Command, Generator, Keys, Request, render};
use base::{OrdSet, Rng};
use client::connection::Connection;
use command::Spec;
use resp::Frame;
use std::io;
use std::time::Duration;

const CLIENTS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(20);

/// The commands whose replies are random, or describe the implementation. In Redis, PFCOUNT writes its cache,
/// and so aborts a WATCH.
const LEFT_OUT: &str = "spop srandmember hrandfield zrandmember randomkey object|encoding object|refcount \
    pfcount pfdebug xinfo|stream";

/// A round leaves out one of these lists: a lexicographical range is unspecified over different scores.
const LEFT_OUT_IN_TURN: [&str; 2] =
    ["zrangebylex zrevrangebylex zremrangebylex zlexcount", "zadd zincrby zunionstore zinterstore"];

/// The connections of each client: to a node, and to Redis.
pub struct Comparison {
    clients: Vec<[Connection; 2]>,
    /// The commands that this Redis has.
    known: OrdSet<Vec<u8>>,
    /// The number of requests that were compared.
    pub requests: u64,
    /// The rounds that ended early, since a node's EXEC aborted and Redis's didn't.
    pub needless_aborts: u64,
}

impl Comparison {
    /// Connects to the servers, which must be empty: the rounds flush and swap databases.
    pub fn connect(nodes: &[String], redis: &str) -> io::Result<Self> {
        let open = |address: &str| {
            let failed = |error| io::Error::other(format!("{address}: {error}"));
            let mut connection = Connection::open(address, None, TIMEOUT).map_err(failed)?;
            let keyspace = connection.call(&[b"INFO", b"keyspace"]).map_err(failed)?;
            match keyspace.as_bytes().map(<[u8]>::trim_ascii) {
                Some(b"# Keyspace") => Ok(connection),
                _ => Err(io::Error::other(format!("{address} isn't empty: {}", render(&keyspace)))),
            }
        };
        let clients = nodes.iter().cycle().take(CLIENTS).map(|node| Ok([open(node)?, open(redis)?]));
        let names = open(redis)?.call(&[b"COMMAND", b"LIST"])?;
        let names = names.elements().unwrap_or_default().iter().filter_map(Frame::as_bytes);
        Ok(Self {
            clients: clients.collect::<io::Result<_>>()?,
            known: names.map(<[u8]>::to_ascii_lowercase).collect(),
            requests: 0,
            needless_aborts: 0,
        })
    }

    /// Runs the round of a seed, and leaves the servers empty. Returns its requests if a reply has differed.
    pub fn run_round(&mut self, seed: u64) -> io::Result<Option<String>> {
        let difference = self.compare(self.draw(seed))?;
        for connection in self.clients.iter_mut().flatten() {
            connection.call(&[b"UNWATCH"])?;
        }
        for connection in &mut self.clients[0] {
            connection.call(&[b"FLUSHALL"])?;
        }
        Ok(difference)
    }

    /// The pipelines of a round in their order, each with its client.
    fn draw(&self, seed: u64) -> Vec<(usize, Vec<Request>)> {
        let mut rng = Rng::new(seed);
        let is_allowed = |spec: &Spec| {
            let mut left_out = LEFT_OUT.split(' ').chain(LEFT_OUT_IN_TURN[seed as usize % 2].split(' '));
            self.known.contains(spec.name.as_bytes()) && !left_out.any(|it| it == spec.name)
        };
        let mut generator = Generator::new(rng.fork(), Keys::draw(&mut rng, seed, [1, 2]), is_allowed);
        let mut order = vec![(0, vec![generator.setup(None, false)])];
        let mut programs = [(); CLIENTS].map(|()| generator.program());
        while programs.iter().any(|program| !program.is_empty()) {
            let client = rng.below(CLIENTS as u64) as usize;
            order.extend(programs[client].pop_front().map(|pipeline| (client, pipeline)));
        }
        let mut requests = order.iter().flat_map(|(_, pipeline)| pipeline);
        let has_watch = requests.any(|it| it.action.any(&|it| it.spec.name == "watch"));
        // In Redis, even an LTRIM that removes nothing aborts a WATCH.
        let differs = |it: &Command| is_from_valkey(it) || has_watch && it.spec.name == "ltrim";
        order.iter_mut().for_each(|(_, pipeline)| pipeline.retain(|it| !it.action.any(&differs)));
        order.push((
            1,
            vec![
                Request { database: 1, action: Action::Plain(Command::parse("UNWATCH")) },
                generator.final_read(),
            ],
        ));
        order
    }

    fn compare(&mut self, order: Vec<(usize, Vec<Request>)>) -> io::Result<Option<String>> {
        let mut text = String::new();
        for (client, pipeline) in order {
            let [ours, theirs] = self.clients[client].each_mut().map(|it| send(it, &pipeline));
            for (Request { database, action }, (ours, theirs)) in
                pipeline.iter().zip(ours?.iter().zip(theirs?))
            {
                self.requests += 1;
                text += &format!("\n  client {client} in {database}: {action:?} -> {}", render(ours));
                match (action, ours) {
                    _ if *ours == theirs => {}
                    (Action::Transaction(_), Frame::NullArray) => {
                        self.needless_aborts += 1;
                        return Ok(None);
                    }
                    _ => return Ok(Some(format!("{text}\n  Redis: {}", render(&theirs)))),
                }
            }
        }
        Ok(None)
    }
}

/// Sends a pipeline, and returns the normalized reply to each request.
fn send(connection: &mut Connection, pipeline: &[Request]) -> io::Result<Vec<Frame>> {
    let (mut commands, mut ends, mut selected) = (Vec::new(), Vec::new(), None);
    for request in pipeline {
        commands.extend(request.encode(&mut selected));
        ends.push(commands.len() - 1);
    }
    let replies = connection.call_all(&commands)?;
    Ok(pipeline.iter().zip(ends).map(|(it, end)| it.action.normalize(&replies[end])).collect())
}

/// Whether a command has a form that Valkey has added, and that Redis refuses.
fn is_from_valkey(Command { spec, args }: &Command) -> bool {
    args.iter().any(|arg| matches!(&arg[..], b"BYPOLYGON" | b"NOSCORES"))
        || spec.name == "bitcount" && args.len() == 3
}
