//! A blocking interface to the objects at a backup location. Every object goes through `envelope`, and every
//! error names the object. Each request to a bucket has its own timeout and retries.

use super::directory;
use super::envelope::{self, Key};
use super::s3::{Bucket, cause};
use backup::format::{MANIFEST, Manifest};
use backup::inventory::{Browse, Content, Inventory, Listed, Probe};
use backup::restore::Archive;
use base::codec::Decode;
use bytes::Bytes;
use catalog::backup::{Location, option};
use client::errln;
use client::human::{duration, printable};
use client::retry::{Failure, RETRY_TIMEOUT, retry_within};
use futures_util::{StreamExt, stream};
use node::api::ArchiveError;
use object_store::path::Path as ObjectPath;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tokio::runtime::Runtime;

/// How many objects are read at a time.
const READS_MAX: usize = 6;
/// How many objects one attempt deletes. In bulk, this is as many as S3 accepts in a request. One by one, it
/// is as many as take a few seconds.
const BULK_DELETIONS_MAX: usize = 1000;
const SINGLE_DELETIONS_MAX: usize = 100;
/// The time for a first attempt, apart from the transfer of its bytes.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The transfer rate that a first attempt must reach. Each timeout doubles the time of the next attempt.
const BYTES_PER_MS: u64 = 1024;
/// The most times that an attempt's time limit is doubled.
const DOUBLINGS_MAX: u32 = 4;
/// A page of a listing or a deletion gets the time of this many bytes.
const PAGE_BYTES: u64 = 4 << 20;
/// How long a node retries a request before it reports the failure. A subcommand also uses this limit until
/// its first request has succeeded.
const SHORT_RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// A directory, or a prefix in a bucket.
pub struct Store {
    url: String,
    objects: Box<dyn ObjectStore>,
    bucket: Option<Bucket>,
    key: Option<Key>,
    runtime: Runtime,
    is_of_subcommand: bool,
    has_succeeded: AtomicBool,
}

/// The time limit of one attempt, as the number of doublings. `None` means that there is no limit.
#[derive(Clone, Copy)]
struct Attempt(Option<u32>);

impl Store {
    /// Opens a location for a subcommand. A directory must exist.
    pub fn open(location: &Location) -> Result<Self, String> {
        Self::open_with(location, false, true).map_err(|error| error.to_string())
    }

    /// Like [`Self::open`], but makes a missing directory.
    pub fn create(location: &Location) -> Result<Self, String> {
        Self::open_with(location, true, true).map_err(|error| error.to_string())
    }

    pub(super) fn open_with(
        location: &Location,
        creates: bool,
        is_of_subcommand: bool,
    ) -> Result<Self, ArchiveError> {
        let (url, key) = (location.url.clone(), read_key(location)?);
        let bucket = url.strip_prefix("s3://").map(|path| Bucket::open(path, location)).transpose()?;
        let objects: Box<dyn ObjectStore> = match &bucket {
            Some(bucket) => Box::new(bucket.objects()),
            None => Box::new(directory::open(Path::new(&url), creates)?),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("{url} can't be opened: {error}"))?;
        Ok(Self { url, objects, bucket, key, runtime, is_of_subcommand, has_succeeded: false.into() })
    }

    /// Whether the store is a bucket, and the key file at `location` still holds the store's key.
    pub(super) fn is_reusable(&self, location: &Location) -> bool {
        self.bucket.is_some() && read_key(location).is_ok_and(|key| key == self.key)
    }

    /// Stores an object durably, and returns its stored size.
    pub fn put(&self, name: &str, pieces: &[Bytes]) -> Result<u64, String> {
        if let Some(full) = name.strip_suffix(&format!("/{MANIFEST}")).filter(|_| self.key.is_some())
            && let Ok(manifest) = Manifest::from_bytes(pieces.concat().into())
        {
            self.put(&manifest.block_count_name(full), &[])?;
        }
        let failed = |why: String| format!("{} can't be written: {why}", self.url);
        let sealed =
            envelope::seal(name, pieces, self.key.as_ref()).map_err(|error| failed(error.to_string()))?;
        let (path, sealed) = (ObjectPath::from(name), Bytes::from(sealed));
        let bytes = sealed.len() as u64;
        self.request(async |attempt| {
            attempt.limit(bytes, self.objects.put(&path, sealed.clone().into())).await
        })
        .map_err(|error| failed(error.to_string()))?;
        Ok(bytes)
    }

    /// Fails unless the object exists and can be opened with the store's key.
    pub(super) fn expect(&self, name: &str) -> Result<(), ArchiveError> {
        Ok(self.unseal(name, &self.fetch(name)?).map(drop)?)
    }

    /// Whether an object is undamaged, but the store's key is wrong, missing or superfluous for it.
    pub fn needs_other_key(&self, name: &str) -> bool {
        let opened = self.fetch(name).map(|sealed| envelope::open(name, &sealed, self.key.as_ref()));
        matches!(opened, Ok(Err(envelope::OpenError::Key(_))))
    }

