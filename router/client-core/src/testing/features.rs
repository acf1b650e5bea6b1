//! Table features in the in-memory cluster. Indexes store nothing: their rows are derived from the items on each read.

use super::data::{Data, Partition};
use super::items::{Answer, invalid};
use super::nodes::IncomingRequest;
use super::tables::{PARTITIONS, now_ms};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{
    Expiry, GlobalIndex, IndexStatus, LEDGER, Role, Stream, StreamView, TableFeatures, index_table, ledger,
};
use evenkeel_model::changes::{Cause, Change, FeedPosition};
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::index::{IndexFault, local_key, project, projected};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::system_rows::{SystemRange, SystemRow, collection_of};
use evenkeel_model::{ItemView, KeySchema, PartitionId, StoredHeader, TableId, Timestamp, stamp_item};
use evenkeel_wire::message::{
    ArchivedExpiryChange, ArchivedIndexChange, ArchivedStreamChange, AskFeed, Changes, CollectionWeight,
    CreateFullTable, FeedState, ListStreamShards, RangeOfIndex, ReadChanges, Row, SeekStream, ShardState,
    UpdateFullTable, WeighCollection,
};
use evenkeel_wire::{Refusal, decode};
use std::collections::BTreeMap;

impl IncomingRequest {
    pub(super) fn create_full_table(&self) -> Answer {
        let request = decode::<CreateFullTable>(self.frame()).map_err(invalid)?;
        let features = TableFeatures::decode(&request.features).map_err(invalid)?;
        self.create_table(&request.table, (&request.settings).into(), features)
    }

    pub(super) fn update_full_table(&self) -> Answer {
        let request = decode::<UpdateFullTable>(self.frame()).map_err(invalid)?;
        self.update_table(&request.change, (&request.settings).into())?;
        self.change_table(&request.change.name, |data, mut table| {
            match request.index.as_ref() {
                None => {}
                Some(ArchivedIndexChange::Create(index)) => {
                    table.features.global.push(GlobalIndex::decode(index).map_err(invalid)?);
                }
                Some(ArchivedIndexChange::Delete(index)) => {
                    table.features.global.retain(|known| known.name != index.as_str());
                    if let Some(hidden) = data.table(&index_table(&table.name, index)) {
                        data.remove_table(&hidden);
                    }
                }
            }
            match request.expiry.as_ref() {
                None => {}
                Some(ArchivedExpiryChange::Off) => table.features.expiry = None,
                Some(ArchivedExpiryChange::On(attribute)) => {
                    table.features.expiry = Some(Expiry { attribute: attribute.as_str().to_owned() });
                }
            }
            match (request.stream.as_ref(), &mut table.features.stream) {
                (Some(ArchivedStreamChange::Off), Some(stream)) => stream.is_on = false,
                (Some(ArchivedStreamChange::On(view)), stream) => {
                    let view = StreamView::from(view);
                    *stream = Some(Stream { view, since: 0, made_ms: 0, is_on: true });
                }
                _ => {}
            }
            table.version += 1;
            data.init_features(&mut table);
            data.write_table(&table);
            Ok(table)
        })
    }

    pub(super) fn create_ledger(&self) -> Answer {
        let table = self.state().change(|data| match data.table(LEDGER) {
            Some(table) => table,
            None => data.add_hidden_table(LEDGER.to_owned(), ledger::schema(), Role::Ledger),
        });
        self.table_reply(&table)
    }

    pub(super) fn range_of_index(&self) -> Answer {
        let request = decode::<RangeOfIndex>(self.frame()).map_err(invalid)?;
        let named = ((&request.range.partition).into(), (&request.range.generation).into());
        self.on_partition(named, request.range.consistent, |partition| {
            self.page(
                &request.range,
                &partition.rows_of_index(request.index, request.whole)?,
                Format::Archive,
            )
        })
    }

    pub(super) fn weigh_collection(&self) -> Answer {
        let request = decode::<WeighCollection>(self.frame()).map_err(invalid)?;
        let collection = collection_of(&request.key).ok_or_else(|| invalid("invalid item key"))?;
        let named = ((&request.partition).into(), (&request.generation).into());
        self.on_partition(named, true, |partition| {
            let own = partition.items.iter().filter(|(key, _)| key.starts_with(collection));
            Ok(self.reply(&CollectionWeight { bytes: own.map(|(_, item)| stored_item_bytes(item)).sum() }))
        })
    }

    pub(super) fn feed_state(&self) -> Answer {
        self.describe_feed(decode::<AskFeed>(self.frame()).map_err(invalid)?.into())
    }

    pub(super) fn list_stream_shards(&self) -> Answer {
        let request = decode::<ListStreamShards>(self.frame()).map_err(invalid)?;
        self.describe_feed(AskFeed {
            partition: (&request.partition).into(),
            generation: (&request.generation).into(),
        })
    }

