//! `evenkeel restore cluster`: restores a lost cluster's users and tables into a new one.
//!
//! The new cluster restores tables asynchronously, so an interrupted run leaves tables that get their items but not
//! their remaining features. The next run finds them by their source table.

use super::cut::{Cut, as_of, live_tables, read_catalogue, tables_as_of, with_newest_access};
use super::point::{RestorePoint, check_resolved, complete_until, gap_at, source_of};
use super::policies::{restore_cluster_settings, restore_table_policies};
use super::target::{Target, TargetArguments};
use super::users::{UserArguments, restore_user};
use super::{MONITORING_TABLES, NS_PER_MS, NotRestored, definition, kept_features, order, until_active};
use crate::archive::{Archive, Catalogue, LocationArguments, exact_moment, parse_moment, shown_moment};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, Context, failure};
use crate::output::{Output, eprint, print, print_json};
use clap::Args;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{MissingData, RebuildError, RebuildLimit, RebuildRequest, children, plan};
use evenkeel_client_core::{
    Client, Error, ExpiryChange, FeaturesChange, RecoveryChange, StreamChange, TableChange, index_tables,
};
use evenkeel_model::catalogue::{
    PartitionRow, SettingsChange, TableFeatures, TableRow, TableStatus, is_hidden,
};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::{Generation, Part, PartitionId, Source, TableId, Timestamp};
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Args, Clone, Debug)]
pub struct ClusterRestore {
    /// The time, as in 2026-08-01T12:00:00Z. Default: the latest time that is complete for all tables.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    at: Option<Timestamp>,
    /// Only this table, and no users.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Include writes after the latest complete time. Partitions then end at different times, with parts of transactions.
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    users: UserArguments,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    place: LocationArguments,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

/// A table that is not fully restored yet.
struct PendingTable<'a> {
    table: &'a TableRow,
    state: TableState,
}

/// What the new cluster has under the name of a lost table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TableState {
    Absent,
    /// An earlier run created it.
    Begun,
    /// A table without the lost one's items, such as one that an application created at its start.
    Foreign,
}

/// A lost partition and its source; `None` if it was not archived yet.
type LostPartition = (PartitionRow, Option<Source>);

/// Table features to enable once the items are restored.
struct DeferredFeatures {
    features: Option<FeaturesChange>,
    /// The recovery window in days.
    days: Option<u16>,
}

impl DeferredFeatures {
    /// The features that a restored table still lacks, if any.
    async fn of(
        client: &Client,
        catalogue: &Catalogue,
        now: &TableRow,
        then: &TableRow,
    ) -> Result<Option<DeferredFeatures>, Error> {
        let recovery = catalogue.recoveries.iter().find(|row| row.table == then.id);
        if recovery.is_some() && client.admin().recovery(&now.name, None).await?.days.is_some() {
            // Point-in-time recovery is enabled last, so anything still missing was disabled deliberately.
            return Ok(None);
        }
        let (features, days) =
            (missing_features(&now.features, &then.features), recovery.map(|row| row.days));
        Ok((features.is_some() || days.is_some()).then_some(DeferredFeatures { features, days }))
    }

    async fn apply(self, client: &Client, table: &str) -> Result<(), Error> {
        if let Some(change) = self.features {
            let (others, settings) = (TableChange::default(), SettingsChange::default());
            client.update_full_table(table, others, settings, change).await?;
        }
        if self.days.is_some() {
            client.admin().recovery(table, Some(RecoveryChange::On(self.days))).await?;
        }
        Ok(())
    }
}

/// The stream and TTL settings still to restore, if any. They are applied together, so either one shows that both were.
pub fn missing_features(now: &TableFeatures, then: &TableFeatures) -> Option<FeaturesChange> {
    if now.stream.is_some() || now.expiry.is_some() {
        return None;
    }
    let stream = then.stream.filter(|stream| stream.is_on);
    let change = FeaturesChange {
        stream: stream.map(|stream| StreamChange::On(stream.view)),
        expiry: then.expiry.as_ref().map(|expiry| ExpiryChange::On(expiry.attribute.clone())),
        ..FeaturesChange::default()
    };
    (change != FeaturesChange::default()).then_some(change)
}

