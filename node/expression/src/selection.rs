//! What a read needs of its items, so that a node sends no more than that.

use crate::codec::{ProgramError, access, encode};
use crate::path::{ArchivedPath, ArchivedStep, Path};
use evenkeel_model::compact::{Decoded, Item, Kind, Map, Value, Writer};
use evenkeel_model::item::{HEADER_BYTES, ItemError, stored_item_bytes};
use rkyv::{Archive, Serialize};
use std::borrow::Cow;

/// The space that is reserved for each selected value.
const VALUE_RESERVE_BYTES: usize = 64;

/// The needed parts of items. The default is everything, which is also what nodes of earlier releases return.
///
/// A reduced item keeps its header, and so reports its full size.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// Sorted.
    paths: Option<Vec<Path>>,
    is_count: bool,
    item_bytes_max: Option<u64>,
}

impl Selection {
    /// Only the values at these paths. They stay at their paths: nulls replace the list elements before them.
    pub fn paths(mut paths: Vec<Path>) -> Selection {
        paths.sort_unstable();
        Selection { paths: Some(paths), ..Selection::default() }
    }

    /// Only the number of items in a range.
    pub fn count() -> Selection {
        Selection { is_count: true, ..Selection::default() }
    }

    /// Reduces an item above this size to its header.
    pub fn up_to(self, item_bytes: u64) -> Selection {
        Selection { item_bytes_max: Some(item_bytes), ..self }
    }

    /// The selection as bytes; none for the default.
    pub fn encode(&self) -> Vec<u8> {
        if *self == Selection::default() { Vec::new() } else { encode(self) }
    }
}

/// A checked selection, which is applied in place.
#[derive(Clone, Copy)]
pub struct SelectionView<'a>(Option<&'a ArchivedSelection>);

impl<'a> SelectionView<'a> {
    /// Validates untrusted bytes.
    ///
    /// # Errors
    /// They are not a selection.
    #[inline]
    pub fn check(bytes: &'a [u8]) -> Result<SelectionView<'a>, ProgramError> {
        let view = SelectionView((!bytes.is_empty()).then(|| access(bytes)).transpose()?);
        // Repeated steps must be adjacent, or one value could be copied many times.
        let is_sorted = view.paths().is_none_or(|paths| paths.is_sorted_by_key(ArchivedPath::steps));
        if is_sorted { Ok(view) } else { Err(ProgramError::Invalid) }
    }

    /// Whether only the number of items is needed.
    pub fn is_count(self) -> bool {
        self.0.is_some_and(|selection| selection.is_count)
    }

    /// Whether a stored item is reduced to its header.
    #[inline]
    pub fn omits(self, item: &[u8]) -> bool {
        let limit = self.0.and_then(|selection| selection.item_bytes_max.as_ref());
        limit.is_some_and(|limit| stored_item_bytes(item) > u64::from(*limit))
    }

    /// The needed part of a stored item, which is compact if it was reduced. What is not a valid item is left for the
    /// reader to report.
    #[inline]
    pub fn apply(self, item: &[u8]) -> Cow<'_, [u8]> {
        if self.omits(item) {
            return Cow::Borrowed(item.get(..HEADER_BYTES).unwrap_or(item));
        }
        self.paths().and_then(|paths| reduce_item(item, paths).ok()).map_or(Cow::Borrowed(item), Cow::Owned)
    }

    fn paths(self) -> Option<&'a [ArchivedPath]> {
        self.0?.paths.as_deref()
    }
}

fn reduce_item(item: &[u8], paths: &[ArchivedPath]) -> Result<Vec<u8>, ItemError> {
    let mut writer = Writer::item(item.len().min(VALUE_RESERVE_BYTES * paths.len()));
    reduce_entries(&mut writer, Item::read(item)?.attributes(), paths, 0);
    Ok(writer.into_item_with(item))
}

