//! The router's archive access: an object store client per worker, and shared concurrency limits.

use crate::config::ArchiveSection;
use crate::effect::Effect;
use crate::response::api_error;
use bytes::Bytes;
use evenkeel_archive_encryption::{EncryptedStore, Keyring};
use evenkeel_archive_format::names::{self, job_in};
use evenkeel_archive_format::{RebuildError, RebuildRequest, check_chain};
use evenkeel_client_core::{Client, KeyRange};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_host::join::{at_most, unless};
use evenkeel_host::{ObjectError, Objects};
use evenkeel_keys::RootKey;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::{ClusterId, JobId, Part, Source};
use evenkeel_objects::{Marker, Protection, Store, StoreError, StoreSection, apart};
use evenkeel_process::system::{now_ms, random};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

const BACKUPS_MAX: usize = 50;
/// Maximum concurrent exports and imports. Each uses a thread and some memory.
const JOBS_MAX: usize = 4;
/// Objects that a request reads at the same time.
const PARALLEL_READS: usize = 16;
/// Partitions whose chains are checked concurrently.
const PARALLEL_CHECKS: usize = 64;
/// The nodes of a new cluster create the marker within this time.
const MARKER_GRACE: Duration = Duration::from_secs(1);
/// The longest pause between two listings of the keyring.
const KEYS_INTERVAL_MAX: Duration = Duration::from_secs(60);

pub struct Archive {
    pub cluster: ClusterId,
    pub store: EncryptedStore<Store>,
    pub shared: Arc<Shared>,
}

/// State shared by all workers.
pub struct Shared {
    pub section: ArchiveSection,
    marker: Arc<Marker>,
    /// Once this is set, `marker` guards every request.
    has_seen_marker: AtomicBool,
    backups: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    /// Descriptions of exports and imports; a job runs while it holds its own.
    labels: Mutex<Vec<Weak<str>>>,
    /// Turns true when the router stops.
    pub stop: watch::Receiver<bool>,
}

pub struct JobFilter<'a> {
    pub folder: &'a str,
    pub after: Option<JobId>,
    /// The inclusive start time, in Unix milliseconds.
    pub from_ms: Option<u64>,
    /// The exclusive end time.
    pub to_ms: Option<u64>,
    pub limit: usize,
}

fn open(section: &StoreSection) -> Result<Store, StoreError> {
    Store::open_retrying(section, |name| std::env::var(name).ok())
}

async fn nodes_archive(client: &Client) -> Result<bool, ApiError> {
    let cores = client.archive_states().await.map_err(api_error)?;
    Ok(cores.iter().any(|core| core.state.as_ref().is_ok_and(|state| state.is_on)))
}

impl Archive {
    /// The archive that a configuration names. `stop` turns true when the router stops.
    pub fn open(
        cluster: ClusterId,
        section: ArchiveSection,
        root_key: Option<RootKey>,
        stop: watch::Receiver<bool>,
    ) -> Result<Archive, StoreError> {
        // Nodes create the marker, but not those of earlier releases, nor while archiving is off.
        let marker = Marker::required_once_seen(names::marker(cluster));
        let store = open(&section.store())?.guarded(marker.clone());
        let store = EncryptedStore::new(store, Arc::new(Keyring::new(cluster, root_key)));
        let slots = |count| Arc::new(Semaphore::new(count));
        let shared = Shared {
            section,
            marker,
            has_seen_marker: false.into(),
            backups: slots(BACKUPS_MAX),
            jobs: slots(JOBS_MAX),
            labels: Mutex::default(),
            stop,
        };
        Ok(Archive { cluster, store, shared: Arc::new(shared) })
    }

    /// Creates a separate handle for another thread, since connections belong to the thread that opened them.
    pub fn new_handle(&self) -> Result<Archive, StoreError> {
        let store = open(&self.shared.section.store())?.guarded(self.shared.marker.clone());
        let store = EncryptedStore::new(store, self.store.keyring().clone());
        Ok(Archive { cluster: self.cluster, store, shared: self.shared.clone() })
    }

