//! Streaming reader for RDB files.

use super::super::foreign::{self, has_key_metadata, is_of_valkey, read_versioned};
use super::super::read_pieces::PieceDecoder;
use super::super::string::{read_number, read_owned, take, take_array, take_byte};
use super::super::template::{Names, Templates};
use super::super::{
    BadValue, Checksum, Piece, VERSION_REDIS_8_10, VERSION_VALKEY, VERSION_VALKEY_9_2, Value, module, types,
};
use super::{Item, Key, MAGIC, MAGIC_VALKEY, MAGIC_VALKEY_COMPRESSED, Skipped, opcodes};
use base::UnixMillis;
use std::cell::Cell;

/// The first version with a checksum at the end.
const VERSION_CHECKED: u16 = 5;

/// `Reader::next_piece` divides a value that is still incomplete after this many bytes.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// Reads a file. Alternate between `Reader::feed` and draining `Reader::next_item`; at the end of the input
/// call `Reader::finish` and drain again. The reader's memory holds the largest item, both encoded and
/// decoded, and the hash templates. `Reader::next_piece` needs memory only for one piece of a large value.
pub struct Reader {
    bytes: Vec<u8>,
    /// Where in `bytes` the next item begins.
    start: usize,
    /// Decoding is retried only with at least this many bytes, so that a long item isn't parsed again for
    /// every chunk.
    wanted: usize,
    /// No more bytes will come.
    finished: bool,
    state: State,
    /// The checksum of the file up to some offset in `bytes`, and that offset. The checksum is extended only
    /// on demand, because it is far cheaper for a long run of bytes than for each item.
    summed: Cell<(Checksum, usize)>,
    database: u64,
    meta: KeyMeta,
    templates: Templates,
    has_reported_key_metadata: bool,
    /// The number of bytes consumed.
    position: u64,
    open: Option<OpenKey>,
}

/// A key whose value is being read in pieces.
struct OpenKey {
    key: Key<()>,
    decoder: PieceDecoder,
    is_first: bool,
    /// The reader's checkpoint before the key.
    checkpoint: Option<Checkpoint>,
}

/// A position between two keys at which reading can resume. It includes the checksum of all preceding bytes,
/// so that the caller can verify that the file is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The byte offset.
    pub position: u64,
    /// The file's version.
    pub version: u16,
    /// The selected database.
    pub database: u64,
    /// The `crc64` of the preceding bytes.
    pub checksum: u64,
}

impl Checkpoint {
    /// Whether the preceding bytes may define hash templates, so that resuming needs `Reader::inherit`.
    pub fn depends_on_prefix(&self) -> bool {
        self.version == VERSION_REDIS_8_10
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Header,
    Items { version: u16 },
    Complete,
}

/// Metadata that precedes a key.
#[derive(Debug, Default, PartialEq, Eq)]
struct KeyMeta {
    expires_at: Option<UnixMillis>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader")
            .field("state", &self.state)
            .field("waiting_bytes", &(self.bytes.len() - self.start))
            .finish_non_exhaustive()
    }
}

impl Default for Reader {
    fn default() -> Self {
        Self::new()
    }
}

impl Reader {
    /// A reader at the beginning of a file.
    pub fn new() -> Self {
        Self {
            bytes: Vec::new(),
            start: 0,
            wanted: 1,
            finished: false,
            state: State::Header,
            summed: Cell::default(),
            database: 0,
            meta: KeyMeta::default(),
            templates: Templates::default(),
            has_reported_key_metadata: false,
            position: 0,
            open: None,
        }
    }

    /// Resumes at a checkpoint. The bytes that are fed must begin there.
    pub fn resume(checkpoint: Checkpoint) -> Self {
        Self {
            state: State::Items { version: checkpoint.version },
            summed: Cell::new((Checksum::resume(checkpoint.checksum), 0)),
            database: checkpoint.database,
            position: checkpoint.position,
            ..Self::new()
        }
    }

    /// Takes over the hash templates of the reader `prefix`, which was fed the bytes before this reader's
    /// checkpoint.
    pub fn inherit(self, mut prefix: Self) -> Self {
        prefix.finish();
        while let Ok(Some(_)) = prefix.next_piece() {}
        let Self { templates, has_reported_key_metadata, .. } = prefix;
        Self { templates, has_reported_key_metadata, ..self }
    }

