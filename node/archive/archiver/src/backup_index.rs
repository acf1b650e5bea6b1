//! What the store's backups are of. Routers create and delete them, so only a listing shows which exist.
//!
//! A manifest never changes, and is read once.

use crate::context::ArchiveContext;
use crate::gaps::{Gap, Span};
use crate::limits::GETS_MAX;
use crate::names::{backups, job_in};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::cold::{CollectByInsert, SortedMap, SortedSet};
use evenkeel_model::{Backup, BackupKind, ClusterId, ItemView, JobId, TableId};
use evenkeel_wire::message::{NewestBackup, SystemBackup, SystemBackups};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// A page of system backups ends with the manifest that brings it to this size.
const PAGE_BYTES: usize = 256 * 1024;
const NS_PER_MS: u64 = 1_000_000;

pub struct BackupIndex<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    summaries: RefCell<SortedMap<JobId, Summary>>,
    /// The gaps of each table with backups.
    gaps: RefCell<SortedMap<TableId, ListedGaps>>,
    /// The time of each table's newest backup in Unix milliseconds, once the store has listed them.
    newest_ms: RefCell<Option<SortedMap<TableId, u64>>>,
}

struct ListedGaps {
    listed_ns: u64,
    spans: Vec<Span>,
}

#[derive(Clone)]
struct Summary {
    timeline: ClusterId,
    table: TableId,
    table_name: String,
    kind: BackupKind,
    time_ms: u64,
    expires_ms: Option<u64>,
}

impl Summary {
    fn of(manifest: &[u8]) -> Option<Summary> {
        let backup = Backup::decode(manifest).ok()?;
        let row = TableRow::from_attributes(&ItemView::parse(&backup.table).ok()?.to_attributes()).ok()?;
        let source = backup.parts.first()?.source;
        Some(Summary {
            timeline: source.cluster,
            table: source.table,
            table_name: row.name,
            kind: backup.kind,
            time_ms: backup.time.0 / NS_PER_MS,
            expires_ms: backup.expires_ms,
        })
    }
}

impl<D: Disk, R: Runtime> BackupIndex<D, R> {
    pub(crate) fn new(context: Rc<ArchiveContext<D, R>>) -> Self {
        Self {
            context,
            summaries: RefCell::default(),
            gaps: RefCell::default(),
            newest_ms: RefCell::default(),
        }
    }

    /// A table's newest backup as of the last refresh.
    pub fn newest(&self, table: TableId) -> NewestBackup {
        match &*self.newest_ms.borrow() {
            Some(newest_ms) => newest_ms.get(&table).map_or(NewestBackup::Absent, |ms| NewestBackup::At(*ms)),
            None => NewestBackup::Unknown,
        }
    }

    /// Forgets the newest backups, which will not be refreshed for a while.
    pub fn expire(&self) {
        self.newest_ms.take();
    }

    /// Finds each table's newest backup that is not in a gap. One of an earlier timeline may have undone writes, and does
    /// not count. Gaps take one listing per table, so those that were listed within `gaps_age_max` are reused.
    ///
    /// # Errors
    /// The store fails.
    pub async fn refresh(&self, gaps_age_max: Duration) -> Result<(), ObjectError> {
        let context = &*self.context;
        let timeline = context.timeline();
        let mut own = self.list(|summary| summary.timeline == timeline).await?;
        let tables: BTreeSet<TableId> = own.values().map(|summary| summary.table).collect_by_insert();
        let now_ns = context.runtime.now_ns();
        self.gaps.borrow_mut().retain(|table, _| tables.contains(table));
        let read_gaps = async |table: TableId| {
            let listed_ns = self.gaps.borrow().get(&table).map(|gaps| gaps.listed_ns);
            if listed_ns.is_none_or(|listed_ns| {
                Duration::from_nanos(now_ns.saturating_sub(listed_ns)) >= gaps_age_max
            }) {
                let spans = context.gaps(timeline, table).await?;
                self.gaps.borrow_mut().insert(table, ListedGaps { listed_ns: now_ns, spans });
            }
            Ok::<(), ObjectError>(())
        };
        at_most(GETS_MAX, tables.into_iter().map(read_gaps)).await.into_iter().collect::<Result<(), _>>()?;
        let gaps = self.gaps.borrow();
        own.retain(|_, summary| {
            gaps.get(&summary.table).is_none_or(|gaps| Gap::at(&gaps.spans, summary.time_ms).is_none())
        });
        let mut newest_ms = SortedMap::new();
        for summary in own.values() {
            let time_ms = newest_ms.entry(summary.table).or_default();
            *time_ms = summary.time_ms.max(*time_ms);
        }
        self.newest_ms.replace(Some(newest_ms));
        Ok(())
    }

    /// A page of the system backups of the tables that had a name.
    ///
    /// # Errors
    /// The store fails.
    pub async fn system_backups(
        &self,
        table: &str,
        after: Option<JobId>,
    ) -> Result<SystemBackups, ObjectError> {
        let found =
            self.list(|summary| summary.kind == BackupKind::System && summary.table_name == table).await?;
        let mut page = SystemBackups::default();
        let mut bytes = 0;
        for (id, summary) in found.into_iter().filter(|(id, _)| Some(*id) > after) {
            let Some(manifest) = self.manifest(id).await? else { continue };
            bytes += manifest.len();
            let gaps = self.context.gaps(summary.timeline, summary.table).await?;
            page.backups.push(SystemBackup { manifest, gaps });
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }

    /// The unexpired backups that match. A call that is cancelled keeps the manifests that it has read.
    async fn list(
        &self,
        matches: impl Fn(&Summary) -> bool,
    ) -> Result<SortedMap<JobId, Summary>, ObjectError> {
        let names = self.context.store_proxy.names(backups(self.context.cluster)).await?;
        let ids: SortedSet<JobId> = names.iter().filter_map(|name| job_in(name)).collect();
        self.summaries.borrow_mut().retain(|id, _| ids.contains(id));
        let now_ms = self.context.shard.wall_ns() / NS_PER_MS;
        let is_wanted =
            |summary: &Summary| summary.expires_ms.is_none_or(|ms| now_ms < ms) && matches(summary);
        let read = async |id: JobId| {
            self.context.runtime.yield_if_due().await;
            Ok::<_, ObjectError>(self.summary(id).await?.filter(is_wanted).map(|summary| (id, summary)))
        };
        at_most(GETS_MAX, ids.into_iter().map(read)).await.into_iter().filter_map(Result::transpose).collect()
    }

    async fn summary(&self, id: JobId) -> Result<Option<Summary>, ObjectError> {
        if let Some(known) = self.summaries.borrow().get(&id) {
            return Ok(Some(known.clone()));
        }
        let Some(manifest) = self.manifest(id).await? else { return Ok(None) };
        // A damaged manifest is read again each time, since an operator may restore it.
        let Some(summary) = Summary::of(&manifest) else { return Ok(None) };
        self.summaries.borrow_mut().insert(id, summary.clone());
        Ok(Some(summary))
    }

    /// A backup's manifest, unless it has just been deleted.
    async fn manifest(&self, id: JobId) -> Result<Option<Vec<u8>>, ObjectError> {
        match self.context.store_proxy.get(format!("{}{id}", backups(self.context.cluster))).await {
            Err(ObjectError::Absent(_)) => Ok(None),
            manifest => Ok(Some(manifest?.to_vec())),
        }
    }
}
