//! Restores partitions from an archive.
//!
//! The command is repeated until the member exists or the restore has failed. A core that stops receiving it gives up,
//! since the table may have been deleted.

use crate::context::{ArchiveContext, ArchiverError};
use crate::format::{Item, SnapshotManifest};
use crate::limits::{ABANDON_AFTER, CORRUPT_TIMEOUT, DENIED_TIMEOUT, LOAD_RETRY_DELAY, MISSING_TIMEOUT};
use crate::plan::Plan;
use crate::rebuild::cause;
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary};
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::{PartitionRow, RowError};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{
    AttributeValue, Attributes, ItemError, ItemView, PartitionId, Source, encode_item, system_rows,
};
use evenkeel_partition::{CreateError, Job};
use evenkeel_storage::{KeyAndImage, PartitionError};
use evenkeel_wire::message::BeginWithContent;
use evenkeel_wire::refusal::RestoreProgress;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// Loads in progress, and finished ones whose result has not been polled.
pub struct Loads<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    loads: RefCell<SortedMap<PartitionId, Rc<Load>>>,
}

/// The load of one partition.
#[derive(Default)]
struct Load {
    /// When the command was last received.
    ordered_ns: Cell<u64>,
    /// Estimated total bytes, and bytes loaded.
    bytes: Cell<u64>,
    bytes_done: Cell<u64>,
    /// The last attempt's error, until the next one makes progress.
    waits_for: RefCell<Option<String>>,
    ended: RefCell<Option<Result<(), RestoreError>>>,
}

