//! Tests of whole searches, on the keyspaces and indexes of a few shards.

use base::codec::{Decode, Encode};
use base::{DatabaseId, Slot, UnixMillis};
use bytes::Bytes;
use keyspace::Keyspace;
use resp::{Frame, Protocol, Writer};
use routing::SlotRange;
use search::replica::Pin;
use search::task::{Task, Work};
use search::wire::{Answer, Question, Statistics, Subject};
use search::{Definition, Edition, Indexes, Request, Schema};
use std::sync::Arc;

mod aggregates;
mod large_documents;
mod options;
mod properties;
mod queries;
mod replicas;
mod vectors;

const DATABASE: DatabaseId = DatabaseId(1);
const INDEX: u64 = 1;

struct Shard {
    slots: SlotRange,
    keyspace: Keyspace,
    indexes: Indexes,
}

/// One replica of each shard, with one index.
struct Cluster {
    shards: Vec<Shard>,
    schema: Arc<Schema>,
    edition: Edition,
    now: UnixMillis,
    inline_bytes_max: usize,
}

impl Cluster {
    /// Shards with an index. `definition` is what follows its name in `FT.CREATE`.
    fn new(shards: usize, definition: &str) -> Self {
        Self::with_inline_bytes_max(shards, definition, 128 << 10)
    }

    fn with_inline_bytes_max(shards: usize, definition: &str, inline_bytes_max: usize) -> Self {
        let slots = SlotRange { first: slot(0), last: slot(Slot::COUNT - 1) };
        let shard = Shard { slots, keyspace: Keyspace::new([1, 2]), indexes: Indexes::default() };
        let mut cluster = Self {
            shards: vec![shard],
            schema: schema(definition),
            edition: Edition::V27,
            now: UnixMillis(1000),
            inline_bytes_max,
        };
        cluster.define(INDEX);
        (1..shards).for_each(|shard| cluster.split(shard / 2));
        cluster.finish_work();
        cluster
    }

    /// Replaces the index by one with this id.
    fn define(&mut self, id: u64) {
        let definitions = [Definition { id, database: DATABASE, schema: Arc::clone(&self.schema) }].into();
        for Shard { indexes, keyspace, .. } in &mut self.shards {
            indexes.define(&definitions, keyspace, self.inline_bytes_max);
        }
    }

    /// Has the index built again from the keys.
    fn restart(&mut self) {
        self.define(INDEX + 1);
        self.define(INDEX);
    }

    fn split(&mut self, shard: usize) {
        let Shard { slots, keyspace, indexes } = &mut self.shards[shard];
        let middle = slots.first.number().midpoint(slots.last.number());
        let upper = SlotRange { first: slot(middle + 1), last: slots.last };
        slots.last = slot(middle);
        indexes.follow(keyspace);
        let mut keyspace = keyspace.split_off(upper.first);
        let indexes = indexes.split_off([*slots, upper], &mut keyspace);
        self.shards.push(Shard { slots: upper, keyspace, indexes });
    }

    fn work(&mut self, steps: usize) {
        self.shards.iter_mut().for_each(|shard| _ = shard.indexes.work(&mut shard.keyspace, steps));
    }

    fn finish_work(&mut self) {
        self.work(usize::MAX);
        self.work(usize::MAX);
        assert!(!self.shards.iter().any(|shard| shard.indexes.has_work()));
    }

    /// Runs commands that semicolons separate, each on the shard of its first key.
    fn run(&mut self, commands: &str) {
        commands.split(';').for_each(|command| self.run_args(&words(command)));
    }

    fn run_args(&mut self, args: &[&[u8]]) {
        let is_its =
            |shard: &&mut Shard| args.get(1).is_none_or(|key| shard.slots.contains(base::slot_of(key)));
        for shard in self.shards.iter_mut().filter(is_its) {
            let (mut db, mut reply) = (shard.keyspace.database(DATABASE, self.now), Vec::new());
            let writer = Writer::new(&mut reply, Protocol::Resp2);
            let context = &mut command::Context::new(&mut db, DATABASE, args, writer);
            _ = command::run(command::resolve(args).expect("the command exists"), context);
        }
    }

    /// The reply to `FT.SEARCH`, as one line.
    fn search(&mut self, query: &str, options: &str) -> String {
        text(&self.call(
            Protocol::Resp2,
            &[&[&b"FT.SEARCH"[..], b"index", query.as_bytes()], &words(options)[..]].concat(),
        ))
    }

    /// The matching keys in alphabetical order, or the error.
    fn keys(&mut self, query: &str, options: &str) -> String {
        let reply = self.search(query, &format!("NOCONTENT SORTBY __key LIMIT 0 1000 {options}"));
        let Some(list) = reply.strip_prefix('[').and_then(|list| list.strip_suffix(']')) else {
            return reply;
        };
        let (total, keys) = list.split_once(' ').unwrap_or((list, ""));
        assert_eq!(total, keys.split_whitespace().count().to_string(), "{query}");
        keys.into()
    }

