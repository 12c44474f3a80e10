//! An in-memory data set outside any cluster, on which `sihai import` replays an append-only file.
//!
//! As in a Redis that is loading, no key expires during the replay, because a later command may extend a TTL
//! that has passed by now. `Dataset::into_keys` returns the keys with their expiry times, in an order that
//! depends only on the contents.

use base::database::{BadDump, Database, ScanPosition};
use base::{DatabaseId, OrdMap, UnixMillis};
use command::spec::Group;
use command::{Context, Error, Scope, id};
use keyspace::rdb::file::Key;
use keyspace::{Keyspace, rdb};
use resp::{Protocol, Writer};

/// The time at which commands run: before every expiry time.
const EPOCH: UnixMillis = UnixMillis(0);

/// How many key names are listed at once when the data set is read out.
const PAGE_KEYS: usize = 256;

/// Numbered databases with their keys.
#[derive(Debug)]
pub struct Dataset {
    keyspace: Keyspace,
    /// The database behind each number that was used; SWAPDB exchanges two entries.
    ids: OrdMap<u64, DatabaseId>,
    reply: Vec<u8>,
}

impl Default for Dataset {
    fn default() -> Self {
        Self { keyspace: Keyspace::new([0, 0]), ids: OrdMap::new(), reply: Vec::new() }
    }
}

impl Dataset {
    /// The number of keys in all databases.
    pub fn key_count(&self) -> u64 {
        self.ids.values().map(|id| self.keyspace.len(*id)).sum()
    }

    /// Adds a key of a snapshot.
    pub fn put(&mut self, key: Key) -> Result<(), BadDump> {
        let id = self.id(key.database);
        self.keyspace.database(id, EPOCH).put_value(&key.key, key.value, key.expires_at)
    }

    /// Executes a command whose expiry times are absolute. `now` is the time that streams record. If the
    /// command fails, returns its error message.
    pub fn execute(&mut self, database: u64, args: &[&[u8]], now: UnixMillis) -> Result<(), String> {
        self.try_execute(database, args, now).map_err(|error| error.to_string())
    }

    /// The reply to the last command on keys, in RESP2.
    pub fn last_reply(&self) -> &[u8] {
        &self.reply
    }

    fn try_execute(&mut self, database: u64, args: &[&[u8]], now: UnixMillis) -> Result<(), Error> {
        let spec = command::resolve(args)?;
        let id = self.id(database);
        match spec.id {
            id::FLUSHALL => self.ids.values().for_each(|id| self.keyspace.drop_database(*id)),
            id::FLUSHDB => self.keyspace.drop_database(id),
            id::SWAPDB => {
                let one = u64::from(command::args::database_index(args[1])?.0);
                let other = u64::from(command::args::database_index(args[2])?.0);
                let swapped = [(one, self.id(other)), (other, self.id(one))];
                self.ids.extend(swapped);
            }
            _ if spec.scope != Scope::Keys => return Err(Error::Other("ERR it needs a running server")),
            _ => {
                let target = spec.target(args)?.map(|index| self.id(index.0.into())).filter(|to| *to != id);
                // Streams record the time, so their commands run at `now`. The key's TTL is removed during
                // the command, so that the key doesn't count as expired.
                let is_stream = spec.group == Group::Stream;
                let mut view = self.keyspace.database(id, EPOCH);
                let mut lifted = Vec::new();
                for key in if is_stream { spec.keys(args) } else { Default::default() } {
                    if let Some(Some(at)) = view.expires_at(key) {
                        view.set_expiry(key, None);
                        lifted.push((key, at));
                    }
                }
                self.reply.clear();
                let result = {
                    let mut db = self.keyspace.database(id, if is_stream { now } else { EPOCH });
                    let reply = Writer::new(&mut self.reply, Protocol::Resp2);
                    command::run(spec, &mut Context { target, ..Context::new(&mut db, id, args, reply) })
                };
                for (key, at) in lifted {
                    self.keyspace.database(id, EPOCH).set_expiry(key, Some(at));
                }
                return result;
            }
        }
        Ok(())
    }

    /// All keys, by database.
    pub fn into_keys(self) -> impl Iterator<Item = Key> {
        let Self { mut keyspace, mut ids, .. } = self;
        let mut names: Vec<Vec<u8>> = Vec::new();
        let mut position = Some(ScanPosition::default());
        std::iter::from_fn(move || {
            loop {
                let (&database, &id) = ids.first_key_value()?;
                let view = keyspace.database(id, EPOCH);
                if let Some(key) = names.pop() {
                    let typed = view.value(&key).expect("the key was just listed");
                    let value = rdb::read_typed(&mut &typed[..]).expect("a written value can be read");
                    let expires_at = view.expires_at(&key).flatten();
                    return Some(Key { database, key, value, expires_at, idle_s: None, frequency: None });
                }
                position = match position {
                    Some(from) => view.scan(from, PAGE_KEYS, &mut |key, _| names.push(key.to_vec())),
                    None => {
                        ids.pop_first();
                        Some(ScanPosition::default())
                    }
                };
            }
        })
    }

    fn id(&mut self, database: u64) -> DatabaseId {
        let next = DatabaseId(self.ids.len() as u64);
        *self.ids.entry(database).or_insert(next)
    }
}
