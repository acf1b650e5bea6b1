//! Validates requested indexes and TTL. Routers have already done so with DynamoDB's messages; this guards against
//! invalid requests from native clients.

use super::is_name;
use crate::ControlError;
use evenkeel_model::catalogue::{TableFeatures, TableRow};
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_model::limits::{
    FEATURES_BYTES_MAX, GLOBAL_INDEXES_MAX, INDEX_KEY_ATTRIBUTES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX,
    LOCAL_INDEXES_MAX, PROJECTED_ATTRIBUTES_MAX,
};
use evenkeel_model::{KeyAttribute, KeyType};
use std::collections::{BTreeMap, BTreeSet};

/// Checks a table's features against its schema.
pub(crate) fn check_features(table: &TableRow) -> Result<(), ControlError> {
    let features = &table.duties;
    let fault = name_fault(features)
        .or_else(|| key_fault(table))
        .or_else(|| projection_fault(features))
        .or_else(|| expiry_fault(features));
    match fault {
        Some(fault) => Err(ControlError::Invalid(fault)),
        None if features.encode().len() > FEATURES_BYTES_MAX => {
            let text = format!("a table's index definitions are limited to {FEATURES_BYTES_MAX} bytes");
            Err(ControlError::Invalid(text))
        }
        None => Ok(()),
    }
}

fn name_fault(features: &TableFeatures) -> Option<String> {
    if features.local.len() > LOCAL_INDEXES_MAX || features.global.len() > GLOBAL_INDEXES_MAX {
        return Some(format!(
            "a table can have at most {LOCAL_INDEXES_MAX} local and {GLOBAL_INDEXES_MAX} global indexes"
        ));
    }
    let local = features.local.iter().map(|index| &index.name);
    let mut names = BTreeSet::new();
    local.chain(features.global.iter().map(|index| &index.name)).find_map(|name| {
        if !is_name(name) {
            return Some(format!("invalid index name {name:?}"));
        }
        (!names.insert(name)).then(|| format!("duplicate index name {name}"))
    })
}

/// Validates the keys: each key attribute needs a single type and a valid name.
fn key_fault(table: &TableRow) -> Option<String> {
    let (schema, features) = (&table.schema, &table.duties);
    if !features.local.is_empty() && schema.sort.is_none() {
        return Some("local indexes require a table with a sort key".to_owned());
    }
    if features.local.iter().any(|index| index.sort.name == schema.partition.name) {
        return Some("a local index's sort key must differ from the partition key".to_owned());
    }
    let global = || features.global.iter().map(|index| &index.key);
    if !global().all(is_valid) {
        return Some(format!(
            "a global index key must have 1 to {INDEX_KEY_ATTRIBUTES_MAX} partition attributes and at most \
             {INDEX_KEY_ATTRIBUTES_MAX} sort attributes, all distinct"
        ));
    }
    let mut types: BTreeMap<&str, KeyType> = BTreeMap::new();
    let mut all = std::iter::once(&schema.partition)
        .chain(&schema.sort)
        .chain(features.local.iter().map(|index| &index.sort))
        .chain(global().flat_map(attributes_of));
    all.find_map(|KeyAttribute { name, key_type }| {
        if name.is_empty() || name.len() > KEY_ATTRIBUTE_NAME_BYTES_MAX {
            return Some(format!("a key attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes"));
        }
        let is_other = types.insert(name, *key_type).is_some_and(|known| known != *key_type);
        is_other.then(|| format!("key attribute {name} cannot have two types"))
    })
}

fn attributes_of(key: &IndexKey) -> impl Iterator<Item = &KeyAttribute> {
    key.partition.iter().chain(&key.sort)
}

fn is_valid(key: &IndexKey) -> bool {
    let names: BTreeSet<&str> = attributes_of(key).map(|attribute| attribute.name.as_str()).collect();
    (1..=INDEX_KEY_ATTRIBUTES_MAX).contains(&key.partition.len())
        && key.sort.len() <= INDEX_KEY_ATTRIBUTES_MAX
        && names.len() == key.partition.len() + key.sort.len()
}

