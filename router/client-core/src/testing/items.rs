//! The in-memory cluster's handlers for handshakes and item requests.
//!
//! It stores items in version 1, which tests inspect. Gets and ranges return compact items, so that clients meet both.

use super::data::{CLUSTER, Data, Partition, WriteResult};
use super::nodes::IncomingRequest;
use crate::limits::RANGE_BYTES_MAX;
use bytes::Bytes;
use evenkeel_caller::{Change, lock};
use evenkeel_expression::{ConditionView, UpdateView};
use evenkeel_model::catalogue::SettingsChange;
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::item::{ReturnContent, outline, stored_item_bytes};
use evenkeel_model::{Generation, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot};
use evenkeel_wire::message::{
    ArchivedAttempt, ArchivedRange, ArchivedWriteOptions, CatchUp, ConditionFailed, Delete, DeleteTable,
    EncryptionState, Get, GetResponse, Hello, LookupResponse, LookupResult, Members, NodeAddress, Page,
    PartitionCounts, PartitionLocation, PartitionStatistics, Put, Range, Redirect, Row, Update, UpdateTable,
    UpdateTableWith, Welcome, Written,
};
use evenkeel_wire::table_command::TableCommand;
use evenkeel_wire::{Cause, Kind, Refusal, decode};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

/// A response frame or a rejection.
pub(super) type Answer = Result<Bytes, Refusal>;

/// A partition as a request names it.
type PartitionRef = (PartitionId, Generation);

/// The rejection of an invalid request.
pub(super) fn invalid(error: impl Display) -> Refusal {
    Refusal::new(Cause::Invalid, error.to_string())
}

impl IncomingRequest {
    /// Executes the request and returns the response frame. Pings get none.
    pub async fn carried_out(&self) -> Option<Bytes> {
        let unchanged = SettingsChange::default();
        let frame = self.frame();
        let answer = match self.kind() {
            Some(Kind::Ping) => return None,
            Some(Kind::Hello) => self.hello(),
            Some(Kind::Get) => self.get(),
            Some(Kind::Put) => self.put(),
            Some(Kind::Delete) => self.delete(),
            Some(Kind::Update) => self.update(),
            Some(Kind::WriteBatch) => Ok(self.write_batch().await),
            Some(Kind::Range) => self.range(),
            Some(Kind::PartitionStatistics) => self.statistics(),
            Some(Kind::LookUps) => self.look_up(),
            Some(Kind::AskLed) => self.led(),
            Some(Kind::CompareMaps) => self.compare_maps().await,
            Some(Kind::AskMetadata) => self.metadata_state(),
            Some(Kind::UpdateTable) => decode::<UpdateTable>(frame)
                .map_err(invalid)
                .and_then(|change| self.update_table(change, unchanged)),
            Some(Kind::UpdateTableWith) => decode::<UpdateTableWith>(frame)
                .map_err(invalid)
                .and_then(|request| self.update_table(&request.change, (&request.settings).into())),
            Some(Kind::DeleteTable) => {
                DeleteTable::read(frame).map_err(invalid).and_then(|(name, _)| self.delete_table(name))
            }
            Some(Kind::WithIndexSettings | Kind::UpdateFullTable)
                if let Ok(Some(command)) = TableCommand::decode(frame)
                    && command.is_import() =>
            {
                self.import(&command)
            }
            Some(Kind::CreateFullTable) => self.create_full_table(),
            Some(Kind::UpdateFullTable) => self.update_full_table(),
            Some(Kind::MakeLedger) => self.create_ledger(),
            Some(Kind::RangeOfIndex) => self.range_of_index(),
            Some(Kind::SearchVectors) => self.search_vectors(),
            Some(Kind::WeighCollection) => self.weigh_collection(),
            Some(Kind::ListStreamShards) => self.list_stream_shards(),
            Some(Kind::AskFeed) => self.feed_state(),
            Some(Kind::AskCatchUp) => Ok(self.reply(&CatchUp::default())),
            Some(Kind::AskEncryption) => Ok(self.reply(&EncryptionState::default())),
            Some(Kind::ReadChanges) => self.read_changes(),
            Some(Kind::SeekStream) => self.seek_stream(),
            Some(Kind::Prepare) => self.prepare(),
            Some(Kind::Finish) => self.finish(),
            Some(Kind::GetTogether) => self.get_together(),
            Some(kind) => {
                let message = format!("the in-memory cluster does not support {kind:?}");
                Err(Refusal::new(Cause::UnknownRequest, message))
            }
            None => Err(Refusal::new(Cause::UnknownRequest, "unknown request kind")),
        };
        Some(answer.unwrap_or_else(|refusal| self.reply(&refusal)))
    }

