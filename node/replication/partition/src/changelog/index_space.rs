//! Rejects the writes that would add to a global index whose disk is full.
//!
//! The index's propagator reports that state. Writes that were validated earlier, such as the commit of a prepared
//! transaction, are not checked.

use super::ChangeLog;
use super::features::FeaturePlan;
use super::lag::Obstacle;
use crate::error::{ReadError, WriteError};
use crate::partition::Image;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::compact::Item;

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Records whether a partition of a global index is full.
    pub fn record_full(self, index: TableId, is_full: bool) {
        self.features.record_full(index, is_full);
    }

    /// An item as of the applied slot, even if the partition does not serve clients.
    ///
    /// # Errors
    /// [`ReadError::NotOwned`] if a split has moved the key, or the tenure has ended.
    pub async fn applied_item(self, tenure: u64, key: &[u8]) -> Result<Option<Image>, ReadError> {
        if !self.partition.row.owns(key) {
            return Err(ReadError::NotOwned(self.id()));
        }
        let image = self.engine().reader().get(self.id(), key).await;
        let image = image.map_err(|error| self.partition.repair().read_error(error))?;
        // An item must not seem absent because this replica has given up its data meanwhile.
        self.partition.check_tenure(tenure)?;
        self.partition.has_content()?;
        Ok(image)
    }

    /// Rejects the replacement of an item if it puts a row into an index that has no space.
    pub(super) fn check_index_space(
        self,
        plan: &FeaturePlan,
        old: Option<&Item<'_>>,
        new: &Item<'_>,
    ) -> Result<(), WriteError> {
        for index in plan.table.features.followed() {
            let Some(obstacle) = self.obstacle(index) else { continue };
            let held = index.held(&plan.table.schema);
            let is_unchanged =
                || old.is_some_and(|old| old.project(held.as_ref()) == new.project(held.as_ref()));
            if index.has_key_for(new) && !is_unchanged() {
                return Err(rejection(obstacle, index));
            }
        }
        Ok(())
    }

    /// Rejects the next page of an index's backfill. The index keeps its reserve for the writes of clients.
    pub(super) fn check_backfill_space(self, index: TableId) -> Result<(), WriteError> {
        let Some(plan) = self.features.newest() else { return Ok(()) };
        if let Some(index) = plan.table.features.followed().find(|followed| followed.table == index)
            && let Some(obstacle) = self.obstacle(index)
        {
            return Err(rejection(obstacle, index));
        }
        Ok(())
    }

    fn obstacle(self, index: &GlobalIndex) -> Option<Obstacle> {
        self.features.obstacle(index.table, || self.hub().runtime.now_ns())
    }
}

fn rejection(obstacle: Obstacle, index: &GlobalIndex) -> WriteError {
    match obstacle {
        Obstacle::Full => WriteError::IndexFull(index.name.clone()),
        Obstacle::Behind => WriteError::Behind(index.name.clone()),
    }
}