    /// The current checkpoint. `None` before the header, after the end, and between a key's metadata and the
    /// key. Between the pieces of a value, it is the checkpoint before that value's key.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        if let Some(open) = &self.open {
            return open.checkpoint;
        }
        let State::Items { version } = self.state else { return None };
        (self.meta == KeyMeta::default()).then(|| Checkpoint {
            position: self.position,
            version,
            database: self.database,
            checksum: self.checksum().finish(),
        })
    }

    /// The number of bytes consumed. After an error, the offset of the bad item.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds the next bytes of the file.
    pub fn feed(&mut self, chunk: &[u8]) {
        self.summed.set((self.checksum(), 0));
        self.bytes.drain(..self.start);
        self.start = 0;
        self.bytes.extend_from_slice(chunk);
    }

    /// Signals the end of the input.
    pub fn finish(&mut self) {
        self.finished = true;
    }

    /// Whether the file was read to its end, and its checksum is right.
    pub fn is_complete(&self) -> bool {
        self.state == State::Complete
    }

    /// The bytes that were fed but not consumed. After a complete file, these are the commands of an
    /// append-only file.
    pub fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// The next item; `None` if more bytes are needed or the file has ended. After an error the reader must
    /// be discarded.
    pub fn next_item(&mut self) -> Result<Option<Item>, BadValue> {
        Ok(self.read(usize::MAX)?.map(|piece| piece.item))
    }

    /// Like `Reader::next_item`, but returns a key with a large value as several consecutive pieces. Between
    /// two pieces, `Reader::next_item` must not be called.
    pub fn next_piece(&mut self) -> Result<Option<Piece<Item>>, BadValue> {
        self.read(WHOLE_BYTES_MAX)
    }

    fn read(&mut self, whole_bytes_max: usize) -> Result<Option<Piece<Item>>, BadValue> {
        loop {
            let waiting = &self.bytes[self.start..];
            if self.state == State::Complete {
                let trailing = BadValue::Malformed("more bytes behind the end of the file");
                return if waiting.is_empty() { Ok(None) } else { Err(trailing) };
            }
            if waiting.len() < self.wanted && !self.finished {
                return Ok(None);
            }
            let mut rest = waiting;
            let step = match self.read_next(&mut rest, whole_bytes_max) {
                Err(BadValue::Truncated) if !self.finished => {
                    self.wanted = (waiting.len() * 2).max(1);
                    return Ok(None);
                }
                step => step?,
            };
            let (taken, _) = waiting.split_at(waiting.len() - rest.len());
            let before = matches!(step, Step::Open { .. }).then(|| self.checkpoint()).flatten();
            if let Step::End { checksum } = step {
                let mut actual = self.checksum();
                actual.update(&taken[..1]);
                if checksum != 0 && checksum != actual.finish() {
                    return Err(BadValue::Checksum);
                }
            }
            self.start += taken.len();
            self.position += taken.len() as u64;
            self.wanted = 1;
            if let Some(piece) = self.take_step(step, before) {
                return Ok(Some(piece));
            }
        }
    }

    /// The checksum of the bytes that have been consumed.
    fn checksum(&self) -> Checksum {
        let (mut checksum, offset) = self.summed.get();
        checksum.update(&self.bytes[offset..self.start]);
        self.summed.set((checksum, self.start));
        checksum
    }

    /// Takes the next step from the front: a piece of the open key, an item, or the start of a large value.
    fn read_next(&self, from: &mut &[u8], whole_bytes_max: usize) -> Result<Step, BadValue> {
        if let Some(open) = &self.open {
            return open.decoder.read(from).map(|(value, rest)| Step::Piece { value, rest });
        }
        let waiting = *from;
        match (read_step(self.state, &self.templates, from), self.state) {
            (Err(BadValue::Truncated), State::Items { version }) if waiting.len() >= whole_bytes_max => {
                *from = waiting;
                open_key(version, from)?.ok_or(BadValue::Truncated)
            }
            (step, _) => step,
        }
    }

    /// Applies a step to the reader's state, and returns the item or piece that it completes. A step that
    /// opens a key needs the checkpoint `before` it.
    fn take_step(&mut self, step: Step, before: Option<Checkpoint>) -> Option<Piece<Item>> {
        match step {
            Step::Header { version } => self.state = State::Items { version },
            Step::Database(number) => self.database = number,
            Step::ExpiresAt(at) => self.meta.expires_at = Some(at),
            Step::Idle(idle_s) => self.meta.idle_s = Some(idle_s),
            Step::Frequency(frequency) => self.meta.frequency = Some(frequency),
            Step::Template(id, names) => self.templates.insert(id, names),
            Step::KeyMetadata => {
                let is_first = !std::mem::replace(&mut self.has_reported_key_metadata, true);
                return is_first.then_some(Piece::whole(Item::Skipped(Skipped::KeyMetadata)));
            }
            Step::Hint => {}
            Step::End { .. } => self.state = State::Complete,
            Step::Item(item) => return Some(Piece::whole(item)),
            Step::Open { key, decoder } => {
                let KeyMeta { expires_at, idle_s, frequency } = std::mem::take(&mut self.meta);
                let key = Key { database: self.database, key, value: (), expires_at, idle_s, frequency };
                self.open = Some(OpenKey { key, decoder, is_first: true, checkpoint: before });
            }
            Step::Piece { value, rest } => {
                let open = self.open.take()?;
                let (item, is_first) = (Item::Key(open.key.clone().map(|()| value)), open.is_first);
                self.open = rest.map(|decoder| OpenKey { decoder, is_first: false, ..open });
                return Some(Piece { item, is_first, is_last: self.open.is_none() });
            }
            Step::Key { key, value } => {
                let database = self.database;
                let KeyMeta { expires_at, idle_s, frequency } = std::mem::take(&mut self.meta);
                return Some(Piece::whole(match value {
                    KeyValue::Value(value) => {
                        Item::Key(Key { database, key, value, expires_at, idle_s, frequency })
                    }
                    KeyValue::Empty => Item::Skipped(Skipped::Empty { database, key }),
                    KeyValue::Array => Item::Skipped(Skipped::Array { database, key }),
                    KeyValue::PathHash => Item::Skipped(Skipped::PathHash { database, key }),
                    KeyValue::Module(module) => Item::Skipped(Skipped::ModuleValue { database, key, module }),
                }));
            }
        }
        None
    }
}

