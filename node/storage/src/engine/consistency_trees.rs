//! Pins trees flushed at consistency points, for comparison with other replicas.
//!
//! A comparison outlasts later flushes, which free the previous tree's pages. On request, the next consistency point's
//! tree is therefore pinned until the caller releases it.

use super::ConsistencyPoint;
use crate::{
    space::{Page, PageKind, PageReference, Pages, Pin, RootReference},
    tree::{TreeError, compare::Side},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{collections::HashMap, rc::Rc};

/// The latest consistency point's tree for each partition that requested it; `None` until there is one.
pub(super) type ConsistencyTrees<D, R> = HashMap<PartitionId, Option<Rc<ConsistencyTree<D, R>>>>;

/// A partition's pinned tree at a consistency point.
pub struct ConsistencyTree<D: Disk, R: Runtime> {
    /// The consistency point and its content hash.
    pub point: ConsistencyPoint,
    /// The tree, unless it is empty.
    pub root: Option<RootReference>,
    pub(super) pages: Pages<D, R>,
    pub(super) _pin: Pin<D, R>,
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