    fn hello(&self) -> Answer {
        let hello = decode::<Hello>(self.frame()).map_err(invalid)?;
        if hello.cluster.as_ref().is_some_and(|wanted| u128::from(wanted.0) != CLUSTER.0) {
            let message = format!("cluster id mismatch: this is the in-memory cluster {CLUSTER}");
            return Err(Refusal::new(Cause::OtherCluster, message));
        }
        let (version, nodes) = {
            let data = lock(&self.state().data);
            (data.version, data.nodes.clone())
        };
        Ok(self.reply(&Welcome {
            cluster: CLUSTER,
            version,
            place: ShardAddr { node: self.node(), shard: ShardId(0) },
            incarnation: 1,
            nodes,
            catalogue: vec![ShardAddr { node: NodeId(1), shard: ShardId(0) }],
        }))
    }

    /// Runs an action on a partition if this node is its leader or, where allowed, any replica. Otherwise redirects to
    /// the leader.
    ///
    /// # Errors
    /// If the partition does not exist or the action rejects the request.
    pub fn on_partition(
        &self,
        (id, generation): PartitionRef,
        must_lead: bool,
        use_it: impl FnOnce(&mut Partition) -> Answer,
    ) -> Answer {
        let mut data = lock(&self.state().data);
        data.follow(id);
        let Data { partitions, nodes: known, .. } = &mut *data;
        let found = partitions.get_mut(&id).filter(|partition| partition.row.generation == generation);
        let moved = || Refusal::new(Cause::WrongPartition, format!("partition {id} is not here"));
        let partition = found.ok_or_else(moved)?;
        let mut nodes = partition.row.replicas.iter().map(|descriptor| descriptor.place.node);
        let is_here =
            if must_lead { nodes.next() == Some(self.node()) } else { nodes.any(|node| node == self.node()) };
        if is_here {
            use_it(partition)
        } else if id == PartitionId::CATALOGUE {
            Ok(self.redirect(partition.row.replicas[0]))
        } else {
            Ok(self.name_owner(partition.location(), known))
        }
    }

    fn name_owner(&self, route: PartitionLocation, known: &[NodeAddress]) -> Bytes {
        let is_there = |node: &&NodeAddress| route.copies.iter().any(|place| place.node == node.id);
        let nodes = known.iter().filter(is_there).map(Cow::Borrowed).collect();
        let answers = vec![LookupResult { table: None, route: Some(route) }];
        self.reply(&LookupResponse { tables: Vec::new(), nodes, answers })
    }

    fn redirect(&self, leader: ReplicaDescriptor) -> Bytes {
        let member = leader.member.0;
        let members = Members { version: 0, id_max: member, descriptors: vec![leader] };
        self.reply(&Redirect { leader: Some(member), members })
    }

    /// The format in which a partition's items are read.
    fn read_format((partition, _): PartitionRef) -> Format {
        if partition == PartitionId::CATALOGUE { Format::Archive } else { Format::Compact }
    }

    fn get(&self) -> Answer {
        let get = decode::<Get>(self.frame()).map_err(invalid)?;
        let named = ((&get.partition).into(), (&get.generation).into());
        let format = Self::read_format(named);
        self.on_partition(named, get.consistent, |partition| {
            let item = partition.items.get(&*get.key).map(|item| format.convert(item));
            Ok(self.reply(&GetResponse { item: item.as_deref() }))
        })
    }

    fn put(&self) -> Answer {
        let put = decode::<Put>(self.frame()).map_err(invalid)?;
        let named = ((&put.partition).into(), (&put.generation).into());
        self.write(named, &put.key, &put.options, Change::Put(&put.item))
    }

    fn delete(&self) -> Answer {
        let delete = decode::<Delete>(self.frame()).map_err(invalid)?;
        let named = ((&delete.partition).into(), (&delete.generation).into());
        self.write(named, &delete.key, &delete.options, Change::Delete)
    }

    fn update(&self) -> Answer {
        let update = decode::<Update>(self.frame()).map_err(invalid)?;
        let named = ((&update.partition).into(), (&update.generation).into());
        let change = Change::Update { program: &update.program, key_item: &update.key_item };
        self.write(named, &update.key, &update.options, change)
    }

