//! Plans which objects a restore reads, from their names alone.
//!
//! ```text
//! newest snapshot before the target ──► contiguous logs ──► the target
//!       └ none: the end of the parent partition, or the start of the log
//! ```

mod chain;

use crate::mutants;
use crate::names::{Folder, LogName, SnapshotName, parent_in};
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use chain::Names;
use evenkeel_host::{Mutant, ObjectError, ObjectInfo, Objects};
use evenkeel_model::cold::{IndirectSort, SortedSet};
use evenkeel_model::log::Position;
use evenkeel_model::{Slot, Timestamp};
use std::cmp::Reverse;
use std::pin::Pin;

pub use chain::Junction;

/// The snapshot and logs that lead to a restore target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The initial snapshot; `None` to start at the beginning of the root partition.
    pub base: Option<(Folder, SnapshotName)>,
    /// The logs after it, in order. Parents precede their children.
    pub chain: Vec<(Folder, LogName)>,
    /// Total size of these logs.
    pub log_bytes: u64,
    /// The part of it that concerns this partition, if each split divides the log evenly.
    pub log_share_bytes: u64,
    /// The last entry covered.
    pub end: Position,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// Whether it is based on a snapshot that all replicas agreed with, or on the complete log.
    pub is_verified: bool,
}

/// Finds a plan for the target.
///
/// # Errors
/// What is missing, or why names cannot be listed.
pub async fn plan(store: &impl Objects, wanted: &RebuildRequest) -> Result<Plan, RebuildError> {
    Archive::of(store).plan(wanted, &SortedSet::new()).await
}

/// Whether these objects hold all entries between two slots, both included.
pub fn cover(names: &[LogName], first: Slot, last: Slot) -> bool {
    let mut sorted: Vec<&LogName> = names.iter().collect();
    sorted.sort_indirect_by_key(|name| name.first);
    let mut next = first;
    for name in sorted {
        if name.first > next {
            break;
        }
        next = next.max(name.last.next());
    }
    next > last
}

/// A reader's handle to an archive.
pub struct Archive<'a, O> {
    pub store: &'a O,
    pub mutant_enabled: &'a dyn Fn(Mutant) -> bool,
}

fn never(_: Mutant) -> bool {
    false
}

impl<'a, O: Objects> Archive<'a, O> {
    /// The archive in this store, without mutants.
    pub fn of(store: &'a O) -> Archive<'a, O> {
        Archive { store, mutant_enabled: &never }
    }

    /// Like [`plan()`], but avoids the overlaps in `divergent`, which are known to diverge.
    pub async fn plan(
        &self,
        wanted: &RebuildRequest,
        divergent: &SortedSet<Junction>,
    ) -> Result<Plan, RebuildError> {
        let search = Search { archive: self, wanted, divergent };
        Ok(search.plan_in(wanted.folder, false).await?.0)
    }

    /// The partition's logs that hold the entry after a position.
    pub async fn next_logs(
        &self,
        (folder, at): (Folder, Position),
        wanted: &RebuildRequest,
        divergent: &SortedSet<Junction>,
    ) -> Result<Vec<(Folder, LogName)>, RebuildError> {
        let wanted = &RebuildRequest { until: RebuildLimit::Slot(at.slot.next()), ..wanted.clone() };
        let search = Search { archive: self, wanted, divergent };
        let (path, _) = search.follow(folder, Plan::begin(at), &[], false).await?;
        Ok(path.chain)
    }

    /// Lists all objects in a folder after a name.
    pub async fn list(&self, folder: &str, after: &str) -> Result<Vec<ObjectInfo>, ObjectError> {
        let mut objects = Vec::new();
        let mut after = after.to_owned();
        loop {
            let page = self.store.list(folder, &after).await?;
            match page.objects.last().filter(|_| page.more) {
                Some(last) => after.clone_from(&last.name),
                None => {
                    objects.extend(page.objects);
                    return Ok(objects);
                }
            }
            objects.extend(page.objects);
        }
    }

    /// A partition's snapshots.
    pub async fn bases(&self, folder: Folder) -> Result<Vec<SnapshotName>, ObjectError> {
        let objects = self.list(&folder.bases(), "").await?;
        Ok(objects.iter().filter_map(|object| SnapshotName::parse(&object.name)).collect())
    }
}

impl Plan {
    /// Whether it reads an object that is not encrypted.
    pub fn reads_plaintext(&self) -> bool {
        self.base.is_some_and(|(_, base)| base.key.is_none())
            || self.chain.iter().any(|(_, log)| log.key.is_none())
    }

    /// A plan that starts empty at a position.
    fn begin(at: Position) -> Plan {
        Plan {
            base: None,
            chain: Vec::new(),
            log_bytes: 0,
            log_share_bytes: 0,
            end: at,
            time: Timestamp(0),
            is_verified: true,
        }
    }

    fn from_base(folder: Folder, base: SnapshotName) -> Plan {
        let begin = Plan::begin(Position { slot: base.slot, checksum: base.checksum });
        Plan { base: Some((folder, base)), time: base.time, is_verified: base.is_verified, ..begin }
    }
}

/// A plan and whether it reaches the target. If not, the partition was split earlier and the plan ends at the split.
type SearchResult = (Plan, bool);

/// The state of one plan search.
struct Search<'a, O> {
    archive: &'a Archive<'a, O>,
    wanted: &'a RebuildRequest,
    divergent: &'a SortedSet<Junction>,
}