    /// The reply to a whole command. It must be the same on local forks and over the network.
    fn call(&mut self, protocol: Protocol, args: &[&[u8]]) -> Frame {
        let request = match Request::parse(&self.schema, args, self.edition) {
            Ok(request) => Arc::new(request),
            Err(error) => return Frame::Error(error.to_string().into()),
        };
        let fork = |shard: &mut Shard| shard.indexes.fork(INDEX, &mut shard.keyspace, self.now);
        let forks = self
            .shards
            .iter_mut()
            .map(fork)
            .collect::<Option<Vec<_>>>()
            .expect("the index is complete")
            .into();
        let local = parse(&output(Work::Whole(Arc::clone(&request), protocol, forks)));
        // Only local forks share their bound.
        let is_approximate = self.shards.len() > 1 && args[2].windows(10).any(|it| it == b"EF_RUNTIME");
        if !is_approximate {
            assert_eq!(self.call_in_rounds(request, protocol, args), local);
        }
        local
    }

    fn call_in_rounds(&mut self, request: Arc<Request>, protocol: Protocol, args: &[&[u8]]) -> Frame {
        let (pin, mut statistics, mut rows) = (Pin { token: 1, stamp: 2 }, Statistics::default(), Vec::new());
        let args: Vec<Bytes> = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        self.shards.iter_mut().for_each(|shard| shard.indexes.pin(INDEX, pin, &mut shard.keyspace, self.now));
        for answer in self.ask(&Subject::Statistics(pin, args.clone(), self.edition)) {
            let Answer::Statistics(more) = answer else { panic!("{answer:?}") };
            statistics.add(&more);
        }
        for answer in self.ask(&Subject::Rows(pin, args, self.edition, statistics)) {
            match answer {
                Answer::Rows(more) => rows.push(more),
                Answer::Failed(error) => return Frame::Error(error.into()),
                other => panic!("{other:?}"),
            }
        }
        parse(&output(Work::Merge(request, protocol, rows)))
    }

    fn ask(&mut self, subject: &Subject) -> Vec<Answer> {
        let question = Question { index: INDEX, subject: subject.clone() }.to_bytes();
        let answer = |shard: &mut Shard| {
            let question = Question::from_bytes(question.clone()).expect("it is valid");
            let answer = shard.indexes.answer(question, None, &mut shard.keyspace, self.now);
            let bytes = answer.map_or_else(|work| output(*work), |answer| answer.to_bytes());
            Answer::from_bytes(bytes).expect("it is valid")
        };
        self.shards.iter_mut().map(answer).collect()
    }

    /// The sum of the shards' states.
    fn status(&mut self) -> search::info::Status {
        self.ask(&Subject::Status(slot(0))).into_iter().fold(Default::default(), |mut sum, answer| {
            let Answer::Status(more) = answer else { panic!("{answer:?}") };
            sum.add(more);
            sum
        })
    }
}

fn slot(number: u16) -> Slot {
    Slot::new(number).expect("it is a slot")
}

fn schema(definition: &str) -> Arc<Schema> {
    Arc::new(Schema::parse(&words(definition)).expect("it is valid"))
}

/// The arguments in a text. Those between backticks may have spaces.
fn words(text: &str) -> Vec<&[u8]> {
    let parts = text.split('`').enumerate();
    let words =
        parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    words.map(str::as_bytes).collect()
}

fn output(work: Work) -> Bytes {
    let mut task = Task::new(work);
    task.run();
    task.into_output()
}

fn parse(reply: &[u8]) -> Frame {
    let (frame, length) = Frame::parse(reply).expect("it is RESP").expect("it is whole");
    assert_eq!(length, reply.len());
    frame
}

/// A reply as one line.
fn text(frame: &Frame) -> String {
    match frame {
        Frame::Array(all) => format!("[{}]", all.iter().map(text).collect::<Vec<_>>().join(" ")),
        Frame::Map(all) => {
            let entries: Vec<_> =
                all.iter().map(|(key, value)| format!("{}: {}", text(key), text(value))).collect();
            format!("{{{}}}", entries.join(", "))
        }
        Frame::Simple(bytes) | Frame::Bulk(bytes) | Frame::Error(bytes) => {
            String::from_utf8_lossy(bytes).into()
        }
        Frame::Integer(number) => number.to_string(),
        Frame::Double(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

pub(crate) fn random_vector(rng: &mut base::Rng, dimensions: usize) -> Vec<f32> {
    (0..dimensions).map(|_| rng.below(2001) as f32 / 1000.0 - 1.0).collect()
}