/// What is restored.
struct Snapshot {
    catalogue: Catalogue,
    /// `None` restores each partition to the end of its archive.
    time: Option<Timestamp>,
    /// `None` if consistency is not checked.
    point: Option<RestorePoint>,
    /// Tables that were deleted after `time`. The restore point says nothing of them.
    deleted: BTreeSet<TableId>,
    /// The tables that were created or deleted after `time`, and what they lack.
    notes: Vec<String>,
}

impl Snapshot {
    fn time_in(&self, partition: PartitionId) -> Option<Timestamp> {
        self.time.map(|at| self.point.as_ref().map_or(at, |point| point.time_in(partition, at)))
    }
}

impl ClusterRestore {
    /// Chooses the time and the catalogue.
    async fn snapshot(&self, archive: &Archive) -> Result<Snapshot, CommandError> {
        let until = as_of(archive, TableId::CATALOGUE, PartitionId::CATALOGUE, self.at).await?;
        let mut catalogue = read_catalogue(archive, until).await?;
        let unchecked = |catalogue, cause: &str| {
            eprint(format_args!(
                "warning: {cause}, so partitions may end at different times, with parts of transactions"
            ));
            Ok(Snapshot {
                catalogue,
                time: self.at,
                point: None,
                deleted: BTreeSet::new(),
                notes: Vec::new(),
            })
        };
        if self.salvage {
            return unchecked(catalogue, "--salvage includes the inconsistent tail of the archive");
        }
        let cut = Cut::find(archive).await.map_err(|error| {
            failure!("cannot determine the latest complete time: {error}; --salvage restores without it")
        })?;
        archive.check_begun(cut.as_ref().map(|cut| cut.point.time))?;
        let Some(Cut { catalogue: newest, point, watermarks }) = cut else {
            return unchecked(catalogue, "the archive has no watermarks");
        };
        if self.at.is_some_and(|at| at > point.time) {
            return Err(failure!(
                "timeline {} is complete for all tables only up to {}; give that time as --at, or give --salvage \
                 to include newer writes, with parts of transactions",
                archive.timeline.id,
                exact_moment(point.time)
            ));
        }
        for table in &point.uncovered {
            eprint(format_args!(
                "warning: table {table} has partitions without a watermark, which may end earlier"
            ));
        }
        if self.at.is_none() && point.newest > point.time {
            eprint(format_args!(
                "table {} is complete up to {}; the logs continue to {}, and any writes in between need --salvage",
                point.limited_by,
                exact_moment(point.time),
                exact_moment(point.newest),
            ));
        }
        let time = self.at.unwrap_or(point.time);
        let mut notes =
            if self.at.is_none() { tables_as_of(archive, &mut catalogue, time).await? } else { Vec::new() };
        let exists: BTreeSet<TableId> = live_tables(&newest).map(|table| table.id).collect_by_insert();
        let (mut deleted, mut gone) = (BTreeSet::new(), BTreeSet::new());
        for table in live_tables(&catalogue).filter(|table| !exists.contains(&table.id)) {
            deleted.insert(table.id);
            let name = &table.name;
            match complete_until(archive, &watermarks, table, catalogue.partitions_of(table.id)).await? {
                Some(until) if until < time => notes.push(format!(
                    "deleted table {name} is archived only up to {}, and lacks any later writes, also those of transactions",
                    exact_moment(until)
                )),
                None if self.at.is_none() => {
                    notes.push(format!("deleted table {name} is not in the archive, and is left out"));
                    gone.insert(table.id);
                }
                _ => {}
            }
        }
        catalogue.tables.retain(|table| !gone.contains(&table.id));
        notes.iter().for_each(|note| eprint(format_args!("warning: {note}")));
        Ok(Snapshot { catalogue, time: Some(time), point: Some(point), deleted, notes })
    }

