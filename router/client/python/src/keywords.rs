//! A call's boto3-style keyword arguments, including expressions.

use crate::failure::{api_failure, refused};
use crate::values;
use evenkeel_client::Attributes;
use evenkeel_dynamodb::expression::Placeholders;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::collections::BTreeMap;

/// The keyword arguments not yet consumed.
pub struct Keywords<'py>(pub Bound<'py, PyDict>);

impl<'py> Keywords<'py> {
    /// Takes a keyword argument. `None` counts as absent.
    fn take(&self, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
        let value = self.0.get_item(name)?;
        if value.is_some() {
            self.0.del_item(name)?;
        }
        Ok(value.filter(|value| !value.is_none()))
    }

    /// Takes a string.
    pub fn text(&self, name: &str) -> PyResult<Option<String>> {
        Ok(match self.take(name)? {
            Some(value) => Some(value.extract()?),
            None => None,
        })
    }

    /// Takes a number that is not negative.
    pub fn number(&self, name: &str) -> PyResult<Option<u32>> {
        Ok(match self.take(name)? {
            Some(value) => Some(value.extract()?),
            None => None,
        })
    }

    /// Takes a boolean.
    pub fn flag(&self, name: &str, otherwise: bool) -> PyResult<bool> {
        Ok(match self.take(name)? {
            Some(value) => value.extract()?,
            None => otherwise,
        })
    }

    /// Takes an item or a key.
    pub fn attributes(&self, name: &str) -> PyResult<Option<Attributes>> {
        let Some(value) = self.take(name)? else { return Ok(None) };
        values::attributes(value.cast::<PyDict>()?).map(Some)
    }

    /// Takes a required item or key.
    pub fn required(&self, name: &str) -> PyResult<Attributes> {
        self.attributes(name)?.ok_or_else(|| PyTypeError::new_err(format!("{name} is missing")))
    }

    /// Takes the expression placeholders and rejects any remaining arguments. Must be called last.
    pub fn placeholders(&self, has_expressions: bool) -> PyResult<Placeholders> {
        let names: Option<BTreeMap<String, String>> = match self.take("ExpressionAttributeNames")? {
            Some(names) => Some(names.extract()?),
            None => None,
        };
        let given = self.attributes("ExpressionAttributeValues")?;
        let given =
            given.map(|given| given.into_vec().into_iter().map(|one| (one.name, one.value)).collect());
        if let Some(name) = self.0.keys().iter().next() {
            return Err(refused(format!("the parameter {name} is not supported here")));
        }
        Placeholders::new(names, given, has_expressions, "").map_err(api_failure)
    }
}