/// The smallest unit of decoding.
enum Step {
    Header {
        version: u16,
    },
    Database(u64),
    ExpiresAt(UnixMillis),
    Idle(u64),
    Frequency(u8),
    Template(u64, Names),
    KeyMetadata,
    /// A size hint, which is ignored.
    Hint,
    Item(Item),
    Key {
        key: Vec<u8>,
        value: KeyValue,
    },
    /// The start of a key whose value follows in pieces.
    Open {
        key: Vec<u8>,
        decoder: PieceDecoder,
    },
    Piece {
        value: Value,
        rest: Option<PieceDecoder>,
    },
    End {
        checksum: u64,
    },
}

enum KeyValue {
    Value(Value),
    Empty,
    Array,
    PathHash,
    Module(String),
}

fn read_step(state: State, templates: &Templates, from: &mut &[u8]) -> Result<Step, BadValue> {
    let State::Items { version } = state else { return read_header(from) };
    Ok(match take_byte(from)? {
        opcodes::SLOT => {
            for _ in 0..3 {
                read_number(from)?;
            }
            Step::Hint
        }
        opcodes::ENTERPRISE_ACCESS | opcodes::ENTERPRISE_SLOT => read_number(from).map(|_| Step::Hint)?,
        opcodes::SIZES => {
            for _ in 0..2 {
                read_number(from)?;
            }
            Step::Hint
        }
        opcodes::FUNCTION => Step::Item(Item::Function(read_owned(from)?)),
        opcodes::MODULE_DATA => {
            let module = module::name(read_number(from)?);
            module::skip_fields(from)?;
            Step::Item(Item::Skipped(Skipped::ModuleData { module }))
        }
        opcodes::AUX => Step::Item(Item::Aux { name: read_owned(from)?, value: read_owned(from)? }),
        opcodes::IDLE => Step::Idle(read_number(from)?),
        opcodes::FREQUENCY => Step::Frequency(take_byte(from)?),
        opcodes::EXPIRES_AT_MS => Step::ExpiresAt(time(i64::from_le_bytes(take_array(from)?))),
        opcodes::EXPIRES_AT_S => {
            Step::ExpiresAt(time(i64::from(i32::from_le_bytes(take_array(from)?)) * 1000))
        }
        opcodes::DATABASE => Step::Database(read_number(from)?),
        opcodes::END if version < VERSION_CHECKED => Step::End { checksum: 0 },
        opcodes::END => Step::End { checksum: u64::from_le_bytes(take_array(from)?) },
        opcodes::VALKEY_SLOT_IMPORT if is_of_valkey(version) => return Err(BadValue::SlotMigration),
        opcodes::VALKEY_COMMAND if version == VERSION_VALKEY_9_2 => return Err(BadValue::InlineCommands),
        opcodes::KEY_METADATA if has_key_metadata(version) => {
            foreign::skip_key_metadata(from)?;
            Step::KeyMetadata
        }
        opcodes::TEMPLATE if version == VERSION_REDIS_8_10 => {
            let (id, names) = templates.read_definition(from)?;
            Step::Template(id, names)
        }
        kind => read_key(version, kind, templates, from)?,
    })
}

