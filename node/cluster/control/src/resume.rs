//! The first steps of a new catalogue leader.

use crate::catalogue::view::Subset;
use crate::control::Control;
use crate::error::ControlError;
use crate::limits::RETRY_PAUSE;
use crate::nodes::address_of;
use crate::table_spec::has_index_in_flight;
use evenkeel_host::Runtime;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::catalogue::{TableStatus, removed_nodes};
use evenkeel_model::cold::SortedMap;
use std::collections::HashSet;
use std::rc::Rc;

impl Control {
    /// Resumes work left unfinished by previous leaders or runs.
    async fn resume(self: &Rc<Self>) -> Result<(), ControlError> {
        let lock = self.catalogue.lock().await?;
        let tenure = lock.tenure;
        let tables = self.catalogue.tables().await?;
        let splitting = self.catalogue.partitions_in(Subset::Splitting).await?;
        let own = self.catalogue.partition().row();
        if self.catalogue.partition_row(own.id).await?.is_none() {
            self.catalogue.put_partition(tenure, own).await?;
        }
        let nodes = self.catalogue.nodes().await?;
        let has_origins = !self.catalogue.origins().await?.is_empty();
        let has_tokens = !self.catalogue.token_keys().await?.is_empty();
        // Read before any task starts: a failure repeats this function.
        let mut unfinished = SortedMap::new();
        for table in tables.iter().filter(|table| table.status == TableStatus::Creating) {
            unfinished.insert(table.id, self.catalogue.partitions_of(table).await?);
        }
        self.replicas().resume(tenure, &tables).await?;
        self.restores.begin();
        self.survey.begin(self.now_ms());
        self.backups().resume_recoveries(tenure, &tables).await?;
        // Do this before accepting heartbeats, which may list child partitions without rows.
        self.splits().resume_splits(tenure, &tables, &splitting);
        self.streams().resume(tenure, &tables);
        let indexes = tables.iter().flat_map(|table| &table.features.global);
        let indexes: HashSet<TableId> = indexes.map(|index| index.table).collect();
        // A table's task also handles its indexes.
        for mut table in tables.into_iter().filter(|table| !indexes.contains(&table.id)) {
            if table.features.role == Role::Index && table.status != TableStatus::Deleting {
                // A release without index support has deleted its base table.
                table.status = TableStatus::Deleting;
                self.catalogue.put_table(tenure, &table).await?;
            }
            if table.status != TableStatus::Active {
                let own = unfinished.remove(&table.id).unwrap_or_default();
                self.tables().finish_in_background(tenure, table, own);
            } else if has_index_in_flight(&table) {
                self.indexes().advance_in_background(tenure, &table);
            }
        }
        self.registry().begin_reports(tenure, nodes.clone());
        for id in removed_nodes(&nodes) {
            self.nodes.forget(id);
        }
        for node in nodes {
            self.nodes.merge_registered(address_of(&node));
            if node.replaces.is_some() {
                self.registry().take_over_in_background(tenure, node);
            }
        }
        self.groups().complete_in_background(tenure);
        self.cleanup().sweep_in_background(tenure);
        self.health().count_in_background(tenure);
        self.backups().survey_in_background(tenure);
        self.repair().heal_in_background(tenure);
        if has_origins {
            self.restores().forget_origins_in_background(tenure);
        }
        if has_tokens {
            self.tokens().expire_in_background();
        }
        self.tables().propagate_all_in_background(tenure);
        Ok(())
    }

    /// Resumes unfinished work whenever this member becomes leader. Runs until the shard stops.
    pub(crate) async fn lead(self: Rc<Self>) {
        let _end = self.begin_work();
        let retry = self.retry();
        while self.catalogue.partition().until_leading(true).await {
            if let Err(error) = self.resume().await {
                retry.failed(format_args!("starting the control plane: {error}"));
                self.runtime.sleep(RETRY_PAUSE).await;
                if self.catalogue.tenure().is_ok() {
                    continue;
                }
            }
            retry.succeeded();
            let is_open = self.catalogue.partition().until_leading(false).await;
            self.catalogue.tenure_ended.notify_waiters();
            if !is_open {
                return;
            }
        }
    }
}
