//! The store side of the object store proxy. It runs on its own thread.

use crate::duty_cycle::{DutyCycle, FULL_PERCENT};
use crate::format::{FormatError, Item, open};
use crate::gc::Retention;
use crate::limits::{GC_LISTS_PER_SECOND, SNAPSHOT_LOG_OBJECTS, SNAPSHOT_OVERDUE_FACTOR};
use crate::names::{Folder, SnapshotName};
use crate::plan::{Archive, Plan};
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary};
use crate::retry::{RetryStore, StoreLimits};
use crate::snapshot_writer::{Destination, SnapshotWriter};
use crate::store_proxy::{Request, Responder, Shared, StoreProxy};
use bytes::Bytes;
use evenkeel_host::join::unless;
use evenkeel_host::{Mutant, ObjectError, ObjectListing, Objects, Runtime};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{ClusterId, Generation};
use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, mpsc};

/// The store side of the proxy.
#[derive(Debug)]
pub struct StoreWorker {
    cluster: ClusterId,
    limits: StoreLimits,
    requests: mpsc::UnboundedReceiver<Request>,
    shared: Arc<Shared>,
}

impl StoreWorker {
    pub(crate) fn new(
        cluster: ClusterId,
        limits: StoreLimits,
        requests: mpsc::UnboundedReceiver<Request>,
        shared: Arc<Shared>,
    ) -> StoreWorker {
        StoreWorker { cluster, limits, requests, shared }
    }

    /// Serves requests until all handles are dropped or one closes the proxy. Clears `scratch` first.
    pub async fn run<O: Objects, S: Objects, R: Runtime>(self, store: O, scratch: S, runtime: R) {
        let StoreWorker { cluster, limits, mut requests, shared } = self;
        let health = Arc::clone(&shared.health);
        let mutant_enabled = runtime.clone();
        let handler = Rc::new(Handler {
            retention: Mutex::new(Retention::new(cluster)),
            mutant_enabled: Box::new(move |mutant| mutant_enabled.mutant_enabled(mutant)),
            store: RetryStore::watched(store, runtime.clone(), limits, health),
            scratch,
            runtime: runtime.clone(),
            rebuilds: Semaphore::new(limits.rebuilds_max),
            background: Semaphore::new(limits.background_rebuilds_max),
            limits,
            rebuilt: Cell::default(),
        });
        let serve = async {
            if let Err(error) = empty(&handler.scratch).await {
                tracing::warn!("cannot delete temporary files of earlier rebuilds: {error}");
            }
            while let Some(request) = requests.recv().await {
                let handler = Rc::clone(&handler);
                let shared = Arc::clone(&shared);
                runtime.spawn(async move {
                    unless(shared.closing.closed(), handler.serve(request)).await;
                });
            }
        };
        unless(shared.closing.closed(), serve).await;
    }
}

/// Deletes all objects of a store.
async fn empty(store: &impl Objects) -> Result<(), ObjectError> {
    loop {
        let listed = store.list("", "").await?;
        for object in &listed.objects {
            store.delete(&object.name).await?;
        }
        if !listed.more {
            return Ok(());
        }
    }
}

struct Handler<O, S, R> {
    retention: Mutex<Retention>,
    mutant_enabled: Box<dyn Fn(Mutant) -> bool>,
    store: RetryStore<O, R>,
    scratch: S,
    runtime: R,
    rebuilds: Semaphore,
    /// Snapshots and periodic comparisons queue here first, so that they never take all of `rebuilds`.
    background: Semaphore,
    limits: StoreLimits,
    /// Rebuilds started so far. Each has its own spill folder.
    rebuilt: Cell<u64>,
}

/// Replies; the caller may be gone.
fn respond<T, E>(reply: Responder<T, E>, result: Result<T, E>) {
    let _ = reply.send(result);
}

