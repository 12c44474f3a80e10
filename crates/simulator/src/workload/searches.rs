//! Writers replace their documents in transactions across shards, and some of those abort. Readers search
//! for all documents, while the index is created and rebuilt.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::searches::{DOCUMENTS, Found, Search, WRITERS, Write};
use crate::history::{History, Outcome};
use resp::Frame;

/// The prefix of the workload's keys.
pub const KEY_PREFIX: &str = "doc.";

const READERS: usize = 2;
/// The queries. Each matches every document, and only the first searches for a word.
const QUERIES: [&str; 6] = [
    "common",
    "*",
    "@version:[0,inf]",
    "@writer:{0|1|2}",
    "*=>[KNN\t100\t@v\t$q]",
    "@v:[VECTOR_RANGE,inf,$q]",
];
/// The query number of FT.AGGREGATE, which makes a group of each document.
const AGGREGATION: usize = QUERIES.len();

/// The search workload.
#[derive(Debug, Default)]
pub struct Searches {
    /// The worker, the purpose and the time of each command, by id.
    sent: Vec<(usize, Purpose, u64)>,
    /// Whether the index is known to exist.
    is_defined: bool,
    /// Whether each writer has an open transaction.
    has_begun: [bool; WRITERS],
    has_final_read: bool,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Define,
    Multi,
    /// A command whose reply is ignored, because a later reply has the same information.
    Other,
    /// An EXEC, with the version that it writes, and the query that ends its transaction if there is one.
    Exec(usize, Option<usize>),
    Search(usize),
    FinalRead,
}

impl Searches {
    /// Adds a command whose arguments have no spaces.
    fn put(&mut self, command: &str, sent: (usize, Purpose, u64), out: &mut Submission) {
        out.push_line(self.sent.len(), command);
        self.sent.push(sent);
    }

    fn begin(&mut self, writer: usize, now: u64, out: &mut Submission) {
        // Changing the watched key aborts the transaction, after the other shards have made their changes.
        if out.rng.chance(1, 4) {
            self.put(&format!("WATCH {KEY_PREFIX}{writer}"), (writer, Purpose::Other, now), out);
            self.put(&format!("INCR {KEY_PREFIX}{writer}"), (writer, Purpose::Other, now), out);
        }
        self.put("MULTI", (writer, Purpose::Multi, now), out);
        out.think_time = 0;
    }

    fn commit(&mut self, writer: usize, now: u64, history: &mut History, out: &mut Submission) {
        let version = history.searches.writes.len();
        let documents: Vec<usize> =
            (0..DOCUMENTS).filter(|it| *it == version % DOCUMENTS || out.rng.chance(2, 3)).collect();
        for document in 0..DOCUMENTS {
            let key = format!("{KEY_PREFIX}{writer}.{document}");
            let command = match documents.contains(&document) {
                true => format!(
                    "HSET {key} writer {writer} version {version} body common,v{version} v {:02}{document}A",
                    version % 100
                ),
                false => format!("DEL {key}"),
            };
            self.put(&command, (writer, Purpose::Other, now), out);
        }
        let query = (self.is_defined && out.rng.chance(1, 4)).then(|| random_query(out));
        if let Some(query) = query {
            self.put(&search(query), (writer, Purpose::Other, now), out);
        }
        self.put("EXEC", (writer, Purpose::Exec(version, query), now), out);
        let write = Write { writer, documents, called: now, acknowledged: None, is_rejected: false };
        history.searches.writes.push(write);
    }

    fn define(&mut self, worker: usize, now: u64, out: &mut Submission) {
        let command = match self.is_defined {
            true => format!("FT.ALTER docs SCHEMA ADD unused{} TAG", self.sent.len()),
            false => {
                format!(
                    "FT.CREATE docs PREFIX 1 {KEY_PREFIX} SCHEMA writer TAG version NUMERIC body TEXT \
                     v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
                )
            }
        };
        self.put(&command, (worker, Purpose::Define, now), out);
    }
}

impl PoolWorkload for Searches {
    fn workers(&self) -> usize {
        WRITERS + READERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        // The documents, and a watched key for each writer.
        history.searches.keys_max = WRITERS * (DOCUMENTS + 1);
        out.think_time = out.rng.between(1, if worker < WRITERS { 300 } else { 150 }) * MILLI;
        if out.rng.chance(1, 30) {
            out.timeout = Some(out.rng.below(500) * MILLI);
        }
        match self.has_begun.get_mut(worker).map(std::mem::take) {
            Some(false) => self.begin(worker, now, out),
            Some(true) => self.commit(worker, now, history, out),
            None if !self.is_defined || out.rng.chance(1, 100) => {
                history.searches.defined_at = now;
                self.define(worker, now, out)
            }
            None => {
                for _ in 0..if out.rng.chance(1, 3) { 3 } else { 1 } {
                    let query = random_query(out);
                    self.put(&search(query), (worker, Purpose::Search(query), now), out);
                }
            }
        }
    }

