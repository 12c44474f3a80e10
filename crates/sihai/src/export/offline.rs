//! `sihai export --dir`: writes a stopped node's keys as an RDB file. They are the keys that `sihai recover`
//! would keep.

use super::arguments::Export;
use super::destination::Destination;
use crate::Exit;
use crate::recover::{self, report};
use client::human::{agreeing, bytes, keys, printable};
use client::{errln, outln};
use keyspace::rdb::file::Writer;
use keyspace::rdb::{VERSION, VERSION_FIELD_EXPIRY};

/// Runs the export. Returns `Exit::WithExceptions` if the file was written, but lacks data.
pub(super) fn export(arguments: &Export, mut destination: Destination) -> Result<Exit, String> {
    let (survivors, plan) = recover::read(&arguments.dir, &arguments.sources)?;
    let version = match arguments.rdb_version {
        Some(version) if plan.fields_expire && version < VERSION_FIELD_EXPIRY => {
            return Err(format!(
                "fields of hashes expire, and a file of RDB version {version} can't store that; versions \
                 {VERSION_FIELD_EXPIRY}, 14 and 80 can"
            ));
        }
        Some(version) => version,
        None if plan.fields_expire => VERSION_FIELD_EXPIRY,
        None => VERSION,
    };
    let mut writer = Writer::for_version(version).expect("the command line allows no other version");
    writer.aux(b"sihai-ver", crate::VERSION.as_bytes());
    let mut size = 0;
    let output = &mut |piece: &[u8]| {
        size += piece.len() as u64;
        destination.write(piece)
    };
    let written =
        survivors.export(&plan, (writer, server::clock::wall()), output, &mut recover::progress("exporting"));
    let (count, without_producers) = written
        .map_err(|error| error.to_string())
        .and_then(|count| destination.finish().map(|()| count))
        .map_err(|why| format!("{why}. {}", destination.after_failure()))?;
    let summary = format!(
        "{} {} in {} ({}, RDB version {version}), as of each shard's last entry on disk\n\
         Functions are in it, too. Users, and names and modes of databases, are NOT: such a file has no place for them, nor for search indexes",
        keys(count),
        agreeing(count, "is", "are"),
        destination.name(),
        bytes(size),
    );
    match destination.is_stream() {
        true => errln!("{summary}"),
        false => outln!("{summary}"),
    }
    super::warn_of_lost_producers(without_producers);
    let losses = report::losses(&plan);
    let labelled = [
        ("Found on disk", &plan.warnings),
        ("Transaction", &report::torn_transactions(&plan)),
        ("NOT in it", &losses),
        ("May be missing", &report::possible_lag(&plan)),
    ];
    for (label, lines) in labelled {
        lines.iter().for_each(|line| errln!("{label}: {}", printable(line)));
    }
    Ok(Exit::complete_if(losses.is_empty()))
}
