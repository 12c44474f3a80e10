//! Restores the definitions of search indexes, and their aliases. The cluster fills them as the keys arrive.

use super::cluster::Cluster;
use super::databases::Destination;
use catalog::Catalog;
use client::human::{printable, quoted};
use client::{errln, outln};
use resp::ErrorKind;

/// Creates the indexes of the restored databases, except in a dry run. Returns whether none was left out.
pub(super) fn restore(
    catalog: &Catalog,
    destinations: &[Destination],
    is_dry_run: bool,
    cluster: &mut Cluster,
) -> bool {
    let table = catalog.indexes();
    let indexes = table.all().map(|(database, name, record)| {
        let definition = record.arguments.iter().map(|argument| &argument[..]);
        (database, "index", [&b"FT.CREATE"[..], name].into_iter().chain(definition).collect())
    });
    let aliases = table
        .aliases()
        .map(|(database, alias, name)| (database, "alias", vec![&b"FT.ALIASADD"[..], alias, name]));
    let mut is_complete = true;
    for (database, kind, command) in indexes.chain(aliases) {
        let Some(destination) = destinations.iter().find(|it| it.id == database) else { continue };
        let what =
            format!("search {kind} {} of database {}", quoted(command[1]), printable(&destination.name));
        if destination.is_available {
            errln!("NOT restored: the {what}: an available database has no search");
            is_complete = false;
            continue;
        }
        if is_dry_run {
            outln!("The {what} would be restored.");
            continue;
        }
        let command = with_basic_tokenizer(&command).unwrap_or(command);
        match cluster.call_in(&destination.gateways, destination.number(), &[&command]) {
            Ok(_) => outln!("The {what} is restored."),
            // The existing index stays: an application may have created it at its start, or changed it on
            // purpose.
            Err(why) if why.is(ErrorKind::IndexExists) => outln!("The {what} exists, and stays as it is."),
            Err(why) => {
                errln!("NOT restored: the {what}: {}", printable(&why.message));
                is_complete = false;
            }
        }
    }
    is_complete
}

/// Puts `TOKENIZER basic` first in an FT.CREATE. A stored definition that names no tokenizer uses the basic
/// one, and must keep finding the same documents. A later TOKENIZER in the definition overrides this one.
fn with_basic_tokenizer<'a>(command: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let needs_it = command[0] == b"FT.CREATE" && command[2] != b"TOKENIZER";
    needs_it.then(|| [&command[..2], &[b"TOKENIZER", b"basic"], &command[2..]].concat())
}
