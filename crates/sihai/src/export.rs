//! `sihai export`: writes all keys of a cluster as an RDB file. The node sends the file as it would send a
//! full sync to a Redis replica. The export parses the file on its way to the destination, to validate it.

/// The command line.
pub mod arguments;
/// Files, pipes and standard output.
mod destination;
/// Exports from the directory of a stopped node.
mod offline;

use self::arguments::Export;
use self::destination::Destination;
use crate::Exit;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use crate::origin::{FullSync, Origin};
use crate::progress::Progress;
use crate::restart::with_restarts;
use client::connection::{Connection, Credentials};
use client::human::{agreeing, bytes, duration, keys, printable};
use client::retry::Failure;
use client::uninterrupted::Uninterrupted;
use client::{errln, outln};
use keyspace::rdb::VERSION_FIELD_EXPIRY;
use keyspace::rdb::file::{Item, Reader, WITHOUT_PRODUCERS_FIELD};
use std::io::Read;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The read buffer size. The bytes are parsed while they are still in the processor's cache.
const CHUNK_BYTES: usize = 128 << 10;
/// How long the node may be silent. While it prepares the snapshots it sends a keepalive every second.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often to print that the snapshots are still awaited.
const WAIT_NOTICE_PERIOD: Duration = Duration::from_secs(5);
/// The magic word and the version, at the start of a file.
const HEADER_BYTES: usize = 9;

/// A summary of the exported file.
#[derive(Default)]
struct Contents {
    header: Vec<u8>,
    keys: u64,
    bytes: u64,
    omitted: Vec<String>,
    streams_without_producers: u64,
}

/// Runs the export. Returns `Exit::WithExceptions` if the file was written, but lacks databases or may have
/// the data of a replica that differs from the others.
pub fn run(arguments: &Export) -> Result<Exit, String> {
    if client::url::is_url(&arguments.file) {
        return Err("FILE is a URL: give the node with --addr, and name a file".into());
    }
    let mut destination = Destination::open(&arguments.file, arguments.overwrite)?;
    if !arguments.dir.is_empty() {
        return offline::export(arguments, destination);
    }
    let origin = Origin {
        address: arguments.asked.addr.clone(),
        credentials: arguments.asked.credentials()?,
        database: None,
        version: arguments.rdb_version,
    };
    let mut progress = Progress::new(0, None);
    let gateways = Gateways::of_cluster(&Endpoint::unchecked(&origin.address), &origin.credentials);
    let connect = |endpoint: &Endpoint| {
        let mut connection = gateways.connect(endpoint, &origin.credentials, TIMEOUT)?;
        connection.execute(&[b"PING"]).map(|_| connection)
    };
    // Connect before the retry loop, so that a wrong address or password fails at once.
    let mut first = Some(connect(gateways.current())?);
    let copied = with_restarts(&gateways, |endpoint| {
        let origin = Origin { address: endpoint.address.clone(), ..origin.clone() };
        let mut source = request_file(&origin, first.take().map_or_else(|| connect(endpoint), Ok)?)?;
        let copied = copy(&mut source, &mut destination, &mut progress);
        progress.end();
        match copied {
            Err(failure) if failure.is_transient && !destination.rewind() => {
                Err(Failure::permanent(failure.message))
            }
            copied => copied,
        }
    });
    let contents = copied
        .and_then(|contents| destination.finish().map(|()| contents))
        .map_err(|why| format!("{why}. {}", destination.after_failure()))?;
    let report = report(&contents, &destination.name(), origin.version, progress.elapsed());
    match destination.is_stream() {
        true => errln!("{report}"),
        false => outln!("{report}"),
    }
    warn_of_lost_producers(contents.streams_without_producers);
    for database in &contents.omitted {
        errln!("NOT in it: {database}. Export through that node to get it");
    }
    let has_differences = warn_of_differences(gateways.current(), &origin.credentials);
    Ok(Exit::complete_if(contents.omitted.is_empty() && !has_differences))
}

/// Prints the differences between replicas that the node knows of, and returns whether there are any. A
/// failed query gets only a warning, because a user who may export needn't be allowed to read the status.
fn warn_of_differences(endpoint: &Endpoint, credentials: &Credentials) -> bool {
    let differences = match endpoint.report(credentials) {
        Ok(report) => report.comparison.map(|it| it.differences).unwrap_or_default(),
        Err(why) => {
            errln!(
                "NOT checked: whether replicas differ, in which case the file may have the wrong replica's data. \
                 'sihai status' shows that, but the status can't be read: {}",
                printable(&why)
            );
            return false;
        }
    };
    for difference in &differences {
        errln!("The file may have the WRONG replica's data: {}", printable(difference));
    }
    !differences.is_empty()
}

