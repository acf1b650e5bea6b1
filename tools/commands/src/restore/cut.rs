//! The consistent cut of a lost cluster's archive: one time for all partitions, and the tables that existed then.
//! `restore cluster` and `recover` both plan from it.
//!
//! Users and settings come from the newest catalogue, so that no revoked key returns. Its list of tables would not match
//! older items: a table may have been copied and deleted since.

use super::NS_PER_MS;
use super::point::RestorePoint;
use crate::archive::{Archive, Catalogue, exact_moment};
use crate::error::CommandError;
use evenkeel_archive::names::{Folder, parent_in};
use evenkeel_archive::{MissingData, RebuildError, RebuildLimit, RebuildRequest, Watermarks, plan};
use evenkeel_host::Objects;
use evenkeel_model::catalogue::features::index_table;
use evenkeel_model::catalogue::{
    PartitionRow, TableRow, TableStatus, is_hidden, split_table_security_name, table_security_name,
};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{PartitionId, TableId, Timestamp};
use std::collections::BTreeSet;

/// The latest time that an archive holds completely.
pub struct Cut {
    /// The newest catalogue.
    pub catalogue: Catalogue,
    pub point: RestorePoint,
    pub watermarks: Watermarks,
}

impl Cut {
    /// Finds it, unless the archive has no watermarks.
    pub async fn find(archive: &Archive) -> Result<Option<Cut>, CommandError> {
        let Some(watermarks) = Watermarks::read(&archive.store, archive.timeline.id).await? else {
            return Ok(None);
        };
        let catalogue = read_catalogue(archive, RebuildLimit::End).await?;
        let point = RestorePoint::find(archive, &catalogue, &watermarks).await?;
        Ok(Some(Cut { catalogue, point, watermarks }))
    }
}

/// The users' tables, except those that are being deleted.
pub(super) fn live_tables(catalogue: &Catalogue) -> impl Iterator<Item = &TableRow> {
    catalogue.tables.iter().filter(|table| table.status != TableStatus::Deleting && !is_hidden(&table.name))
}

/// Puts the tables that were deleted after `time` back into a newer catalogue. Returns a line for each table that was
/// created or deleted since.
pub async fn tables_as_of(
    archive: &Archive,
    newer: &mut Catalogue,
    time: Timestamp,
) -> Result<Vec<String>, CommandError> {
    match as_of(archive, TableId::CATALOGUE, PartitionId::CATALOGUE, Some(time)).await {
        Ok(RebuildLimit::End) => Ok(Vec::new()),
        Err(RebuildError::Missing(_)) => Ok(vec![format!(
            "the archive has no catalogue of {}, so any table that was deleted later is left out",
            exact_moment(time)
        )]),
        until => Ok(merge(newer, &read_catalogue(archive, until?).await?)),
    }
}

fn merge(newer: &mut Catalogue, then: &Catalogue) -> Vec<String> {
    let active =
        || live_tables(then).filter(|table| table.status == TableStatus::Active && !table.is_importing());
    let existed: BTreeSet<TableId> = active().map(|table| table.id).collect_by_insert();
    let exists: BTreeSet<TableId> = live_tables(newer).map(|table| table.id).collect_by_insert();
    let mut notes = Vec::new();
    for TableRow { id, name, .. } in active().filter(|table| !exists.contains(&table.id)) {
        notes.push(if live_tables(newer).any(|table| table.name == *name) {
            format!("table {name} was deleted and created again after the restore point; the later one is left out")
        } else {
            format!("table {name} was deleted after the restore point, and so comes back")
        });
        let is_part = |table: &TableRow| table.id == *id || table.name.starts_with(&index_table(name, ""));
        let prefix = table_security_name(*id, "");
        replace_rows(&mut newer.tables, &then.tables, is_part);
        replace_rows(&mut newer.partitions, &then.partitions, |row| row.table == *id);
        replace_rows(&mut newer.recoveries, &then.recoveries, |row| row.table == *id);
        replace_rows(&mut newer.security, &then.security, |row| row.name.starts_with(&prefix));
    }
    let created = live_tables(newer).filter(|table| !existed.contains(&table.id));
    notes.extend(created.map(|table| {
        format!("table {} was created after the restore point, and may lack all its items", table.name)
    }));
    notes
}

/// Gives an older catalogue the newest credentials, permissions and revocations. Returns a line for each user that is
/// left out.
pub(super) fn with_newest_access(then: &mut Catalogue, newest: Catalogue) -> Vec<String> {
    let names = |catalogue: &Catalogue| {
        catalogue.users.iter().map(|user| user.name.clone()).collect_by_insert::<BTreeSet<_>>()
    };
    let (existed, exists) = (names(then), names(&newest));
    let tables: BTreeSet<TableId> = live_tables(&newest).map(|table| table.id).collect_by_insert();
    replace_rows(&mut then.security, &newest.security, |row| {
        split_table_security_name(&row.name)
            .is_none_or(|(table, part)| part.ends_with("policy") && tables.contains(&table))
    });
    then.users = newest.users.into_iter().filter(|user| existed.contains(&user.name)).collect();
    let note = |name| {
        let verb = if exists.contains(name) { "created" } else { "deleted" };
        format!("user {name} was {verb} after the restore point, and is left out")
    };
    existed.symmetric_difference(&exists).map(note).collect()
}

