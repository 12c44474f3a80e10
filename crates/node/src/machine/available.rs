//! The available databases of a node, in its own group: what commands read of them is in the keyspace, like any database, and beside it stands
//! what it takes to agree with the other copies (`crdt`). Both change with the group's entries only, so what was applied is on the disk,
//! and that alone is told to others.

use super::snapshots::BAD_CHUNK;
use super::{CEILING_AHEAD_MS, Machine, State};
use crate::events::note_lookups;
use crate::look_ahead::look_ahead_of;
use crate::meta::databases::is_available;
use crate::modes;
use crate::op::{BadBatch, BatchReader, Evicted, Invocation, Op};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::notes::{Annotated, Noted, Notes};
use base::database::{Database, EventClasses};
use base::{Context, DatabaseId, Digest, Entry, NodeId, Origin, Payload, Range, Retirement, UnixMillis};
use bytes::Bytes;
use command::Error;
use crdt::{Copies, Delta, MergeError, Rule, Store};
use keyspace::{BadChunk, Keyspace};
use resp::Writer;

/// Operations of one entry that have more to tell are told in several pieces.
const BATCH_BYTES: usize = 1 << 20;

/// The first byte of those pieces of a snapshot that aren't the keyspace's.
pub(crate) const PIECE: u8 = 0xff;
/// All of the piece that says that this copy ever had all that others had. Others begin with the version of `crdt`.
const FILLED: u8 = 0xff;
/// And of those that say that a rule is followed.
const RULES: [(Rule, u8); 4] =
    [(Rule::Noting, 0xfe), (Rule::Holding, 0xfd), (Rule::Alone(true), 0xfc), (Rule::Deferring, 0xfb)];

/// What the own group's log says about other copies: an operation of kind *word*, drawn in `docs/formats/operations.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// The node has started. Comes first in every start, for its changes have names that nobody has ever used.
    Begin(Origin),
    /// The time had run ahead of most clocks, and is this from now on.
    Clock(UnixMillis),
    /// All that others had when this node came to the cluster is here: from now on it answers, whomever it reaches.
    Filled,
    /// These starts are over, and no copy has anything of them that isn't here: this one looks after what they have counted.
    Inherit(Vec<Origin>),
    /// What others have deleted of that in a range is taken in.
    Fold(Range),
    /// All copies have seen the same of these starts, and needn't name them any more.
    Retire(Retirement),
    /// From now on the data are kept so.
    Follow(Rule),
    /// No more ranges come: those that are held are taken in if they bring whole batches, and forgotten if not.
    Conclude,
    /// Another copy has changed.
    Delta(Bytes),
    /// What lies in a range elsewhere.
    Range(Range, Bytes),
    /// What is here is compared with what lies elsewhere.
    Compare {
        /// Names the question.
        number: u64,
        /// Ranges, and what lies there.
        parts: Vec<(Range, Digest)>,
        /// What was seen there.
        seen: Context,
    },
}

/// What the own group has to tell.
#[derive(Debug)]
pub(crate) enum Said {
    /// This node has changed something.
    Made(Delta),
    /// In these ranges of a comparison something differs.
    Compared(u64, Vec<Range>),
    /// What a copy wanted to be taken in can't be.
    Refused(MergeError),
}

/// The available databases of a node, beside what commands read.
#[derive(Debug)]
pub(crate) struct Available {
    pub(crate) store: Store,
    /// Whether this start has its name.
    begun: bool,
    /// Whether it ever had all that others had.
    filled: bool,
    /// Pieces of one byte that the snapshot has still to have.
    marks: Vec<u8>,
    /// To be told, in order.
    pub(crate) said: Vec<Said>,
    /// How many bytes of other copies were taken in, or refused, since this start.
    pub(crate) heard_bytes: u64,
}

/// What commands read, for the store to write to.
struct Shown<'a> {
    keyspace: &'a mut Keyspace,
    now: UnixMillis,
}

