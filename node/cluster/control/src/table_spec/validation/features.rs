//! Validates requested indexes and TTL. Routers have already done so with DynamoDB's messages; this guards against
//! invalid requests from native clients.

use super::is_name;
use crate::error::ControlError;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::catalogue::{TableFeatures, TableRow};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_model::limits::{
    FEATURES_BYTES_MAX, GLOBAL_INDEXES_MAX, INDEX_KEY_ATTRIBUTES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX,
    LOCAL_INDEXES_MAX, PROJECTED_ATTRIBUTES_MAX, VECTOR_DIMENSIONS_MAX, VECTOR_FILTERS_MAX,
    VECTOR_INDEXES_MAX,
};
use evenkeel_model::{KeyAttribute, KeyType};
use std::collections::BTreeSet;

/// Checks a table's features against its schema.
pub(crate) fn check_features(table: &TableRow) -> Result<(), ControlError> {
    let features = &table.features;
    let fault = name_fault(features)
        .or_else(|| key_fault(table))
        .or_else(|| vector_fault(table))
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
    if features.local.len() > LOCAL_INDEXES_MAX || features.secondary().count() > GLOBAL_INDEXES_MAX {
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
    let schema = &table.schema;
    let features = &table.features;
    if !features.local.is_empty() && schema.sort.is_none() {
        return Some("local indexes require a table with a sort key".to_owned());
    }
    if features.local.iter().any(|index| index.sort.name == schema.partition.name) {
        return Some("a local index's sort key must differ from the partition key".to_owned());
    }
    if !features.secondary().all(|(_, key)| is_valid(key)) {
        return Some(format!(
            "a global index key must have 1 to {INDEX_KEY_ATTRIBUTES_MAX} partition attributes and at most \
             {INDEX_KEY_ATTRIBUTES_MAX} sort attributes, all distinct"
        ));
    }
    let mut types: SortedMap<&str, KeyType> = SortedMap::new();
    typed_attributes(table).find_map(|KeyAttribute { name, key_type }| {
        if name.is_empty() || name.len() > KEY_ATTRIBUTE_NAME_BYTES_MAX {
            return Some(format!("a key attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes"));
        }
        let is_other = types.insert(name, *key_type).is_some_and(|known| known != *key_type);
        is_other.then(|| format!("key attribute {name} cannot have two types"))
    })
}

fn typed_attributes(table: &TableRow) -> impl Iterator<Item = &KeyAttribute> {
    std::iter::once(&table.schema.partition)
        .chain(&table.schema.sort)
        .chain(table.features.local.iter().map(|index| &index.sort))
        .chain(table.features.global.iter().flat_map(GlobalIndex::typed_attributes))
}

fn vector_fault(table: &TableRow) -> Option<String> {
    if table.features.vectors().count() > VECTOR_INDEXES_MAX {
        return Some(format!("a table can have at most {VECTOR_INDEXES_MAX} vector indexes"));
    }
    let mut dimensions = SortedMap::new();
    table.features.vectors().filter(|(index, _)| index.status != IndexStatus::Deleting).find_map(
        |(_, index)| {
            let attribute = &index.attribute;
            let mut names = BTreeSet::new();
            let fault = if table.throughput.is_some() {
                "the table's billing mode must be PAY_PER_REQUEST".to_owned()
            } else if !(1..=VECTOR_DIMENSIONS_MAX).contains(&index.dimensions) {
                format!("it must have 1 to {VECTOR_DIMENSIONS_MAX} dimensions")
            } else if !(1..=KEY_ATTRIBUTE_NAME_BYTES_MAX).contains(&attribute.len()) {
                format!("its attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes")
            } else if typed_attributes(table).any(|key| key.name == *attribute) {
                format!("attribute {attribute} cannot be both a vector and a key or filter")
            } else if *dimensions.entry(attribute.clone()).or_insert(index.dimensions) != index.dimensions {
                format!("all indexes on attribute {attribute} must have the same dimensions")
            } else if index.filters.len() > VECTOR_FILTERS_MAX {
                format!("it can have at most {VECTOR_FILTERS_MAX} filters")
            } else {
                let repeated = index.search_schema().find(|key| !names.insert(key.name.clone()))?;
                format!("attribute {} occurs twice in its search schema", repeated.name)
            };
            Some(format!("vector index {}: {fault}", index.name))
        },
    )
}

fn is_valid(key: &IndexKey) -> bool {
    let names: BTreeSet<&str> =
        key.partition.iter().chain(&key.sort).map(|attribute| attribute.name.as_str()).collect_by_insert();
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
    let implied = features.vectors().map(|(_, index)| 1 + index.filters.len());
    (named.chain(implied).sum::<usize>() > PROJECTED_ATTRIBUTES_MAX)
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
    use crate::table_spec::new_table;
    use evenkeel_model::catalogue::features::{Expiry, IndexKind, LocalIndex};
    use evenkeel_model::vector::{Distance, VectorIndex};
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
            kind: IndexKind::Secondary(IndexKey { partition, sort: vec![key("at", KeyType::N)] }),
            projection,
        }
    }

    /// The error for a table keyed by `customer` and `at`, or by `customer` alone.
    fn fault(has_sort: bool, features: TableFeatures) -> String {
        let sort = has_sort.then(|| key("at", KeyType::N));
        let schema = KeySchema { partition: key("customer", KeyType::S), sort };
        let table = TableRow { features, ..new_table("orders".to_owned(), schema, None, 0) };
        check_features(&table).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn vector_indexes_have_their_own_limits() {
        let vector = |name: &str, attribute: &str, dimensions, filters: &[&str]| {
            let mut index = VectorIndex::new(name, attribute, dimensions, Distance::Cosine);
            index.filters = filters.iter().map(|name| key(name, KeyType::S)).collect();
            GlobalIndex::from(index)
        };
        let fault_with = |added: Vec<GlobalIndex>| {
            let secondary =
                (0..20).map(|at| global(&format!("gsi{at}"), vec![key("item", KeyType::S)], Projection::All));
            let vectors = (0..4).map(|at| vector(&format!("vector{at}"), "v", 4096, &["customer"]));
            fault(
                true,
                TableFeatures {
                    global: secondary.chain(vectors).chain(added).collect(),
                    ..TableFeatures::default()
                },
            )
        };
        assert_eq!(fault_with(vec![vector("new", "w", 1, &[])]), "");
        assert!(
            fault_with(vec![vector("new", "w", 1, &[]), vector("six", "w", 1, &[])])
                .contains("at most 5 vector")
        );
        for (added, expected) in [
            (vector("gsi0", "w", 1, &[]), "duplicate index name"),
            (vector("new", "w", 0, &[]), "1 to 4096 dimensions"),
            (vector("new", "w", 4097, &[]), "1 to 4096 dimensions"),
            (vector("new", "", 1, &[]), "1 to 255 bytes"),
            (vector("new", "v", 1, &[]), "the same dimensions"),
            (vector("new", "item", 1, &[]), "both a vector and a key"),
            (vector("new", "w", 1, &["at"]), "two types"),
            (vector("new", "w", 1, &["f"; 19]), "at most 18 filters"),
            (vector("new", "w", 1, &["f"; 2]), "occurs twice"),
        ] {
            let found = fault_with(vec![added]);
            assert!(found.contains(expected), "{found:?} is not about {expected:?}");
        }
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
