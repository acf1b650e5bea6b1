//! The indexes that a restored table keeps: all or some of its source's.

use super::keys::{GLOBAL_KEY_ELEMENTS_MAX, KEY_ELEMENTS_MAX};
use super::{Element, NewIndexes, RequestedIndex};
use crate::constraint::Constraints;
use crate::error::ApiError;
use evenkeel_model::KeyAttribute;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, LocalIndex};
use evenkeel_model::catalogue::{TableRow, Throughput};

/// Records violations in each index.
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
pub fn kept_local(asked: Option<&[RequestedIndex]>, source: &TableRow) -> Result<Vec<LocalIndex>, ApiError> {
    let Some(asked) = asked else { return Ok(source.duties.local.clone()) };
    let mut kept: Vec<LocalIndex> = Vec::with_capacity(asked.len());
    for asked in asked {
        let projection = asked.projection()?;
        let same = source.duties.local.iter().find(|index| {
            let is_new = kept.iter().all(|kept| kept.id != index.id);
            is_new
                && index.projection == projection
                && asked.has_key([&source.schema.partition], [&index.sort])
        });
        let index = same.ok_or_else(|| unknown(asked))?;
        kept.push(LocalIndex { name: asked.name().to_owned(), ..index.clone() });
    }
    Ok(kept)
}

/// The global indexes to keep, under the requested names, for a table with this throughput.
///
/// # Errors
/// If the source lacks an index, or its capacity does not match the billing mode.
pub fn kept_global(
    asked: Option<&[RequestedIndex]>,
    source: &TableRow,
    throughput: Option<Throughput>,
) -> Result<NewIndexes, ApiError> {
    let there = || source.duties.global.iter().filter(|index| index.status != IndexStatus::Deleting);
    let Some(asked) = asked else {
        return Ok(NewIndexes { global: there().cloned().collect(), ..NewIndexes::default() });
    };
    let mut kept = NewIndexes::default();
    for asked in asked {
        let projection = asked.projection()?;
        let same = there().find(|index| {
            index.projection == projection && asked.has_key(&index.key.partition, &index.key.sort)
        });
        let index = same.ok_or_else(|| unknown(asked))?;
        let (name, own) = (asked.name(), asked.throughput()?);
        if own.is_some() && throughput.is_none() {
            return Err(ApiError::validation(format!(
                "Invalid Request: Cannot override ProvisionedThroughput unless BillingMode is PROVISIONED for index {name}"
            )));
        }
        if own.is_some() && own != throughput {
            kept.throughputs.push((name.to_owned(), own));
        }
        kept.settings.extend(asked.rates().change(name, own.or(throughput), None)?);
        kept.global.push(GlobalIndex { name: name.to_owned(), ..index.clone() });
    }
    Ok(kept)
}

fn unknown(asked: &RequestedIndex) -> ApiError {
    ApiError::validation(format!(
        "Invalid Request: Index {} does not match a secondary index that existed in the source table and cannot be created \
         during the restore operation",
        asked.name()
    ))
}

impl RequestedIndex {
    /// Whether these attributes are its key.
    fn has_key<'a>(
        &self,
        partition: impl IntoIterator<Item = &'a KeyAttribute>,
        sort: impl IntoIterator<Item = &'a KeyAttribute>,
    ) -> bool {
        let asked = |is_hash| {
            self.elements().iter().filter(move |element| element.is_hash() == is_hash).map(Element::name)
        };
        let name = |key: &'a KeyAttribute| key.name.as_str();
        asked(true).eq(partition.into_iter().map(name)) && asked(false).eq(sort.into_iter().map(name))
    }
}
