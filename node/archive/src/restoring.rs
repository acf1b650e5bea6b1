//! Partitions that begin with content from an archive.
//!
//! An order is given again and again until the member is there, or it has failed. So a core that hears nothing more gives
//! up: the table may be gone.

use crate::archiver::{Archiver, Unfinished};
use crate::form::{Base, Item};
use crate::limits::{BROKEN_TIMEOUT, LACKING_PATIENCE, LOAD_AGAIN_AFTER, ORDERED_WITHIN, REFUSED_TIMEOUT};
use crate::plan::Plan;
use crate::rebuild::cause;
use crate::wanted::{Lacking, RebuildError, Rebuilt, Until, Wanted};
use evenkeel_host::together::unless;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::{PartitionRow, RowError};
use evenkeel_model::{ItemError, ItemView, PartitionId, Source, aside};
use evenkeel_partition::{CreateError, Job};
use evenkeel_storage::{KeyAndImage, PartitionError};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// Partitions that are being loaded, and those of which nobody has asked since they were.
#[derive(Default)]
pub(crate) struct Loads(RefCell<BTreeMap<PartitionId, Rc<Load>>>);

/// One of them.
#[derive(Default)]
struct Load {
    /// When it was last ordered.
    ordered_ns: Cell<u64>,
    /// How much there is to read, about, and how much was taken in.
    bytes: Cell<u64>,
    bytes_done: Cell<u64>,
    /// Why the last attempt has failed, until the next one goes on.
    waits_for: RefCell<Option<String>>,
    ended: RefCell<Option<Result<(), Unloaded>>>,
}

