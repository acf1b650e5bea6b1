//! Updates the map from the local catalogue replica: one full scan, then only the changed rows.

use super::MapUpdater;
use crate::catalogue::{catalogue_name, prefix_end};
use crate::limits::{DIRTY_KEYS_MAX, MAP_READ_BYTES_MAX, REPLICA_CHECK_INTERVAL, RETRY_PAUSE, YIELD_PAUSE};
use evenkeel_host::{Disk, Runtime};
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::catalogue::streams::is_remnant_key;
use evenkeel_model::catalogue::{
    nodes_prefix, partitions_prefix, security_prefix, tables_prefix, users_prefix,
};
use evenkeel_model::cold::IndirectSort;
use evenkeel_partition::{Partition, RangeRequest, ReadError, STALE_AFTER_NS};
use evenkeel_wire::message::MapPart;
use std::rc::Rc;

/// A key of the catalogue, and its row if there is one.
type Row = (Vec<u8>, Option<Rc<[u8]>>);

impl<R: Runtime> MapUpdater<R> {
    /// Syncs the map with a catalogue replica until that becomes unreadable or stale, or needs a full reload.
    pub(super) async fn follow_local<D: Disk>(&self, replica: &Partition<D, R>) {
        if let Err(error) = self.follow_changes(replica).await {
            tracing::debug!(%error, "cannot read the local catalogue replica");
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_changes<D: Disk>(&self, replica: &Partition<D, R>) -> Result<(), ReadError> {
        replica.watch_keys(DIRTY_KEYS_MAX);
        let mut fresh = Some(self.full_scan(replica).await?);
        // Every replica is stale when it starts, until its leader has contacted it.
        let grace_until_ns = self.runtime.now_ns() + STALE_AFTER_NS;
        while replica.serves_eventual() {
            let fresh_until_ns = replica.fresh_until_ns();
            if self.runtime.now_ns() >= fresh_until_ns.max(grace_until_ns) {
                break;
            }
            let (slot, Some(keys)) = replica.take_keys() else { return Ok(()) };
            let rows = read_rows(replica, keys).await?;
            match fresh.take() {
                None => apply_rows(&mut self.map.borrow_mut(), &rows),
                // The old map has served lookups until now.
                Some(mut map) => {
                    apply_rows(&mut map, &rows);
                    self.keep_route_updates(&mut map).await;
                    self.map.replace(map);
                }
            }
            if self.map.borrow_mut().take_missing_routes() {
                return Ok(());
            }
            self.local_until_ns.set(fresh_until_ns);
            self.hold(MapPart::Rows, slot);
            self.hold(MapPart::Routes, slot);
            replica.changed(slot, REPLICA_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Builds a map from a full scan, during which rows may change.
    async fn full_scan<D: Disk>(&self, replica: &Partition<D, R>) -> Result<Map, ReadError> {
        let mut map = Map::new();
        // A partition without its table would only wait for it.
        for prefix in
            [tables_prefix(), nodes_prefix(), users_prefix(), security_prefix(), partitions_prefix()]
        {
            let upper = prefix_end(&prefix);
            let mut lower = prefix;
            loop {
                let request = RangeRequest {
                    lower: &lower,
                    upper: Some(&upper),
                    bytes_max: MAP_READ_BYTES_MAX,
                    ..RangeRequest::all()
                };
                let page = replica.range_eventual(request).await?;
                for (key, row) in &page.items {
                    self.runtime.yield_if_due().await;
                    put(&mut map, key, row);
                }
                match page.last.filter(|_| page.more) {
                    Some(last) => {
                        lower = last.to_vec();
                        lower.push(0);
                    }
                    None => break,
                }
                self.runtime.sleep(YIELD_PAUSE).await;
            }
        }
        // A full load has all routes that exist.
        map.take_missing_routes();
        Ok(map)
    }

    /// Carries the leaders' route updates over to a new map.
    async fn keep_route_updates(&self, map: &mut Map) {
        let mut comparison = Comparison::new(MapPart::Words);
        while let Some(question) = comparison.question(map, false) {
            let reply = self.map.borrow().compare(&question, self.slot());
            comparison.take(map, &reply);
            self.runtime.sleep(YIELD_PAUSE).await;
        }
    }
}

async fn read_rows<D: Disk, R: Runtime>(
    replica: &Partition<D, R>,
    mut keys: Vec<Vec<u8>>,
) -> Result<Vec<Row>, ReadError> {
    // Child partitions sort after their parent and replace it in the map.
    keys.sort_indirect();
    keys.dedup();
    // A remnant takes over the routes of its table before that is removed.
    keys.sort_indirect_by_key(|key| !is_remnant_key(key));
    let mut rows = Vec::with_capacity(keys.len());
    for key in keys {
        let row = replica.get_eventual(&key).await?;
        rows.push((key, row));
    }
    Ok(rows)
}

fn apply_rows(map: &mut Map, rows: &[Row]) {
    for (key, row) in rows {
        match row {
            Some(row) => put(map, key, row),
            None => map.remove(key),
        }
    }
}

fn put(map: &mut Map, key: &[u8], row: &[u8]) {
    if let Err(error) = map.put(key, row) {
        tracing::warn!(row = %catalogue_name(key), %error, "skipping an unreadable catalogue row");
    }
}