    fn write(
        &self,
        named: PartitionRef,
        key: &[u8],
        options: &ArchivedWriteOptions<'_>,
        change: Change<'_>,
    ) -> Answer {
        let condition = options.condition.as_ref().map(|condition| ConditionView::check(condition));
        let condition = condition.transpose().map_err(invalid)?;
        let token = match &options.attempt {
            ArchivedAttempt::Unnamed => None,
            ArchivedAttempt::First(token) | ArchivedAttempt::Again(token) => Some(token),
        };
        self.on_partition(named, true, |partition| {
            if let Some(done) = token.and_then(|token| partition.done(token)) {
                return Ok(self.written(done));
            }
            if partition.is_locked(key) {
                let message = "a transaction is in progress for the item";
                return Err(Refusal::new(Cause::TransactionConflict, message));
            }
            let before = partition.items.get(key);
            let view = before.map(|item| Item::read(item)).transpose().map_err(invalid)?;
            if condition.is_some_and(|condition| !condition.matches(view.as_ref())) {
                let old = returned(before.map(Vec::as_slice), options.return_old_on_failure.into(), true);
                return Ok(self.reply(&ConditionFailed { old: old.as_deref() }));
            }
            let after = changed(change, view.as_ref())?;
            partition.check_indexes(after.as_deref())?;
            let before = partition.store(key, after.clone());
            let done = |reports_sizes| WriteResult {
                old: returned(before.as_deref(), options.return_old.into(), reports_sizes),
                new: returned(after.as_deref(), options.return_new.into(), reports_sizes),
            };
            if let Some(token) = token {
                // As on real nodes, a deduplicated retry returns no sizes.
                partition.keep(token, done(false));
            }
            Ok(self.written(&done(true)))
        })
    }

    fn written(&self, WriteResult { old, new }: &WriteResult) -> Bytes {
        self.reply(&Written { slot: Slot(1), old: old.as_deref(), new: new.as_deref() })
    }

    fn range(&self) -> Answer {
        let range = decode::<Range>(self.frame()).map_err(invalid)?;
        let named = ((&range.partition).into(), (&range.generation).into());
        let format = Self::read_format(named);
        self.on_partition(named, range.consistent, |partition| self.page(range, &partition.items, format))
    }

    /// The requested page of these rows.
    pub(super) fn page(
        &self,
        range: &ArchivedRange<'_>,
        rows: &BTreeMap<Vec<u8>, Vec<u8>>,
        format: Format,
    ) -> Answer {
        let filter = range.filter.as_ref().map(|filter| ConditionView::check(filter));
        let filter = filter.transpose().map_err(invalid)?;
        let applied = Slot(*self.state().applied.borrow());
        let is_wanted =
            |key: &[u8]| *range.lower <= *key && range.upper.as_ref().is_none_or(|upper| *key < **upper);
        let mut all: Vec<_> = rows.iter().filter(|(key, _)| is_wanted(key)).collect();
        if range.reverse {
            all.reverse();
        }
        let items_max = u32::from(range.items_max) as usize;
        let bytes_max = u64::from(u32::from(range.bytes_max).min(RANGE_BYTES_MAX));
        let mut scanned = 0;
        let mut scanned_bytes = 0;
        let mut rows = Vec::new();
        for (key, item) in &all {
            if scanned == items_max || scanned_bytes >= bytes_max {
                break;
            }
            scanned += 1;
            scanned_bytes += stored_item_bytes(item);
            let view = Item::read(item).map_err(invalid)?;
            if filter.is_none_or(|filter| filter.matches(Some(&view))) {
                rows.push((key, format.convert(item)));
            }
        }
        Ok(self.reply(&Page {
            applied,
            more: scanned < all.len(),
            scanned: scanned as u32,
            scanned_bytes,
            last: all[..scanned].last().map(|(key, _)| key.as_slice()),
            rows: rows.iter().map(|(key, item)| Row { key, item }).collect(),
        }))
    }

    fn statistics(&self) -> Answer {
        let request = decode::<PartitionStatistics>(self.frame()).map_err(invalid)?;
        let named = ((&request.partition).into(), (&request.generation).into());
        self.on_partition(named, true, |partition| {
            let bytes = partition.items.values().map(|item| stored_item_bytes(item)).sum();
            Ok(self.reply(&PartitionCounts { items: partition.items.len() as u64, bytes }))
        })
    }
}

/// The item that a write leaves, if any.
pub(super) fn changed(change: Change<'_>, before: Option<&Item<'_>>) -> Result<Option<Vec<u8>>, Refusal> {
    match change {
        Change::Delete => Ok(None),
        Change::Put(item) => {
            Item::check(item).map(|_| Some(Format::Archive.convert(item).into_owned())).map_err(invalid)
        }
        Change::Update { program, key_item } => {
            let program = UpdateView::check(program);
            let key = Item::check(key_item);
            let made = program.map_err(invalid)?.updated(before, &key.map_err(invalid)?);
            Ok(made.map_err(invalid)?.map(|item| Format::Archive.convert_owned(item)))
        }
    }
}

/// The part of an item returned by a write. If none is requested, the response may carry its size, 0 for a missing
/// item.
fn returned(item: Option<&[u8]>, wanted: ReturnContent, reports_sizes: bool) -> Option<Vec<u8>> {
    let size = || outline(item.map_or(0, stored_item_bytes) as u32).to_vec();
    match wanted {
        ReturnContent::Nothing => reports_sizes.then(size),
        ReturnContent::Item => item.map(<[u8]>::to_vec),
        ReturnContent::Size => item.is_some().then(size),
    }
}
