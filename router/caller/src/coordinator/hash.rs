//! The hashes that distinguish a retry from a different request with the same token.

use super::{Transact, TransactKind};
use evenkeel_model::TableId;
use evenkeel_model::compact::Format;
use xxhash_rust::xxh3::Xxh3;

/// The parts of an action that are hashed.
pub struct HashedAction<'a> {
    pub table_id: TableId,
    pub table_name: &'a str,
    pub key: &'a [u8],
    pub kind: &'a TransactKind,
    pub condition: Option<&'a [u8]>,
}

impl<'a> From<&'a Transact> for HashedAction<'a> {
    fn from(action: &'a Transact) -> HashedAction<'a> {
        let Transact { table, key, kind, condition, .. } = action;
        HashedAction {
            table_id: table.id,
            table_name: &table.name,
            key,
            kind,
            condition: condition.as_deref(),
        }
    }
}

/// Two hashes of the same actions, which differ in how they identify tables.
pub(super) struct ActionHashes {
    pub(super) by_id: u64,
    pub(super) by_name: u64,
}

/// Hashes actions in their order. The results are stored and must be the same in all releases, so items count in version 1.
pub(super) fn hash_actions(actions: &mut dyn Iterator<Item = HashedAction<'_>>) -> ActionHashes {
    let mut by_id = Xxh3::new();
    let mut by_name = Xxh3::new();
    for HashedAction { table_id, table_name, key, kind, condition } in actions {
        by_id.update(&table_id.0.to_le_bytes());
        by_name.update(table_name.as_bytes());
        let (kind, item, program) = kind.to_message();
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