    /// Fails unless an object is stored.
    pub(super) fn find(&self, name: &str) -> Result<(), ArchiveError> {
        let path = ObjectPath::from(name);
        let found = self.request(async |attempt| attempt.limit(0, self.objects.head(&path)).await);
        found.map(drop).map_err(|error| unreadable(name, error))
    }

    /// Reads objects ahead on other threads, and calls `visit` with each result in order.
    pub fn get_each(
        &self,
        names: &[String],
        visit: impl FnMut(&str, Result<Bytes, String>) -> Result<(), String>,
    ) -> Result<(), String> {
        let get = |name: &str| self.unseal(name, &self.fetch(name).map_err(|error| error.to_string())?);
        read_ahead(names, get, visit)
    }

    /// Calls `visit` with the fault of each object that is missing or fails its checksum, or with `None`.
    pub fn check_each(
        &self,
        names: &[String],
        mut visit: impl FnMut(&str, Option<String>),
    ) -> Result<(), String> {
        read_ahead(
            names,
            |name| self.inspect(name),
            |name, inspected| {
                visit(name, inspected?.err());
                Ok(())
            },
        )
    }

    /// The backups at this location.
    pub fn inventory(&self) -> Result<Inventory, String> {
        Inventory::read(self)
    }

    /// Deletes objects, manifests first: a backup mustn't look complete without its blocks.
    pub fn delete<'a>(&self, names: impl Iterator<Item = &'a str>) -> Result<(), String> {
        let failed = |why: String| format!("objects in {} can't be deleted: {why}", self.url);
        let paths = names.map(ObjectPath::from);
        let (manifests, others): (Vec<_>, Vec<_>) = paths.partition(|path| path.filename() == Some(MANIFEST));
        let mut single = None;
        for paths in manifests.chunks(BULK_DELETIONS_MAX).chain(others.chunks(BULK_DELETIONS_MAX)) {
            if single.is_none() {
                let deleted =
                    self.runtime.block_on(self.attempt(0).limit(PAGE_BYTES, delete(&*self.objects, paths)));
                let Err(error) = deleted else { continue };
                // Some servers and policies refuse bulk deletion.
                let bucket = self.bucket.as_ref().ok_or_else(|| failed(cause(&error)))?;
                single = Some(bucket.without_bulk_deletion().map_err(|error| failed(cause(&error)))?);
            }
            for (objects, paths) in single.iter().cycle().zip(paths.chunks(SINGLE_DELETIONS_MAX)) {
                self.request(async |attempt| attempt.limit(PAGE_BYTES, delete(objects, paths)).await)
                    .map_err(|error| failed(error.to_string()))?;
            }
        }
        Ok(())
    }

    fn fetch(&self, name: &str) -> Result<Bytes, ArchiveError> {
        let path = ObjectPath::from(name);
        let fetched = self.request(async |attempt| {
            let response = attempt.limit(0, self.objects.get(&path)).await?;
            attempt.limit(response.meta.size, response.bytes()).await
        });
        fetched.map_err(|error| unreadable(name, error))
    }

    fn unseal(&self, name: &str, sealed: &[u8]) -> Result<Bytes, String> {
        envelope::open(name, sealed, self.key.as_ref()).map_err(|why| format!("{name} {why}"))
    }

    /// Returns an object and whether it is encrypted, or the inner error if the object is missing or damaged.
    /// The outer error is a failure of the store, and says nothing about the object.
    fn inspect(&self, name: &str) -> Result<Result<(Bytes, bool), String>, String> {
        match self.fetch(name) {
            Ok(sealed) => Ok(match envelope::is_encrypted(name, &sealed) {
                Ok(is_encrypted) => Ok((sealed, is_encrypted)),
                Err(why) => Err(format!("{name} {why}")),
            }),
            Err(ArchiveError::Missing(fault)) => Ok(Err(fault)),
            Err(ArchiveError::Failed(cause)) => Err(cause),
        }
    }

    /// The time limit of an attempt. A directory's requests have no limit, because they couldn't be
    /// cancelled.
    fn attempt(&self, doublings: u32) -> Attempt {
        Attempt(self.bucket.as_ref().map(|_| doublings))
    }

    /// Makes a request. A request to a bucket is retried as long as its failure may be temporary.
    fn request<T>(&self, send: impl AsyncFn(Attempt) -> Result<T, Error>) -> Result<T, ArchiveError> {
        // Until a request has succeeded, a wrong flag is more likely than an outage, so give up early.
        let has_succeeded = self.has_succeeded.load(Ordering::Relaxed);
        let timeout =
            if has_succeeded && self.is_of_subcommand { RETRY_TIMEOUT } else { SHORT_RETRY_TIMEOUT };
        let (mut doublings, mut has_warned) = (0, false);
        let result = retry_within(timeout, |deadline| {
            let error = match self.runtime.block_on(send(self.attempt(doublings))) {
                Ok(value) => return Ok(Ok(value)),
                Err(error @ Error::NotFound { .. }) => return Ok(Err(ArchiveError::Missing(cause(&error)))),
                Err(error) => error,
            };
            let cause = cause(&error);
            if matches!(error, Error::Generic { store: TIMED_OUT, .. }) && doublings < DOUBLINGS_MAX {
                doublings += 1;
                // A slow link needs a longer attempt, however long the earlier attempts have taken.
                if has_succeeded || doublings == 1 {
                    deadline.renew();
                }
            }
            // Other errors of credentials are retried, since the credentials file may get a new token or key.
            if self.bucket.is_none() || cause.starts_with("AccessDenied") {
                return Err(Failure::permanent(cause));
            }
            if timeout == RETRY_TIMEOUT && !std::mem::replace(&mut has_warned, true) {
                errln!("\n{}: {}. Retrying for {}", self.url, printable(&cause), duration(timeout));
            }
            Err(Failure::transient(cause))
        });
        result.map_err(String::from)?.inspect(|_| self.has_succeeded.store(true, Ordering::Relaxed))
    }
}