/// Replaces the matching rows by those of another catalogue.
fn replace_rows<T: Clone>(rows: &mut Vec<T>, others: &[T], matches: impl Fn(&T) -> bool) {
    rows.retain(|row| !matches(row));
    rows.extend(others.iter().filter(|row| matches(row)).cloned());
}

/// Reads the catalogue. Its archive may be several splits ahead of a table's, and a row names only its direct parent. Such a
/// table gets its partition rows from an earlier catalogue.
pub(super) async fn read_catalogue(
    archive: &Archive,
    until: RebuildLimit,
) -> Result<Catalogue, CommandError> {
    let mut catalogue = Catalogue::read(archive, until).await?;
    for table in catalogue.tables.iter().filter(|table| !is_hidden(&table.name)) {
        let mut back_ns = 250 * NS_PER_MS;
        while back_ns < catalogue.time.0
            && has_unarchived_parent(archive, catalogue.partitions_of(table.id)).await?
        {
            let mut rows =
                match Catalogue::read(archive, RebuildLimit::Time(Timestamp(catalogue.time.0 - back_ns)))
                    .await
                {
                    Err(error) if matches!(error.downcast_ref(), Some(RebuildError::Missing(_))) => break,
                    earlier => earlier?.partitions,
                };
            rows.retain(|row| row.table == table.id);
            if rows.is_empty() {
                break;
            }
            catalogue.partitions.retain(|row| row.table != table.id);
            catalogue.partitions.extend(rows);
            back_ns += back_ns / 2;
        }
    }
    Ok(catalogue)
}

/// Whether the archive has nothing of some partition, nor of its parent.
async fn has_unarchived_parent(archive: &Archive, rows: Vec<&PartitionRow>) -> Result<bool, RebuildError> {
    for row in rows {
        if let Some(parent) = row.parent
            && has_nothing(archive, row.table, row.id).await?
            && has_nothing(archive, row.table, parent).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The point to which a lost partition is rebuilt for a time: its end, if no entry is later.
pub(super) async fn as_of(
    archive: &Archive,
    table: TableId,
    partition: PartitionId,
    at: Option<Timestamp>,
) -> Result<RebuildLimit, RebuildError> {
    let folder = Folder { cluster: archive.timeline.id, table, partition };
    if let Some(time) = at {
        let until = RebuildLimit::Time(time);
        match plan(&archive.store, &RebuildRequest::all(folder, until)).await {
            Err(RebuildError::Missing(MissingData::NotYet { .. })) => {}
            planned => return planned.map(|_| until),
        }
    }
    plan(&archive.store, &RebuildRequest::all(folder, RebuildLimit::End)).await.map(|_| RebuildLimit::End)
}

/// Whether the archive has at most the partition's parent link.
pub(super) async fn has_nothing(
    archive: &Archive,
    table: TableId,
    partition: PartitionId,
) -> Result<bool, RebuildError> {
    let folder = Folder { cluster: archive.timeline.id, table, partition };
    let listed = archive.store.list(&folder.to_string(), "").await?;
    Ok(listed.objects.iter().all(|object| parent_in(&object.name).is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::{AccessKeyRow, SecurityRow, UserRow};

    fn catalogue(key: &str, users: &[&str], settings: &[&str]) -> Catalogue {
        let key = AccessKeyRow { id: key.to_owned(), sealed_secret: Vec::new(), created_ms: 0 };
        let setting = |name: &&str| SecurityRow { name: name.to_string(), revision: 1, value: Vec::new() };
        let users = users.iter().map(|name| UserRow::new(name, key.clone())).collect();
        Catalogue { users, security: settings.iter().map(setting).collect(), ..Catalogue::default() }
    }

    #[test]
    fn an_earlier_time_revives_no_credentials_but_keeps_a_deleted_tables_policy() {
        let mut then = catalogue("old", &["ann", "bob"], &["table/7/policy", "user/ann/policy/wide"]);
        let notes = with_newest_access(&mut then, catalogue("new", &["ann", "eve"], &["revoked/1"]));
        let expected = catalogue("new", &["ann"], &["table/7/policy", "revoked/1"]);
        assert_eq!((then.users, then.security), (expected.users, expected.security));
        assert!(notes[0].contains("bob was deleted") && notes[1].contains("eve was created"), "{notes:?}");
    }
}