fn warn_of_lost_producers(streams: u64) {
    if streams > 0 {
        errln!(
            "NOT in it: the messages that idempotent XADD remembers, in {streams} of the streams. A repeated XADD \
             would be added again; --rdb-version 14 keeps them"
        );
    }
}

/// Requests the file and waits until it starts, which takes as long as the shards need for their snapshots.
fn request_file(origin: &Origin, connection: Connection) -> Result<FullSync, Failure> {
    let (began, (waiting, ended)) = (Instant::now(), channel::<()>());
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(WAIT_NOTICE_PERIOD) == Err(RecvTimeoutError::Timeout) {
                errln!("waiting for the snapshots of the shards: {}", duration(began.elapsed()));
            }
        });
        let sync = origin.sync(connection, false);
        drop(waiting);
        sync
    })
}

/// Copies a file, and parses it on the way.
fn copy(
    source: &mut impl Read,
    destination: &mut Destination,
    progress: &mut Progress,
) -> Result<Contents, Failure> {
    let mut reader = Reader::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut contents = Contents::default();
    loop {
        let count = Uninterrupted(&mut *source).read(&mut chunk).map_err(|error| {
            Failure::transient(format!(
                "the node ended the file too early, at byte {} ({error}); its log says why",
                contents.bytes
            ))
        })?;
        destination.write(&chunk[..count]).map_err(Failure::permanent)?;
        contents.header.extend(chunk[..count].iter().take(HEADER_BYTES - contents.header.len()));
        contents.bytes += count as u64;
        if count == 0 {
            reader.finish();
        } else {
            reader.feed(&chunk[..count]);
        }
        loop {
            match reader.next_piece().map(|piece| piece.map(|it| (it.item, it.is_last))) {
                Ok(Some((Item::Key(_), true))) => contents.keys += 1,
                Ok(Some((Item::Aux { name, value }, _))) if name == keyspace::rdb::file::OMITTED_FIELD => {
                    contents.omitted.push(String::from_utf8_lossy(&value).into_owned());
                }
                Ok(Some((Item::Aux { name, value }, _))) if name == WITHOUT_PRODUCERS_FIELD => {
                    contents.streams_without_producers = String::from_utf8_lossy(&value).parse().unwrap_or(0);
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => {
                    return Err(Failure::permanent(format!(
                        "the received data can't be parsed after byte {}: {error}",
                        reader.position()
                    )));
                }
            }
        }
        progress.show("exporting", contents.keys, contents.bytes);
        if count == 0 {
            return Ok(contents);
        }
    }
}

fn report(contents: &Contents, destination: &str, wanted_version: Option<u16>, took: Duration) -> String {
    let header = String::from_utf8_lossy(&contents.header);
    let version: u16 = header.trim_start_matches(char::is_alphabetic).parse().unwrap_or_default();
    let mut report = format!(
        "{} {} in {destination} ({}, RDB version {version}), all as of one moment after the export began; that took {}\n\
         Functions are in it, too. Users (ACL LIST), and names and modes of databases (DATABASE LIST), are NOT: such a file has no place \
         for them, nor for search indexes",
        keys(contents.keys),
        agreeing(contents.keys, "is", "are"),
        bytes(contents.bytes),
        duration(took)
    );
    if wanted_version.is_none() && version == VERSION_FIELD_EXPIRY {
        report += "\nFields of hashes expire, so the file needs Redis 7.4 or later, or Sihai; --rdb-version 80 writes one for Valkey 9";
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::rdb::file::Writer;
    use std::io::{self, ErrorKind};

    /// Yields one byte at a time, each after an interruption.
    struct Interrupting<'a> {
        bytes: &'a [u8],
        was_interrupted: bool,
    }

    impl Read for Interrupting<'_> {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            self.was_interrupted = !self.was_interrupted;
            if self.was_interrupted {
                Err(ErrorKind::Interrupted.into())
            } else {
                self.bytes.read(&mut to[..1])
            }
        }
    }

    #[test]
    fn interrupted_reads_are_retried() {
        let dir = server::test_dir("export");
        let (path, file) = (dir.join("dump.rdb"), Writer::with_field_expiry().finish());
        let mut destination = Destination::open(&path, false).unwrap();
        let mut source = Interrupting { bytes: &file, was_interrupted: false };
        copy(&mut source, &mut destination, &mut Progress::new(0, None)).unwrap();
        destination.finish().unwrap();
        assert_eq!(std::fs::read(path).unwrap(), file);
        std::fs::remove_dir_all(dir).unwrap();
    }
}