impl Copies for Shown<'_> {
    /// Events tell of what clients of this node do; of the rest other nodes have told theirs.
    fn with(&mut self, database: DatabaseId, act: &mut dyn FnMut(&mut dyn Annotated)) {
        let listening = self.keyspace.listening();
        self.keyspace.listen(EventClasses::default());
        act(&mut self.keyspace.database(database, self.now));
        self.keyspace.listen(listening);
    }

    fn bring_near(&self, hashes: &mut dyn Iterator<Item = (DatabaseId, u64)>) {
        look_ahead_of(hashes.map(|(database, hash)| self.keyspace.prefetch_hash(database, hash)));
    }
}

impl Notes for Shown<'_> {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = Noted<'_>> + '_> {
        self.keyspace.between(database, first, last)
    }
}

impl Available {
    /// An empty copy.
    pub(crate) fn new(hash_key: [u64; 2]) -> Self {
        let store = Store::new(hash_key, command::families::hyperloglog::unite);
        Self { store, begun: false, filled: false, marks: Vec::new(), said: Vec::new(), heard_bytes: 0 }
    }

    /// Ends a batch that others would have to take in as one very long piece: between two operations it may.
    pub(super) fn end_large_batch(&mut self) {
        if self.store.batch_bytes() >= BATCH_BYTES {
            self.end_batch();
        }
    }

    /// Ends what this node has changed together: others take it in as one.
    pub(super) fn end_batch(&mut self) {
        self.said.extend(self.store.take_delta().map(Said::Made));
    }

    /// Nothing is changed before this start has its name. And what was fetched before it may be so old that nobody reckons with it any more.
    pub(super) fn forget_start(&mut self) {
        self.begun = false;
        self.store.forget_repair();
    }

    /// Whether this start has its name.
    pub(crate) fn has_begun(&self) -> bool {
        self.begun
    }

    /// Whether it ever had all that others had.
    pub(crate) fn is_filled(&self) -> bool {
        self.filled
    }

    pub(super) fn begin_snapshot(&mut self) {
        let rules = RULES.into_iter().filter(|(rule, _)| self.store.follows(*rule)).map(|(_, mark)| mark);
        self.marks = self.filled.then_some(FILLED).into_iter().chain(rules).collect();
        self.store.begin_snapshot();
    }

    /// Runs a command that changes something.
    pub(super) fn run(
        &mut self,
        keyspace: &mut Keyspace,
        invocation: &Invocation<'_>,
        now: UnixMillis,
        seed: u64,
        to: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let Invocation { spec, database, target, protocol, ref words } = *invocation;
        let mut reply = Writer::new(to, protocol);
        if matches!(spec.name, "rename" | "copy") && self.store.is_counted(database, words[1], keyspace) {
            reply.error(modes::COUNTED);
            return Ok(());
        }
        let mut shown = keyspace.database(database, now);
        let mut db = self.store.view(database, &mut shown);
        let mut context = command::Context {
            db: &mut db,
            database,
            target,
            args: words,
            reply,
            seed,
            has_waited: false,
            in_script: false,
        };
        let result = command::run(spec, &mut context);
        if spec.is_readonly() {
            note_lookups(&mut shown, spec, words);
        }
        result
    }

    /// A key goes for want of room, unless it has changed since it was chosen.
    pub(super) fn evict(&mut self, keyspace: &mut Keyspace, evicted: &Evicted<'_>, now: UnixMillis) {
        // An expired key is hidden, and takes room all the same.
        let found = keyspace.candidate(evicted.database, evicted.key, now);
        if found.is_some_and(|found| found.revision == evicted.revision) {
            let mut shown = keyspace.database(evicted.database, now);
            self.store.view(evicted.database, &mut shown).remove(evicted.key);
        }
    }

