//! A cluster's catalogue, rebuilt from its archive.

use super::location::Archive;
use crate::error::{CommandError, failure};
use evenkeel_archive::names::Folder;
use evenkeel_archive::{Item, RebuildLimit, RebuildRequest};
use evenkeel_model::catalogue::{
    PartitionRow, RecoveryRow, RowError, SecurityRow, TableRow, UserRow, partitions_prefix,
    recoveries_prefix, security_prefix, tables_prefix, users_prefix,
};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Attributes, ItemView, PartitionId, TableId, Timestamp};

#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    pub tables: Vec<TableRow>,
    pub partitions: Vec<PartitionRow>,
    pub users: Vec<UserRow>,
    pub security: Vec<SecurityRow>,
    /// Tables with point-in-time recovery.
    pub recoveries: Vec<RecoveryRow>,
    /// When its last row was written.
    pub time: Timestamp,
}

impl Catalogue {
    /// Rebuilds the catalogue.
    pub async fn read(archive: &Archive, until: RebuildLimit) -> Result<Catalogue, CommandError> {
        let (table, partition) = (TableId::CATALOGUE, PartitionId::CATALOGUE);
        let wanted = RebuildRequest::all(Folder { cluster: archive.timeline.id, table, partition }, until);
        let (mut catalogue, mut fault) = (Catalogue::default(), None);
        let take = |items: Vec<Item>| {
            let added = items.iter().try_for_each(|item| catalogue.add(item));
            fault = fault.take().or(added.err());
        };
        let rebuilt = archive.rebuild(&wanted, take).await?;
        match fault {
            Some(fault) => Err(failure!("the archive cannot be read by this version of Evenkeel: {fault}")),
            None => Ok(Catalogue { time: rebuilt.time, ..catalogue }),
        }
    }

    /// The rows of a table's partitions, in the order of their keys.
    pub fn partitions_of(&self, table: TableId) -> Vec<&PartitionRow> {
        let mut rows: Vec<&PartitionRow> = self.partitions.iter().filter(|row| row.table == table).collect();
        rows.sort_indirect_by(|one, other| one.lower.cmp(&other.lower));
        rows
    }

    pub fn add(&mut self, item: &Item) -> Result<(), RowError> {
        let has = |prefix: Vec<u8>| item.key.starts_with(&prefix);
        if has(tables_prefix()) {
            self.tables.push(row(item, TableRow::from_attributes)?);
        } else if has(partitions_prefix()) {
            self.partitions.push(row(item, PartitionRow::from_attributes)?);
        } else if has(users_prefix()) {
            self.users.push(row(item, UserRow::from_attributes)?);
        } else if has(security_prefix()) {
            self.security.push(row(item, SecurityRow::from_attributes)?);
        } else if has(recoveries_prefix()) {
            self.recoveries.push(row(item, RecoveryRow::from_attributes)?);
        }
        Ok(())
    }
}

fn row<T>(item: &Item, read: impl FnOnce(&Attributes) -> Result<T, RowError>) -> Result<T, RowError> {
    let view = ItemView::parse(&item.image).map_err(|_| RowError { attribute: "pk" })?;
    read(&view.to_attributes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::{Permissions, partition_key, recovery_key, sequence_key, user_key};
    use evenkeel_model::encode_item;

    #[test]
    fn rows_are_identified_by_key_and_partitions_come_in_key_order() {
        let mut catalogue = Catalogue::default();
        let item = |key: Vec<u8>, row: Attributes| Item { key: key.into(), image: encode_item(&row).into() };
        for (id, lower) in [(7, vec![9]), (8, Vec::new())] {
            let (id, table) = (PartitionId(id), TableId(3));
            let row = PartitionRow { id, table, lower, ..PartitionRow::catalogue(Vec::new()) };
            catalogue.add(&item(partition_key(id), row.to_attributes())).unwrap();
        }
        let user = UserRow { name: "ann".to_owned(), keys: Vec::new(), rights: Permissions::All, pass: None };
        catalogue.add(&item(user_key("ann"), user.to_attributes())).unwrap();
        let recovery = RecoveryRow { table: TableId(3), days: 35, since_ms: Some(1) };
        catalogue.add(&item(recovery_key(TableId(3)), recovery.to_attributes())).unwrap();
        catalogue.add(&item(sequence_key(), Attributes::default())).unwrap();
        let ids: Vec<u64> = catalogue.partitions_of(TableId(3)).iter().map(|row| row.id.0).collect();
        assert_eq!((ids, catalogue.partitions_of(TableId(4)).len()), (vec![8, 7], 0));
        assert_eq!((&catalogue.users[..], &catalogue.recoveries[..]), (&[user][..], &[recovery][..]));
        let unreadable = item(user_key("bob"), Attributes::default());
        assert!(catalogue.add(&unreadable).is_err());
    }
}
