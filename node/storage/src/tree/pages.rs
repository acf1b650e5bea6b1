//! Reads a tree's pages and checks their structure.

use super::View;
use super::inner::InnerView;
use super::leaf::LeafView;
use super::routes::Routes;
use crate::space::{DecodeError, Page, PageError, PageKind, PageReference, Pages, SpaceError};
use evenkeel_host::{Disk, FileId, Runtime};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// A page could not be read, or does not match its reference.
    #[error(transparent)]
    Page(#[from] PageError),
    /// A page has a valid checksum but is malformed.
    #[error("{file} at block {block} ({blocks} blocks) is malformed: {fault}", file = FileId::Pages)]
    Malformed {
        /// Its first block.
        block: u64,
        blocks: u32,
        fault: DecodeError,
    },
    #[error(transparent)]
    Space(#[from] SpaceError),
}

impl TreeError {
    /// Whether it is only a [refused read](evenkeel_host::DiskError::is_transient).
    pub fn is_transient(&self) -> bool {
        matches!(self, TreeError::Page(PageError::Disk(error)) if error.is_transient())
    }
}

/// A page of a tree in memory.
pub(crate) struct TreePage<D: Disk> {
    pub reference: PageReference,
    pub page: Page<D::Buffer>,
}

pub(crate) struct InnerPage<D: Disk>(pub(super) TreePage<D>);
pub(super) struct RoutingPage<D: Disk>(pub(super) TreePage<D>);
pub(crate) struct LeafPage<D: Disk>(pub(super) TreePage<D>);

pub(crate) async fn inner_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<InnerPage<D>, TreeError> {
    Ok(InnerPage(TreePage { reference, page: pages.read(reference, PageKind::Inner).await? }))
}

/// Like [`inner_page`], but it may lack the sums.
pub(super) async fn routing_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<RoutingPage<D>, TreeError> {
    Ok(RoutingPage(TreePage { reference, page: pages.read_as_cached(reference, PageKind::Inner).await? }))
}

pub(crate) async fn leaf_page<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    reference: PageReference,
) -> Result<LeafPage<D>, TreeError> {
    Ok(LeafPage(TreePage { reference, page: pages.read_as_cached(reference, PageKind::Leaf).await? }))
}

impl<D: Disk> TreePage<D> {
    /// A view of the page's content, which is only checked the first time.
    pub(crate) fn view<'a, V: View<'a>>(&'a self) -> Result<V, TreeError> {
        if let Some(heads) = self.page.validated(V::KIND) {
            return Ok(V::reopen(&self.page, heads));
        }
        let (_, view) = V::open(&self.page).map_err(|fault| self.malformed(fault))?;
        let page = view.page();
        self.page.set_validated(V::KIND, page.count(), |index| page.entry(index).0);
        Ok(view)
    }

    pub(crate) fn malformed(&self, fault: DecodeError) -> TreeError {
        let extent = self.reference.extent;
        TreeError::Malformed { block: extent.first_block, blocks: extent.blocks, fault }
    }
}

impl<D: Disk> InnerPage<D> {
    pub(crate) fn view(&self) -> Result<InnerView<'_>, TreeError> {
        self.0.view()
    }
}

impl<D: Disk> RoutingPage<D> {
    pub(super) fn view(&self) -> Result<Routes<'_>, TreeError> {
        match self.0.page.condensed() {
            Some(page) => Ok(Routes::Condensed(page)),
            None => self.0.view().map(Routes::Complete),
        }
    }
}

impl<D: Disk> LeafPage<D> {
    pub(crate) fn view(&self) -> Result<LeafView<'_>, TreeError> {
        self.0.view()
    }

    /// The same, after [`view`](Self::view) has succeeded.
    pub(super) fn validated_view(&self) -> LeafView<'_> {
        let page = &self.0.page;
        LeafView::reopen(page, page.validated(PageKind::Leaf).expect("it was viewed before"))
    }
}