    /// The next piece of a snapshot, marked as one of this.
    pub(super) fn next_piece(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        if let Some(mark) = self.marks.pop() {
            return Some(vec![PIECE, mark]);
        }
        let piece = self.store.next_piece(bytes_max)?;
        let mut marked = Vec::with_capacity(piece.len() + 1);
        marked.push(PIECE);
        marked.extend_from_slice(&piece);
        Some(marked)
    }

    /// Takes in a piece of a snapshot, its own or the keyspace's.
    pub(super) fn load(&mut self, keyspace: &mut Keyspace, piece: &[u8]) -> Result<(), DecodeError> {
        let [PIECE, piece @ ..] = piece else {
            let count = |database, noted: Noted<'_>| {
                self.store.load_noted(database, noted).map_err(|_| BadChunk("a note without meaning"))
            };
            return keyspace.load_noted_chunk(piece, count).map_err(|_| BAD_CHUNK);
        };
        // Nothing is written before this is so, and what follows in the log changes data again.
        self.begun = true;
        match RULES.into_iter().find(|(_, mark)| piece == [*mark]) {
            Some((rule, _)) => self.store.follow(rule),
            None if piece == [FILLED] => self.filled = true,
            None => self.store.load(piece).map_err(|bad| bad.0)?,
        }
        Ok(())
    }

    /// One step of ending a repair; whether it was the last.
    fn conclude(&mut self, keyspace: &mut Keyspace, now: UnixMillis) -> bool {
        let is_done = self.store.conclude(&mut Shown { keyspace, now });
        self.end_batch();
        is_done
    }

    fn hear(&mut self, word: Word, keyspace: &mut Keyspace, now: UnixMillis) {
        self.end_batch();
        let mut shown = Shown { keyspace, now };
        let (merged, bytes) = match word {
            Word::Begin(origin) => {
                self.store.start(origin);
                self.begun = true;
                return;
            }
            Word::Clock(now) => {
                self.store.rewind(now, &mut shown);
                return self.end_batch();
            }
            Word::Filled => {
                self.filled = true;
                return;
            }
            Word::Follow(rule) => return self.store.follow(rule),
            Word::Conclude => {
                while !self.conclude(keyspace, now) {}
                return;
            }
            Word::Inherit(starts) => {
                self.store.inherit(&starts);
                return;
            }
            Word::Fold(range) => {
                self.store.fold(&range, &mut shown);
                return self.end_batch();
            }
            Word::Retire(retirement) => {
                self.store.retire(retirement);
                return self.end_batch();
            }
            Word::Delta(delta) => (self.store.merge(&delta, now, &mut shown).map(drop), delta.len()),
            Word::Range(range, bytes) => {
                (self.store.merge_range(&range, &bytes, now, &mut shown), bytes.len())
            }
            Word::Compare { number, parts, seen } => {
                let differs =
                    |(range, digest): &(Range, Digest)| !self.store.agree(range, *digest, &seen, &mut shown);
                let differing = parts.into_iter().filter(differs).map(|(range, _)| range).collect();
                self.said.push(Said::Compared(number, differing));
                return self.end_batch();
            }
        };
        self.heard_bytes += bytes as u64;
        if let Err(error) = merged {
            self.said.push(Said::Refused(error));
        }
        // What others have left for this node to take in.
        self.end_batch();
    }
}

impl Machine {
    /// This is the state of a node's own group. That is said before it has a key.
    pub(crate) fn become_own_group(&mut self) {
        if let (State::Shard(keyspace), None) = (&mut self.state, &self.available) {
            keyspace.order_by_hash();
            self.available = Some(Box::new(Available::new(keyspace.hash_key())));
        }
    }

    /// The available databases of a node's own group, and what commands read of them.
    pub(crate) fn copy(&self) -> Option<(&Store, &Keyspace)> {
        Some((&self.available.as_deref()?.store, self.keyspace()?))
    }