#[derive(Clone, Debug, thiserror::Error)]
enum RestoreError {
    /// The command is invalid.
    #[error("the partition's row is malformed: {0}")]
    Row(String),
    #[error(transparent)]
    Archive(#[from] RebuildError),
    /// The target is before the start of the archive. This is permanent.
    #[error(transparent)]
    Early(MissingData),
    /// No chain of objects leads to the content.
    #[error(transparent)]
    Broken(RebuildError),
    #[error(transparent)]
    Here(#[from] CreateError),
    /// The command has not been repeated recently.
    #[error("the control plane stopped requesting this partition's restore")]
    Abandoned,
}

impl From<ItemError> for RestoreError {
    fn from(error: ItemError) -> RestoreError {
        RestoreError::Row(error.to_string())
    }
}

impl From<RowError> for RestoreError {
    fn from(error: RowError) -> RestoreError {
        RestoreError::Row(error.to_string())
    }
}

impl RestoreError {
    /// How long attempts that fail in this way are repeated.
    fn retry_limit(&self, source: &Source, wall_ns: u64) -> Duration {
        match self {
            RestoreError::Archive(RebuildError::Store(
                ObjectError::Refused(_) | ObjectError::NoBucket(_) | ObjectError::Key(_),
            )) => DENIED_TIMEOUT,
            // The store comes back, and each attempt excludes one more corrupt object.
            RestoreError::Archive(RebuildError::Store(_) | RebuildError::Corrupt { .. }) => Duration::MAX,
            // The outcome of a transaction that was open a moment ago may still be uploaded.
            RestoreError::Archive(RebuildError::Missing(MissingData::NotYet { .. }))
                if Duration::from_nanos(wall_ns.saturating_sub(source.time.0)) < MISSING_TIMEOUT =>
            {
                MISSING_TIMEOUT
            }
            RestoreError::Archive(_) | RestoreError::Broken(_) => CORRUPT_TIMEOUT,
            RestoreError::Here(
                CreateError::Load(_)
                | CreateError::Forgotten { .. }
                | CreateError::Restoring { .. }
                | CreateError::Engine(PartitionError::Refused(_) | PartitionError::Log(_)),
            ) => MISSING_TIMEOUT,
            RestoreError::Here(_)
            | RestoreError::Early(_)
            | RestoreError::Row(_)
            | RestoreError::Abandoned => Duration::ZERO,
        }
    }
}

/// Whether a row is restored. System rows, such as feed progress and pending work, belong to the source partition and
/// are skipped.
fn takes(key: &[u8], local_indexes: Option<&[u8]>) -> bool {
    let is_kept = |index| local_indexes.is_none_or(|kept| kept.contains(&index));
    system_rows::is_item(key) || system_rows::local_index_of(key).is_some_and(is_kept)
}

/// Splits a command's row into the partition's row and the ids of the local indexes to load.
fn split_row(stored: &[u8]) -> Result<(Vec<u8>, Option<Vec<u8>>), RestoreError> {
    let mut row = ItemView::check(stored)?.to_attributes().into_vec();
    let at = row.iter().position(|attribute| attribute.name == BeginWithContent::LOCAL_INDEXES);
    let ids = match at.map(|at| row.remove(at).value) {
        Some(AttributeValue::B(ids)) => Some(ids),
        _ => None,
    };
    Ok((encode_item(&Attributes::new(row)), ids))
}

fn read_row(stored: &[u8]) -> Result<PartitionRow, RestoreError> {
    Ok(PartitionRow::from_attributes(&ItemView::check(stored)?.to_attributes())?)
}

impl<D: Disk, R: Runtime> Loads<D, R> {
    pub(crate) fn new(context: Rc<ArchiveContext<D, R>>) -> Rc<Self> {
        Rc::new(Self { loads: RefCell::default(), context })
    }

    /// Starts creating an initial member of a new group from archived content. A repeated call succeeds once the member
    /// exists.
    pub fn begin_with_content(self: &Rc<Self>, row: &[u8], source: &Source) -> Result<(), ArchiverError> {
        let failed = |error: RestoreError| ArchiverError::Failed(error.to_string());
        let partition = read_row(row).map_err(failed)?;
        let id = partition.id;
        let mut loads = self.loads.borrow_mut();
        if self.context.shard.serving(id, partition.generation).is_some() {
            loads.remove(&id);
            return Ok(());
        }
        let ended = loads.get(&id).and_then(|load| load.ended.borrow_mut().take());
        if let Some(ended) = ended {
            loads.remove(&id);
            return ended.map_err(failed);
        }
        let now_ns = self.context.runtime.now_ns();
        let is_new = !loads.contains_key(&id);
        let load = loads.entry(id).or_default();
        load.ordered_ns.set(now_ns);
        if is_new {
            let this = Rc::clone(self);
            let load = Rc::clone(load);
            let row = row.to_vec();
            let source = *source;
            self.context.spawn(async move {
                match this.load(&row, &partition, &source, &load).await {
                    // A later command starts over.
                    Err(RestoreError::Abandoned) => drop(this.loads.borrow_mut().remove(&id)),
                    ended => drop(load.ended.replace(Some(ended))),
                }
            });
        }
        if let Some(waits_for) = load.waits_for.borrow().clone() {
            return Err(ArchiverError::InProgress(waits_for));
        }
        Err(ArchiverError::Loading(RestoreProgress::from_bytes(load.bytes_done.get(), load.bytes.get())))
    }

    async fn load(
        &self,
        row: &[u8],
        partition: &PartitionRow,
        source: &Source,
        load: &Load,
    ) -> Result<(), RestoreError> {
        let mut wanted = RebuildRequest::of(source, &partition.lower, partition.upper.as_deref());
        let mut failing_since_ns = None;
        let mut corrupt = None;
        let retry = self.context.shard.health().retry(Job::Archive, None);
        loop {
            let Err(error) = self.load_once(row, &wanted, load).await else {
                // A member that was loaded earlier may have archived entries before it was lost.
                self.context.accept_loss(partition.id);
                return Ok(());
            };
            let now_ns = self.context.runtime.now_ns();
            if now_ns - load.ordered_ns.get() > ABANDON_AFTER.as_nanos() as u64 {
                return Err(RestoreError::Abandoned);
            }
            let timeout = error.retry_limit(source, self.context.runtime.wall_ns());
            // Hours of progress or of an outage do not count.
            let has_progressed = load.bytes_done.take() > 0 && !matches!(error, RestoreError::Archive(_));
            if has_progressed || timeout == Duration::MAX {
                failing_since_ns = None;
            }
            if timeout != Duration::MAX
                && Duration::from_nanos(now_ns - *failing_since_ns.get_or_insert(now_ns)) >= timeout
            {
                return Err(match error {
                    RestoreError::Broken(error) | RestoreError::Archive(error) => {
                        cause(error, corrupt).into()
                    }
                    error => error,
                });
            }
            retry.failed(format_args!("restoring a partition: {error}"));
            load.waits_for.replace(Some(error.to_string()));
            if let RestoreError::Archive(error @ RebuildError::Corrupt { name, .. }) = &error {
                wanted.without.insert(name.clone());
                corrupt = Some(error.clone());
            }
            self.context.runtime.sleep(LOAD_RETRY_DELAY).await;
        }
    }

    async fn load_once(&self, row: &[u8], wanted: &RebuildRequest, load: &Load) -> Result<(), RestoreError> {
        let plan = match self.context.store_proxy.plan(wanted.clone()).await {
            // Excluding a corrupt object can make the archive seem to start later.
            Err(RebuildError::Missing(missing @ MissingData::Earlier { from: Some(_), .. }))
                if wanted.without.is_empty() =>
            {
                return Err(RestoreError::Early(missing));
            }
            Err(error @ RebuildError::Missing(_)) => return Err(RestoreError::Broken(error)),
            plan => plan?,
        };
        load.bytes.set(plan.log_bytes + self.base_bytes(&plan).await?);
        load.bytes_done.set(0);
        load.waits_for.take();
        let mut wanted = wanted.clone();
        if wanted.until == RebuildLimit::End {
            // The archive may grow meanwhile.
            wanted.until = RebuildLimit::Slot(plan.end.slot);
        }
        let (row, local_indexes) = split_row(row)?;
        let mut items = Some(self.context.store_proxy.rebuild(wanted).items());
        let fault = RefCell::new(None);
        let is_faulty = Notify::new();
        // Only a successful rebuild may signal the end of the items.
        let fail = async |error: RestoreError| {
            fault.replace(Some(error));
            is_faulty.notify_one();
            pending::<()>().await;
        };
        let next = async || {
            while let Some(reading) = items.as_mut() {
                if let Some(Item { key, image }) = reading.next().await {
                    load.bytes_done.set(load.bytes_done.get() + (key.len() + image.len()) as u64);
                    if takes(&key, local_indexes.as_deref()) {
                        let item: KeyAndImage = (Rc::from(key), Rc::from(image));
                        return Some(item);
                    }
                } else if let Some(reading) = items.take()
                    && let Err(error) = ended(reading.end().await, &plan)
                {
                    fail(error.into()).await;
                }
            }
            None
        };
        let founding = self.context.shard.begin_with_content(&row, plan.end, plan.time, next);
        match unless(is_faulty.notified(), founding).await {
            Some(founded) => Ok(founded?),
            None => Err(fault.take().expect("the error was stored before")),
        }
    }

    async fn base_bytes(&self, plan: &Plan) -> Result<u64, RebuildError> {
        let Some((folder, name)) = plan.base else { return Ok(0) };
        let manifest = self.context.store_proxy.get(name.in_folder(folder)).await?;
        // The rebuild reports a bad manifest.
        Ok(SnapshotManifest::open(&name, folder, &manifest).map_or(0, |base| base.bytes))
    }
}

/// Checks that a rebuild matches its plan.
fn ended(rebuilt: Result<RebuildSummary, RebuildError>, plan: &Plan) -> Result<(), RebuildError> {
    let RebuildSummary { at, time, .. } = rebuilt?;
    if at.slot <= plan.end.slot && time <= plan.time {
        return Ok(());
    }
    Err(ObjectError::Transient("the archive was modified concurrently".to_owned()).into())
}
