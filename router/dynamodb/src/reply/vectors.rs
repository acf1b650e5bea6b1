//! Search results, and definitions of vector indexes.

use super::indexes::begin_index;
use super::{member, push, write_item, write_list, write_string};
use crate::request::{Capacity, SearchVectors};
use evenkeel_model::ItemError;
use evenkeel_model::compact::Item;
use evenkeel_model::limits::VECTOR_REQUEST_BYTES_MIN;
use evenkeel_model::vector::VectorIndex;

/// Writes the response to SearchVectors from stored items and their finite scores.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_search<'a>(
    out: &mut Vec<u8>,
    request: &SearchVectors,
    results: impl Iterator<Item = (&'a [u8], f64)>,
    charged_bytes: u64,
) -> Result<(), ItemError> {
    let results = results.map(|(stored, score)| Item::read(stored).map(|item| (item, score)));
    out.extend_from_slice(b"{\"SearchResults\":");
    write_list(out, *b"[]", results.collect::<Result<Vec<_>, _>>()?, |out, (item, score)| {
        out.extend_from_slice(b"{\"Item\":");
        write_item(out, &item, request.projection.as_ref());
        push(out, format_args!(",\"Score\":{score:?}}}"));
    });
    if request.capacity != Capacity::None {
        let bytes = charged_bytes.max(VECTOR_REQUEST_BYTES_MIN);
        push(out, format_args!(",\"ConsumedCapacity\":{{\"VectorSearchRequestBytes\":{bytes}.0}}"));
    }
    out.push(b'}');
    Ok(())
}

/// Begins the object that describes a vector index, with all of its definition except the projection.
pub(super) fn begin_vector_index(out: &mut Vec<u8>, index: &VectorIndex) {
    begin_index(out, &index.name);
    out.extend_from_slice(b",\"VectorAttribute\":{\"AttributeName\":");
    write_string(out, &index.attribute);
    let dimensions = index.dimensions;
    let distance = index.distance.name();
    push(out, format_args!("}},\"Dimensions\":{dimensions},\"DistanceFunction\":\"{distance}\""));
    if index.search_schema().next().is_some() {
        member(out, "SearchSchema");
        write_list(out, *b"[]", index.search_schema(), |out, key| {
            let kind = if index.hash.as_ref() == Some(key) { "HASH" } else { "INLINE_FILTER" };
            out.extend_from_slice(b"{\"AttributeName\":");
            write_string(out, &key.name);
            push(out, format_args!(",\"SearchSchemaElementType\":\"{kind}\"}}"));
        });
    }
}
