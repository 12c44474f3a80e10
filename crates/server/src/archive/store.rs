//! The objects at a location, behind blocking calls. Every object goes through its envelope, and every error
//! names the object.

use super::envelope::{self, Key};
use super::s3;
use backup::inventory::{Inventory, Listed};
use backup::restore::Archive;
use base::UnixMillis;
use bytes::Bytes;
use catalog::backup::Location;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The names of a location's options.
pub mod option {
    /// The file with the encryption key.
    pub const KEY_FILE: &str = "key-file";
    /// The file with the bucket's credentials.
    pub const CREDENTIALS_FILE: &str = "credentials-file";
    /// The URL of an S3 server.
    pub const ENDPOINT: &str = "endpoint";
    /// The bucket's region.
    pub const REGION: &str = "region";
    /// Present if a metadata service may be asked for credentials.
    pub const IAM_ROLE: &str = "iam-role";
}

/// How many objects are read at a time.
const READS_MAX: usize = 6;
/// How long a subcommand retries a failed request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// A directory, or a prefix in a bucket.
pub struct Store {
    url: String,
    objects: Box<dyn ObjectStore>,
    key: Option<Key>,
    runtime: Runtime,
}

impl Store {
    /// Opens a location for a subcommand. A directory must exist.
    pub fn open(location: &Location) -> Result<Self, String> {
        Self::open_with(location, false, RETRY_TIMEOUT)
    }

    /// Like [`Self::open`], but makes the directory if necessary.
    pub fn create(location: &Location) -> Result<Self, String> {
        Self::open_with(location, true, RETRY_TIMEOUT)
    }

    pub(super) fn open_with(
        location: &Location,
        creates: bool,
        retry_timeout: Duration,
    ) -> Result<Self, String> {
        let url = location.url.clone();
        let key =
            location.options.get(option::KEY_FILE).map(|path| Key::read(Path::new(path))).transpose()?;
        let objects: Box<dyn ObjectStore> = match url.strip_prefix("s3://") {
            Some(path) => {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                let prefix = ObjectPath::parse(prefix).ok().filter(|_| !bucket.is_empty());
                let prefix = prefix.ok_or_else(|| format!("{url} isn't of the form s3://BUCKET/PREFIX"))?;
                Box::new(PrefixStore::new(s3::bucket(bucket, location, retry_timeout)?, prefix))
            }
            None => Box::new(directory(Path::new(&url), creates)?),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("{url} can't be opened: {error}"))?;
        Ok(Self { url, objects, key, runtime })
    }

    /// Stores an object durably, and returns its stored size.
    pub fn put(&self, name: &str, pieces: &[Bytes]) -> Result<u64, String> {
        let failed = |why: String| format!("{} can't be written: {why}", self.url);
        let sealed =
            envelope::seal(name, pieces, self.key.as_ref()).map_err(|error| failed(error.to_string()))?;
        let (path, bytes) = (ObjectPath::from(name), sealed.len() as u64);
        self.runtime
            .block_on(self.objects.put(&path, sealed.into()))
            .map_err(|error| failed(cause(&error)))?;
        Ok(bytes)
    }

    /// Reads an object.
    pub fn get(&self, name: &str) -> Result<Bytes, String> {
        self.unseal(name, self.runtime.block_on(self.fetch(name)))
    }

    /// Reads objects ahead on another thread, and calls `visit` with each result in order.
    pub fn get_each(
        &self,
        names: &[String],
        mut visit: impl FnMut(&str, Result<Bytes, String>) -> Result<(), String>,
    ) -> Result<(), String> {
        let (sender, results) = sync_channel(1);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                // No request is in flight while the visitor takes its time, so none times out.
                names.chunks(READS_MAX).try_for_each(|names| {
                    let fetched = self.runtime.block_on(join_all(names.iter().map(|name| self.fetch(name))));
                    names
                        .iter()
                        .zip(fetched)
                        .try_for_each(|(name, sealed)| sender.send(self.unseal(name, sealed)))
                })
            });
            names.iter().zip(results).try_for_each(|(name, content)| visit(name, content))
        })
    }

    /// The backups at this location.
    pub fn inventory(&self) -> Result<Inventory, String> {
        let listed = self.objects.list(None).map_ok(|object| Listed {
            name: object.location.to_string(),
            bytes: object.size,
            stored_at: UnixMillis(object.last_modified.timestamp_millis().max(0) as u64),
        });
        let listed = self.runtime.block_on(listed.try_collect::<Vec<_>>());
        listed.map(Inventory::new).map_err(|error| format!("{} can't be listed: {}", self.url, cause(&error)))
    }

    /// Deletes objects, manifests first: a backup mustn't look complete without its blocks.
    pub fn delete(&self, objects: &[&Listed]) -> Result<(), String> {
        let paths = objects.iter().map(|object| ObjectPath::from(object.name.as_str()));
        let (manifests, others): (Vec<_>, Vec<_>) =
            paths.partition(|path| path.filename() == Some(backup::format::MANIFEST));
        for paths in [manifests, others] {
            let results = self.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
            let mut errors =
                self.runtime.block_on(results.collect::<Vec<_>>()).into_iter().filter_map(Result::err);
            if let Some(error) = errors.find(|error| !matches!(error, Error::NotFound { .. })) {
                return Err(format!("objects in {} can't be deleted: {}", self.url, cause(&error)));
            }
        }
        Ok(())
    }

    async fn fetch(&self, name: &str) -> Result<Bytes, Error> {
        self.objects.get(&ObjectPath::from(name)).await?.bytes().await
    }

    fn unseal(&self, name: &str, sealed: Result<Bytes, Error>) -> Result<Bytes, String> {
        let content = match sealed {
            Ok(sealed) => envelope::open(name, &sealed, self.key.as_ref()),
            Err(Error::NotFound { .. }) => Err("is missing".into()),
            Err(error) => Err(format!("can't be read: {}", cause(&error))),
        };
        content.map_err(|why| format!("{name} {why}"))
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

fn directory(path: &Path, creates: bool) -> Result<LocalFileSystem, String> {
    let shown = path.display();
    if !path.is_absolute() {
        return Err(format!("{shown} is neither an absolute path nor an s3:// URL"));
    }
    if creates {
        // A backup holds all data, so it is as private as a data directory.
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| format!("the directory {shown} can't be made: {error}"))?;
    }
    if !path.is_dir() {
        return Err(format!("there is no directory {shown}"));
    }
    let files =
        LocalFileSystem::new_with_prefix(path).map_err(|error| format!("{shown}: {}", cause(&error)))?;
    Ok(files.with_fsync(true).with_automatic_cleanup(true))
}

/// The innermost cause of an error. The outer ones repeat URLs, and count retries.
fn cause(error: &Error) -> String {
    let innermost =
        std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()).last();
    let text = innermost.map(ToString::to_string).unwrap_or_default();
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split_once('<').map(|(text, _)| text);
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => text,
    }
}