/// Groups paths by their step at a depth.
fn branches(paths: &[ArchivedPath], depth: usize) -> impl Iterator<Item = (&ArchivedStep, &[ArchivedPath])> {
    let groups = paths.chunk_by(move |one, next| one.steps().get(depth) == next.steps().get(depth));
    groups.filter_map(move |group| Some((group[0].steps().get(depth)?, group)))
}

fn reduce_entries(writer: &mut Writer, entries: Map<'_>, paths: &[ArchivedPath], depth: usize) {
    for (step, paths) in branches(paths, depth) {
        if let ArchivedStep::Name(name) = step
            && let Some(value) = entries.get(name)
        {
            writer.string(name);
            reduce(writer, value, paths, depth + 1);
        }
    }
}

/// All paths lead to `value` in `depth` steps. The recursion is at most as deep as the item.
fn reduce(writer: &mut Writer, value: Value<'_>, paths: &[ArchivedPath], depth: usize) {
    match value.decode() {
        _ if paths[0].steps().len() == depth => writer.copy(value.encoded()),
        Decoded::M(entries) => {
            let map = writer.open();
            reduce_entries(writer, entries, paths, depth);
            writer.close(map, Kind::Map);
        }
        Decoded::L(elements) => {
            let list = writer.open();
            let mut written = 0;
            for (step, paths) in branches(paths, depth) {
                let ArchivedStep::Index(index) = step else { continue };
                let index = u32::from(*index) as usize;
                let Some(element) = elements.get(index) else { break };
                writer.nulls(index - written);
                reduce(writer, element, paths, depth + 1);
                written = index + 1;
            }
            writer.close(list, Kind::List);
        }
        _ => writer.null(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Step;
    use AttributeValue::{L, M, Null};
    use evenkeel_model::{AttributeValue, Attributes, encode_item};

    fn text(text: &str) -> AttributeValue {
        AttributeValue::S(text.to_owned())
    }

    fn map<const N: usize>(entries: [(&str, AttributeValue); N]) -> AttributeValue {
        M(Attributes::from_iter(entries).into_vec())
    }

    fn path(dotted: &str) -> Path {
        let mut steps = dotted.split('.');
        let root = Path::attribute(steps.next().unwrap());
        steps
            .fold(root, |path, step| path.then(step.parse().map_or(Step::Name(step.to_owned()), Step::Index)))
    }

    #[test]
    fn a_reduced_item_has_the_selected_values_at_their_paths_and_its_full_size() {
        let inner = || map([("x", text("1")), ("y", text("2"))]);
        let list = L(vec![text("a"), inner(), text("c")]);
        let item = encode_item(&Attributes::from_iter([("l", list), ("m", inner()), ("s", text("s"))]));
        for (paths, expected) in [
            ("absent", map([])),
            ("s m.y", map([("m", map([("y", text("2"))])), ("s", text("s"))])),
            ("m.x m", map([("m", inner())])),
            ("l.4000000000 l.1.x", map([("l", L(vec![Null, map([("x", text("1"))])]))])),
            ("s.x l.x m.0", map([("l", L(vec![])), ("m", map([])), ("s", Null)])),
        ] {
            let selection = Selection::paths(paths.split(' ').map(path).collect()).encode();
            let reduced = SelectionView::check(&selection).unwrap().apply(&item);
            assert_eq!(M(Item::check(&reduced).unwrap().to_attributes().into_vec()), expected, "{paths}");
            assert_eq!(stored_item_bytes(&reduced), stored_item_bytes(&item));
        }
        for (excess, expected) in [(0, &item[..]), (1, &item[..HEADER_BYTES])] {
            let selection = Selection::default().up_to(stored_item_bytes(&item) - excess).encode();
            assert_eq!(SelectionView::check(&selection).unwrap().apply(&item), expected);
        }
    }

    #[test]
    fn unsorted_paths_are_rejected() {
        let unsorted = Selection { paths: Some(["a", "b", "a"].map(path).into()), ..Selection::default() };
        assert_eq!(SelectionView::check(&unsorted.encode()).err(), Some(ProgramError::Invalid));
    }
}
