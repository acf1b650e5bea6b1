//! The hashes that distinguish a retry from a different request with the same token.

use super::Transact;
use evenkeel_model::compact::Format;
use evenkeel_wire::message::TransactAction;
use xxhash_rust::xxh3::Xxh3;

/// Two hashes of the same actions, which differ in how they identify tables.
pub(super) struct ActionHashes {
    pub(super) by_id: u64,
    pub(super) by_name: u64,
}

/// Hashes actions in their order. The results are stored and must be the same in all releases, so items count in version 1.
pub(super) fn hash_actions(actions: &[Transact]) -> ActionHashes {
    let (mut by_id, mut by_name) = (Xxh3::new(), Xxh3::new());
    for action in actions {
        by_id.update(&action.table.id.0.to_le_bytes());
        by_name.update(action.table.name.as_bytes());
        let TransactAction { kind, key, item, program, condition, .. } = action.to_message();
        let item = item.map(|item| Format::Archive.convert(item));
        for hash in [&mut by_id, &mut by_name] {
            hash.update(&[kind as u8]);
            for part in [Some(key), item.as_deref(), program, condition].map(Option::unwrap_or_default) {
                hash.update(&part.len().to_le_bytes());
                hash.update(part);
            }
        }
    }
    ActionHashes { by_id: by_id.digest(), by_name: by_name.digest() }
}
