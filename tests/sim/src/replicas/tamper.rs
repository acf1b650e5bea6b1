//! Injects silent replica divergence, and observes its detection.

use super::Replicas;
use crate::names::partition_id;
use evenkeel_host::Runtime;
use evenkeel_model::Timestamp;
use evenkeel_storage::RangeQuery;

impl Replicas {
    /// Overwrites a local item with the next one's content, with valid checksums. The partition must be idle.
    ///
    /// # Panics
    /// If the copy is not here.
    pub fn tamper(&self, partition: usize, key: Vec<u8>) {
        let (engine, id) = (self.node.get().expect("the core is up").engine.clone(), partition_id(partition));
        self.runtime.spawn(async move {
            let query = RangeQuery {
                lower: Vec::new(),
                upper: None,
                reverse: false,
                items_max: usize::MAX,
                bytes_max: usize::MAX,
            };
            let mut items = engine.reader().range(id, query).await.expect("its pages are whole").items;
            let at = items.iter().position(|(other, _)| **other == *key).expect("there is such an item");
            items[at].1 = items[(at + 1) % items.len()].1.clone();
            let mut items = items.into_iter();
            let content =
                engine.trees().load_content(id, async || items.next()).await.expect("there is room");
            let prepared = engine.trees().prepare(id, content, &[]).await.expect("there is room");
            let installed = prepared.install(engine.applied(id), Timestamp(0)).expect("it is not dropped");
            installed.until_durable().await.expect("the disk is whole");
        });
    }

    /// The members that this core's last comparison marked for rebuild.
    pub fn divergent(&self, partition: usize) -> Vec<u32> {
        let wrong = self.local(partition).map(|member| member.scrub().comparison().copying);
        wrong.into_iter().flatten().map(|member| member.0).collect()
    }

    /// The timeline of the archive that this core writes, if any.
    pub fn timeline(&self) -> Option<evenkeel_model::ClusterId> {
        self.node.get()?.service.context.archive.archiver().ok()?.timeline.written()
    }

    /// The number of divergent replicas repaired here.
    pub fn repaired(&self) -> u64 {
        self.node.get().map_or(0, |node| node.shard.repaired_count())
    }
}
