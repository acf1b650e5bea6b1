//! Pins trees flushed at consistency points, for comparison with other replicas.
//!
//! A comparison outlasts later flushes, which free the previous tree's pages. On request, the next consistency point's
//! tree is therefore pinned until the caller releases it.

use super::ConsistencyPoint;
use super::checkpoint::TreeWriter;
use super::damage::ContentVersion;
use crate::{
    background::IoClass,
    space::{Page, PageKind, PageReference, Pages, Pin, RootReference},
    tree::{
        self, DividedRange, TreeError,
        compare::{KeyRange, Side},
    },
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{collections::HashMap, rc::Rc};

/// A part of a compared range is 1/N of a compaction's step.
const PARTS_PER_STEP: u64 = 8;

/// The latest consistency point's tree for each partition that requested it; `None` until there is one.
pub(super) type ConsistencyTrees<D, R> = HashMap<PartitionId, Option<Rc<ConsistencyTree<D, R>>>>;

/// A partition's pinned tree at a consistency point.
pub struct ConsistencyTree<D: Disk, R: Runtime> {
    /// The consistency point and its content hash.
    pub point: ConsistencyPoint,
    /// The tree, unless it is empty.
    pub root: Option<RootReference>,
    pub(super) of: ContentVersion,
    pub(super) pages: Pages<D, R>,
    pub(super) pin: Pin<D, R>,
}

impl<D: Disk, R: Runtime> ConsistencyTree<D, R> {
    /// The tree, as one side of a comparison.
    pub fn side(&self) -> Side<'_, Pages<D, R>> {
        Side { pages: &self.pages, root: self.root }
    }

    /// Reads a page of the tree.
    ///
    /// # Errors
    /// It could not be read.
    pub async fn page(&self, page: PageReference, kind: PageKind) -> Result<Page<D::Buffer>, TreeError> {
        Ok(self.pages.read(page, kind).await?)
    }
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Divides the start of a key range into parts that one comparison can [hash](Self::hash_parts). Also returns about how
    /// many bytes that reads.
    ///
    /// # Errors
    /// A page could not be read.
    pub async fn divide(&self, id: PartitionId, range: KeyRange) -> Result<(DividedRange, u64), TreeError> {
        let pages = &self.state.pages;
        let pinned = self
            .state
            .partitions
            .borrow()
            .get(id)
            .map(|one| (self.state.pin_pages(id, one), one.content.tree()));
        let root = pinned.as_ref().and_then(|(_, root)| *root);
        let part_bytes = self.state.limits.runs.step_bytes / PARTS_PER_STEP;
        let divided =
            pages.background().run_as(IoClass::Scrub, tree::divide(pages, root, range, part_bytes)).await?;
        let bytes = (divided.cuts.len() as u64 + 1) * part_bytes;
        Ok((divided, bytes))
    }

    /// Reads a range of a tree, and returns the sum of the items' hashes in each part. `None` if it has stopped because disk
    /// space is short: the tree holds every page that its partition releases meanwhile. For the same reason it reads with the
    /// priority of a snapshot.
    ///
    /// # Errors
    /// A page could not be read.
    pub async fn hash_parts(
        &self,
        tree: &ConsistencyTree<D, R>,
        divided: &DividedRange,
    ) -> Result<Option<Vec<u128>>, TreeError> {
        let pages = &self.state.pages;
        let has_space = || pages.used().pinned_blocks == 0 || !self.state.margin().is_short();
        let hashing = tree::hash_parts(pages, tree.pin.clone(), tree.root, divided, has_space);
        let hashed = pages.background().run_as(IoClass::Snapshot, hashing).await;
        hashed.inspect_err(|error| self.damage.on_error(tree.of, error))
    }
}