impl<O: Objects, S: Objects, R: Runtime> Handler<O, S, R> {
    async fn serve(&self, request: Request) {
        match request {
            Request::Put { name, content, reply } => respond(reply, self.store.put(&name, content).await),
            Request::Get { name, reply } => respond(reply, self.store.get(&name).await),
            Request::List { folder, after, reply } => respond(reply, self.store.list(&folder, &after).await),
            Request::Plan { wanted, reply } => respond(reply, self.plan(&wanted).await),
            Request::FinalBackup { cluster, backup, reply } => {
                respond(reply, crate::store_final_backup(&self.store, cluster, &backup).await);
            }
            Request::OldestUnresolved { wanted, resolved_until, reply } => {
                let oldest = async {
                    crate::oldest_unresolved(&self.store, &self.plan(&wanted).await?, resolved_until).await
                };
                respond(reply, oldest.await);
            }
            Request::Rebuild { wanted, pages, reply } => {
                let take = async |page| match pages.send(page).await {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                };
                respond(reply, self.rebuild(&wanted, FULL_PERCENT, take).await);
            }
            Request::Hash { wanted, is_background, reply } => {
                respond(reply, self.hash(wanted, is_background).await);
            }
            Request::Extend { wanted, overdue_bytes, reply } => {
                respond(reply, self.extend(wanted, overdue_bytes).await);
            }
            Request::Confirm { base, reply } => respond(reply, self.confirm(base).await),
            Request::CheckSnapshot { base: (folder, name), reply } => {
                respond(reply, crate::check_snapshot(&self.store, folder, &name).await);
            }
            Request::Gc { timeline, windows, others_from_ms, reply } => {
                let store = self.store.throttle_lists(GC_LISTS_PER_SECOND);
                // The caller has the cluster time. A local clock that is ahead must not expire backups.
                let now_ms = others_from_ms.min(self.runtime.wall_ns() / 1_000_000);
                let archive = Archive { store: &store, mutant_enabled: &*self.mutant_enabled };
                let mut retention = self.retention.lock().await;
                retention.follow(timeline);
                respond(reply, retention.run_on(&archive, &windows, others_from_ms, now_ms).await);
            }
        }
    }

