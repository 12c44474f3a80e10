//! The open cursors of `FT.AGGREGATE … WITHCURSOR`, and `FT.CURSOR`. A cursor lives in its gateway's memory.
//! Any connection of that gateway can read the cursor, if its user may use the index.

use super::Prepared;
use super::rounds::error_reply;
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use base::{DatabaseId, OrdMap, Time};
use bytes::Bytes;
use command::args::is;
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use search::Definition;
use search::cursor::{CursorOptions, Pages};
use search::limits::{CURSORS_MAX, RESULTS_BYTES_MAX};

/// The largest cursor id. JavaScript clients read an id as a double, which must represent it exactly.
const ID_MAX: u64 = 1 << 52;

/// The cursors by their ids.
#[derive(Debug, Default)]
pub(super) struct Cursors(OrdMap<u64, Cursor>);

#[derive(Debug)]
struct Cursor {
    /// The index's definition when the cursor was opened. A new field or a moved alias doesn't end a cursor.
    definition: Definition,
    name: Bytes,
    /// The name or alias by which the cursor was opened.
    written: Bytes,
    options: CursorOptions,
    pages: Pages,
    bytes: usize,
    read_at: Time,
}

impl Cursor {
    fn is_of(&self, index: &Prepared) -> bool {
        self.definition.database == index.database() && self.name == index.name
    }
}

impl Cursors {
    /// The number of open cursors of one index, or of all indexes if `index` is `None`.
    pub(super) fn count(&self, index: Option<&Prepared>) -> u64 {
        self.0.values().filter(|it| index.is_none_or(|index| it.is_of(index))).count() as u64
    }

    /// The memory that all cursors take.
    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(|it| it.bytes as u64).sum()
    }

    /// Drops the cursors that were idle for too long, or whose index is gone.
    pub(super) fn expire(&mut self, now: Time, is_defined: impl Fn(DatabaseId, &[u8]) -> bool) {
        self.0.retain(|_, it| {
            now.since(it.read_at) <= it.options.idle_max && is_defined(it.definition.database, &it.name)
        });
    }

    /// The reply to a search with this `output`. With WITHCURSOR, opens a cursor and returns page one.
    pub(super) fn open(
        &mut self,
        env: &mut Env,
        raft: &mut MultiRaft,
        search: &Prepared,
        protocol: Protocol,
        output: Bytes,
    ) -> Bytes {
        let options = search.request.as_ref().and_then(|request| request.cursor());
        let Some((options, pages)) = options.and_then(|it| Some((it, Pages::of(&output)?))) else {
            return output;
        };
        let bytes = output.len() + self.bytes() as usize;
        let free_bytes = raft.memory().health_of(env, env.me()).memory_free.unwrap_or(u64::MAX);
        if pages.outlast(options.count) && output.len() as u64 > free_bytes {
            return error_reply(format_args!(
                "OOM the cursor needs {} bytes, and the node's memory cap leaves {free_bytes} for it. Read other \
                 cursors to their end, send FT.CURSOR DEL, delete keys, or raise the cap",
                output.len()
            ));
        }
        if pages.outlast(options.count) && (self.0.len() >= CURSORS_MAX || bytes > RESULTS_BYTES_MAX) {
            return error_reply(format_args!(
                "ERR a node keeps at most {CURSORS_MAX} cursors (search-cursors-max) with {RESULTS_BYTES_MAX} bytes \
                 (search-results-bytes-max): read them to their end, or send FT.CURSOR DEL"
            ));
        }
        let cursor = Cursor {
            definition: search.definition.clone(),
            name: search.name.clone(),
            written: search.args[1].clone(),
            options,
            pages,
            bytes: output.len(),
            read_at: env.now(),
        };
        let page = self.read(1 + env.rng().below(ID_MAX), cursor, protocol);
        raft.memory_mut().set_retained_bytes(self.bytes());
        page.into()
    }

    /// Returns a cursor's next page, and keeps the cursor if more pages remain.
    fn read(&mut self, id: u64, mut cursor: Cursor, protocol: Protocol) -> Vec<u8> {
        let (mut reply, has_more) = (Vec::new(), cursor.pages.outlast(cursor.options.count));
        cursor.pages.write_next(cursor.options.count, id, &mut Writer::new(&mut reply, protocol));
        self.0.extend(has_more.then_some((id, cursor)));
        reply
    }
}

impl Frontend<'_> {
    /// `FT.CURSOR`, on this index.
    pub(super) fn cursor_command(
        &mut self,
        connection: ConnectionId,
        index: &Prepared,
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(protocol) = self.connections.at(connection).map(|it| it.protocol()) else { return Ok(()) };
        let deletes = is(args[1], "DEL") && args.len() == 4;
        if !deletes && !is(args[1], "READ") {
            return Err(
                "ERR Unknown argument: FT.CURSOR takes READ index id [COUNT count], or DEL index id".into()
            );
        }
        let id = resp::number::parse_integer(args[3]).ok_or("ERR Bad cursor ID")?;
        let is_named = |it: &&Cursor| {
            it.is_of(index) || it.definition.database == index.database() && it.written == args[2]
        };
        let Some(cursor) = self.state.searches.cursors.0.get(&(id as u64)).filter(is_named) else {
            let error = if deletes { "Cursor does not exist" } else { "Cursor not found" };
            return Err(format!(
                "ERR {error}, id: {id}. It has ended, its index was dropped, or another node has opened it"
            )
            .into());
        };
        let options = cursor.options.with(&args[4..]).map_err(|error| error.to_string())?;
        let schema = cursor.definition.schema.clone();
        self.check_key_permissions(connection, index.spec, args, &schema)?;
        let cursors = &mut self.state.searches.cursors;
        let Some(cursor) = cursors.0.remove(&(id as u64)).filter(|_| !deletes) else {
            return self.reply(connection).ok();
        };
        let page = cursors.read(id as u64, Cursor { options, read_at: self.env.now(), ..cursor }, protocol);
        self.connections.reply_consumed(connection, |reply| reply.raw(&page));
        Ok(())
    }
}