    /// With `--at`, only tables go back in time. What was retired since stays retired.
    async fn update_access(&self, archive: &Archive, snapshot: &mut Snapshot) -> Result<(), CommandError> {
        if self.at.is_none() {
            return Ok(());
        }
        let notes = match Catalogue::read(archive, RebuildLimit::End).await {
            Err(error) if self.salvage => {
                vec![format!("keys, users and certificates that were retired later come back: {error}")]
            }
            newest => with_newest_access(&mut snapshot.catalogue, newest?),
        };
        if self.table.is_none() {
            notes.iter().for_each(|note| eprint(format_args!("warning: {note}")));
            snapshot.notes.extend(notes);
        }
        Ok(())
    }

    pub(super) async fn run(&self, client: &Client) -> Result<(), CommandError> {
        let archive = self.place.open_other(self.cluster.id()?, self.at).await?;
        let mut snapshot = self.snapshot(&archive).await?;
        self.update_access(&archive, &mut snapshot).await?;
        let (catalogue, at) = (&snapshot.catalogue, snapshot.time.map(exact_moment));
        if let Some(name) = &self.table
            && !catalogue.tables.iter().any(|table| table.name == *name)
        {
            return Err(failure!("the archive has no table {name}"));
        }
        let users = match self.table {
            Some(_) => Vec::new(),
            None => self.users.missing(client, self.cluster.file(), catalogue).await?,
        };
        let target = self.target.open(client, &self.cluster, &archive).await?;
        let mut existing = client.tables().await?;
        existing.retain(|table| table.status != TableStatus::Deleting && !is_hidden(&table.name));
        let existing: SortedMap<String, TableRow> =
            existing.into_iter().map(|table| (table.name.clone(), table)).collect();
        let due = self.tables_due(client, &archive, &snapshot, &existing).await?;
        eprint(format_args!(
            "cluster {}, timeline {}, {}: {} users and {} tables to restore; {} tables already exist",
            archive.cluster,
            archive.timeline.id,
            at.as_deref().unwrap_or("up to the end of its archive"),
            users.len(),
            due.len(),
            existing.len() - due.iter().filter(|due| due.state != TableState::Absent).count(),
        ));
        if self.table.is_none() {
            restore_cluster_settings(client, catalogue).await?;
        }
        // An earlier run may have stopped between a table and its policy.
        for table in
            catalogue.tables.iter().filter(|table| self.table.as_ref().is_none_or(|name| *name == table.name))
        {
            if existing
                .get(&table.name)
                .and_then(|now| now.settings.restored)
                .is_some_and(|from| from.source == table.id)
            {
                restore_table_policies(client, catalogue, table).await?;
            }
        }
        for user in &users {
            restore_user(client, catalogue, user).await?;
        }
        let mut failed = Vec::new();
        for PendingTable { table, state } in &due {
            match self.restore(client, (&archive, &target), &snapshot, table, *state).await {
                Ok(()) => eprint(format_args!("table {} is restored", table.name)),
                Err(error) => {
                    if error.is::<NotRestored>() {
                        eprint(error);
                    } else {
                        eprint(format_args!("table {}: {error}", table.name));
                    }
                    failed.push(&table.name);
                }
            }
        }
        let backups = target.adopt_backups(self.table.as_deref()).await?;
        if backups > 0 {
            eprint(format_args!("{backups} backups are available in the new cluster"));
        }
        let done = due.len() - failed.len();
        match self.cluster.output {
            Output::Table => {
                let point = at.map(|at| format!("restore point: {at}\n")).unwrap_or_default();
                print(&format!("{point}restored {} users and {done} tables\n", users.len()))?;
            }
            Output::Json => {
                let users = users.len();
                print_json(
                    &json!({ "users": users, "tables": done, "failed": failed, "backups": backups, "at": at, "timeline": archive.timeline.id.to_string(), "notes": snapshot.notes }),
                )?;
            }
        }
        if !failed.is_empty() {
            return Err(failure!(
                "{} tables were not fully restored; fix the errors above and run the command again",
                failed.len()
            ));
        }
        Ok(())
    }