    /// Takes in what the log says about other copies.
    pub(super) fn hear(&mut self, word: &[u8]) -> Result<(), BadBatch> {
        let word = Word::from_bytes(Bytes::copy_from_slice(word))
            .map_err(|_| BadBatch("what another copy of available databases said"))?;
        if let Word::Clock(now) = word {
            (self.time, self.ceiling) = (now, now.plus(CEILING_AHEAD_MS));
        }
        if let (State::Shard(keyspace), Some(available)) = (&mut self.state, &mut self.available) {
            available.hear(word, keyspace, self.time);
        }
        Ok(())
    }

    /// Does a part of what the next entry begins with, if that is to end a repair, which may take seconds; whether the entry can be applied now. What
    /// comes of it is the same, however often this was called before.
    #[inline]
    pub(crate) fn prepare(&mut self, entry: &Entry) -> bool {
        let (State::Shard(keyspace), Some(available)) = (&mut self.state, &mut self.available) else {
            return true;
        };
        let (Payload::Command(batch), true) = (&entry.payload, available.store.is_repairing()) else {
            return true;
        };
        let Ok(mut batch) = BatchReader::new(batch) else { return true };
        if !matches!(batch.next(), Ok(Some((_, Op::Word([CONCLUDE]))))) {
            return true;
        }
        keyspace.set_revision(entry.index.0);
        available.conclude(keyspace, self.time.max(batch.time))
    }

    /// Whether the end of a repair is [prepared](Machine::prepare) in part: nobody may see the state.
    #[inline]
    pub(crate) fn is_concluding(&self) -> bool {
        self.available.as_ref().is_some_and(|available| available.store.is_concluding())
    }

    /// What the group's data take: of available databases, what commands read and what it takes to agree with others.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let available = self.available.as_ref().map_or(0, |available| available.store.census().memory_bytes);
        self.keyspace().map_or(0, Keyspace::memory_bytes) + available
    }

    /// When something expires first.
    pub(crate) fn next_expiry(&self) -> Option<UnixMillis> {
        let available = self.available.as_ref().and_then(|available| available.store.next_expiry());
        [self.keyspace().and_then(Keyspace::next_expiry), available].into_iter().flatten().min()
    }

    /// Keys of which something has expired.
    pub(crate) fn expired(&self, now: UnixMillis, keys_max: usize) -> Vec<(DatabaseId, Box<[u8]>)> {
        let Some(keyspace) = self.keyspace() else { return Vec::new() };
        let mut keys = keyspace.expired(now, keys_max);
        if let Some(available) = &self.available {
            // Keys without a note have deadlines that the keyspace doesn't know: of what is hidden.
            keys.retain(|(database, key)| !is_available(*database) || keyspace.is_noted(*database, key));
            keys.extend(available.store.expired(now, keys_max));
        }
        keys
    }
}

/// A key, or some of its fields, go because their time has come.
pub(super) fn remove_expired(
    keyspace: &mut Keyspace,
    available: Option<&mut Available>,
    database: DatabaseId,
    key: &[u8],
    now: UnixMillis,
) {
    match available {
        Some(available) if is_available(database) => {
            available.store.view(database, &mut keyspace.database(database, now)).remove_expired(key);
        }
        _ => {
            keyspace.remove_expired(database, key, now);
        }
    }
}

impl Word {
    /// Whether this encoded word only says what other nodes have said, and would say again.
    pub(crate) fn is_hearsay(word: &[u8]) -> bool {
        matches!(word, [DELTA | RANGE | COMPARE | CONCLUDE, ..])
    }
}

/// How words begin that say what other copies have.
const DELTA: u8 = 2;
const RANGE: u8 = 3;
const COMPARE: u8 = 4;
const CONCLUDE: u8 = 12;

