//! Restores tables from an archive.
//!
//! 1. Each partition gets a row with one initial member, and an `origin` row with its restore source. The CREATING
//!    table row is the commit point, as for every table.
//! 2. Each initial member is sent the restore command until it has loaded its data. If its node is lost, or its core
//!    may have lost the replica, the partition restarts under a new id.
//! 3. The groups grow like any under-replicated group ([`survey`](crate::repair::survey)). A complete group no longer
//!    needs its origin.
//! 4. The table is activated once all groups are complete. Before that, its data could be on a single disk.
//!
//! A single-member group cannot grow while one of three zones is down. Partitions then get three initial members, and
//! those in the two live zones load the data. Once the group has a leader, it is like that of any table created during
//! the outage: it counts as complete, and its third replica is created when a node is available
//! ([`groups`](crate::groups)).
//!
//! Each new catalogue leader resumes from the rows. If the archive cannot supply the data, the table is deleted.

use crate::backups::restore_points::tile;
use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::{ControlError, StepError};
use crate::health::census::copies_wanted;
use crate::limits::{GROUPS_AT_ONCE, RESTORE_POLL_INTERVAL, RETRY_PAUSE};
use crate::members::CallError;
use crate::placement::{NodeView, partitions_for_throughput, place_content, shard_count, subdivide};
use crate::state::reports::KnownNode;
use crate::state::restores::Restores;
use crate::table_spec::features::{malformed, restored_features};
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::validation::features::check_features;
use crate::table_spec::validation::table_name;
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, at_most};
use evenkeel_model::catalogue::{
    OriginRow, PartitionRow, TableFeatures, TableRow, TableStatus, loaders, origin_key,
};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::{
    Attribute, AttributeValue, Attributes, NodeId, NodeStatus, Part, PartitionId, ReplicaDescriptor,
    ShardAddr, Source, TableId, encode_item,
};
use evenkeel_wire::message::{ArchivedRestoreTable, BeginWithContent, Restoring};
use evenkeel_wire::refusal::RestoreProgress;
use evenkeel_wire::table_command::TableCommand;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

/// The initial data of a restored table.
pub(crate) struct Content {
    /// Its location in the archive, in key order.
    parts: Vec<Part>,
    /// The nodes that can load it, and unreachable ones.
    hosts: Vec<NodeView>,
}

/// The restore stage of a partition.
enum Stage {
    /// Waiting, with the reason.
    Waiting(String),
    /// The initial member is loading its data.
    Loading(RestoreProgress),
    /// The initial member exists.
    Loaded,
    /// All members exist, or as many as possible while a zone is down.
    Complete,
}

/// The context of one poll of a table restore.
struct RestorePoll<'a> {
    table: TableRow,
    /// Replicas per partition.
    copies: usize,
    /// Nodes treated as lost.
    lost: HashSet<NodeId>,
    /// The partitions whose initial members existed in this poll or an earlier one.
    loaded: &'a RefCell<BTreeSet<PartitionId>>,
}

impl Stage {
    /// Adds a partition to its table's progress report.
    fn add_to(self, state: &mut Restoring) {
        match self {
            Stage::Waiting(reason) if state.waits.contains(&reason) => {}
            Stage::Waiting(reason) => state.waits.push(reason),
            Stage::Loading(progress) => {
                state.bytes_done += progress.done_bytes();
                state.bytes += progress.total_bytes();
            }
            Stage::Loaded => state.loaded += 1,
            Stage::Complete => {
                state.loaded += 1;
                state.whole += 1;
            }
        }
    }
}

/// Whether a group has gained members beyond its initial ones.
fn has_grown(row: &PartitionRow) -> bool {
    row.replicas.len() > row.founders.len()
}

/// How many zones have a node that is up.
fn zones_up(nodes: &[KnownNode]) -> usize {
    let up = nodes.iter().filter(|node| node.status == NodeStatus::Up);
    up.map(|node| node.row.zone.as_str()).collect_by_insert::<BTreeSet<_>>().len()
}

controller! {
    /// Creates tables from the archive.
    fn restores() -> RestoreController { restores: Restores }
}

