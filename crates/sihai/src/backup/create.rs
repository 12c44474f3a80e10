//! `sihai backup create`: reads a full backup from a node object by object, and stores it. The manifest is
//! stored only once all other objects are, so an interrupted backup is never taken for complete.

use super::{TIMEOUT, encryption, moment};
use crate::Exit;
use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use crate::progress::Progress;
use crate::restart::with_restarts;
use backup::format::{MANIFEST, Manifest};
use backup::inventory::audit;
use base::codec::Decode;
use bytes::Bytes;
use catalog::backup::Location;
use client::connection::Connection;
use client::human::{bytes, duration, printable};
use client::retry::Failure;
use client::{errln, outln};
use node::api::{ArchiveError, Extent, Object};
use resp::Frame;
use server::archive::store::Store;
use std::collections::VecDeque;
use std::time::Duration;

/// How many objects are compressed and stored at a time.
const UPLOADS_MAX: usize = 4;
/// The pause before asking again, when the node has no object ready.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Takes a full backup. Returns `Exit::WithExceptions` if the backup lacks databases, whose names are
/// printed.
pub(super) fn run(location: &Location, node: &NodeArgs) -> Result<Exit, String> {
    let credentials = node.credentials()?;
    // Connect before the retry loop, so that a wrong address or password fails at once.
    let mut first = Some(Connection::to_node(&node.addr, &credentials, TIMEOUT)?);
    let gateways = Gateways::of_cluster(&Endpoint::unchecked(&node.addr), &credentials);
    let store = Store::create(location)?;
    let (mut progress, mut last) = (Progress::new(0, None), None);
    let copied = with_restarts(&gateways, |endpoint| {
        let mut connection =
            first.take().map_or_else(|| gateways.connect(endpoint, &credentials, TIMEOUT), Ok)?;
        connection.execute(&[b"SIHAI", b"BACKUP", b"OPEN"])?;
        let mut names = Vec::new();
        let copied = copy(&store, &mut || {
            read_object(&mut connection, &endpoint.address, &mut progress)
                .inspect(|object| names.push(object.name.clone()))
        });
        progress.end();
        if matches!(copied, Err(Failure { is_transient: true, .. })) {
            // If this deletion fails, `sihai backup prune` deletes the objects later.
            let _ = store.delete(names.iter().map(String::as_str));
        }
        last = names.pop().or(last.take());
        copied
    });
    let remains = if last.is_some() { "; 'sihai backup prune' deletes what was stored" } else { "" };
    let (manifest, stored) = copied
        .and_then(|(manifest, stored)| {
            check(&store, last.as_deref().unwrap_or_default(), &manifest).map(|()| (manifest, stored))
        })
        .map_err(|why| format!("{why}. There is no backup{remains}"))?;
    outln!(
        "The cluster as of {} is in {}: {}, stored as {}, {}. That took {}.",
        moment::format(manifest.mark.time),
        location.url,
        bytes(manifest.parts.iter().map(|part| part.bytes).sum()),
        bytes(stored),
        encryption(location.is_encrypted()),
        duration(progress.elapsed())
    );
    for database in &manifest.omitted {
        errln!("NOT in it: {}", printable(database));
    }
    Ok(Exit::complete_if(manifest.omitted.is_empty()))
}

/// Fails if an object of the new backup has disappeared from the location. `name` is the manifest's name.
fn check(store: &Store, name: &str, manifest: &Manifest) -> Result<(), String> {
    let series = name.split('/').next().unwrap_or_default().into();
    match audit(store, &Extent { series, full_at: Some(manifest.mark.time), segments: 0 }) {
        Err(ArchiveError::Missing(fault)) => Err(format!("{fault}: the location was changed meanwhile")),
        // A bucket may allow only writes.
        Err(error) => {
            errln!(
                "All objects were accepted, but they can't be read back: {}",
                printable(&error.to_string())
            );
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Stores the objects that `next` yields, up to the manifest. Returns the manifest and the stored size.
fn copy(
    store: &Store,
    next: &mut dyn FnMut() -> Result<Object, Failure>,
) -> Result<(Manifest, u64), Failure> {
    let uploads_max = crate::buffers::transfers_max(UPLOADS_MAX);
    std::thread::scope(|scope| {
        let (mut uploads, mut stored) =
            (VecDeque::<std::thread::ScopedJoinHandle<Result<u64, String>>>::new(), 0);
        loop {
            let object = next()?;
            let is_manifest = object.name.rsplit('/').next() == Some(MANIFEST);
            let allowed = if is_manifest { 0 } else { uploads_max - 1 };
            for upload in uploads.drain(..uploads.len().saturating_sub(allowed)) {
                stored += upload
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                    .map_err(Failure::permanent)?;
            }
            if is_manifest {
                let manifest = Manifest::from_bytes(object.pieces.concat().into()).map_err(|error| {
                    Failure::permanent(format!("the node's manifest can't be decoded: {error}"))
                })?;
                return Ok((
                    manifest,
                    stored + store.put(&object.name, &object.pieces).map_err(Failure::permanent)?,
                ));
            }
            uploads.push_back(scope.spawn(move || store.put(&object.name, &object.pieces)));
        }
    })
}

fn read_object(
    connection: &mut Connection,
    address: &str,
    progress: &mut Progress,
) -> Result<Object, Failure> {
    let mut pieces = Vec::new();
    loop {
        let unexpected = || Failure::permanent(format!("{address} sent an unexpected reply"));
        // The backup was opened successfully, so an error now means that a node has failed or a replica has
        // moved. Another attempt may succeed.
        let reply = connection
            .execute(&[b"SIHAI", b"BACKUP", b"READ"])
            .map_err(|it| Failure { is_transient: true, ..it })?;
        let Frame::Array(mut reply) = reply else {
            return Err(unexpected());
        };
        match &mut reply[..] {
            [] => {
                progress.show_waiting("waiting for the snapshots of the shards");
                std::thread::sleep(POLL_INTERVAL);
            }
            [
                Frame::Bulk(name),
                Frame::Bulk(piece),
                Frame::Integer(is_last),
                Frame::Integer(done),
                Frame::Integer(total),
            ] => {
                pieces.push(Bytes::from(std::mem::take(piece)));
                progress.show_bytes("backing up", *done as u64, *total as u64);
                if *is_last == 1 {
                    return Ok(Object { name: String::from_utf8_lossy(name).into_owned(), pieces });
                }
            }
            _ => return Err(unexpected()),
        }
    }
}