    fn next_final(&mut self, worker: usize, now: u64, _: &mut History, out: &mut Submission) {
        match worker {
            WRITERS if !self.is_defined => self.define(worker, now, out),
            WRITERS if !self.has_final_read => self.put(&search(0), (worker, Purpose::FinalRead, now), out),
            _ => {}
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.has_final_read
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let (worker, purpose, called) = self.sent[command];
        let empty = Search { client: worker, called, returned: now, ..Search::default() };
        match (purpose, frame) {
            (Purpose::Other, _) => Ok(false),
            (Purpose::Define, frame)
                if frame.error_kind().is_none_or(|it| it == resp::ErrorKind::IndexExists) =>
            {
                self.is_defined = true;
                Ok(true)
            }

            (Purpose::Multi, Frame::Simple(_)) => {
                self.has_begun[worker] = true;
                Ok(false)
            }
            (Purpose::Exec(version, query), Frame::Array(mut replies)) => {
                history.searches.writes[version].acknowledged = Some(now);
                let has_failed =
                    |reply: &Frame| reply.error().is_some_and(|it| it.contains("except for this search"));
                if let Some((query, reply)) = query.zip(replies.pop().filter(|reply| !has_failed(reply))) {
                    record(Search { follows: Some(version), ..empty }, query, reply, history)?;
                }
                Ok(true)
            }
            (Purpose::Exec(version, _), frame) => {
                let is_aborted = matches!(frame, Frame::Null | Frame::NullArray);
                history.searches.writes[version].is_rejected =
                    is_aborted || failure(frame)? == Outcome::Rejected;
                Ok(false)
            }
            (Purpose::Search(query), frame) => record(empty, query, frame, history),
            (Purpose::FinalRead, frame) => {
                self.has_final_read = record(empty, 0, frame, history)?;
                Ok(self.has_final_read)
            }
            (Purpose::Define | Purpose::Multi, frame) => failure(frame).map(|_| false),
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.has_begun.get_mut(worker).map(std::mem::take);
    }
}

fn random_query(out: &mut Submission) -> usize {
    out.rng.below(AGGREGATION as u64 + 1) as usize
}

fn search(query: usize) -> String {
    match QUERIES.get(query) {
        Some(query) => {
            format!("FT.SEARCH docs {query} WITHSCORES RETURN 1 version LIMIT 0 100 PARAMS 2 q 000A")
        }
        None => "FT.AGGREGATE docs * GROUPBY 1 @__key REDUCE SUM 1 @version AS version".into(),
    }
}

/// The outcome for an error that faults may cause. Any other reply is a violation.
fn failure(frame: Frame) -> Result<Outcome, String> {
    match codec::outcome_of(frame) {
        outcome @ (Outcome::Rejected | Outcome::Unknown) => Ok(outcome),
        other => Err(format!("a command of the search workload was answered {other:?}")),
    }
}

/// Records a search with the results in its reply.
fn record(search: Search, query: usize, reply: Frame, history: &mut History) -> Handled {
    let Some([Frame::Integer(total), rows @ ..]) = reply.elements() else {
        // A stalled worker thread or a jump of the clock can make a search time out.
        let is_late = reply.error().is_some_and(|error| error.starts_with("ERR Timeout"));
        return if is_late { Ok(false) } else { failure(reply).map(|_| false) };
    };
    let found = rows.chunks(if query == AGGREGATION { 1 } else { 3 }).map(|row| {
        let fields = row.last()?.elements()?;
        let key = if query == AGGREGATION { fields.get(1)? } else { &row[0] };
        let (writer, document) = text(key)?.strip_prefix(KEY_PREFIX)?.split_once('.')?;
        Some(Found {
            writer: writer.parse().ok()?,
            document: document.parse().ok()?,
            version: text(fields.last()?)?.parse().ok()?,
            score: if query == 0 { Some(text(row.get(1)?)?.parse().ok()?) } else { None },
        })
    });
    let found = found.collect::<Option<_>>().ok_or_else(|| format!("a search was answered {reply:?}"))?;
    history.searches.reads.push(Search { total: *total as usize, found, ..search });
    Ok(true)
}

fn text(frame: &Frame) -> Option<&str> {
    str::from_utf8(frame.as_bytes()?).ok()
}