fn projection_fault(features: &TableFeatures) -> Option<String> {
    let local = features.local.iter().map(|index| &index.projection);
    let projections = local.chain(features.global.iter().map(|index| &index.projection));
    let named = projections.map(|projection| match projection {
        Projection::Include(names) => names.len(),
        Projection::All | Projection::KeysOnly => 0,
    });
    (named.sum::<usize>() > PROJECTED_ATTRIBUTES_MAX)
        .then(|| format!("a table's indexes can project at most {PROJECTED_ATTRIBUTES_MAX} attributes"))
}

fn expiry_fault(features: &TableFeatures) -> Option<String> {
    let name = &features.expiry.as_ref()?.attribute;
    let is_possible = (1..=KEY_ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len());
    (!is_possible)
        .then(|| format!("the TTL attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::new_table;
    use evenkeel_model::catalogue::features::{Expiry, GlobalIndex, IndexStatus, LocalIndex};
    use evenkeel_model::{KeySchema, TableId};

    fn key(name: &str, key_type: KeyType) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type }
    }

    fn local(name: &str, sort: KeyAttribute) -> LocalIndex {
        LocalIndex { id: 1, name: name.to_owned(), sort, projection: Projection::KeysOnly }
    }

    fn global(name: &str, partition: Vec<KeyAttribute>, projection: Projection) -> GlobalIndex {
        GlobalIndex {
            name: name.to_owned(),
            table: TableId::default(),
            status: IndexStatus::Creating,
            made_ms: 0,
            key: IndexKey { partition, sort: vec![key("at", KeyType::N)] },
            projection,
        }
    }

    /// The error for a table keyed by `customer` and `at`, or by `customer` alone.
    fn fault(has_sort: bool, duties: TableFeatures) -> String {
        let sort = has_sort.then(|| key("at", KeyType::N));
        let schema = KeySchema { partition: key("customer", KeyType::S), sort };
        let table = TableRow { duties, ..new_table("orders".to_owned(), schema, None, 0) };
        check_features(&table).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn unsupported_indexes_and_ttl_are_rejected() {
        let item = || vec![key("item", KeyType::S)];
        let with_local = |local: Vec<LocalIndex>| TableFeatures { local, ..TableFeatures::default() };
        let with = |global: Vec<GlobalIndex>| TableFeatures { global, ..TableFeatures::default() };
        let one = |partition| with(vec![global("byItem", partition, Projection::All)]);
        let by_item = || local("byItem", key("item", KeyType::S));
        let expiry = |length| Some(Expiry { attribute: "x".repeat(length) });
        assert_eq!(
            fault(true, TableFeatures { local: vec![by_item()], ..one(item()) }),
            "duplicate index name byItem"
        );
        let fine = TableFeatures {
            local: vec![local("other", key("item", KeyType::S))],
            expiry: expiry(255),
            ..one(item())
        };
        assert_eq!(fault(true, fine), "");

        let include = Projection::Include(vec!["a".to_owned(); 60]);
        let wide = |name: &str| global(name, item(), include.clone());
        let long = Projection::Include(vec!["x".repeat(FEATURES_BYTES_MAX)]);
        for (features, expected) in [
            (with_local(vec![by_item(); 6]), "at most 5 local"),
            (with_local(vec![local("a:b", key("item", KeyType::S))]), "invalid index name \"a:b\""),
            (
                with_local(vec![local("byItem", key("customer", KeyType::S))]),
                "must differ from the partition key",
            ),
            (with_local(vec![local("byItem", key("at", KeyType::S))]), "attribute at cannot have two types"),
            (one(Vec::new()), "1 to 4 partition attributes"),
            (one(vec![key("at", KeyType::N)]), "all distinct"),
            (one(vec![key("", KeyType::N)]), "1 to 255 bytes"),
            (with(vec![wide("one"), wide("two")]), "at most 100 attributes"),
            (with(vec![global("byItem", item(), long)]), "131072 bytes"),
            (TableFeatures { expiry: expiry(256), ..TableFeatures::default() }, "TTL attribute name"),
        ] {
            let found = fault(true, features);
            assert!(found.contains(expected), "{found:?} is not about {expected:?}");
        }
        assert!(fault(false, with_local(vec![by_item()])).contains("with a sort key"));
    }
}