impl<O: Objects> Search<'_, O> {
    /// Plans within one partition. For an ancestor of the target (`whole`), reaching its end suffices.
    fn plan_in(
        &self,
        folder: Folder,
        whole: bool,
    ) -> Pin<Box<dyn Future<Output = Result<SearchResult, RebuildError>> + '_>> {
        Box::pin(async move {
            let bases = self.archive.bases(folder).await?;
            let mut hole = None;
            for base in self.usable(folder, &bases) {
                match self.follow(folder, Plan::from_base(folder, base), &bases, whole).await {
                    // Logs after an earlier snapshot may hold the missing entries.
                    Err(RebuildError::Missing(missing @ MissingData::Entries { .. })) => {
                        hole = hole.or(Some(missing));
                    }
                    led_here => return led_here,
                }
            }
            match (self.plan_from_logs(folder, &bases, whole).await, hole) {
                (Err(RebuildError::Missing(_)), Some(hole)) => Err(hole.into()),
                (led_here, _) => led_here,
            }
        })
    }

    /// The usable snapshots, best first.
    fn usable(&self, folder: Folder, bases: &[SnapshotName]) -> Vec<SnapshotName> {
        let is_early = |base: &SnapshotName| match self.wanted.until {
            RebuildLimit::End => true,
            RebuildLimit::Slot(slot) => {
                base.slot <= slot && self.wanted.range_limits.iter().all(|(_, limit)| base.slot <= *limit)
            }
            RebuildLimit::Time(time) => base.time <= time,
        };
        let is_whole = |base: &SnapshotName| !self.wanted.without.contains(&base.in_folder(folder));
        let mut usable: Vec<SnapshotName> =
            bases.iter().copied().filter(|base| is_early(base) && is_whole(base)).collect();
        usable.sort_indirect_by_key(|base| Reverse((base.slot, base.is_verified, base.key)));
        usable
    }

    async fn plan_from_logs(
        &self,
        folder: Folder,
        bases: &[SnapshotName],
        whole: bool,
    ) -> Result<SearchResult, RebuildError> {
        let begin = match self.parent(folder).await? {
            None => Plan::begin(Position::default()),
            Some(_) if (self.archive.mutant_enabled)(mutants::PARENT_FORGOTTEN) => {
                self.first_log(folder).await?
            }
            Some(parent) => match self.plan_in(parent, true).await {
                Ok((path, false)) => path,
                Err(RebuildError::Missing(MissingData::Earlier { .. })) if !bases.is_empty() => {
                    return Err(begins_later(folder, bases).into());
                }
                led_here => return led_here,
            },
        };
        self.follow(folder, begin, bases, whole).await
    }

    /// The parent partition.
    async fn parent(&self, folder: Folder) -> Result<Option<Folder>, ObjectError> {
        let listed = self.archive.store.list(&folder.parents(), "").await?;
        let parents = listed.objects.iter().filter_map(|object| parent_in(&object.name));
        // Ids increase, so corruption cannot make the search loop.
        let parent = parents.filter(|parent| *parent < folder.partition).max();
        Ok(parent.map(|partition| Folder { partition, ..folder }))
    }

    /// A plan that starts empty, before the first existing log.
    async fn first_log(&self, folder: Folder) -> Result<Plan, ObjectError> {
        let listed = self.archive.store.list(&folder.logs(), "").await?;
        let logs = listed.objects.iter().filter_map(|object| LogName::parse(&object.name));
        let before = |log: LogName| Position { slot: Slot(log.first.0 - 1), checksum: log.before };
        Ok(Plan::begin(logs.min_by_key(|log| log.first).map(before).unwrap_or_default()))
    }

    /// Extends a plan along a partition's logs.
    async fn follow(
        &self,
        folder: Folder,
        path: Plan,
        bases: &[SnapshotName],
        whole: bool,
    ) -> Result<SearchResult, RebuildError> {
        let until = self.wanted.until;
        let mut names = Names::default();
        // A log that ends where the plan does may still show a split there.
        let mut after = LogName::behind(folder, Slot(path.end.slot.0.saturating_sub(1)));
        loop {
            let page = self.archive.store.list(&folder.logs(), &after).await?;
            for object in &page.objects {
                names.add(object, !self.wanted.without.contains(&object.name));
            }
            let more = page.objects.last().filter(|_| page.more);
            if more.is_none() || until != RebuildLimit::End {
                let chains = names.chains(&path, until, self.divergent);
                if let Some((end, is_there)) = chains.goal(whole) {
                    return Ok((chains.extend_plan(path, folder, end), is_there));
                }
                if more.is_none() {
                    let end = chains.farthest();
                    let partition = folder.partition;
                    return match chains.missing(end, bases) {
                        _ if end.0 == Slot(0) => Err(begins_later(folder, bases).into()),
                        Some((from, to)) => Err(MissingData::Entries { partition, from, to }.into()),
                        None if until == RebuildLimit::End && !whole => {
                            Ok((chains.extend_plan(path, folder, end), true))
                        }
                        None => Err(MissingData::NotYet { partition, upto: end.0 }.into()),
                    };
                }
            }
            if let Some(last) = more {
                after.clone_from(&last.name);
            }
        }
    }
}

fn begins_later(folder: Folder, bases: &[SnapshotName]) -> MissingData {
    MissingData::Earlier { partition: folder.partition, from: bases.iter().map(|base| base.time).min() }
}