impl Encode for Word {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Word::Begin(Origin { node, start }) => {
                to.u8(1);
                to.u32(node.0);
                to.u64(*start);
            }
            Word::Delta(delta) => {
                to.u8(DELTA);
                to.bytes(delta);
            }
            Word::Range(range, bytes) => {
                to.u8(RANGE);
                range.encode(to);
                to.bytes(bytes);
            }
            Word::Compare { number, parts, seen } => {
                to.u8(COMPARE);
                to.u64(*number);
                to.u32(parts.len() as u32);
                for (range, digest) in parts {
                    range.encode(to);
                    digest.encode(to);
                }
                seen.encode(to);
            }
            Word::Clock(now) => {
                to.u8(5);
                to.u64(now.0);
            }
            Word::Filled => to.u8(6),
            Word::Follow(Rule::Noting) => to.u8(10),
            Word::Follow(Rule::Holding) => to.u8(11),
            Word::Follow(Rule::Deferring) => to.u8(14),
            Word::Conclude => to.u8(CONCLUDE),
            Word::Follow(Rule::Alone(is_alone)) => {
                to.u8(13);
                to.bool(*is_alone);
            }
            Word::Inherit(starts) => {
                to.u8(7);
                to.u32(starts.len() as u32);
                starts.iter().for_each(|start| start.encode(to));
            }
            Word::Fold(range) => {
                to.u8(8);
                range.encode(to);
            }
            Word::Retire(retirement) => {
                to.u8(9);
                retirement.encode(to);
            }
        }
    }
}

impl Decode for Word {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Word::Begin(Origin { node: NodeId(from.u32()?), start: from.u64()? }),
            DELTA => Word::Delta(from.bytes()?),
            RANGE => Word::Range(Range::decode(from)?, from.bytes()?),
            COMPARE => {
                let number = from.u64()?;
                let mut parts = Vec::new();
                for _ in 0..from.u32()? {
                    parts.push((Range::decode(from)?, Digest::decode(from)?));
                }
                Word::Compare { number, parts, seen: Context::decode(from)? }
            }
            5 => Word::Clock(UnixMillis(from.u64()?)),
            6 => Word::Filled,
            7 => Word::Inherit((0..from.u32()?).map(|_| Origin::decode(from)).collect::<Result<_, _>>()?),
            8 => Word::Fold(Range::decode(from)?),
            9 => Word::Retire(Retirement::decode(from)?),
            10 => Word::Follow(Rule::Noting),
            11 => Word::Follow(Rule::Holding),
            CONCLUDE => Word::Conclude,
            13 => Word::Follow(Rule::Alone(from.bool()?)),
            14 => Word::Follow(Rule::Deferring),
            _ => return Err(DecodeError::Invalid("what a copy says")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Outcome;
    use crate::op::{BatchWriter, Words};
    use base::Index;

    const DATABASE: DatabaseId = DatabaseId(1 << 27 | 1);

    fn own_group() -> Machine {
        let mut machine = Machine::new(State::Shard(Keyspace::new([1, 2])));
        machine.become_own_group();
        machine.apply_empty(Index(1));
        machine
    }

    fn write(machine: &mut Machine, op: &Op<'_>) {
        let mut batch = BatchWriter::default();
        batch.push(None, op);
        let bytes = batch.finish(UnixMillis(5), 6);
        let told = machine.apply(machine.applied.next(), &bytes, |_, _, _, outcome| {
            assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        });
        assert_eq!(told, Ok(()));
    }

    fn add(machine: &mut Machine, member: &[u8]) {
        let words: [&[u8]; 3] = [b"sadd", b"set", member];
        let spec = command::resolve(&words).expect("there is such a command");
        let words = Words::from_slice(&words);
        let protocol = resp::Protocol::Resp2;
        write(machine, &Op::Command(Invocation { spec, database: DATABASE, target: None, protocol, words }));
    }

    /// What is loaded from a snapshot of it.
    fn loaded(machine: &mut Machine) -> Machine {
        machine.begin_snapshot();
        let mut pieces = std::iter::from_fn(|| machine.next_chunk(100));
        let header = pieces.next().expect("there is a header");
        let mut again = Machine::from_header(header.into()).expect("it is a header");
        again.become_own_group();
        pieces.for_each(|piece| again.load_chunk(&piece).expect("it is a piece"));
        again
    }

    /// A key's revision moves when it gets or loses its note, and the effects of a script are applied only if revisions are as it saw them. So who reads
    /// the log again must give notes exactly as they were given, whatever it knows of the cluster by then.
    #[test]
    fn whether_strings_get_notes_is_said_by_the_log_and_kept_by_snapshots() {
        let set = |machine: &mut Machine, key: &'static [u8]| {
            let words: [&[u8]; 3] = [b"set", key, b"v"];
            let spec = command::resolve(&words).expect("there is such a command");
            let (protocol, words) = (resp::Protocol::Resp2, Words::from_slice(&words));
            write(
                machine,
                &Op::Command(Invocation { spec, database: DATABASE, target: None, protocol, words }),
            );
            machine.keyspace().is_some_and(|keyspace| keyspace.is_noted(DATABASE, key))
        };
        let mut machine = own_group();
        write(&mut machine, &Op::Word(&Word::Begin(Origin { node: NodeId(1), start: 7 }).to_bytes()));
        let mut before = loaded(&mut machine);
        assert!(!set(&mut machine, b"a") && !set(&mut before, b"a"));
        write(&mut machine, &Op::Word(&Word::Follow(Rule::Noting).to_bytes()));
        let mut after = loaded(&mut machine);
        assert!(set(&mut machine, b"b") && set(&mut after, b"b"));
        assert_eq!(after.digest(), machine.digest());
        assert_eq!(loaded(&mut machine).digest(), machine.digest());
    }

