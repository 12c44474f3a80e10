//! `Model`: a minimal `Database` built on maps, with helpers to run commands and assert on their replies and
//! events.

use base::database::StringRef;
use base::database::documents::Json;
use base::database::{
    BadDump, Database, EventClass, Expiry, KeyInfo, KeyUsage, Kind, ScanPosition, WrongType,
};
use base::{DatabaseId, Rng, Slot, UnixMillis};
use bytes::Bytes;
use command::execute::{Context, run};
use resp::{Protocol, Writer};
use std::collections::BTreeMap;
use values::{HashValue, ListValue, SetValue, SortedSetValue, StreamValue};

/// Documents, and the absence of filters.
mod documents;
/// The collection types.
mod values;

/// The selected database, and a second one for COPY and MOVE.
pub(crate) const SELECTED_DB: DatabaseId = DatabaseId(10);
pub(crate) const OTHER_DB: DatabaseId = DatabaseId(11);

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    value: Value,
    until: Option<UnixMillis>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    String(Vec<u8>),
    List(ListValue),
    Set(SetValue),
    Hash(HashValue),
    SortedSet(SortedSetValue),
    Stream(StreamValue),
    Json(Json),
}

impl Value {
    fn kind(&self) -> Kind {
        match self {
            Value::String(_) => Kind::String,
            Value::List(_) => Kind::List,
            Value::Set(_) => Kind::Set,
            Value::Hash(_) => Kind::Hash,
            Value::SortedSet(_) => Kind::SortedSet,
            Value::Stream(_) => Kind::Stream,
            Value::Json(_) => Kind::Json,
        }
    }
}

type Entries = BTreeMap<Vec<u8>, Entry>;

#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) now: UnixMillis,
    pub(crate) dialect: command::Dialect,
    selected: Entries,
    other: Entries,
    position: fn(&[u8]) -> ScanPosition,
    /// The keyspace events of the selected database: event and key.
    pub(crate) events: Vec<(&'static str, Vec<u8>)>,
    /// The keyspace events of the other database.
    pub(crate) other_events: Vec<(&'static str, Vec<u8>)>,
}

/// FNV-1a, with the slot from its low bits.
pub(crate) fn scan_position(key: &[u8]) -> ScanPosition {
    let hash = key
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    ScanPosition { slot: Slot::of_hash(hash as u16), hash: hash.swap_bytes() }
}

impl Model {
    pub(crate) fn new() -> Self {
        Self::with_positions(scan_position)
    }

    pub(crate) fn with_positions(position: fn(&[u8]) -> ScanPosition) -> Self {
        let now = UnixMillis(1_700_000_000_000);
        Self {
            now,
            dialect: command::Dialect::LATEST,
            selected: Entries::new(),
            other: Entries::new(),
            position,
            events: Vec::new(),
            other_events: Vec::new(),
        }
    }

    /// Stores a list, for WRONGTYPE tests.
    pub(crate) fn put_list(&mut self, key: &[u8]) {
        let value = Value::List(ListValue(vec![b"element".to_vec()]));
        self.selected.insert(key.to_vec(), Entry { value, until: None });
    }

    fn live<'a>(&self, entries: &'a Entries, key: &[u8]) -> Option<&'a Entry> {
        entries.get(key).filter(|entry| entry.until.is_none_or(|until| until > self.now))
    }

    fn entry(&self, key: &[u8]) -> Option<&Entry> {
        self.live(&self.selected, key)
    }

    /// The value under `key`.
    fn value(&self, key: &[u8]) -> Option<&Value> {
        self.entry(key).map(|entry| &entry.value)
    }

    /// The value at `key`, inserting `empty` if there is none.
    fn value_or(&mut self, key: &[u8], empty: Value) -> &mut Value {
        if self.entry(key).is_none() {
            self.selected.insert(key.to_vec(), Entry { value: empty, until: None });
        }
        &mut self.selected.get_mut(key).expect("it is there").value
    }

    fn entries(&mut self, database: DatabaseId) -> &mut Entries {
        match database {
            SELECTED_DB => &mut self.selected,
            _ => &mut self.other,
        }
    }

    /// Runs a request as a gateway and a shard would, and returns the encoded reply.
    pub(crate) fn request(&mut self, protocol: Protocol, args: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut reply = Writer::new(&mut out, protocol);
        let spec = match command::resolve(args) {
            Ok(spec) => spec,
            Err(error) => {
                reply.error(error);
                return out;
            }
        };
        let target = match spec.target(args) {
            Ok(index) => index.map(|index| if index.0 == 0 { SELECTED_DB } else { OTHER_DB }),
            Err(error) => {
                reply.error(error);
                return out;
            }
        };
        let dialect = self.dialect;
        let mut context =
            Context { target, dialect, seed: 7, ..Context::new(self, SELECTED_DB, args, reply) };
        // Any error is in the reply.
        let _ = run(spec, &mut context);
        out
    }

    /// Runs a space-separated request and returns the RESP2 reply with spaces for line ends.
    pub(crate) fn exec(&mut self, request: &str) -> String {
        let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        String::from_utf8_lossy(&self.request(Protocol::Resp2, &args))
            .replace("\r\n", " ")
            .trim_end()
            .to_owned()
    }

    /// Drains the keyspace events, each as `event key`. Those of the other database have the prefix `there:`.
    pub(crate) fn take_events(&mut self) -> Vec<String> {
        let text = |(event, key): (&str, Vec<u8>)| format!("{event} {}", String::from_utf8_lossy(&key));
        let selected = std::mem::take(&mut self.events).into_iter().map(text);
        let other = std::mem::take(&mut self.other_events).into_iter().map(text);
        selected.chain(other.map(|line| format!("there:{line}"))).collect()
    }

    /// Runs each request and asserts its keyspace events.
    pub(crate) fn assert_events(&mut self, cases: &[(&str, &[&str])]) {
        for (request, events) in cases {
            let reply = self.exec(request);
            assert_eq!(self.take_events(), *events, "{request}: {reply}");
        }
    }

    /// Runs each request and asserts its reply.
    pub(crate) fn assert_replies(&mut self, cases: &[(&str, &str)]) {
        for (request, expected) in cases {
            assert_eq!(self.exec(request), *expected, "{request}");
        }
    }
}