impl RestoreController<'_> {
    /// See [`crate::Control::run_table_command`].
    pub(crate) async fn restore_table(
        self,
        command: &TableCommand<'_>,
        query: &ArchivedRestoreTable,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let began_ns = self.runtime.now_ns();
        let capacity = &IndexCapacity::of(command);
        let mut table = self.control.tables().requested_table(&query.table, command.settings)?;
        table.settings.restored = Some((&query.restored).into());
        if !query.features.is_empty() {
            table.features = restored_features(
                TableFeatures::decode(&query.features).map_err(malformed)?,
                table.created_ms,
            );
            check_features(&table)?;
        }
        capacity.check(&table)?;
        let parts: Vec<Part> = query.parts.iter().map(Part::from).collect();
        if !tile(&parts) {
            let text = "the key ranges of a restored table must be ordered and cover every key once";
            return Err(ControlError::Invalid(text.to_owned()));
        }
        let hosts = self.archive_nodes(max_wait).await?;
        let parts = subdivide(&parts, partitions_for_throughput(&table, shard_count(&hosts)));
        let content = Content { parts, hosts };
        let waited = Duration::from_nanos(self.runtime.now_ns() - began_ns);
        let max_wait = max_wait.saturating_sub(waited);
        self.control.tables().add_table(table, capacity, Some(&content), None, max_wait).await
    }

    /// See [`crate::Control::poll_restore`].
    pub(crate) async fn poll_restore(self, table: &str) -> Result<Restoring, ControlError> {
        let name = table_name(table)?;
        let found = self.catalogue.table(&name).await?;
        self.catalogue.tenure()?;
        let Some(row) = found else {
            let failed = self.restores.failed.borrow();
            let reason = failed.iter().find(|(failed, _)| *failed == name).map(|(_, reason)| reason.clone());
            let reason = reason.ok_or(ControlError::NotFound(name))?;
            return Ok(Restoring {
                waits: vec![format!("the restore was aborted: {reason}")],
                ..Restoring::default()
            });
        };
        let known = self.restores.in_flight.borrow().get(&name).cloned();
        if let Some(known) = known.filter(|_| row.status == TableStatus::Creating) {
            return Ok(known);
        }
        let partitions = self.catalogue.partitions_of(&row).await?.len() as u64;
        let whole = if row.status == TableStatus::Active { partitions } else { 0 };
        Ok(Restoring { partitions, loaded: whole, whole, ..Restoring::default() })
    }

    /// The nodes that can restore data because all their cores have an archive, plus unreachable ones. Every possible
    /// catalogue leader must have one too: an older release would create such partitions empty.
    async fn archive_nodes(self, max_wait: Duration) -> Result<Vec<NodeView>, ControlError> {
        let began_ns = self.runtime.now_ns();
        loop {
            let states = self.control.backups().archive_states().await;
            let keeps = |node: NodeId| {
                let mut own = states.iter().filter(|(core, _)| core.node == node).peekable();
                own.peek().is_some() && own.all(|(_, state)| state.as_ref().is_ok_and(|state| state.is_on))
            };
            let mut hosts = self.control.registry().nodes_to_place_on().await?;
            hosts.retain(|node| match node.status {
                NodeStatus::Up => keeps(node.id),
                status => status != NodeStatus::Joining,
            });
            let is_any_up = hosts.iter().any(|node| node.status == NodeStatus::Up);
            let mut members = self.catalogue.partition().redirect().members.addresses;
            members.retain(|member| !self.control.is_offline(member.node));
            if is_any_up && members.iter().all(|member| keeps(member.node)) {
                return Ok(hosts);
            }
            self.catalogue.tenure()?;
            if self.runtime.now_ns() - began_ns >= max_wait.as_nanos() as u64 {
                let text = "restoring requires all nodes to run this version with the same [archive] section";
                return Err(ControlError::NoArchive(text.to_owned()));
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// Allocates a fresh id for a restored table and writes its partition rows, like `TableController::lay_out`.
    pub(crate) async fn lay_out_content(
        self,
        tenure: Tenure,
        table: TableRow,
        content: &Content,
    ) -> Result<(TableRow, Vec<PartitionRow>), ControlError> {
        let first = self.catalogue.take_ids(tenure, content.parts.len() as u64 + 1).await?;
        let table = TableRow { id: TableId(first), ..table };
        let ranges = content.parts.iter().map(|part| (part.lower.clone(), part.upper.clone()));
        let partitions = place_content(&content.hosts, table.id, first + 1, ranges);
        assert_eq!(partitions.len(), content.parts.len(), "each key range gets a partition");
        let written = partitions.iter().zip(&content.parts).map(|(row, part)| {
            let origin = OriginRow { partition: row.id, source: part.source };
            self.catalogue.put_with_origin(tenure, row, origin, None)
        });
        at_most(GROUPS_AT_ONCE, written).await.into_iter().collect::<Result<(), _>>()?;
        Ok((table, partitions))
    }

    /// Loads all partitions of a table and waits until their groups are complete. Returns the table's current row.
    pub(crate) async fn load(self, tenure: Tenure, table: &TableRow) -> Result<TableRow, StepError> {
        let loaded = RefCell::default();
        loop {
            let is_same = |now: &TableRow| now.id == table.id && now.status == TableStatus::Creating;
            let now = self.catalogue.table(&table.name).await?.filter(is_same);
            let now = now.ok_or_else(|| {
                StepError::Waiting(format!("table {} is no longer the table being restored", table.name))
            })?;
            let nodes = self.reports.nodes(self.runtime.now_ns());
            let copies = copies_wanted(&nodes);
            let poll =
                RestorePoll { table: now, copies, lost: self.control.cleanup().abandoned(), loaded: &loaded };
            let mut state = self.load_groups(tenure, &poll).await?;
            if state.whole < state.loaded && zones_up(&nodes) < copies {
                // A group adds its second and third members together.
                state.waits.push(format!("replication requires running nodes in {copies} zones"));
            }
            if state.whole == state.partitions {
                self.restores.in_flight.borrow_mut().remove(&poll.table.name);
                return Ok(poll.table);
            }
            self.restores.in_flight.borrow_mut().insert(poll.table.name, state);
            if self.control.is_closing() {
                return Err(StepError::Waiting("the next catalogue leader resumes the restore".to_owned()));
            }
            self.catalogue.check(tenure)?;
            self.catalogue.sleep_while_leading(RESTORE_POLL_INTERVAL).await;
        }
    }

    /// Advances the restore of each partition of a table and returns the overall progress.
    async fn load_groups(self, tenure: Tenure, poll: &RestorePoll<'_>) -> Result<Restoring, StepError> {
        let rows = self.catalogue.partitions_of(&poll.table).await?;
        let origins = self.catalogue.origins().await?;
        let origins: SortedMap<_, _> = origins.iter().map(|row| (row.partition, row.source)).collect();
        let left = rows.iter().filter_map(|row| Some((row, *origins.get(&row.id)?)));
        let steps = left.clone().map(|(row, source)| self.load_group(tenure, poll, row, source));
        let stages = at_most(GROUPS_AT_ONCE, steps).await;
        let unreadable = left.zip(&stages).filter(|(_, stage)| matches!(stage, Err(StepError::NoContent(_))));
        let unreadable: Vec<_> = unreadable.map(|(origin, _)| origin).collect();
        self.control.backups().report_failed_loads(&unreadable).await?;
        let whole = (rows.len() - stages.len()) as u64;
        let mut state =
            Restoring { partitions: rows.len() as u64, loaded: whole, whole, ..Restoring::default() };
        for stage in stages {
            stage?.add_to(&mut state);
        }
        assert!([state.whole, state.loaded, state.partitions].is_sorted(), "loading precedes replication");
        Ok(state)
    }

    /// Advances the restore of one partition and returns its stage.
    async fn load_group(
        self,
        tenure: Tenure,
        poll: &RestorePoll<'_>,
        row: &PartitionRow,
        source: Source,
    ) -> Result<Stage, StepError> {
        let is_alone = row.founders.len() == 1;
        if !is_alone && self.control.groups().leader_of(row).await.is_ok() {
            self.begin_without_third(tenure, &poll.table, row.id).await?;
            return Ok(Stage::Complete);
        }
        let is_forgotten = self.restores.forgotten.borrow().contains(&row.id);
        let is_lost = |member: &&ReplicaDescriptor| is_forgotten || poll.lost.contains(&member.place.node);
        if let Some(lost) = loaders(&row.founders).iter().find(is_lost).filter(|_| !has_grown(row)) {
            self.restart_group(tenure, &poll.table, row, source).await?;
            let node = lost.place.node;
            return Ok(Stage::Waiting(format!(
                "restarting the restore of partitions that were on node {node}"
            )));
        }
        if !self.has_content(row, poll) {
            let orders = loaders(&row.founders)
                .iter()
                .map(|one| self.request_load(tenure, &poll.table, row, one.place, source));
            let stages = all(orders).await.into_iter().collect::<Result<Vec<_>, _>>()?;
            if let Some(stage) = stages.into_iter().flatten().next() {
                return Ok(stage);
            }
            poll.loaded.borrow_mut().insert(row.id);
        }
        if !is_alone {
            return Ok(Stage::Waiting("partitions are still without a leader".to_owned()));
        }
        if row.replicas.len() < poll.copies {
            return Ok(Stage::Loaded);
        }
        self.catalogue.delete(tenure, origin_key(row.id)).await?;
        Ok(Stage::Complete)
    }

    /// Requests that an initial member load its data. Returns its stage until it has finished.
    async fn request_load(
        self,
        tenure: Tenure,
        table: &TableRow,
        row: &PartitionRow,
        at: ShardAddr,
        source: Source,
    ) -> Result<Option<Stage>, StepError> {
        let local_indexes = AttributeValue::B(table.features.local.iter().map(|index| index.id).collect());
        let mut attributes = row.to_attributes().into_vec();
        attributes.push(Attribute { name: BeginWithContent::LOCAL_INDEXES.to_owned(), value: local_indexes });
        let stored = encode_item(&Attributes::new(attributes));
        let store = self.catalogue.node(at.node).await?.map(|known| known.store);
        let store = store.ok_or(StepError::Unregistered(at.node))?;
        // Only the catalogue leader can perform this read. A later tenure may have dropped the partition.
        self.catalogue.check(tenure)?;
        let command = BeginWithContent { partition: row.id, store, row: &stored, source };
        let _one = self.control.groups().permit().await;
        match self.control.members.begin_with_content(at, &command).await {
            Ok(()) => Ok(None),
            Err(CallError::Loading { progress, .. }) => Ok(Some(Stage::Loading(progress))),
            Err(CallError::InProgress { message, .. }) => Ok(Some(Stage::Waiting(message))),
            // The shard has already waited for data that might be only temporarily missing.
            Err(CallError::Refused { message, .. }) => Err(StepError::NoContent(message)),
            Err(error) => Ok(Some(Stage::Waiting(error.to_string()))),
        }
    }

    /// Records that two of three initial members have started and that the third, whose zone was down, is still to be
    /// created.
    ///
    /// It must not be created earlier. The two logs may end at different slots, and the empty third replica could form
    /// a majority with the shorter one and lose the rest. Once there is a leader, both have everything.
    async fn begin_without_third(
        self,
        tenure: Tenure,
        table: &TableRow,
        id: PartitionId,
    ) -> Result<(), StepError> {
        let _lock = self.catalogue.lock_table(&table.name).await?;
        let Some(mut row) = self.catalogue.partition_row(id).await? else { return Ok(()) };
        let third = row.founders.iter().skip(loaders(&row.founders).len());
        // It may have been replaced.
        let left = third.filter(|descriptor| row.replicas.contains(descriptor));
        row.unmade = left.map(|descriptor| descriptor.member).collect();
        self.catalogue.put_restored(tenure, &row).await?;
        self.control.groups().complete_in_background(tenure);
        Ok(())
    }

    /// Whether the initial members that load a partition's data exist. They must not be created twice: the group may
    /// have changed since its row was written.
    fn has_content(self, row: &PartitionRow, poll: &RestorePoll<'_>) -> bool {
        let is_led = || self.reports.group(row.id).is_some_and(|known| known.generation == row.generation);
        has_grown(row) || poll.loaded.borrow().contains(&row.id) || is_led()
    }

    /// Restarts the restore of partitions under new ids, because a core lacks their only members and may have lost
    /// them. Other partitions stay in the list.
    pub(crate) async fn restart_lost(self, gone: &mut Vec<PartitionId>) -> Result<(), ControlError> {
        if gone.is_empty() {
            return Ok(());
        }
        let origins = self.catalogue.origins().await?;
        let loading: BTreeSet<PartitionId> =
            origins.iter().map(|origin| origin.partition).collect_by_insert();
        self.restores.forgotten.borrow_mut().extend(gone.iter().filter(|&id| loading.contains(id)));
        gone.retain(|id| !loading.contains(id));
        Ok(())
    }

    /// Restarts a partition's restore, on other cores if possible, because a target core has failed or lost the
    /// replica. Surviving replicas are dropped like those of deleted tables.
    async fn restart_group(
        self,
        tenure: Tenure,
        table: &TableRow,
        lost: &PartitionRow,
        source: Source,
    ) -> Result<(), StepError> {
        let hosts = self.archive_nodes(Duration::ZERO).await?;
        let lock = self.catalogue.lock_table(&table.name).await?;
        self.catalogue.check(tenure)?;
        // One for the partition, and one that no table will ever have.
        let first = self.catalogue.take_ids(tenure, 2).await?;
        let former = lost.id;
        let range = (lost.lower.clone(), lost.upper.clone());
        // Each id selects a different core.
        let row =
            place_content(&hosts, TableId(first / 2), first, [range]).pop().expect("one for each range");
        let row = PartitionRow { table: table.id, ..row };
        let lost = PartitionRow { table: TableId(first + 1), ..lost.clone() };
        // Its partition ids are no longer consecutive.
        let table = TableRow { is_split: true, ..table.clone() };
        let origin = OriginRow { partition: row.id, source };
        self.catalogue.put_with_origin(tenure, &row, origin, Some((&table, lost))).await?;
        drop(lock);
        self.restores.forgotten.borrow_mut().remove(&former);
        self.control.cleanup().sweep_in_background(tenure);
        Ok(())
    }

    /// Deletes a table whose restore failed because the archive lacks the data.
    pub(crate) async fn abort_restore(
        self,
        tenure: Tenure,
        table: &TableRow,
        reason: String,
    ) -> Result<(), ControlError> {
        let lock = self.catalogue.lock_table(&table.name).await?;
        let is_same = |now: &TableRow| now.id == table.id && now.status == TableStatus::Creating;
        let Some(now) = self.catalogue.table(&table.name).await?.filter(is_same) else { return Ok(()) };
        tracing::error!("restore of table {} failed: {reason}", now.name);
        self.restores.fail(&now.name, reason);
        let now = self.control.tables().mark_deleting(tenure, now).await?;
        drop(lock);
        self.control.tables().finish_in_background(tenure, now, Vec::new());
        self.forget_origins_in_background(tenure);
        Ok(())
    }

    /// Deletes the origin rows of tables that are no longer being created.
    pub(crate) fn forget_origins_in_background(self, tenure: Tenure) {
        let what = "deleting records of finished restores".to_owned();
        self.control.in_background(tenure, what, move |control| async move {
            control.restores().forget_origins(tenure).await
        });
    }

    async fn forget_origins(self, tenure: Tenure) -> Result<(), StepError> {
        let needless = {
            // A table being created has partition rows before its own row.
            let _lock = self.catalogue.lock().await?;
            let mut origins = self.catalogue.origins().await?;
            if origins.is_empty() {
                return Ok(());
            }
            let view = self.catalogue.view().await?;
            let status = |id| view.status(view.partition(id)?.table);
            origins.retain(|origin| status(origin.partition) != Some(TableStatus::Creating));
            origins
        };
        let deleted =
            needless.iter().map(|origin| self.catalogue.delete(tenure, origin_key(origin.partition)));
        all(deleted).await.into_iter().collect::<Result<(), _>>()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_initial_members_are_summed() {
        let mut state = Restoring::default();
        let loading = |done_mb, total_mb| Stage::Loading(RestoreProgress { done_mb, total_mb });
        let away = "node 3 is away";
        for stage in [
            loading(40, 100),
            loading(0, 10),
            Stage::Waiting(away.to_owned()),
            Stage::Waiting(away.to_owned()),
            Stage::Loaded,
            Stage::Complete,
        ] {
            stage.add_to(&mut state);
        }
        assert_eq!((state.loaded, state.whole, state.waits), (2, 1, vec![away.to_owned()]));
        assert_eq!((state.bytes_done, state.bytes), (40_000_000, 110_000_000));
    }
}