    /// Seeds 3 and 5: nodes were killed, and what had been acknowledged since their last snapshot was gone from available databases. When
    /// they read their logs again, they refused it, as if their start had no name yet.
    #[test]
    fn what_was_written_behind_a_snapshot_is_there_after_a_restart() {
        let mut machine = own_group();
        assert!(!machine.can_be_written(), "who loads it couldn't know whether the start had its name");
        let begin = Word::Begin(Origin { node: NodeId(1), start: 7 }).to_bytes();
        write(&mut machine, &Op::Word(&begin));
        write(&mut machine, &Op::Word(&Word::Filled.to_bytes()));
        add(&mut machine, b"before");
        assert!(machine.can_be_written());
        let mut again = loaded(&mut machine);
        for machine in [&mut machine, &mut again] {
            add(machine, b"behind");
        }
        let keyspace = again.keyspace().expect("it has one");
        assert_eq!(keyspace.len(DATABASE), 1);
        assert_eq!(again.digest(), machine.digest());
        assert!(again.available.is_some_and(|available| available.is_filled()));
    }

    /// Who reads the log again may not do it in the same parts, or begin with a snapshot in which ranges are held.
    #[test]
    fn a_repair_that_is_concluded_in_parts_comes_to_the_same() {
        let begun = |node| {
            let mut machine = own_group();
            write(&mut machine, &Op::Word(&Word::Begin(Origin { node: NodeId(node), start: 7 }).to_bytes()));
            write(&mut machine, &Op::Word(&Word::Follow(Rule::Holding).to_bytes()));
            machine
        };
        let (mut other, mut machine) = (begun(1), begun(2));
        (0..100u8).for_each(|member| add(&mut other, &[member]));
        let (store, notes) = other.copy().expect("it has one");
        for range in store.split(&Range::WHOLE, 4, notes) {
            let (range, bytes) = store.extract(&range, usize::MAX, notes);
            write(&mut machine, &Op::Word(&Word::Range(range, bytes).to_bytes()));
        }
        assert_eq!(machine.keyspace().map(|keyspace| keyspace.len(DATABASE)), Some(0));
        let (mut at_once, mut restarted) = (loaded(&mut machine), loaded(&mut machine));
        let conclude = Word::Conclude.to_bytes();
        let mut batch = BatchWriter::default();
        batch.push(None, &Op::Word(&conclude));
        let payload = Payload::Command(batch.finish(UnixMillis(5), 6).into());
        let entry = Entry { index: machine.applied.next(), term: base::Term(1), payload };
        for _ in 0..4 {
            assert!(!machine.prepare(&entry) && machine.is_concluding() && !machine.can_be_written());
        }
        assert!(machine.prepare(&entry) && !machine.is_concluding());
        for machine in [&mut machine, &mut at_once] {
            write(machine, &Op::Word(&conclude));
            assert_eq!(machine.copy().map(|(store, _)| store.context()), Some(store.context()));
        }
        assert_eq!(at_once.digest(), machine.digest());
        restarted.apply_empty(restarted.applied.next());
        assert!(restarted.copy().is_some_and(|(store, _)| !store.is_repairing()), "a new start begins anew");
    }

