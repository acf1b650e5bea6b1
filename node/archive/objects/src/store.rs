//! A configured object store.

use crate::directory::Directory;
use crate::remote::Remote;
use crate::settings::SettingsError;
use crate::{Marker, Protection, StoreSection};
use bytes::Bytes;
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use object_store::path::Path as StorePath;
use object_store::{BackoffConfig, RetryConfig};
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a bucket is trusted after its marker was read. Requests cost money, and buckets are not unmounted.
const BUCKET_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Retries of [`Store::open_retrying`], with jitter.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
    max_retries: 30,
    retry_timeout: Duration::from_secs(10),
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No credentials were given, and instance credentials are not allowed.
    #[error(
        "there are no credentials for {url}: give them as options or in the environment, or set instance_credentials"
    )]
    NoCredentials { url: String },
    #[error("the object store {url} cannot be used: {reason}")]
    Invalid { url: String, reason: String },
    /// A [`Protection`] was demanded of another kind of store.
    #[error("only S3 can encrypt objects on request, or check a bucket's owner")]
    Unprotected,
}

/// Boxed, so that it is compiled only in this crate, and the futures of callers stay small.
pub(crate) type Request<'a, T> = Pin<Box<dyn Future<Output = Result<T, ObjectError>> + 'a>>;

#[derive(Clone)]
pub(crate) enum Client {
    Remote(Arc<Remote>),
    Directory(Arc<Directory>),
}

/// An object store handle. Clones share the store.
#[derive(Clone)]
pub struct Store {
    pub(crate) client: Client,
    /// The prefix of all object names; empty or ending with `/`.
    prefix: Arc<str>,
    marker: Option<Arc<Marker>>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Clients might show credentials.
        f.debug_struct("Store").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl Store {
    /// Opens the store of a configuration; `environment` gives the value of a variable. The store is not accessed, so it
    /// may be unreachable. Failed requests are not retried.
    pub fn open(
        section: &StoreSection,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Store, StoreError> {
        Store::open_with(
            section,
            &environment,
            RetryConfig { max_retries: 0, ..RETRY },
            &Protection::default(),
        )
    }

    /// As [`Store::open`], but throttling (SlowDown), server errors and failed connections are retried for 10 s.
    pub fn open_retrying(
        section: &StoreSection,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Store, StoreError> {
        Store::open_protected(section, environment, &Protection::default())
    }

    /// As [`Store::open_retrying`], with demands on the bucket.
    pub fn open_protected(
        section: &StoreSection,
        environment: impl Fn(&str) -> Option<String>,
        protection: &Protection,
    ) -> Result<Store, StoreError> {
        Store::open_with(section, &environment, RETRY, protection)
    }

    fn open_with(
        section: &StoreSection,
        environment: &dyn Fn(&str) -> Option<String>,
        retry: RetryConfig,
        protection: &Protection,
    ) -> Result<Store, StoreError> {
        let url = || match (section.url.split_once("://"), section.url.rsplit_once('@')) {
            (Some((scheme, _)), Some((_, rest))) => format!("{scheme}://REDACTED@{rest}"),
            _ => section.url.clone(),
        };
        let invalid = |reason: String| StoreError::Invalid { url: url(), reason };
        let (scheme, rest) = section.url.split_once("://").unwrap_or_default();
        if scheme != "s3" && *protection != Protection::default() {
            return Err(StoreError::Unprotected);
        }
        if scheme == "file" && rest.starts_with('/') {
            let client = Client::Directory(Directory::new(Path::new(rest), true));
            return Ok(Store { client, prefix: "".into(), marker: None });
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = StorePath::parse(prefix).map_err(|error| invalid(error.to_string()))?;
        let remote = Remote::open((scheme, bucket), section, environment, retry, protection);
        let remote = remote.map_err(|unsettled| match unsettled {
            SettingsError::NoCredentials => StoreError::NoCredentials { url: url() },
            SettingsError::Option(reason) => invalid(reason),
        })?;
        let prefix = if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Store { client: Client::Remote(Arc::new(remote)), prefix: prefix.into(), marker: None })
    }

    /// A scratch store in a directory, created if missing. Objects may be lost on power failure.
    pub fn directory(path: &Path) -> Result<Store, StoreError> {
        let invalid = |reason| StoreError::Invalid { url: path.display().to_string(), reason };
        std::fs::create_dir_all(path).map_err(|error| invalid(error.to_string()))?;
        Ok(Store { client: Client::Directory(Directory::new(path, false)), prefix: "".into(), marker: None })
    }

    /// A handle whose requests fail with [`ObjectError::Transient`] while the store lacks the marker.
    pub fn guarded(self, marker: Arc<Marker>) -> Store {
        Store { marker: Some(marker), ..self }
    }

    /// Reads a byte range of an object.
    ///
    /// # Errors
    /// Those of [`Objects::get`].
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.checked(self.read(name, Some(range))).await
    }

    pub(crate) fn path(&self, name: &str) -> Result<StorePath, ObjectError> {
        let path = StorePath::parse(format!("{}{name}", self.prefix));
        path.map_err(|error| ObjectError::Refused(error.to_string()))
    }

    fn read<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes> {
        Box::pin(async move {
            let path = self.path(name)?;
            match &self.client {
                Client::Remote(remote) => {
                    remote.get(&path, range).await.map_err(|failure| failure.reading(name))
                }
                Client::Directory(directory) => directory.get(&path, range).await,
            }
        })
    }

    fn write(&self, path: StorePath, content: Bytes) -> Request<'_, ()> {
        Box::pin(async move {
            match &self.client {
                Client::Remote(remote) => Ok(remote.put(&path, content).await?),
                Client::Directory(directory) => directory.put(&path, content).await,
            }
        })
    }

    fn listing<'a>(&'a self, folder: &'a str, after: &'a str) -> Request<'a, ObjectListing> {
        Box::pin(async move {
            match &self.client {
                Client::Remote(remote) => Ok(remote.list(&self.prefix, folder, after).await?),
                Client::Directory(directory) => directory.list(&self.path(folder)?, after).await,
            }
        })
    }

    fn remove(&self, paths: Vec<StorePath>) -> Request<'_, ()> {
        Box::pin(async move {
            match &self.client {
                Client::Remote(remote) => Ok(remote.delete(paths).await?),
                Client::Directory(directory) => directory.delete(paths).await,
            }
        })
    }

    fn check_marker<'a>(&'a self, marker: &'a Marker, valid_for: Duration) -> Request<'a, ()> {
        Box::pin(marker.check(valid_for, self.read(&marker.name, None)))
    }

    /// Runs a request if the store has its marker.
    pub(crate) async fn checked<T>(&self, request: Request<'_, T>) -> Result<T, ObjectError> {
        let Some(marker) = &self.marker else { return request.await };
        let check = |valid_for| self.check_marker(marker, valid_for);
        if let Client::Remote(_) = self.client {
            check(BUCKET_CHECK_INTERVAL).await?;
            return request.await;
        }
        check(Duration::ZERO).await?;
        let result = request.await;
        // The directory may have been unmounted since the first check.
        check(Duration::ZERO).await.and(result)
    }
}