    fn archive(&self) -> Archive<'_, RetryStore<O, R>> {
        Archive { store: &self.store, mutant_enabled: &*self.mutant_enabled }
    }

    async fn plan(&self, wanted: &RebuildRequest) -> Result<Plan, RebuildError> {
        self.archive().plan(wanted, &SortedSet::new()).await
    }

    async fn rebuild(
        &self,
        wanted: &RebuildRequest,
        cpu_percent: u64,
        mut take: impl AsyncFnMut(Vec<Item>) -> ControlFlow<()>,
    ) -> Result<RebuildSummary, RebuildError> {
        let _turn = self.rebuilds.acquire().await.expect("it is never closed");
        let number = self.rebuilt.get();
        self.rebuilt.set(number + 1);
        let scoped = PrefixedStore { store: self.scratch.clone(), folder: format!("{number}/") };
        let duty = DutyCycle::new(self.runtime.clone(), cpu_percent);
        let take_page = async |page: Vec<Item>| {
            duty.yield_if_due().await;
            take(page).await
        };
        let archive = self.archive();
        let rebuilding = archive.rebuild(&scoped, wanted, self.limits.rebuild_bytes_max, take_page);
        let rebuilt = duty.run(Box::pin(rebuilding)).await;
        if let Err(error) = empty(&scoped).await {
            tracing::warn!("cannot delete temporary files of a rebuild: {error}");
        }
        rebuilt
    }

    /// Rebuilds the target for its hash only. Restarts if an object turns out to be corrupt.
    async fn hash(
        &self,
        mut wanted: RebuildRequest,
        is_background: bool,
    ) -> Result<RebuildSummary, RebuildError> {
        let _turn = if is_background { Some(self.background_turn().await) } else { None };
        let cpu_percent = if is_background { self.limits.background_cpu_percent } else { FULL_PERCENT };
        loop {
            let rebuilt = self.rebuild(&wanted, cpu_percent, async |_| ControlFlow::Continue(())).await;
            match &rebuilt {
                Err(RebuildError::Corrupt { name, .. }) if wanted.without.insert(name.clone()) => {}
                _ => return rebuilt,
            }
        }
    }

    async fn background_turn(&self) -> SemaphorePermit<'_> {
        self.background.acquire().await.expect("it is never closed")
    }

    async fn extend(
        &self,
        wanted: RebuildRequest,
        overdue_bytes: u64,
    ) -> Result<RebuildSummary, RebuildError> {
        // Planned after the wait, so that the snapshot covers the logs that were uploaded meanwhile.
        let _turn = self.background_turn().await;
        let found = self.plan(&wanted).await?;
        let is_overdue = found.log_share_bytes >= overdue_bytes
            || found.chain.len() as u64 >= SNAPSHOT_OVERDUE_FACTOR * SNAPSHOT_LOG_OBJECTS;
        let cpu_percent = if is_overdue { FULL_PERCENT } else { self.limits.background_cpu_percent };
        let generation = self.generation(&found, wanted.folder).await?;
        let folder = wanted.folder;
        let end = found.end;
        // Fix the snapshot's slot, since the archive may grow meanwhile.
        let mut wanted = RebuildRequest { until: RebuildLimit::Slot(end.slot), ..wanted };
        loop {
            let put = async |name: String, object| self.store.put(&name, object).await;
            let writer = self.runtime.random();
            let mut base = SnapshotWriter::new(
                folder,
                generation,
                end.slot,
                writer,
                Destination::Snapshots,
                put,
                async || {},
            );
            let mut stored = Ok(());
            let take = async |page: Vec<Item>| {
                for Item { key, image } in page {
                    stored = base.add(&key, &image).await;
                    if stored.is_err() {
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            };
            let rebuilt = self.rebuild(&wanted, cpu_percent, take).await;
            stored?;
            if let Err(RebuildError::Corrupt { name, .. }) = &rebuilt
                && wanted.without.insert(name.clone())
            {
                continue;
            }
            let rebuilt = rebuilt?;
            let name = base.finish(rebuilt.at, rebuilt.time, rebuilt.is_verified).await?;
            return Ok(RebuildSummary { base: Some((folder, name)), ..rebuilt });
        }
    }

    /// Reads a partition's generation from one of its objects.
    async fn generation(&self, found: &Plan, folder: Folder) -> Result<Generation, RebuildError> {
        let base = found.base.iter().map(|(of, base)| (*of, base.in_folder(*of)));
        let logs = found.chain.iter().rev().map(|(of, log)| (*of, log.in_folder(*of)));
        let none = MissingData::NotYet { partition: folder.partition, upto: found.end.slot };
        let (_, name) = base.chain(logs).find(|(of, _)| *of == folder).ok_or(none)?;
        match open(&self.store.get(&name).await?) {
            Ok((header, _)) => Ok(header.generation),
            Err(FormatError::Corrupt(reason)) => {
                Err(RebuildError::Corrupt { name, reason: reason.to_owned() })
            }
            Err(later) => Err(RebuildError::Newer(later)),
        }
    }

    async fn confirm(&self, (folder, base): (Folder, SnapshotName)) -> Result<(), RebuildError> {
        let manifest = self.store.get(&base.in_folder(folder)).await?;
        let verified = SnapshotName { is_verified: true, ..base };
        Ok(self.store.put(&verified.in_folder(folder), manifest).await?)
    }
}

/// A store scoped to one folder.
#[derive(Clone)]
struct PrefixedStore<S> {
    store: S,
    folder: String,
}

impl<S: Objects> PrefixedStore<S> {
    fn inside(&self, name: &str) -> String {
        format!("{}{name}", self.folder)
    }
}

impl<S: Objects> Objects for PrefixedStore<S> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.store.put(&self.inside(name), content).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.store.get(&self.inside(name)).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        let after = if after.is_empty() { String::new() } else { self.inside(after) };
        let mut listed = self.store.list(&self.inside(folder), &after).await?;
        for object in &mut listed.objects {
            object.name.drain(..self.folder.len());
        }
        Ok(listed)
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.store.delete(&self.inside(name)).await
    }
}