impl Database for Model {
    fn now(&self) -> UnixMillis {
        self.now
    }

    fn kind(&self, key: &[u8]) -> Option<Kind> {
        self.value(key).map(Value::kind)
    }

    fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, WrongType> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::String(string)) => Ok(Some(string.into())),
            Some(_) => Err(WrongType),
        }
    }

    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>> {
        self.entry(key).map(|entry| entry.until)
    }

    fn key_info(&self, key: &[u8]) -> Option<KeyInfo> {
        let kind = self.kind(key)?;
        let usage = Some(KeyUsage { idle_ms: 2500, frequency: None });
        Some(KeyInfo { kind, memory_bytes: 56, unpacked_bytes: 56, usage, revision: base::Revision(1) })
    }

    fn encoding(&self, key: &[u8]) -> Option<&'static str> {
        self.kind(key).map(|_| "raw")
    }

    fn len(&self) -> u64 {
        self.selected.keys().filter(|key| self.entry(key).is_some()).count() as u64
    }

    fn pick(&self, seed: u64) -> Option<Vec<u8>> {
        let keys: Vec<_> = self.selected.keys().filter(|key| self.entry(key).is_some()).collect();
        Rng::new(seed).pick(&keys).map(|key| key.to_vec())
    }

    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition> {
        let mut keys: Vec<_> = self.selected.keys().map(|key| ((self.position)(key), key)).collect();
        keys.sort();
        let mut left = keys.into_iter().filter(|(at, _)| *at >= from).peekable();
        let mut visited = 0;
        let mut last = None;
        while let Some((at, key)) = left.next_if(|(at, _)| visited < limit || last == Some(*at)) {
            if let Some(kind) = self.kind(key) {
                visit(key, kind);
            }
            visited += 1;
            last = Some(at);
        }
        left.peek().map(|(at, _)| *at)
    }

    fn dump(&self, key: &[u8]) -> Option<Bytes> {
        Some(match self.value(key)? {
            Value::String(string) => [b"dump:", &string[..]].concat().into(),
            _ => "list".into(),
        })
    }

    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        let until = match expiry {
            Expiry::Keep => self.expires_at(key).flatten(),
            Expiry::Clear => None,
            Expiry::At(until) => Some(until),
        };
        self.selected.insert(key.to_vec(), Entry { value: Value::String(value.to_vec()), until });
    }

    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType> {
        let mut value = self.string(key)?.unwrap_or_default().bytes().into_owned();
        value.resize(value.len().max(offset + part.len()), 0);
        value[offset..offset + part.len()].copy_from_slice(part);
        self.put_string(key, &value, Expiry::Keep);
        Ok(value.len())
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        let exists = self.entry(key).is_some();
        self.selected.remove(key);
        exists
    }

    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool {
        let Some(mut entry) = self.entry(key).cloned() else { return false };
        entry.until = at;
        self.selected.insert(key.to_vec(), entry);
        if at.is_some_and(|at| at <= self.now) {
            self.selected.remove(key);
        }
        true
    }

    fn set_usage(&mut self, _key: &[u8], _idle_ms: Option<u64>, _frequency: Option<u8>) {}

    fn touch(&mut self, key: &[u8]) -> bool {
        self.entry(key).is_some()
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool {
        self.copy(from, SELECTED_DB, to) && self.remove(from)
    }

    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool {
        let Some(entry) = self.entry(from).cloned() else { return false };
        self.entries(into).insert(to.to_vec(), entry);
        true
    }

    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool {
        let entries = if database == SELECTED_DB { &self.selected } else { &self.other };
        self.live(entries, key).is_some()
    }

    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump> {
        assert!(self.entry(key).is_none(), "the key must not hold anything");
        match dump.strip_prefix(b"dump:") {
            Some(value) => self.put_string(key, value, expiry),
            None if dump == b"list" => self.put_list(key),
            None => return Err(BadDump),
        }
        Ok(())
    }

    fn clear(&mut self) {
        self.selected.clear();
    }

    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]) {
        self.notify_in(SELECTED_DB, class, event, key);
    }

    fn notify_fields(&mut self, event: &'static str, key: &[u8], fields: &[&[u8]]) {
        self.events.push((event, [&[key], fields].concat().join(&b'.')));
    }

    fn notify_in(&mut self, database: DatabaseId, _class: EventClass, event: &'static str, key: &[u8]) {
        match database {
            SELECTED_DB => self.events.push((event, key.to_vec())),
            _ => self.other_events.push((event, key.to_vec())),
        }
    }
}