impl Objects for Store {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.checked(self.write(self.path(name)?, content)).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.checked(self.read(name, None)).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.checked(self.listing(folder, after)).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.delete_batch(&[name]).await
    }

    async fn delete_batch(&self, names: &[&str]) -> Result<(), ObjectError> {
        let paths = names.iter().map(|name| self.path(name)).collect::<Result<_, _>>()?;
        self.checked(self.remove(paths)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apart;
    use evenkeel_host::objects::NAMES_MAX;

    fn section(url: &str, options: &[&str]) -> StoreSection {
        let options = options.iter().map(ToString::to_string).collect();
        StoreSection { url: url.to_owned(), options, instance_credentials: false }
    }

    /// Does something with the store in a directory, as nodes do.
    fn with_directory<T: Send + 'static>(work: impl AsyncFnOnce(Store, &Path) -> T + Send + 'static) -> T {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("archive");
        let url = format!("file://{}", path.display());
        let store = Store::open(&section(&url, &[]), |_| None).unwrap();
        let thread = apart("tests".to_owned(), move |_| async move { work(store, &path).await });
        thread.unwrap().join().unwrap()
    }

    fn names(listed: ObjectListing) -> (Vec<String>, bool) {
        (listed.objects.into_iter().map(|object| object.name).collect(), listed.more)
    }

    #[test]
    fn objects_of_a_directory_are_listed_in_the_order_of_their_names() {
        with_directory(async |store, _| {
            for name in ["b/2", "a/x/2", "a-x", "a/x/10", "a/w", "on"] {
                store.put(name, Bytes::from(name.to_owned())).await.unwrap();
            }
            let list = async |folder, after| names(store.list(folder, after).await.unwrap());
            assert_eq!(list("", "").await.0, ["a-x", "a/w", "a/x/10", "a/x/2", "b/2", "on"]);
            assert_eq!(list("a/", "").await.0, ["a/w", "a/x/10", "a/x/2"]);
            assert_eq!(list("a/", "a/x/10").await.0, ["a/x/2"]);
            assert_eq!(list("a/", "a/x/1").await.0, ["a/x/10", "a/x/2"], "there need not be such an object");
            assert_eq!(list("c/", "").await, (Vec::new(), false));
        });
    }

    #[test]
    fn long_lists_come_in_pages() {
        with_directory(async |store, path| {
            std::fs::create_dir_all(path.join("a")).unwrap();
            for number in 0..NAMES_MAX + 1 {
                std::fs::write(path.join(format!("a/{number:04}")), b"").unwrap();
            }
            let first = store.list("a/", "").await.unwrap();
            assert_eq!((first.objects.len(), first.more), (NAMES_MAX, true));
            let rest = store.list("a/", &first.objects.last().unwrap().name).await.unwrap();
            assert_eq!(names(rest), (vec![format!("a/{NAMES_MAX:04}")], false));
        });
    }

    #[test]
    fn an_object_is_written_atomically() {
        with_directory(async |store, path| {
            let old = Bytes::from_static(b"old");
            let new = Bytes::from(vec![7; 1 << 20]);
            store.put("a/b", old.clone()).await.unwrap();
            // The leftover of an interrupted upload.
            std::fs::write(path.join("a/b#1"), b"ne").unwrap();
            std::fs::write(path.join("a/c#1"), b"ne").unwrap();
            assert_eq!(names(store.list("", "").await.unwrap()).0, ["a/b"]);
            assert_eq!(store.get("a/b").await, Ok(old));
            store.put("a/b", new.clone()).await.unwrap();
            assert_eq!(store.get("a/b").await, Ok(new));
            assert_eq!(store.get_range("a/b", 5..8).await, Ok(Bytes::from_static(&[7; 3])));
            store.delete("a/b").await.unwrap();
            store.delete("a/b").await.unwrap();
            assert_eq!(store.get("a/b").await, Err(ObjectError::Absent("a/b".to_owned())));
            assert!(matches!(store.get("a//b").await, Err(ObjectError::Refused(_))));
        });
    }

    #[test]
    fn an_unreachable_directory_opens_and_works_once_it_is_back() {
        with_directory(async |_, path| {
            std::fs::write(path, b"not a directory").unwrap();
            let store =
                Store::open(&section(&format!("file://{}/a", path.display()), &[]), |_| None).unwrap();
            assert!(matches!(store.put("b/c", Bytes::new()).await, Err(ObjectError::Transient(_))));
            assert!(matches!(store.list("b/", "").await, Err(ObjectError::Transient(_))));
            std::fs::remove_file(path).unwrap();
            store.put("b/c", Bytes::new()).await.unwrap();
            store.delete_batch(&["b/c", "b/absent"]).await.unwrap();
            assert_eq!(std::fs::read_dir(path.join("a")).unwrap().count(), 0, "empty folders are removed");
        });
    }

    #[test]
    fn an_unmounted_directory_is_neither_written_nor_taken_for_empty() {
        with_directory(async |store, path| {
            let store = store.guarded(Marker::required_once_seen("marker".to_owned()));
            store.put("marker", Bytes::new()).await.unwrap();
            let elsewhere = path.with_extension("away");
            let unmount = async {
                std::fs::rename(path, &elsewhere).unwrap();
                std::fs::create_dir(path).unwrap();
                Ok(())
            };
            for result in [
                store.checked(Box::pin(unmount)).await,
                store.put("a", Bytes::new()).await,
                store.get("a").await.map(drop),
                store.list("", "").await.map(drop),
                store.delete("a").await,
            ] {
                assert!(
                    matches!(result, Err(ObjectError::Transient(text)) if text.contains("marker is missing"))
                );
            }
            std::fs::rename(&elsewhere, path).expect("the mount point is still empty");
            store.put("a", Bytes::new()).await.unwrap();
        });
    }

    #[test]
    fn opening_a_remote_store_requires_credentials() {
        let open = |url: &str, options: &[&str]| Store::open(&section(url, options), |_| None).map(drop);
        let url = "s3://bucket/some/prefix";
        let own = ["access_key_id=a", "secret_access_key=b"];
        assert_eq!(open(url, &[]), Err(StoreError::NoCredentials { url: url.to_owned() }));
        // There is no server, and opening sends no request.
        let [id, secret] = own;
        assert_eq!(open(url, &[id, secret, "endpoint=http://127.0.0.1:1"]), Ok(()));
        for (url, reason) in [
            ("/data", "must begin with s3://"),
            ("file://data", "must begin with s3://"),
            ("http://bucket", "must begin with s3://"),
            ("s3://", "must name a bucket"),
            ("s3://bucket/a//b", "empty"),
        ] {
            let error = open(url, &own).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