    /// While clocks differ nothing expires for good. Such keys were chosen again and again where memory was short, and stayed.
    #[test]
    fn what_has_expired_can_be_evicted() {
        let mut machine = own_group();
        write(&mut machine, &Op::Word(&Word::Begin(Origin { node: NodeId(1), start: 7 }).to_bytes()));
        let words: [&[u8]; 5] = [b"set", b"k", b"v", b"px", b"10"];
        let spec = command::resolve(&words).expect("there is such a command");
        let (protocol, words) = (resp::Protocol::Resp2, Words::from_slice(&words));
        write(
            &mut machine,
            &Op::Command(Invocation { spec, database: DATABASE, target: None, protocol, words }),
        );
        let mut batch = BatchWriter::default();
        let revision = machine.applied.0;
        batch.push(None, &Op::Evict(vec![Evicted { database: DATABASE, key: b"k", revision }]));
        let later = UnixMillis(100);
        let told = machine.apply(machine.applied.next(), &batch.finish(later, 6), |_, _, _, _| {});
        assert_eq!(told, Ok(()));
        assert!(
            machine.keyspace().is_some_and(|keyspace| keyspace.candidate(DATABASE, b"k", later).is_none())
        );
        assert_eq!(machine.available.map(|available| available.store.census().elements), Some(0));
    }

    /// Drawn in `docs/formats/operations.md`.
    #[test]
    fn the_bytes_of_a_word_never_change() {
        let range = || Range::new("b".into(), "d".into()).expect("it isn't empty");
        let digest = Digest { entries: 1, sum: 2 };
        for (word, golden) in [
            (Word::Begin(Origin { node: NodeId(3), start: 4 }), "01 03000000 0400000000000000"),
            (Word::Clock(UnixMillis(5)), "05 0500000000000000"),
            (Word::Filled, "06"),
            (Word::Follow(Rule::Noting), "0a"),
            (Word::Follow(Rule::Holding), "0b"),
            (Word::Conclude, "0c"),
            (Word::Follow(Rule::Alone(true)), "0d 01"),
            (Word::Follow(Rule::Deferring), "0e"),
            (
                Word::Inherit(vec![Origin { node: NodeId(3), start: 4 }]),
                "07 01000000 03000000 0400000000000000",
            ),
            (Word::Fold(range()), "08 01000000 62 01000000 64"),
            (Word::Retire(Retirement { node: NodeId(3), through: 4 }), "09 03000000 0400000000000000"),
            (Word::Delta("x".into()), "02 01000000 78"),
            (Word::Range(range(), "x".into()), "03 01000000 62 01000000 64 01000000 78"),
            (
                Word::Compare { number: 5, parts: vec![(range(), digest)], seen: Context::default() },
                "04 0500000000000000 01000000 01000000 62 01000000 64 0100000000000000 0200000000000000 00000000",
            ),
        ] {
            let hex: String = word.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, golden.replace(' ', ""), "{word:?}");
            assert_eq!(Word::from_bytes(word.to_bytes()), Ok(word));
        }
    }
}
