//! Index capacity consumed by transactional writes. It equals that of single writes, and is computed from the old and
//! new items.

use crate::offload::{json_bytes, sized};
use crate::operations::items::{index_count, wanted_for};
use evenkeel_client_core::expression::UpdateView;
use evenkeel_client_core::{StoredItem, Transact, TransactKind};
use evenkeel_dynamodb::reply::CapacityParts;
use evenkeel_dynamodb::request::Capacity;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use std::sync::Arc;

/// Whether the old items are needed to report a table's consumed capacity.
pub(super) fn needs_old(capacity: Capacity, table: &TableRow) -> bool {
    wanted_for(capacity, table) == ReturnContent::Item
}

/// Each action's consumed index capacity, if the response reports it. `old` are the old items; `body_bytes` is the
/// request size.
pub(super) async fn index_capacity(
    capacity: Capacity,
    actions: &Arc<[Transact]>,
    old: Vec<Option<StoredItem>>,
    body_bytes: usize,
) -> Vec<CapacityParts> {
    if !actions.iter().any(|action| needs_old(capacity, &action.table)) {
        return Vec::new();
    }
    let old_bytes = json_bytes(old.iter().flatten().map(StoredItem::received));
    let indexes = actions.iter().map(|action| index_count(&action.table)).fold(1, usize::max);
    let actions = actions.clone();
    let of_each = move || {
        let each = actions.iter().zip(&old);
        each.map(|(action, old)| used_by(capacity, action, old.as_ref().map(StoredItem::received))).collect()
    };
    sized(indexes * (body_bytes + old_bytes), of_each).await
}

fn used_by(capacity: Capacity, action: &Transact, old: Option<&[u8]>) -> CapacityParts {
    if !needs_old(capacity, &action.table) {
        return CapacityParts::default();
    }
    let updated;
    let new = match &action.kind {
        TransactKind::Check => return CapacityParts::default(),
        TransactKind::Put(item) => Some(item.as_slice()),
        TransactKind::Delete => None,
        TransactKind::Update { program, key_item } => {
            updated = apply_update(program, key_item, old);
            updated.as_deref()
        }
    };
    CapacityParts { table: 0, ..CapacityParts::of_write(&action.table, 0, old, new) }
}

/// Recomputes an update's result, as the partition did.
fn apply_update(program: &[u8], key_item: &[u8], old: Option<&[u8]>) -> Option<Vec<u8>> {
    let old = old.map(Item::read).transpose().ok()?;
    let key_item = Item::read(key_item).ok()?;
    UpdateView::check(program).ok()?.updated(old.as_ref(), &key_item).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::throughput::tests::table;
    use evenkeel_client_core::expression::Update;
    use evenkeel_model::catalogue::features::LocalIndex;
    use evenkeel_model::index::Projection;
    use evenkeel_model::{AttributeValue, Attributes, KeyAttribute, KeyType, encode_item};

    #[test]
    fn index_capacity_depends_on_the_old_and_new_item() {
        let mut table = table(None);
        let sort = KeyAttribute { name: "place".into(), key_type: KeyType::S };
        let by_place = LocalIndex { id: 1, name: "byPlace".into(), sort, projection: Projection::KeysOnly };
        table.features.local.push(by_place);
        let table = Arc::new(table);
        let text = |text: &str| AttributeValue::S(text.into());
        let item = |place| encode_item(&Attributes::from_iter([("pk", text("a")), ("place", text(place))]));
        let key_item = encode_item(&Attributes::from_iter([("pk", text("a"))]));
        let update = |place| TransactKind::Update {
            program: Update::set("place", text(place)).encode(),
            key_item: key_item.clone(),
        };
        let cases = [
            (TransactKind::Put(item("Hull")), None, 2),
            (TransactKind::Put(item("Hull")), Some("Hull"), 0),
            (TransactKind::Put(item("Hull")), Some("York"), 4),
            (update("Hull"), None, 2),
            (update("Hull"), Some("Hull"), 0),
            (update("Hull"), Some("York"), 4),
            (TransactKind::Delete, Some("York"), 2),
            (TransactKind::Delete, None, 0),
            (TransactKind::Check, Some("York"), 0),
        ];
        for (kind, old, half_units) in cases {
            let table = table.clone();
            let key = Vec::new();
            let action = Transact { table, key, kind, condition: None, return_old_on_failure: true };
            let old = old.map(item);
            let used = |capacity| used_by(capacity, &action, old.as_deref());
            let local = [("byPlace".to_owned(), half_units)].into_iter().filter(|(_, used)| *used > 0);
            let expected = CapacityParts { local: local.collect(), ..CapacityParts::default() };
            assert_eq!(used(Capacity::Total), expected, "{action:?}");
            assert_eq!(used(Capacity::None), CapacityParts::default(), "nobody wants to know");
        }
    }
}
