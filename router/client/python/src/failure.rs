//! Errors as boto3 names them.

use crate::values;
use evenkeel_client::{Error, Quota};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use pyo3::exceptions::PyException;
use pyo3::prelude::*;

pyo3::create_exception!(_native, Failure, PyException, "An error's code, message and optional item.");

const VALIDATION: &str = "ValidationException";

/// A validation error.
pub fn refused(message: impl Into<String>) -> PyErr {
    let message: String = message.into();
    Failure::new_err((VALIDATION, message, None::<Py<PyAny>>))
}

/// An API error, with DynamoDB's message.
pub fn api_failure(error: ApiError) -> PyErr {
    match error.kind {
        ErrorKind::Validation => refused(error.message),
        _ => Failure::new_err(("InternalServerError", error.to_string(), None::<Py<PyAny>>)),
    }
}

/// An error returned by the native client.
pub fn failure(py: Python<'_>, error: Error) -> PyErr {
    let code = match &error {
        Error::TableNotFound { .. } => "ResourceNotFoundException",
        Error::TableExists { .. } | Error::TableInUse { .. } => "ResourceInUseException",
        Error::Invalid { .. } | Error::Protected { .. } | Error::IndexKey { .. } => VALIDATION,
        Error::ConditionFailed { .. } => "ConditionalCheckFailedException",
        Error::Conflict { .. } => "TransactionConflictException",
        Error::CollectionFull { .. } => "ItemCollectionSizeLimitExceededException",
        Error::Forbidden { .. } => "AccessDeniedException",
        Error::Throttled { quota: Quota::OnDemand, .. } => "ThrottlingException",
        Error::Throttled { .. } => "ProvisionedThroughputExceededException",
        Error::Overloaded { .. } | Error::Unavailable { .. } | Error::Expired { .. } | Error::Closed => {
            "ServiceUnavailableException"
        }
        _ => "InternalServerError",
    };
    let message = error.to_string();
    let item = match error {
        Error::ConditionFailed { old: Some(old), .. } => values::item(py, &old).map(Some),
        _ => Ok(None),
    };
    match item {
        Ok(item) => Failure::new_err((code, message, item.map(|item| item.into_any().unbind()))),
        Err(unreadable) => unreadable,
    }
}