    fn describe_feed(&self, request: AskFeed) -> Answer {
        self.on_partition((request.partition, request.generation), true, |partition| {
            Ok(self.reply(&FeedState {
                feed: request.partition.0,
                lower: partition.row.lower.clone(),
                end: partition.written,
                sent: Vec::new(),
                shards: partition.shards(),
            }))
        })
    }

    pub(super) fn seek_stream(&self) -> Answer {
        let request = decode::<SeekStream>(self.frame()).map_err(invalid)?;
        self.on_partition(((&request.partition).into(), (&request.generation).into()), true, |partition| {
            let found = partition.records.iter().find(|(_, image)| {
                StoredHeader::read(image)
                    .is_ok_and(|header| header.timestamp.0 / 1_000_000 >= u64::from(request.at_ms))
            });
            let next = Some(partition.position_or_end(found));
            Ok(self.reply(&Changes { next, oldest: partition.trimmed, rows: Vec::new() }))
        })
    }

    pub(super) fn read_changes(&self) -> Answer {
        let request = ReadChanges::from(decode::<ReadChanges>(self.frame()).map_err(invalid)?);
        self.on_partition((request.partition, request.generation), true, |partition| {
            let margin = SystemRange::of(&partition.row.lower);
            let mut rest = partition.records.iter().filter(|(turn, image)| {
                *turn >= request.from
                    && request.before.is_none_or(|end| turn.slot < end)
                    && Change::parse(image).is_some_and(|(_, change)| change.stream == request.stream)
            });
            let wanted: Vec<_> = rest.by_ref().take(request.records_max as usize).collect();
            let key = |turn: FeedPosition| margin.key(SystemRow::Change, &turn.to_bytes());
            let keys: Vec<Vec<u8>> = wanted.iter().map(|(turn, _)| key(*turn)).collect();
            let rows = keys.iter().zip(&wanted).map(|(key, (_, image))| Row { key, item: image });
            let next = partition.position_or_end(rest.next()).max(request.from);
            let next = Some(next).filter(|next| request.before.is_none_or(|end| next.slot < end));
            Ok(self.reply(&Changes { next, oldest: partition.trimmed, rows: rows.collect() }))
        })
    }
}

impl Data {
    /// Fills in the feature fields that the control plane would add.
    pub(super) fn init_features(&mut self, table: &mut TableRow) {
        if table.features == TableFeatures::default() {
            return;
        }
        let version = table.version;
        let made_ms = now_ms();
        (table.features.version, table.features.told) = (version, version);
        for (index, id) in table.features.local.iter_mut().zip(1..) {
            index.id = id;
        }
        if let Some(stream) = table.features.stream.as_mut().filter(|stream| stream.since == 0) {
            (stream.since, stream.made_ms) = (version, made_ms);
        }
        for index in &mut table.features.global {
            let name = index_table(&table.name, &index.name);
            if self.table(&name).is_none() {
                let schema = match index.key() {
                    Some(key) => {
                        KeySchema { partition: key.partition[0].clone(), sort: key.sort.first().cloned() }
                    }
                    None => table.schema.clone(),
                };
                (index.status, index.made_ms) = (IndexStatus::Active, made_ms);
                let mut hidden = self.add_hidden_table(name, schema, Role::Index);
                index.table = hidden.id;
                if index.is_vector() {
                    hidden.features.global.push(index.clone());
                    self.write_table(&hidden);
                }
            }
        }
    }

    fn add_hidden_table(&mut self, name: String, schema: KeySchema, role: Role) -> TableRow {
        let table = TableRow {
            created_ms: now_ms(),
            features: TableFeatures { version: 1, told: 1, role, ..TableFeatures::default() },
            ..TableRow::new(self.next_table(), name, schema)
        };
        self.add_table(&table, PARTITIONS);
        table
    }

    /// Rebuilds a global index partition from its base table.
    pub(super) fn follow(&mut self, id: PartitionId) {
        let Some(Partition { row, table: Some(hidden), .. }) = self.partitions.get(&id) else { return };
        let Some((table, index)) =
            hidden.name.split_once(':').filter(|_| hidden.features.role == Role::Index)
        else {
            return;
        };
        let row = row.clone();
        let table = table.to_owned();
        let index = index.to_owned();
        let Some(table) = self.table(&table) else { return };
        let Some(index) = table.features.global.iter().find(|known| known.name == index) else { return };
        let kept = index.held(&table.schema);
        let vector = index.vector();
        let of_table = self.partitions.values().filter(|partition| partition.row.table == table.id);
        let rows = of_table.flat_map(|partition| &partition.items).filter_map(|(key, item)| {
            if let Some(vector) = &vector {
                let item = Item::read(item).ok()?;
                return vector.row_key(key, &item).zip(vector.row(&table.schema, &item));
            }
            let view = ItemView::parse(item).ok()?;
            let values = index.key()?.values(&index.name, &view).ok()??;
            Some((index.key()?.global(&values, key), project(&view, kept.as_ref())))
        });
        let is_here = |key: &Vec<u8>| row.lower <= *key && row.upper.as_ref().is_none_or(|upper| key < upper);
        let rows: BTreeMap<Vec<u8>, Vec<u8>> = rows.filter(|(key, _)| is_here(key)).collect();
        self.partitions.get_mut(&id).expect("it was found above").items = rows;
    }
}