/// Marks the error of an attempt that has timed out.
const TIMED_OUT: &str = "timeout";

impl Attempt {
    /// Gives a step the time to transfer this many bytes.
    async fn limit<T>(self, bytes: u64, step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let Some(doublings) = self.0 else { return step.await };
        let timeout = (ATTEMPT_TIMEOUT + Duration::from_millis(bytes / BYTES_PER_MS)) * (1 << doublings);
        tokio::time::timeout(timeout, step).await.unwrap_or_else(|_| {
            let source = format!("the server didn't answer within {}", duration(timeout)).into();
            Err(Error::Generic { store: TIMED_OUT, source })
        })
    }
}

impl Archive for Store {
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        self.get_each(names, |name, content| visit(name, content?))
    }
}

impl Browse for Store {
    fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, String> {
        let failed = |why: String| format!("{} can't be listed: {why}", self.url);
        let Some(bucket) = &self.bucket else {
            return directory::list(Path::new(&self.url), prefix, after).map_err(failed);
        };
        let (mut listed, mut token) = (Vec::new(), None);
        loop {
            let page = self
                .request(async |attempt| attempt.limit(0, bucket.list((prefix, after), token.clone())).await);
            let (objects, next) = page.map_err(|error| failed(error.to_string()))?;
            listed.extend(objects);
            token = next;
            if token.is_none() {
                return Ok(listed);
            }
        }
    }

    fn probe(&self, names: &[String]) -> Result<Vec<Probe>, String> {
        let mut probes = Vec::new();
        read_ahead(
            names,
            |name| self.inspect(name),
            |name, inspected| {
                probes.push(match inspected? {
                    Ok((sealed, is_encrypted)) => {
                        let opened =
                            envelope::open(name, &sealed, self.key.as_ref().filter(|_| is_encrypted));
                        Probe {
                            is_encrypted: Some(is_encrypted),
                            content: opened.map_or(Content::Locked, Content::Readable),
                        }
                    }
                    Err(fault) => Probe { is_encrypted: None, content: Content::Faulty(fault) },
                });
                Ok(())
            },
        )?;
        Ok(probes)
    }
}

fn read_key(location: &Location) -> Result<Option<Key>, String> {
    location.options.get(option::KEY_FILE).map(|path| Key::read(Path::new(path))).transpose()
}

/// Calls `read` for several names at a time, and `visit` with each result in order.
fn read_ahead<T: Send>(
    names: &[String],
    read: impl Fn(&str) -> T + Sync,
    mut visit: impl FnMut(&str, T) -> Result<(), String>,
) -> Result<(), String> {
    std::thread::scope(|scope| {
        let read = &read;
        let spawn_reader = |first| {
            let (sender, results) = sync_channel(0);
            scope.spawn(move || {
                names.iter().skip(first).step_by(READS_MAX).all(|name| sender.send(read(name)).is_ok())
            });
            results
        };
        let readers: Vec<_> = (0..READS_MAX.min(names.len())).map(spawn_reader).collect();
        names.iter().zip(readers.iter().cycle()).try_for_each(|(name, results)| {
            visit(name, results.recv().map_err(|_| format!("the thread that reads {name} has ended"))?)
        })
    })
}

async fn delete(objects: &dyn ObjectStore, paths: &[ObjectPath]) -> Result<(), Error> {
    let paths: Vec<_> = paths.iter().cloned().map(Ok).collect();
    let results: Vec<_> = objects.delete_stream(stream::iter(paths).boxed()).collect().await;
    let mut errors = results.into_iter().filter_map(Result::err);
    errors.find(|error| !matches!(error, Error::NotFound { .. })).map_or(Ok(()), Err)
}

fn unreadable(name: &str, error: ArchiveError) -> ArchiveError {
    match error {
        ArchiveError::Missing(_) => ArchiveError::Missing(format!("{name} is missing")),
        ArchiveError::Failed(cause) => ArchiveError::Failed(format!("{name} can't be read: {cause}")),
    }
}
