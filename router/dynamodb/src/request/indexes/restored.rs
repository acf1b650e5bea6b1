//! The indexes that a restored table keeps: all or some of its source's.

use super::keys::{GLOBAL_KEY_ELEMENTS_MAX, KEY_ELEMENTS_MAX};
use super::{Element, IndexRates, NewIndexes, RequestedIndex};
use crate::constraint::Constraints;
use crate::error::ApiError;
use evenkeel_model::KeyAttribute;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, LocalIndex};
use evenkeel_model::catalogue::{TableRow, Throughput};

pub fn check_kept(
    constraints: &mut Constraints,
    global: Option<&[RequestedIndex]>,
    local: Option<&[RequestedIndex]>,
) {
    for (path, most, list) in [
        ("globalSecondaryIndexOverride", GLOBAL_KEY_ELEMENTS_MAX, global),
        ("localSecondaryIndexOverride", KEY_ELEMENTS_MAX, local),
    ] {
        for (at, index) in list.unwrap_or_default().iter().enumerate() {
            index.check(constraints, &format!("{path}.{}.member", at + 1), most);
        }
    }
}

/// The local indexes to keep, under the requested names.
///
/// # Errors
/// If the source lacks an index.
pub fn kept_local(spec: Option<&[RequestedIndex]>, source: &TableRow) -> Result<Vec<LocalIndex>, ApiError> {
    let Some(spec) = spec else { return Ok(source.features.local.clone()) };
    let mut kept: Vec<LocalIndex> = Vec::with_capacity(spec.len());
    for spec in spec {
        let projection = spec.projection()?;
        let same = source.features.local.iter().find(|index| {
            let is_new = kept.iter().all(|kept| kept.id != index.id);
            is_new
                && index.projection == projection
                && spec.has_key([&source.schema.partition], [&index.sort])
        });
        let index = same.ok_or_else(|| unknown(spec))?;
        kept.push(LocalIndex { name: spec.name().to_owned(), ..index.clone() });
    }
    Ok(kept)
}

/// The global indexes to keep, under the requested names, for a table with this throughput. Unless overridden, they keep
/// the provisioned throughput or on-demand limits of their `hidden` tables. Backups in DynamoDB have no warm throughput.
///
/// # Errors
/// If the source lacks an index, or its capacity does not match the billing mode.
pub fn kept_global(
    spec: Option<&[RequestedIndex]>,
    source: &TableRow,
    hidden: &[TableRow],
    throughput: Option<Throughput>,
) -> Result<NewIndexes, ApiError> {
    let there = || source.features.secondary().filter(|(index, _)| index.status != IndexStatus::Deleting);
    let mut kept = NewIndexes::default();
    let mut keep = |index: &GlobalIndex, name: &str, own: Option<Throughput>, rates: IndexRates| {
        let former = hidden.iter().find(|row| row.id == index.table);
        let own = throughput.map(|table| own.or(former.and_then(|row| row.throughput)).unwrap_or(table));
        if own != throughput {
            kept.throughputs.push((name.to_owned(), own));
        }
        let limits = former.filter(|_| own.is_none()).map(|row| row.settings.on_demand_max);
        let on_demand = rates.on_demand.or(limits.unwrap_or_default());
        kept.settings.extend(IndexRates { on_demand, ..rates }.change(name, own, None)?);
        kept.global.push(GlobalIndex { name: name.to_owned(), ..index.clone() });
        Ok::<(), ApiError>(())
    };
    let Some(spec) = spec else {
        there().try_for_each(|(index, _)| keep(index, &index.name, None, IndexRates::default()))?;
        return Ok(kept);
    };
    for spec in spec {
        let projection = spec.projection()?;
        let same = there()
            .find(|(index, key)| index.projection == projection && spec.has_key(&key.partition, &key.sort));
        let (index, _) = same.ok_or_else(|| unknown(spec))?;
        let name = spec.name();
        let own = spec.throughput()?;
        if own.is_some() && throughput.is_none() {
            return Err(ApiError::validation(format!(
                "Invalid Request: Cannot override ProvisionedThroughput unless BillingMode is PROVISIONED for index {name}"
            )));
        }
        keep(index, name, own, spec.rates())?;
    }
    Ok(kept)
}

pub(super) fn unknown(spec: &RequestedIndex) -> ApiError {
    ApiError::validation(format!(
        "Invalid Request: Index {} does not match a secondary index that existed in the source table and cannot be created \
         during the restore operation",
        spec.name()
    ))
}

impl RequestedIndex {
    fn has_key<'a>(
        &self,
        partition: impl IntoIterator<Item = &'a KeyAttribute>,
        sort: impl IntoIterator<Item = &'a KeyAttribute>,
    ) -> bool {
        let spec = |is_hash| {
            self.elements().iter().filter(move |element| element.is_hash() == is_hash).map(Element::name)
        };
        let name = |key: &'a KeyAttribute| key.name.as_str();
        spec(true).eq(partition.into_iter().map(name)) && spec(false).eq(sort.into_iter().map(name))
    }
}
