//! The exceptions that the Python layer converts to `ClientError`.

use crate::response::decode;
use crate::shape::Shape;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::PyDict;

pyo3::create_exception!(
    _native,
    Failure,
    PyException,
    "An error's code, message, HTTP status, further response members, and its item with Python values, if any."
);
pyo3::create_exception!(_native, InvalidParameter, PyException, "A parameter that cannot be sent.");

/// The exception for an API error.
pub fn failure(py: Python<'_>, error: &ApiError) -> PyErr {
    if error.kind == ErrorKind::Serialization {
        return InvalidParameter::new_err(format!("a parameter has the wrong type: {}", error.message));
    }
    with_members(py, error).unwrap_or_else(|unreadable| unreadable)
}

fn with_members(py: Python<'_>, error: &ApiError) -> PyResult<PyErr> {
    let members = PyDict::new(py);
    for (name, json) in [("Item", error.item.as_deref()), ("CancellationReasons", error.reasons.as_deref())] {
        if let Some(json) = json {
            // boto3 does not convert the items in errors.
            members.set_item(name, decode(py, json.as_bytes(), Shape::Verbatim)?)?;
        }
    }
    let item = error.item.as_ref().map(|json| decode(py, json.as_bytes(), Shape::Attributes)).transpose()?;
    let members = members.unbind();
    let item = item.map(Bound::unbind);
    Ok(Failure::new_err((error.kind.name(), error.message.clone(), error.status(), members, item)))
}
