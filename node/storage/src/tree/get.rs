//! Point reads. They search the runs from the newest, then the base, and read only leaves whose filter passes.

use super::filter::Probe;
use super::pages::{LeafPage, RoutingPage, TreeError, TreePage, leaf_page, routing_page};
use crate::space::{PageKind, PageReference, Pages, RootReference};
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

/// The image of a key.
pub(crate) async fn get<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: &RootReference,
    key: &[u8],
) -> Result<Option<Rc<[u8]>>, TreeError> {
    let shortcut = root.has_runs().then(|| pages.cache().shortcuts.of(&root.page, key));
    let only =
        shortcut.as_ref().map_or(Some((root.page, root.height)), |shortcut| Some((shortcut.leaf()?, 0)));
    if only.is_some() {
        return Ok(get_in(pages, &mut only.into_iter(), key, None).await?.map(|(_, image)| image));
    }
    let stack = routing_page(pages, root.page).await?;
    let found = get_in(pages, &mut stack.view()?.layers().rev(), key, Some(Probe::of_key(key))).await?;
    Ok(found.map(|(leaf, image)| {
        shortcut.inspect(|shortcut| shortcut.set(leaf));
        image
    }))
}

/// The leaf and the image of a key in the first of these trees that has an entry for it.
pub(super) async fn get_in<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    layers: &mut dyn Iterator<Item = (PageReference, u32)>,
    key: &[u8],
    probe: Option<Probe>,
) -> Result<Option<(PageReference, Rc<[u8]>)>, TreeError> {
    'layers: for (mut reference, height) in layers {
        for _ in 0..height {
            let Some(child) = routing_page(pages, reference).await?.view()?.route(key, probe) else {
                continue 'layers;
            };
            reference = child;
        }
        if let Some(change) = leaf_page(pages, reference).await?.view()?.find(key) {
            return Ok(change.image.map(|image| (reference, Rc::from(image))));
        }
    }
    Ok(None)
}

/// Passes the image of a key to `read`, if all pages that this takes are cached and valid.
pub(crate) fn try_get<D: Disk, R: Runtime, T>(
    pages: &Pages<D, R>,
    root: &RootReference,
    key: &[u8],
    read: impl FnOnce(Option<&[u8]>) -> T,
) -> Option<T> {
    let cached =
        |reference, kind| Some(TreePage::<D> { reference, page: pages.cache().cached(&reference, kind)? });
    let stack;
    let mut layers = None;
    let mut probe = None;
    let mut inner_pages = 0;
    let shortcut = root.has_runs().then(|| pages.cache().shortcuts.of(&root.page, key));
    let only =
        shortcut.as_ref().map_or(Some((root.page, root.height)), |shortcut| Some((shortcut.leaf()?, 0)));
    if only.is_none() {
        stack = RoutingPage(cached(root.page, PageKind::Inner)?);
        layers = Some(stack.view().ok()?.layers().rev());
        probe = Some(Probe::of_key(key));
    }
    let mut layers = only.into_iter().chain(layers.into_iter().flatten()).peekable();
    'layers: while let Some((mut reference, height)) = layers.next() {
        for _ in 0..height {
            let page = RoutingPage(cached(reference, PageKind::Inner)?);
            inner_pages += 1;
            let Some(child) = page.view().ok()?.route(key, probe) else { continue 'layers };
            reference = child;
        }
        if let Some(shortcut) = &shortcut
            && layers.peek().is_none()
        {
            // The last layer has the answer either way. If its leaf is cold, `get` need not search the runs again.
            shortcut.set(reference);
        }
        let leaf = LeafPage(cached(reference, PageKind::Leaf)?);
        if let Some(change) = leaf.view().ok()?.find(key) {
            shortcut.inspect(|shortcut| shortcut.set(reference));
            pages.cache().count_cached_path(inner_pages);
            return Some(read(change.image));
        }
    }
    pages.cache().count_cached_path(inner_pages);
    Some(read(None))
}
