//! Reads the catalogue's list of nodes.

use evenkeel_model::catalogue::{NodeRow, nodes_prefix};
use evenkeel_model::item::ItemView;
use evenkeel_model::key::successor;
use evenkeel_wire::message::{Page, Range};
use evenkeel_wire::{Frame, decode};
use std::sync::LazyLock;

/// The request for the catalogue's nodes.
pub(crate) fn node_rows(consistent: bool) -> Range<'static> {
    static BOUNDS: LazyLock<(Vec<u8>, Option<Vec<u8>>)> =
        LazyLock::new(|| (nodes_prefix(), successor(&nodes_prefix())));
    Range {
        consistent,
        items_max: u32::MAX,
        bytes_max: u32::MAX,
        lower: &BOUNDS.0,
        upper: BOUNDS.1.as_deref(),
        ..Range::CATALOGUE
    }
}

/// Decodes its response.
pub(crate) fn read_node_rows(response: &Frame) -> Option<Vec<NodeRow>> {
    let rows = decode::<Page>(response).ok()?.rows.iter();
    rows.map(|row| NodeRow::from_attributes(&ItemView::check(&row.item).ok()?.to_attributes()).ok()).collect()
}