    /// Unwraps new data keys until the router stops, so that backups work during a Vault outage.
    pub fn watch_keys(&self) -> Result<(), StoreError> {
        let Some(root) = self.store.keyring().root_key() else { return Ok(()) };
        if let Err(error) = root.keep_token_alive() {
            tracing::warn!("the Vault token will not be renewed: {error}");
        }
        let store = self.new_handle()?.store;
        let mut stop = self.shared.stop.clone();
        let thread = apart("archive-keys".to_owned(), move |_| async move {
            let watch = async {
                let mut backoff = Backoff::new(Duration::from_secs(1), KEYS_INTERVAL_MAX);
                loop {
                    if let Err(error) = store.load_keys().await {
                        tracing::warn!("cannot load the archive's keys: {error}");
                    }
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            };
            unless(async { drop(stop.wait_for(|stop| *stop).await) }, watch).await;
        });
        if let Err(error) = thread {
            tracing::warn!("the archive's keys are loaded only on demand: {error}");
        }
        Ok(())
    }

    /// Enables archiving on nodes that archive only on demand.
    pub async fn enable(&self, client: &Client) -> Result<(), ApiError> {
        if !self.is_recognised().await? && nodes_archive(client).await? {
            // This may be an empty mount point.
            return Ok(());
        }
        self.store.put(&names::switch(self.cluster), Bytes::new()).await.map_err(store_error)
    }

    /// Checks that the store is the nodes' archive. An empty mount point would hide records, and take new ones.
    ///
    /// # Errors
    /// A ServiceUnavailable error if it is not, or if that cannot be determined.
    pub async fn check_mounted(&self, client: &Client) -> Result<(), ApiError> {
        if self.is_recognised().await? || !nodes_archive(client).await? {
            return Ok(());
        }
        tokio::time::sleep(MARKER_GRACE).await;
        if self.is_recognised().await? {
            return Ok(());
        }
        let marker = names::marker(self.cluster);
        let reason = format!("{marker} is missing: mount the archive on this router, or correct archive.url");
        Err(store_error(ObjectError::Transient(reason)))
    }

    /// Whether the store has the marker, or objects from nodes of a release without markers.
    async fn is_recognised(&self) -> Result<bool, ApiError> {
        if !self.shared.has_seen_marker.load(Ordering::Relaxed) {
            match self.store.get(&names::marker(self.cluster)).await {
                Ok(_) => self.shared.has_seen_marker.store(true, Ordering::Relaxed),
                Err(ObjectError::Absent(_)) => {
                    let listed = self.store.list(&names::tables(self.cluster), "").await;
                    return Ok(!listed.map_err(store_error)?.objects.is_empty());
                }
                Err(error) => return Err(store_error(error)),
            }
        }
        Ok(true)
    }

    /// Checks that the store, as this router sees it, has every object that a restore of these parts starts from.
    /// Otherwise tells the cluster, which repairs the archive if its nodes miss the object too.
    ///
    /// # Errors
    /// A ContinuousBackupsUnavailableException that names what is missing, or an error of the store.
    pub async fn check_restorable(&self, client: &Client, parts: &[Part]) -> Result<(), ApiError> {
        for chunk in parts.chunks(PARALLEL_CHECKS) {
            let checks = chunk.iter().map(|part| async {
                check_chain(
                    &self.store,
                    &RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref()),
                )
                .await
            });
            match at_most(PARALLEL_CHECKS, checks).await.into_iter().find_map(Result::err) {
                None => {}
                Some(RebuildError::Store(error)) => return Err(store_error(error)),
                Some(error) => {
                    report_hole(client, chunk[0].source, Vec::new()).await;
                    return Err(unavailable(&format!(
                        "the archive is incomplete ({error}); the cluster now checks it, so retry in a minute. If this \
                         persists, check that it is mounted on all nodes and routers, and run `evenkeel archive verify`"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Acquires a permit for a backup.
    ///
    /// # Errors
    /// A LimitExceededException if there is none.
    pub fn backup_permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let full =
            || limit(format!("This router runs at most {BACKUPS_MAX} backups at a time; try again later"));
        self.shared.backups.clone().try_acquire_owned().map_err(|_| full())
    }

    /// Lists a job in [`Archive::running_jobs`] until the result is dropped.
    pub fn track_job(&self, description: String) -> Arc<str> {
        let label = Arc::from(description);
        let mut labels = self.shared.labels.lock().unwrap_or_else(PoisonError::into_inner);
        labels.retain(|label| label.strong_count() > 0);
        labels.push(Arc::downgrade(&label));
        label
    }

    pub fn running_jobs(&self) -> Vec<String> {
        let backups = match BACKUPS_MAX - self.shared.backups.available_permits() {
            0 => None,
            1 => Some("Backup".to_owned()),
            count => Some(format!("{count} backups")),
        };
        let labels = self.shared.labels.lock().unwrap_or_else(PoisonError::into_inner);
        labels.iter().filter_map(|label| Some(label.upgrade()?.to_string())).chain(backups).collect()
    }

    /// Acquires a permit for an export or import.
    ///
    /// # Errors
    /// A LimitExceededException if there is none.
    pub fn job_permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let full = || {
            limit(format!(
                "This router runs at most {JOBS_MAX} exports and imports at a time; try again later"
            ))
        };
        self.shared.jobs.clone().try_acquire_owned().map_err(|_| full())
    }

    /// Opens a bucket.
    ///
    /// # Errors
    /// If no buckets are configured, the name is invalid, or the store cannot give the protection.
    pub fn bucket(&self, name: &str, protection: &Protection) -> Result<Store, ApiError> {
        let Some(section) = self.shared.section.bucket(name) else {
            return Err(unavailable("archive.buckets is not set in this router's configuration"));
        };
        Store::open_protected(&section, |name| std::env::var(name).ok(), protection).map_err(|error| {
            let remedy = match error {
                StoreError::Unprotected => "; leave out S3SseAlgorithm, S3SseKmsKeyId and S3BucketOwner",
                _ => "",
            };
            ApiError::validation(format!("Bucket {name}: {error}{remedy}"))
        })
    }
}

impl JobFilter<'_> {
    /// Returns the entries that `read` accepts, oldest first, scanning at most one listing page. If there may be more,
    /// also returns the last one scanned.
    ///
    /// # Errors
    /// Those of `read`, and of the store.
    pub async fn find<T>(
        &self,
        store: &impl Objects,
        read: impl AsyncFn(JobId) -> Result<Option<T>, ApiError>,
    ) -> Result<(Vec<T>, Option<JobId>), ApiError> {
        let JobFilter { folder, after, from_ms, to_ms, limit } = *self;
        // Names begin with the time.
        let from = from_ms.map(|ms| format!("{folder}{ms:014}"));
        let after = after.map(|id| format!("{folder}{id}")).max(from).unwrap_or_default();
        let listed = store.list(folder, &after).await.map_err(store_error)?;
        let is_early = |id: &JobId| to_ms.is_none_or(|to_ms| id.ms < to_ms);
        let mut ids: Vec<JobId> = listed.objects.iter().filter_map(|object| job_in(&object.name)).collect();
        let goes_on = listed.more && ids.last().is_some_and(is_early);
        ids.retain(is_early);
        let mut found = Vec::new();
        for (at, some) in ids.chunks(PARALLEL_READS).enumerate() {
            let results = at_most(PARALLEL_READS, some.iter().map(|id| read(*id))).await;
            for (index, result) in results.into_iter().enumerate() {
                found.extend(result?);
                if found.len() == limit {
                    let is_last = at * PARALLEL_READS + index + 1 == ids.len();
                    return Ok((found, (goes_on || !is_last).then_some(some[index])));
                }
            }
        }
        Ok((found, ids.last().copied().filter(|_| goes_on)))
    }
}

/// Has the cluster check content that could not be read from the archive. The caller fails either way.
pub async fn report_hole(client: &Client, source: Source, corrupt: Vec<KeyRange>) {
    if let Err(error) = client.report_hole(source, corrupt).await {
        tracing::warn!("cannot report a hole in the archive to the cluster: {error}");
    }
}

/// The id of a backup, an export or an import that begins now.
pub fn new_id() -> JobId {
    let random = random() as u32;
    JobId { ms: now_ms(), random }
}

fn limit(text: String) -> ApiError {
    ApiError::new(ErrorKind::LimitExceeded, text)
}

pub fn unavailable(reason: &str) -> ApiError {
    ApiError::new(ErrorKind::ContinuousBackupsUnavailable, format!("Backups are not available: {reason}"))
}

/// Maps an object store error to an API error.
pub fn store_error(error: ObjectError) -> ApiError {
    let text = match error {
        ObjectError::Key(_) => "This router cannot decrypt the archive",
        _ => "The archive's object store is unavailable; try again later",
    };
    ApiError::new(ErrorKind::ServiceUnavailable, format!("{text} ({error})")).with_cause(error.to_string())
}

/// Like [`store_error`], for the put or delete that carries out a request.
pub fn store_write_error(error: ObjectError) -> ApiError {
    let effect = if matches!(error, ObjectError::Transient(_)) { Effect::Unknown } else { Effect::None };
    effect.report(store_error(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_limited_by_permits_and_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let section = ArchiveSection {
            url: format!("file://{}", directory.path().display()),
            options: Vec::new(),
            instance_credentials: false,
            buckets: None,
        };
        let (_stop, stopped) = watch::channel(false);
        let archive = Archive::open(ClusterId(1), section, None, stopped).unwrap();
        let other = archive.new_handle().unwrap();
        let in_flight: Vec<_> = (0..JOBS_MAX).map(|_| archive.job_permit().unwrap()).collect();
        assert_eq!(other.job_permit().unwrap_err().kind, ErrorKind::LimitExceeded);
        drop(in_flight);
        assert!(other.job_permit().is_ok());
        let refused = archive.bucket("files", &Protection::default()).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::ContinuousBackupsUnavailable);
        assert!(
            refused.message.ends_with("archive.buckets is not set in this router's configuration"),
            "{refused}"
        );
    }
}
