//! The open cursors of `FT.AGGREGATE … WITHCURSOR`, and `FT.CURSOR`. A cursor is in the memory of its
//! gateway, where any connection that may use its index can read it.

use super::Prepared;
use super::rounds::error_reply;
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use base::Time;
use bytes::Bytes;
use command::args::is;
use env::Env;
use env::request::ConnectionId;
use resp::{Protocol, Writer};
use search::cursor::{CursorOptions, Pages};
use search::limits::{CURSORS_MAX, RESULTS_BYTES_MAX};
use std::collections::BTreeMap;

/// JavaScript's clients read an id as a double.
const ID_MAX: u64 = 1 << 52;

/// The cursors by their ids.
#[derive(Debug, Default)]
pub(super) struct Cursors(BTreeMap<u64, Cursor>);

#[derive(Debug)]
struct Cursor {
    index: u64,
    options: CursorOptions,
    pages: Pages,
    bytes: usize,
    read_at: Time,
}

impl Cursors {
    /// The number of those of an index, or of all.
    pub(super) fn count(&self, index: Option<u64>) -> u64 {
        self.0.values().filter(|it| index.is_none_or(|index| index == it.index)).count() as u64
    }

    /// Drops those that were idle for too long.
    pub(super) fn expire(&mut self, now: Time) {
        self.0.retain(|_, it| now.since(it.read_at) <= it.options.idle_max);
    }

    /// The reply to a search with this output: its first page if it has a cursor.
    pub(super) fn open(
        &mut self,
        env: &mut Env,
        search: &Prepared,
        protocol: Protocol,
        output: Bytes,
    ) -> Bytes {
        let options = search.request.as_ref().and_then(|request| request.cursor());
        let Some((options, pages)) = options.and_then(|it| Some((it, Pages::of(&output)?))) else {
            return output;
        };
        let bytes = output.len() + self.0.values().map(|it| it.bytes).sum::<usize>();
        if pages.outlast(options.count) && (self.0.len() >= CURSORS_MAX || bytes > RESULTS_BYTES_MAX) {
            return error_reply(format_args!(
                "ERR a node keeps at most {CURSORS_MAX} cursors (search-cursors-max) with {RESULTS_BYTES_MAX} bytes \
                 (search-results-bytes-max): read them to their end, or send FT.CURSOR DEL"
            ));
        }
        let cursor =
            Cursor { index: search.definition.id, options, pages, bytes: output.len(), read_at: env.now() };
        self.read(1 + env.rng().below(ID_MAX), cursor, protocol).into()
    }

    /// Returns the next page, and keeps the cursor unless that is its last.
    fn read(&mut self, id: u64, mut cursor: Cursor, protocol: Protocol) -> Vec<u8> {
        let (mut reply, has_more) = (Vec::new(), cursor.pages.outlast(cursor.options.count));
        cursor.pages.write_next(cursor.options.count, id, &mut Writer::new(&mut reply, protocol));
        self.0.extend(has_more.then_some((id, cursor)));
        reply
    }
}

impl Frontend<'_> {
    /// `FT.CURSOR`, on the index with this id.
    pub(super) fn cursor_command(
        &mut self,
        connection: ConnectionId,
        index: u64,
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(protocol) = self.connections.at(connection).map(|it| it.protocol()) else { return Ok(()) };
        let count = match args[4..] {
            [] if is(args[1], "READ") || is(args[1], "DEL") => None,
            [option, count] if is(args[1], "READ") && is(option, "COUNT") => Some(count),
            _ => {
                return Err(
                    "ERR Unknown argument: FT.CURSOR takes READ index id [COUNT count], or DEL index id"
                        .into(),
                );
            }
        };
        let id = resp::number::parse_integer(args[3]).ok_or("ERR Bad cursor ID")?;
        let (cursors, deletes) = (&mut self.state.searches.cursors, is(args[1], "DEL"));
        let Some(cursor) = cursors.0.get_mut(&(id as u64)).filter(|it| it.index == index) else {
            let error = if deletes { "Cursor does not exist" } else { "Cursor not found" };
            return Err(format!(
                "ERR {error}, id: {id}. It has ended, its index has changed, or another node has opened it"
            )
            .into());
        };
        count.map_or(Ok(()), |count| cursor.options.set_count(count)).map_err(|error| error.to_string())?;
        cursor.read_at = self.env.now();
        let Some(cursor) = cursors.0.remove(&(id as u64)).filter(|_| !deletes) else {
            return self.reply_ok(connection);
        };
        let page = cursors.read(id as u64, cursor, protocol);
        self.reply(connection, |reply| reply.raw(&page));
        Ok(())
    }
}
