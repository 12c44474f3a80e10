//! Encodes commands for the replication stream, and records which optional features a follower needs to
//! execute them.

use resp::{Protocol, Writer};
use shard::change_stream::Argv;
use shard::change_stream::fields::FIELD_EXPIRY_COMMAND;

/// Features that not every server has. Everything else in the stream is understood by Redis 7.0.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Features {
    /// Expiry times on hash fields.
    pub(super) field_expiry: bool,
    /// The highest database number.
    pub(super) database_max: usize,
}

impl Features {
    pub(super) fn add(&mut self, other: Self) {
        self.field_expiry |= other.field_expiry;
        self.database_max = self.database_max.max(other.database_max);
    }
}

/// A segment of the stream.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    /// The database that is selected at its end.
    pub(super) selected: Option<usize>,
    pub(super) needs: Features,
}

impl Output {
    pub(super) fn new(selected: Option<usize>) -> Self {
        Self { bytes: Vec::new(), selected, needs: Features::default() }
    }

    /// Appends commands, each with its database if it has one; several become one transaction.
    pub(super) fn push(&mut self, lines: &[(Option<usize>, &Argv)]) {
        if lines.len() > 1 {
            self.write(&[b"MULTI"]);
        }
        for (database, line) in lines {
            let database = database.or(self.selected).unwrap_or_default();
            if self.selected != Some(database) {
                self.selected = Some(database);
                self.write(&[&b"SELECT"[..], database.to_string().as_bytes()]);
            }
            let field_expiry = line.first().is_some_and(|name| name == FIELD_EXPIRY_COMMAND);
            self.needs.add(Features { field_expiry, database_max: database });
            self.write(line);
        }
        if lines.len() > 1 {
            self.write(&[b"EXEC"]);
        }
    }

    fn write(&mut self, args: &[impl AsRef<[u8]>]) {
        let mut writer = Writer::new(&mut self.bytes, Protocol::Resp2);
        writer.array(args.len());
        args.iter().for_each(|arg| writer.bulk(arg.as_ref()));
    }
}