/// Why a partition was not loaded.
#[derive(Clone, Debug, thiserror::Error)]
enum Unloaded {
    /// The order makes no sense.
    #[error("the partition's row is malformed: {0}")]
    Row(String),
    /// The archive does not give the content.
    #[error(transparent)]
    Archive(#[from] RebuildError),
    /// The archive begins later. What was before that does not come any more.
    #[error(transparent)]
    Early(Lacking),
    /// No chain of objects leads to the content.
    #[error(transparent)]
    Broken(RebuildError),
    /// The partition cannot be made here.
    #[error(transparent)]
    Here(#[from] CreateError),
    /// Nobody has ordered it for a while.
    #[error("the control plane stopped requesting this partition's restore")]
    Unwanted,
}

impl From<ItemError> for Unloaded {
    fn from(error: ItemError) -> Unloaded {
        Unloaded::Row(error.to_string())
    }
}

impl From<RowError> for Unloaded {
    fn from(error: RowError) -> Unloaded {
        Unloaded::Row(error.to_string())
    }
}

impl Unloaded {
    /// How long attempts that fail in this way are repeated.
    fn retried_for(&self, source: &Source, wall_ns: u64) -> Duration {
        match self {
            Unloaded::Archive(RebuildError::Store(ObjectError::Refused(_))) => REFUSED_TIMEOUT,
            // The store comes back, and each attempt excludes one more corrupt object.
            Unloaded::Archive(RebuildError::Store(_) | RebuildError::Spoilt { .. }) => Duration::MAX,
            // The outcome of a transaction that was open a moment ago may still be uploaded.
            Unloaded::Archive(RebuildError::Lacking(Lacking::NotYet { .. }))
                if Duration::from_nanos(wall_ns.saturating_sub(source.time.0)) < LACKING_PATIENCE =>
            {
                LACKING_PATIENCE
            }
            Unloaded::Archive(_) | Unloaded::Broken(_) => BROKEN_TIMEOUT,
            Unloaded::Here(
                CreateError::Load(_)
                | CreateError::Forgotten { .. }
                | CreateError::Engine(PartitionError::Refused(_) | PartitionError::Log(_)),
            ) => LACKING_PATIENCE,
            Unloaded::Here(_) | Unloaded::Early(_) | Unloaded::Row(_) | Unloaded::Unwanted => Duration::ZERO,
        }
    }
}

/// Whether a row goes into a partition that begins with this content. What others have heard of by then, and what waited for
/// something, belongs to the former partition.
fn takes(key: &[u8]) -> bool {
    aside::is_item(key) || aside::local_index_of(key).is_some()
}

fn read_row(stored: &[u8]) -> Result<PartitionRow, Unloaded> {
    Ok(PartitionRow::from_attributes(&ItemView::check(stored)?.to_attributes())?)
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Makes a founder of a new group, with content from the archive. It begins to do so, and is done when the order
    /// is repeated and the member is there.
    ///
    /// # Errors
    /// See [`Unfinished`].
    pub fn begin_with_content(self: &Rc<Self>, row: &[u8], source: &Source) -> Result<(), Unfinished> {
        let failed = |error: Unloaded| Unfinished::Failed(error.to_string());
        let partition = read_row(row).map_err(failed)?;
        let id = partition.id;
        let mut loads = self.loads.0.borrow_mut();
        if self.shard.serving(id, partition.generation).is_some() {
            loads.remove(&id);
            return Ok(());
        }
        let ended = loads.get(&id).and_then(|load| load.ended.borrow_mut().take());
        if let Some(ended) = ended {
            loads.remove(&id);
            return ended.map_err(failed);
        }
        let (now_ns, is_new) = (self.runtime.now_ns(), !loads.contains_key(&id));
        let load = loads.entry(id).or_default();
        load.ordered_ns.set(now_ns);
        if is_new {
            let (this, load, row, source) = (Rc::clone(self), Rc::clone(load), row.to_vec(), *source);
            self.spawn(async move {
                match this.load(&row, &partition, &source, &load).await {
                    // If it is ordered again after all, it begins anew.
                    Err(Unloaded::Unwanted) => drop(this.loads.0.borrow_mut().remove(&id)),
                    ended => drop(load.ended.replace(Some(ended))),
                }
            });
        }
        let [done, all] = [&load.bytes_done, &load.bytes].map(|bytes| bytes.get() / 1_000_000);
        let waits_for = load.waits_for.borrow().clone();
        Err(Unfinished::UnderWay(waits_for.unwrap_or_else(|| format!("{done} of {all} MB"))))
    }

    async fn load(
        &self,
        row: &[u8],
        partition: &PartitionRow,
        source: &Source,
        load: &Load,
    ) -> Result<(), Unloaded> {
        let mut wanted = Wanted::of(source, &partition.lower, partition.upper.as_deref());
        let (mut failing_since_ns, mut corrupt) = (None, None);
        let retry = self.shard.health().retry(Job::Archive, None);
        loop {
            let Err(error) = self.load_once(row, &wanted, load).await else { return Ok(()) };
            let now_ns = self.runtime.now_ns();
            if now_ns - load.ordered_ns.get() > ORDERED_WITHIN.as_nanos() as u64 {
                return Err(Unloaded::Unwanted);
            }
            let timeout = error.retried_for(source, self.runtime.wall_ns());
            // Hours of progress or of an outage do not count.
            let has_progressed = load.bytes_done.take() > 0 && !matches!(error, Unloaded::Archive(_));
            if has_progressed || timeout == Duration::MAX {
                failing_since_ns = None;
            }
            if timeout != Duration::MAX
                && Duration::from_nanos(now_ns - *failing_since_ns.get_or_insert(now_ns)) >= timeout
            {
                return Err(match error {
                    Unloaded::Broken(error) | Unloaded::Archive(error) => cause(error, corrupt).into(),
                    error => error,
                });
            }
            retry.failed(format_args!("restoring a partition: {error}"));
            load.waits_for.replace(Some(error.to_string()));
            if let Unloaded::Archive(error @ RebuildError::Spoilt { name, .. }) = &error {
                wanted.without.insert(name.clone());
                corrupt = Some(error.clone());
            }
            self.runtime.sleep(LOAD_AGAIN_AFTER).await;
        }
    }

    async fn load_once(&self, row: &[u8], wanted: &Wanted, load: &Load) -> Result<(), Unloaded> {
        let plan = match self.courier.plan(wanted.clone()).await {
            // Without an object that was found spoilt it may only seem so.
            Err(RebuildError::Lacking(lacking @ Lacking::Earlier { from: Some(_), .. }))
                if wanted.without.is_empty() =>
            {
                return Err(Unloaded::Early(lacking));
            }
            Err(error @ RebuildError::Lacking(_)) => return Err(Unloaded::Broken(error)),
            plan => plan?,
        };
        load.bytes.set(plan.leg_bytes + self.base_bytes(&plan).await?);
        load.bytes_done.set(0);
        load.waits_for.take();
        let mut wanted = wanted.clone();
        if wanted.until == Until::End {
            // The archive may grow meanwhile.
            wanted.until = Until::Slot(plan.end.slot);
        }
        let mut items = Some(self.courier.rebuild(wanted).items());
        let (fault, is_faulty) = (RefCell::new(None), Notify::new());
        let next = async || {
            while let Some(reading) = items.as_mut() {
                if let Some(Item { key, image }) = reading.next().await {
                    load.bytes_done.set(load.bytes_done.get() + (key.len() + image.len()) as u64);
                    if takes(&key) {
                        let item: KeyAndImage = (Rc::from(key), Rc::from(image));
                        return Some(item);
                    }
                } else if let Some(reading) = items.take()
                    && let Err(error) = ended(reading.end().await, &plan)
                {
                    // Only then it is known that there are no more items. Otherwise this must never say so.
                    fault.replace(Some(error));
                    is_faulty.notify_one();
                    pending::<()>().await;
                }
            }
            None
        };
        let founding = self.shard.begin_with_content(row, plan.end, plan.time, next);
        match unless(is_faulty.notified(), founding).await {
            Some(founded) => Ok(founded?),
            None => Err(fault.take().expect("it was put there before").into()),
        }
    }

    async fn base_bytes(&self, plan: &Plan) -> Result<u64, RebuildError> {
        let Some((folder, name)) = plan.base else { return Ok(0) };
        let manifest = self.courier.get(name.in_folder(folder)).await?;
        // Whoever rebuilds the content will say what is wrong with it.
        Ok(Base::open(&name, folder, &manifest).map_or(0, |base| base.bytes))
    }
}

/// Whether a rebuild gave what the plan said.
fn ended(rebuilt: Result<Rebuilt, RebuildError>, plan: &Plan) -> Result<(), RebuildError> {
    let Rebuilt { at, time, .. } = rebuilt?;
    if at.slot <= plan.end.slot && time <= plan.time {
        return Ok(());
    }
    Err(ObjectError::Away("the archive was modified concurrently".to_owned()).into())
}
