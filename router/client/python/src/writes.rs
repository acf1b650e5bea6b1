//! Writes of items.

use crate::connection::Connection;
use crate::failure::{api_failure, failure, refused};
use crate::keywords::Keywords;
use crate::projection::project;
use crate::values;
use evenkeel_client::{Attributes, Client, Condition, Error, WriteItem, Written};
use evenkeel_dynamodb::expression::{Placeholders, Projection, parse_condition, parse_update};
use evenkeel_model::key::encode_item_key;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::collections::BTreeSet;

/// Which item attributes a response returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Returned {
    Nothing,
    AllOld,
    AllNew,
    UpdatedOld,
    UpdatedNew,
}

/// What all writes have in common.
struct WriteParameters {
    condition: Option<String>,
    returned: Returned,
    /// Whether a condition failure returns the current item.
    old_on_failure: bool,
}

impl WriteParameters {
    fn take(keywords: &Keywords<'_>, is_update: bool) -> PyResult<WriteParameters> {
        let returned = match keywords.text("ReturnValues")?.as_deref() {
            None | Some("NONE") => Returned::Nothing,
            Some("ALL_OLD") => Returned::AllOld,
            Some("ALL_NEW") if is_update => Returned::AllNew,
            Some("UPDATED_OLD") if is_update => Returned::UpdatedOld,
            Some("UPDATED_NEW") if is_update => Returned::UpdatedNew,
            Some(other) => return Err(refused(format!("ReturnValues cannot be {other} here"))),
        };
        let old_on_failure = match keywords.text("ReturnValuesOnConditionCheckFailure")?.as_deref() {
            None | Some("NONE") => false,
            Some("ALL_OLD") => true,
            Some(other) => {
                return Err(refused(format!("ReturnValuesOnConditionCheckFailure cannot be {other}")));
            }
        };
        Ok(WriteParameters { condition: keywords.text("ConditionExpression")?, returned, old_on_failure })
    }

    /// The condition; all placeholders must have been used by now.
    fn condition(&self, placeholders: &Placeholders) -> PyResult<Option<Condition>> {
        let parse = |text| parse_condition("ConditionExpression", text, placeholders).map_err(api_failure);
        let condition = self.condition.as_deref().map(parse).transpose()?;
        placeholders.check_used().map_err(api_failure)?;
        Ok(condition.map(Condition::from))
    }

    fn needs_old(&self) -> bool {
        self.old_on_failure || matches!(self.returned, Returned::AllOld | Returned::UpdatedOld)
    }

    /// Builds a write response; `named` are the updated paths.
    fn answer<'py>(
        &self,
        py: Python<'py>,
        result: Result<Written, Error>,
        named: &Projection,
    ) -> PyResult<Bound<'py, PyDict>> {
        let written = result.map_err(|error| match error {
            Error::ConditionFailed { charged_bytes, .. } if !self.old_on_failure => {
                failure(py, Error::ConditionFailed { old: None, charged_bytes })
            }
            error => failure(py, error),
        })?;
        let item = match self.returned {
            Returned::Nothing => None,
            Returned::AllOld | Returned::UpdatedOld => written.old,
            Returned::AllNew | Returned::UpdatedNew => written.new,
        };
        let answer = PyDict::new(py);
        let Some(item) = item else { return Ok(answer) };
        let mut told = values::read(&item)?.into_vec();
        if matches!(self.returned, Returned::UpdatedOld | Returned::UpdatedNew) {
            told = project(&told, named);
        }
        if !told.is_empty() {
            answer.set_item("Attributes", values::dictionary(py, &told)?)?;
        }
        Ok(answer)
    }
}

pub fn put<'py>(
    py: Python<'py>,
    client: &Connection,
    table: String,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let item = keywords.required("Item")?;
    write(py, client, |region| region.items(table.as_str()).put(item.clone()), keywords)
}

pub fn delete<'py>(
    py: Python<'py>,
    client: &Connection,
    table: String,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let key = keywords.required("Key")?;
    write(py, client, |region| region.items(table.as_str()).delete(key.clone()), keywords)
}

fn write<'py>(
    py: Python<'py>,
    client: &Connection,
    build: impl Fn(Client) -> WriteItem + Sync,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let terms = WriteParameters::take(keywords, false)?;
    let placeholders = keywords.placeholders(terms.condition.is_some())?;
    let condition = terms.condition(&placeholders)?;
    let result = client.run(py, |region| {
        let mut write = build(region);
        if let Some(condition) = &condition {
            write = write.when(condition.clone());
        }
        if terms.needs_old() {
            write = write.returning_old();
        }
        write
    });
    terms.answer(py, result, &Projection::default())
}

pub fn update<'py>(
    py: Python<'py>,
    client: &Connection,
    table: String,
    keywords: &Keywords<'py>,
) -> PyResult<Bound<'py, PyDict>> {
    let key = keywords.required("Key")?;
    let terms = WriteParameters::take(keywords, true)?;
    let changes = keywords.text("UpdateExpression")?;
    let placeholders = keywords.placeholders(changes.is_some() || terms.condition.is_some())?;
    let program = changes.map(|text| parse_update(&text, &placeholders)).transpose().map_err(api_failure)?;
    let named = program.as_ref().map(|program| Projection::new(program.targets())).unwrap_or_default();
    let condition = terms.condition(&placeholders)?;
    let result = client.run(py, |region| {
        let mut write = region.items(table.as_str()).update(key.clone());
        if let Some(program) = &program {
            write = write.program(program.clone());
        }
        if let Some(condition) = &condition {
            write = write.when(condition.clone());
        }
        if terms.needs_old() {
            write = write.returning_old();
        }
        if matches!(terms.returned, Returned::AllNew | Returned::UpdatedNew) {
            write = write.returning_new();
        }
        write
    });
    terms.answer(py, result, &named)
}

/// Puts and deletes items. As in boto3, keys must be unique.
pub fn batch(
    py: Python<'_>,
    client: &Connection,
    table: String,
    puts: &[Bound<'_, PyDict>],
    deletes: &[Bound<'_, PyDict>],
) -> PyResult<()> {
    let read =
        |all: &[Bound<'_, PyDict>]| all.iter().map(values::attributes).collect::<PyResult<Vec<Attributes>>>();
    let (puts, deletes) = (read(puts)?, read(deletes)?);
    let table = table.as_str();
    let row = client.run(py, |region| async move { region.table(table).await });
    let row = row.map_err(|error| failure(py, error))?;
    let mut keys = BTreeSet::new();
    // Items with an incomplete key are rejected when written.
    let named = puts.iter().chain(&deletes).filter_map(|item| encode_item_key(&row.schema, item));
    for key in named {
        if !keys.insert(key) {
            return Err(refused("Provided list of item keys contains duplicates"));
        }
    }
    let written = client.run(py, |region| {
        let batch = puts.iter().fold(region.batch(), |batch, item| batch.put(table, item.clone()));
        deletes.iter().fold(batch, |batch, key| batch.delete(table, key.clone()))
    });
    written.map_err(|mut failed| match failed.left.is_empty() {
        true => refused("a batch failed without a reason"),
        false => failure(py, failed.left.remove(0).1),
    })
}