fn read_header(from: &mut &[u8]) -> Result<Step, BadValue> {
    const NO_FILE: BadValue = BadValue::Malformed("no RDB file header");
    const HEADER_BYTES: usize = 9;
    if from.iter().zip(MAGIC_VALKEY_COMPRESSED).all(|(byte, magic)| byte == magic) {
        take(from, MAGIC_VALKEY_COMPRESSED.len())?;
        return Err(BadValue::Compressed);
    }
    let is_valkey = from.first() == MAGIC_VALKEY.first();
    let magic: &[u8] = if is_valkey { MAGIC_VALKEY } else { MAGIC };
    if !magic.starts_with(&from[..from.len().min(magic.len())]) {
        return Err(NO_FILE);
    }
    let digits = &take(from, HEADER_BYTES)?[magic.len()..];
    if !digits.iter().all(u8::is_ascii_digit) {
        return Err(NO_FILE);
    }
    let version = digits.iter().fold(0, |version, digit| version * 10 + u16::from(digit - b'0'));
    let is_known = if is_valkey { is_of_valkey(version) } else { version <= VERSION_REDIS_8_10 };
    if is_known { Ok(Step::Header { version }) } else { Err(BadValue::Version(version)) }
}

fn read_key(version: u16, kind: u8, templates: &Templates, from: &mut &[u8]) -> Result<Step, BadValue> {
    let last_kind = match version {
        VERSION_VALKEY => types::VALKEY_HASH_EXPIRY,
        VERSION_VALKEY_9_2 => types::VALKEY_PATH_HASH,
        VERSION_REDIS_8_10 => types::SHARED_TEMPLATE_STRINGS,
        _ => types::ARRAY,
    };
    if kind > last_kind || kind == types::HASH_ZIPMAP - 1 {
        return Err(BadValue::Type(kind));
    }
    let key = read_owned(from)?;
    let value = match kind {
        types::MODULE => {
            // Find the value's end first, so that a value that is still arriving isn't parsed in vain.
            let mut value = *from;
            let name = module::name(read_number(from)?);
            module::skip_fields(from)?;
            match module::read(&mut value) {
                Err(BadValue::Module) => KeyValue::Module(name),
                value => KeyValue::Value(value?),
            }
        }
        types::ARRAY => {
            foreign::skip_array(from)?;
            KeyValue::Array
        }
        types::VALKEY_PATH_HASH if is_of_valkey(version) => {
            foreign::skip_path_hash(from)?;
            KeyValue::PathHash
        }
        kind => match read_versioned(version, kind, templates, from) {
            Err(BadValue::Empty) => KeyValue::Empty,
            value => KeyValue::Value(value?),
        },
    };
    Ok(Step::Key { key, value })
}

/// Takes the start of a key whose value can be read in pieces. Returns `None` for any other item.
fn open_key(version: u16, from: &mut &[u8]) -> Result<Option<Step>, BadValue> {
    let kind = take_byte(from)?;
    if kind > types::STREAM_5 {
        return Ok(None);
    }
    let key = read_owned(from)?;
    Ok(PieceDecoder::begin(version, kind, from)?.map(|decoder| Step::Open { key, decoder }))
}

/// Converts an expiry time. A time before 1970 becomes 0, which has expired too.
fn time(ms: i64) -> UnixMillis {
    UnixMillis(u64::try_from(ms).unwrap_or(0))
}