fn key_names(schema: &KeySchema) -> impl Iterator<Item = &str> {
    [&schema.partition].into_iter().chain(&schema.sort).map(|key| key.name.as_str())
}

impl Partition {
    /// The last stream of its table.
    fn last_stream(&self) -> Option<Stream> {
        self.table.as_ref()?.features.stream
    }

    fn position_or_end(&self, record: Option<&(FeedPosition, Vec<u8>)>) -> FeedPosition {
        record.map_or(FeedPosition::first_of(self.written.next()), |(position, _)| *position)
    }

    /// Drops all stream records, as if a day had passed.
    pub fn expire_records(&mut self) {
        if let Some((last, _)) = std::mem::take(&mut self.records).pop() {
            self.trimmed = FeedPosition::first_of(last.slot.next());
        }
    }

    /// The shards of the stream whose records are here.
    pub(super) fn shards(&self) -> Vec<ShardState> {
        let own = self.last_stream().map(|stream| ShardState {
            partition: self.row.id,
            parent: self.row.parent,
            begins: self.begins,
            // A disabled stream ends after its last record.
            ends: (!stream.is_on).then_some(self.written),
            began_ms: stream.made_ms,
        });
        self.ended.iter().copied().chain(own).collect()
    }

    /// Puts or deletes an item and returns the old one.
    pub(super) fn store(&mut self, key: &[u8], item: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let before = match &item {
            Some(item) => self.items.insert(key.to_vec(), item.clone()),
            None => self.items.remove(key),
        };
        self.written.0 += 1;
        if let Some(stream) = self.last_stream().filter(|stream| stream.is_on && before != item) {
            let change = Change {
                cause: Cause::Request,
                stream: stream.since,
                index: TableId::default(),
                key,
                old: before.as_deref(),
                old_is_whole: true,
                new: item.as_deref(),
                new_is_whole: true,
            };
            let timestamp = Timestamp(now_ms() * 1_000_000);
            let mut image = change.encode();
            stamp_item(&mut image, StoredHeader { item_bytes: 0, timestamp, slot: self.written });
            self.records.push((FeedPosition::first_of(self.written), image));
        }
        before
    }

    /// Validates an item's index keys.
    pub(super) fn check_indexes(&self, item: Option<&[u8]>) -> Result<(), Refusal> {
        let Some((table, item)) = self.table.as_ref().zip(item) else { return Ok(()) };
        let view = ItemView::parse(item).map_err(invalid)?;
        let refused =
            |fault: IndexFault| Refusal::new(evenkeel_wire::Cause::InvalidIndexKey, fault.to_string());
        for index in &table.features.local {
            index.sort.value_for(&index.name, &view).map_err(refused)?;
        }
        for (index, key) in table.features.secondary() {
            key.values(&index.name, &view).map_err(refused)?;
        }
        for (_, index) in table.features.vectors() {
            let checked = index.check(&Item::read(item).map_err(invalid)?);
            checked
                .map_err(|fault| Refusal::new(evenkeel_wire::Cause::InvalidIndexKey, fault.to_string()))?;
        }
        Ok(())
    }

    /// The rows of a local index, or the items that they stand for.
    fn rows_of_index(&self, id: u8, whole: bool) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Refusal> {
        let absent = || invalid("the table has no such index");
        let table = self.table.as_ref().ok_or_else(absent)?;
        let index = table.features.local.iter().find(|index| index.id == id).ok_or_else(absent)?;
        let keys = key_names(&table.schema).chain([index.sort.name.as_str()]);
        let kept = projected(&index.projection, keys);
        let mut rows = BTreeMap::new();
        for (key, item) in &self.items {
            let view = ItemView::parse(item).map_err(invalid)?;
            let sort = index.sort.value_for(&index.name, &view).ok().flatten();
            if let Some(row) = sort.and_then(|sort| local_key(id, &sort, key)) {
                rows.insert(row, if whole { item.clone() } else { project(&view, kept.as_ref()) });
            }
        }
        Ok(rows)
    }
}