    /// The tables to create, and those that an earlier run left unfinished. Indexes are restored with their tables.
    async fn tables_due<'a>(
        &self,
        client: &Client,
        archive: &Archive,
        snapshot: &'a Snapshot,
        existing: &SortedMap<String, TableRow>,
    ) -> Result<Vec<PendingTable<'a>>, CommandError> {
        let is_wanted = |table: &&TableRow| {
            let is_named = self.table.as_ref().is_none_or(|name| *name == table.name);
            is_named && table.status != TableStatus::Deleting && !is_hidden(&table.name)
        };
        let (catalogue, mut due) = (&snapshot.catalogue, Vec::new());
        for table in catalogue.tables.iter().filter(is_wanted) {
            let Some(now) = existing.get(&table.name) else {
                // Other errors recur in the table's own restore, where they stop no other table.
                if matches!(is_unfinished_copy(archive, snapshot, table, self.at).await, Ok(true)) {
                    eprint(format_args!(
                        "warning: table {} is skipped: it was still being restored or imported; repeat that from its source",
                        table.name
                    ));
                } else {
                    due.push(PendingTable { table, state: TableState::Absent });
                }
                continue;
            };
            let lacks_some = DeferredFeatures::of(client, catalogue, now, table).await?.is_some();
            let is_begun = now.settings.restored.is_some_and(|restored| restored.source == table.id);
            if is_begun && (lacks_some || now.status == TableStatus::Creating) {
                due.push(PendingTable { table, state: TableState::Begun });
            } else if !is_begun
                && !MONITORING_TABLES.contains(&table.name.as_str())
                && has_items(archive, snapshot, table).await?
            {
                due.push(PendingTable { table, state: TableState::Foreign });
            } else if lacks_some {
                let name = &table.name;
                eprint(format_args!(
                    "table {name} already exists, but without its stream, TTL or point-in-time recovery settings"
                ));
            }
        }
        Ok(due)
    }

    async fn restore(
        &self,
        client: &Client,
        stores: (&Archive, &Target<'_>),
        snapshot: &Snapshot,
        table: &TableRow,
        state: TableState,
    ) -> Result<(), CommandError> {
        let parts = match state {
            TableState::Absent => self.start(client, stores, snapshot, table).await?,
            TableState::Begun => Vec::new(),
            TableState::Foreign => {
                let reason =
                    "the new cluster has another table of this name, which is unchanged; delete it first";
                return Err(NotRestored { table: table.name.clone(), reason: reason.to_owned() }.into());
            }
        };
        restore_table_policies(client, &snapshot.catalogue, table).await?;
        // Enable features that act on items only after all items are restored.
        let now = until_active(client, &table.name).await?;
        if snapshot.time.is_some() && has_grown(stores.0, &parts, snapshot).await? {
            eprint(format_args!(
                "warning: table {} may include later writes, because its cluster is still running",
                table.name
            ));
        }
        let given = match DeferredFeatures::of(client, &snapshot.catalogue, &now, table).await {
            Ok(Some(rest)) => rest.apply(client, &table.name).await,
            rest => rest.map(drop),
        };
        given.context("its items are restored, but not its stream, TTL or point-in-time recovery")?;
        // Now its stream exists too.
        Ok(restore_table_policies(client, &snapshot.catalogue, table).await?)
    }

    /// Starts restoring a table and returns its sources.
    async fn start(
        &self,
        client: &Client,
        (archive, target): (&Archive, &Target<'_>),
        snapshot: &Snapshot,
        table: &TableRow,
    ) -> Result<Vec<Part>, CommandError> {
        let Snapshot { catalogue, time, point, deleted, .. } = snapshot;
        let failed = |reason: String| CommandError::from(NotRestored { table: table.name.clone(), reason });
        if let Some(at) = time.filter(|at| {
            point.as_ref().is_some_and(|point| *at != point.time || point.unsettled.contains(&table.id))
        }) && let Some(gap) = gap_at(archive, table.id, at).await?
        {
            return Err(failed(format!(
                "the time is in a gap of its archive, which {gap}. A clock error or a long store outage causes this; \
                 `--table {} --salvage` restores its newest writes, possibly with parts of transactions",
                table.name
            )));
        }
        let mut found: Vec<LostPartition> = Vec::new();
        let mut first_snapshot = None;
        for row in catalogue.partitions_of(table.id) {
            for successor in children(&archive.store, archive.timeline.id, row.clone()).await? {
                if point.as_ref().is_some_and(|point| point.vanished.contains(&successor.id)) {
                    return Err(failed(format!(
                        "partition {} is missing from the store; --salvage leaves it empty",
                        successor.id
                    )));
                }
                let source = match source_of(archive, table, &successor, snapshot.time_in(successor.id)).await
                {
                    // The archive of a restored table begins with a snapshot, which idle tables may not have reached.
                    Err(RebuildError::Missing(MissingData::Earlier { from: Some(from), .. }))
                        if self.at.is_none() && table.settings.restored.is_some() =>
                    {
                        first_snapshot = first_snapshot.max(Some(from));
                        source_of(archive, table, &successor, Some(from)).await?
                    }
                    Err(RebuildError::Missing(early @ MissingData::Earlier { from: Some(_), .. })) => {
                        return Err(failed(format!(
                            "{early}; --salvage without --at restores its newest state"
                        )));
                    }
                    source => source?,
                };
                found.push((successor, source));
            }
        }
        if !covers_all_keys(&found) {
            return Err(failed("some of its partitions are missing from the archive".to_owned()));
        }
        if let Some(time) = first_snapshot {
            eprint(format_args!(
                "warning: table {} was first archived after the restore point; it may include writes up to {}, with \
                 parts of transactions",
                table.name,
                exact_moment(time)
            ));
        }
        let (new, all) = (found.iter().filter(|(_, source)| source.is_none()).count(), found.len());
        if new > 0 {
            let created = shown_moment(Timestamp(table.created_ms.saturating_mul(NS_PER_MS)));
            eprint(format_args!(
                "table {} was created at {created}; {new} of its {all} partitions were not archived yet and \
                 are restored empty",
                table.name
            ));
        }
        let is_older =
            |(row, source): &&LostPartition| source.is_some_and(|source| source.partition != row.id);
        let older = found.iter().filter(is_older).count();
        if older > 0 && point.is_none() {
            eprint(format_args!(
                "table {}: {older} of its {all} partitions were not archived after their split and are \
                 restored as of the split",
                table.name
            ));
        }
        let (parts, capacity) = (parts_of(found), index_tables::capacity(table, &catalogue.tables));
        if parts.is_empty() {
            let (request, settings) = definition(table, false);
            let request = super::without_unknown_zone(client, request).await?;
            let mut features = kept_features(table);
            features.stream = features.stream.filter(|stream| stream.is_on);
            client.create_table_with_policy(request, settings, &features, capacity, Vec::new(), None).await?;
        } else {
            let time = time.unwrap_or(catalogue.time);
            // The operator has not chosen the default time, so a note must do.
            if self.at.is_some() && deleted.contains(&table.id) {
                check_resolved(archive, &parts, time).await?;
            }
            target.copy_table(archive.timeline.id, table.id).await?;
            index_tables::restore(client, order(table, false, time, parts.clone()), capacity).await?;
        }
        Ok(parts)
    }
}

/// Whether a restore of the table would load anything. Otherwise it is created like any other, and not marked as restored.
async fn has_items(archive: &Archive, snapshot: &Snapshot, table: &TableRow) -> Result<bool, CommandError> {
    for row in snapshot.catalogue.partitions_of(table.id) {
        for successor in children(&archive.store, archive.timeline.id, row.clone()).await? {
            match source_of(archive, table, &successor, snapshot.time_in(successor.id)).await {
                Ok(None) => {}
                Ok(Some(_)) | Err(RebuildError::Missing(_)) => return Ok(true),
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(false)
}

/// Whether the archive lacks a table's items because the lost cluster was still restoring or importing it, so that it had no writes of its own.
async fn is_unfinished_copy(
    archive: &Archive,
    snapshot: &Snapshot,
    table: &TableRow,
    at: Option<Timestamp>,
) -> Result<bool, CommandError> {
    if table.is_importing() {
        return Ok(true);
    }
    let tables_then = async || -> Result<Vec<TableRow>, CommandError> {
        let until = as_of(archive, TableId::CATALOGUE, PartitionId::CATALOGUE, snapshot.time).await?;
        Ok(Catalogue::read(archive, until).await?.tables)
    };
    if table.settings.import.is_some() {
        return Ok(tables_then().await?.iter().any(|row| row.id == table.id && row.is_importing()));
    }
    if table.settings.restored.is_none() {
        return Ok(false);
    }
    for row in snapshot.catalogue.partitions_of(table.id) {
        if let Err(RebuildError::Missing(MissingData::Earlier { .. })) =
            source_of(archive, table, row, at).await
        {
            let then = tables_then().await?;
            return Ok(then.iter().all(|row| row.id != table.id || row.status == TableStatus::Creating));
        }
    }
    Ok(false)
}

/// Whether a partition that was read to its end has entries after the restore's time by now.
async fn has_grown(archive: &Archive, parts: &[Part], snapshot: &Snapshot) -> Result<bool, RebuildError> {
    for Part { source, .. } in parts.iter().filter(|part| part.source.time == Source::NEWEST) {
        match as_of(archive, source.table, source.partition, snapshot.time_in(source.partition)).await {
            Ok(RebuildLimit::End) | Err(RebuildError::Missing(MissingData::Earlier { .. })) => {}
            until => return until.map(|_| true),
        }
    }
    Ok(false)
}

/// Whether an unarchived partition was created empty just before the cluster was lost.
pub(crate) async fn is_new(
    archive: &Archive,
    table: &TableRow,
    row: &PartitionRow,
) -> Result<bool, RebuildError> {
    if row.generation == Generation::WITH_CONTENT {
        return Ok(false);
    }
    // A table older than the archive may be absent just because it has had no writes since.
    let catalogue =
        Folder { cluster: archive.timeline.id, table: TableId::CATALOGUE, partition: PartitionId::CATALOGUE };
    let before = Timestamp(table.created_ms.saturating_sub(1).saturating_mul(NS_PER_MS));
    match plan(&archive.store, &RebuildRequest::all(catalogue, RebuildLimit::Time(before))).await {
        Err(RebuildError::Missing(_)) => Ok(false),
        planned => planned.map(|_| true),
    }
}

/// Whether these sorted partitions cover the key space exactly once.
fn covers_all_keys(found: &[LostPartition]) -> bool {
    let ends = found.iter().map(|(row, _)| row.upper.as_deref());
    let begins = found.iter().skip(1).map(|(row, _)| Some(&row.lower[..])).chain([None]);
    found.first().is_some_and(|(first, _)| first.lower.is_empty()) && ends.eq(begins)
}

/// A table's restore parts; none if it was empty. A partition without a source borrows another's, which has none of its
/// keys.
fn parts_of(found: Vec<LostPartition>) -> Vec<Part> {
    let Some(other) = found.iter().find_map(|(_, source)| *source) else { return Vec::new() };
    let part = |(PartitionRow { lower, upper, .. }, source): LostPartition| {
        let source = source.unwrap_or(other);
        Part { lower, upper, source }
    };
    found.into_iter().map(part).collect()
}

#[cfg(test)]
mod tests;