/// Creates both ends of the proxy for a cluster's archive.
pub fn store_proxy(cluster: ClusterId, limits: StoreLimits) -> (StoreProxy, StoreWorker) {
    let (requests, incoming) = mpsc::unbounded_channel();
    let shared = Arc::<Shared>::default();
    (
        StoreProxy { requests, shared: Arc::clone(&shared) },
        StoreWorker::new(cluster, limits, incoming, shared),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, MemoryObjects, StoreFaults, TestRuntime};
    use evenkeel_model::{PartitionId, TableId};
    use std::time::Duration;

    #[test]
    fn cores_reach_the_store_and_closing_cancels_pending_requests() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        let scratch = MemoryObjects::new(runtime.clone(), 2);
        runtime.block_on(&disk, scratch.put("left/behind", Bytes::new())).unwrap();
        let (store_proxy, runner) = store_proxy(ClusterId(1), StoreLimits::default());
        let ended = Rc::new(Cell::new(false));
        let run = runner.run(store.clone(), scratch.clone(), runtime.clone());
        let end = ended.clone();
        runtime.spawn(async move {
            run.await;
            end.set(true);
        });
        runtime.block_on(&disk, async {
            store_proxy.put("a/1".to_owned(), Bytes::from_static(b"one")).await.unwrap();
            assert_eq!(store_proxy.get("a/1".to_owned()).await, Ok(Bytes::from_static(b"one")));
            let listed = store_proxy.list("a/".to_owned(), String::new()).await.unwrap();
            assert_eq!(listed.objects[0].name, "a/1");
        });
        assert!(scratch.names().is_empty());

        store.set_faults(StoreFaults { latency_ns: 3_600_000_000_000, ..StoreFaults::default() });
        let client = store_proxy.clone();
        let closer = store_proxy.clone();
        let clock = runtime.clone();
        runtime.spawn(async move {
            clock.sleep(Duration::from_secs(5)).await;
            closer.close();
        });
        let put = runtime.block_on(&disk, client.put("a/2".to_owned(), Bytes::new()));
        assert_eq!(put, Err(ObjectError::Transient("closing".to_owned())));
        runtime.run_ready();
        assert!(ended.get());
        assert_eq!(runtime.now_ns(), 5_000_000_000);
    }

    #[test]
    fn background_rebuilds_run_few_at_a_time_and_delay_no_restore_or_upload() {
        const LATENCY_NS: u64 = 1_000_000_000;
        for (shards, expected) in [(1, 1), (64, 2)] {
            let runtime = TestRuntime::new(1);
            let disk = MemoryDisk::automatic();
            let store = MemoryObjects::new(runtime.clone(), 1);
            store.set_faults(StoreFaults { latency_ns: LATENCY_NS, ..StoreFaults::default() });
            let (store_proxy, runner) = store_proxy(ClusterId(1), StoreLimits::for_shards(shards));
            runtime.spawn(runner.run(store.clone(), MemoryObjects::new(runtime.clone(), 2), runtime.clone()));
            let folder = Folder { cluster: ClusterId(1), table: TableId(1), partition: PartitionId(1) };
            let wanted = move || RebuildRequest::all(folder, RebuildLimit::End);
            let restore_ns = || {
                let began_ns = runtime.now_ns();
                let restored = runtime.block_on(&disk, store_proxy.rebuild(wanted()).end());
                assert!(matches!(restored, Err(RebuildError::Missing(_))), "{restored:?}");
                runtime.now_ns() - began_ns
            };
            let alone_ns = restore_ns();
            let lists_before = store.calls().lists;
            for _ in 0..50 {
                let snapshots = store_proxy.clone();
                let comparisons = store_proxy.clone();
                runtime.spawn(async move { drop(snapshots.extend(wanted(), u64::MAX).await) });
                runtime.spawn(async move { drop(comparisons.hash_in_background(wanted()).await) });
            }
            runtime.pass(&disk, Duration::from_nanos(LATENCY_NS / 2));
            assert_eq!(store.calls().lists - lists_before, expected, "rebuilds begun with {shards} shards");
            assert_eq!(restore_ns(), alone_ns);
            let began_ns = runtime.now_ns();
            runtime.block_on(&disk, store_proxy.put("log".to_owned(), Bytes::new())).unwrap();
            assert_eq!(runtime.now_ns() - began_ns, LATENCY_NS);
            runtime.stop();
        }
    }

    #[test]
    fn a_prefixed_store_is_isolated() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        let scoped = |folder: &str| PrefixedStore { store: store.clone(), folder: folder.to_owned() };
        runtime.block_on(&disk, async {
            let one = scoped("1/");
            let other = scoped("12/");
            for name in ["a/1", "a/2", "b"] {
                one.put(name, Bytes::new()).await.unwrap();
                other.put(name, Bytes::new()).await.unwrap();
            }
            let listed = one.list("a/", "a/1").await.unwrap();
            assert_eq!(listed.objects.iter().map(|object| &object.name[..]).collect::<Vec<_>>(), ["a/2"]);
            empty(&one).await.unwrap();
            assert_eq!(one.list("", "").await.unwrap().objects.len(), 0);
            assert_eq!(other.list("", "").await.unwrap().objects.len(), 3);
        });
    }
}
