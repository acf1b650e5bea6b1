//! Builds a tree bottom-up from sorted items, without a memtable.

use super::{TreeLayout, builder::Builder, change::Change};
use crate::{
    engine::KeyAndImage,
    pace::Pacer,
    space::{Batch, RootReference, SpaceError},
};
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LoadFault {
    OutOfOrder(Rc<[u8]>),
    Space(SpaceError),
}

impl From<SpaceError> for LoadFault {
    fn from(error: SpaceError) -> Self {
        LoadFault::Space(error)
    }
}

/// Builds a tree of all items that `next` yields; `None` if there are none.
pub(crate) async fn load<D: Disk, R: Runtime>(
    batch: &mut Batch<D, R>,
    layout: TreeLayout,
    pace: &Pacer<D, R>,
    mut next: impl AsyncFnMut() -> Option<KeyAndImage>,
) -> Result<Option<RootReference>, LoadFault> {
    let mut builder = Builder::new(batch, layout);
    let mut last: Option<Rc<[u8]>> = None;
    while let Some((key, image)) = next().await {
        if last.as_ref().is_some_and(|last| *last >= key) {
            return Err(LoadFault::OutOfOrder(key));
        }
        builder.add(batch, &key, Change::plain(Some(&image))).await?;
        last = Some(key);
        pace.yield_if_due().await;
    }
    Ok(builder.finish(batch).await?)
}
