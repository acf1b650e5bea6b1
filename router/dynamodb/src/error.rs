//! Errors as DynamoDB clients see them: type, status and message.

use crate::abbreviation::{MESSAGE_BYTES_MAX, abbreviated, formatted};
use crate::reply::{ACCOUNT, write_string};
use evenkeel_policy::Resource;
use std::borrow::Cow;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    Validation,
    ResourceNotFound,
    /// The table does not exist, for backup operations.
    TableNotFound,
    /// There is no such global table of version 2017.11.29.
    GlobalTableNotFound,
    PolicyNotFound,
    BackupNotFound,
    BackupInUse,
    /// No archive is configured.
    ContinuousBackupsUnavailable,
    /// The table already exists, for restore operations.
    TableAlreadyExists,
    /// The table is being created or deleted, for restore operations.
    TableInUse,
    PointInTimeRecoveryUnavailable,
    InvalidRestoreTime,
    /// The table cannot be exported as of this time.
    InvalidExportTime,
    /// Another export has the request's token.
    ExportConflict,
    ExportNotFound,
    /// Another import has the request's token.
    ImportConflict,
    ImportNotFound,
    /// The table is being created or deleted, or exists already.
    ResourceInUse,
    Serialization,
    TooLarge,
    UnknownOperation,
    ConditionalCheckFailed,
    /// A transaction was cancelled, with one reason per action.
    TransactionCanceled,
    TransactionConflict,
    TransactionInProgress,
    /// Another transaction had the same token.
    IdempotentParameterMismatch,
    ItemCollectionSizeLimitExceeded,
    /// A limit is exceeded, such as the number of indexes.
    LimitExceeded,
    /// An INSERT found an existing item.
    DuplicateItem,
    ExpiredIterator,
    TrimmedDataAccess,
    AccessDenied,
    /// The caller could not be identified; holds the type's name without its namespace.
    Authentication(&'static str),
    /// The provisioned throughput of the table is used up; nothing was done.
    ThroughputExceeded,
    /// An on-demand table's throughput limit is exceeded; the request had no effect.
    Throttling,
    /// A fault on our side; the outcome of a write may be unknown.
    InternalServerError,
    /// A temporary fault on our side; nothing was done.
    ServiceUnavailable,
}

impl ErrorKind {
    /// Namespace and name.
    fn full_name(self) -> (&'static str, &'static str) {
        const DYNAMODB: &str = "com.amazonaws.dynamodb.v20120810";
        const SERVICE: &str = "com.amazon.coral.service";
        const AVAILABILITY: &str = "com.amazon.coral.availability";
        match self {
            ErrorKind::Validation => ("com.amazon.coral.validate", "ValidationException"),
            ErrorKind::ResourceNotFound => (DYNAMODB, "ResourceNotFoundException"),
            ErrorKind::TableNotFound => (DYNAMODB, "TableNotFoundException"),
            ErrorKind::GlobalTableNotFound => (DYNAMODB, "GlobalTableNotFoundException"),
            ErrorKind::PolicyNotFound => (DYNAMODB, "PolicyNotFoundException"),
            ErrorKind::BackupNotFound => (DYNAMODB, "BackupNotFoundException"),
            ErrorKind::BackupInUse => (DYNAMODB, "BackupInUseException"),
            ErrorKind::ContinuousBackupsUnavailable => (DYNAMODB, "ContinuousBackupsUnavailableException"),
            ErrorKind::TableAlreadyExists => (DYNAMODB, "TableAlreadyExistsException"),
            ErrorKind::TableInUse => (DYNAMODB, "TableInUseException"),
            ErrorKind::PointInTimeRecoveryUnavailable => {
                (DYNAMODB, "PointInTimeRecoveryUnavailableException")
            }
            ErrorKind::InvalidRestoreTime => (DYNAMODB, "InvalidRestoreTimeException"),
            ErrorKind::InvalidExportTime => (DYNAMODB, "InvalidExportTimeException"),
            ErrorKind::ExportConflict => (DYNAMODB, "ExportConflictException"),
            ErrorKind::ExportNotFound => (DYNAMODB, "ExportNotFoundException"),
            ErrorKind::ImportConflict => (DYNAMODB, "ImportConflictException"),
            ErrorKind::ImportNotFound => (DYNAMODB, "ImportNotFoundException"),
            ErrorKind::ResourceInUse => (DYNAMODB, "ResourceInUseException"),
            ErrorKind::Serialization => (SERVICE, "SerializationException"),
            ErrorKind::TooLarge => (SERVICE, "RequestEntityTooLargeException"),
            ErrorKind::UnknownOperation => (SERVICE, "UnknownOperationException"),
            ErrorKind::ConditionalCheckFailed => (DYNAMODB, "ConditionalCheckFailedException"),
            ErrorKind::TransactionCanceled => (DYNAMODB, "TransactionCanceledException"),
            ErrorKind::TransactionConflict => (DYNAMODB, "TransactionConflictException"),
            ErrorKind::TransactionInProgress => (DYNAMODB, "TransactionInProgressException"),
            ErrorKind::IdempotentParameterMismatch => (DYNAMODB, "IdempotentParameterMismatchException"),
            ErrorKind::ItemCollectionSizeLimitExceeded => {
                (DYNAMODB, "ItemCollectionSizeLimitExceededException")
            }
            ErrorKind::LimitExceeded => (DYNAMODB, "LimitExceededException"),
            ErrorKind::DuplicateItem => (DYNAMODB, "DuplicateItemException"),
            ErrorKind::ExpiredIterator => (DYNAMODB, "ExpiredIteratorException"),
            ErrorKind::TrimmedDataAccess => (DYNAMODB, "TrimmedDataAccessException"),
            ErrorKind::AccessDenied => (SERVICE, "AccessDeniedException"),
            ErrorKind::Authentication(name) => (SERVICE, name),
            ErrorKind::ThroughputExceeded => (DYNAMODB, "ProvisionedThroughputExceededException"),
            ErrorKind::Throttling => (AVAILABILITY, "ThrottlingException"),
            ErrorKind::InternalServerError => (DYNAMODB, "InternalServerError"),
            ErrorKind::ServiceUnavailable => (AVAILABILITY, "ServiceUnavailableException"),
        }
    }

    /// The exception's name, without its namespace.
    pub fn name(self) -> &'static str {
        self.full_name().1
    }

    /// The error code for one transaction action or statement.
    pub(crate) fn code(self) -> &'static str {
        match self {
            ErrorKind::Validation => "ValidationError",
            ErrorKind::ResourceNotFound => "ResourceNotFound",
            ErrorKind::ConditionalCheckFailed => "ConditionalCheckFailed",
            ErrorKind::DuplicateItem => "DuplicateItem",
            ErrorKind::TransactionConflict => "TransactionConflict",
            ErrorKind::ItemCollectionSizeLimitExceeded => "ItemCollectionSizeLimitExceeded",
            ErrorKind::ThroughputExceeded => "ProvisionedThroughputExceeded",
            ErrorKind::Throttling => "ThrottlingError",
            ErrorKind::AccessDenied => "AccessDenied",
            _ => "InternalServerError",
        }
    }

    pub fn status(self) -> u16 {
        match self {
            ErrorKind::TooLarge => 413,
            ErrorKind::InternalServerError => 500,
            ErrorKind::ServiceUnavailable => 503,
            _ => 400,
        }
    }
}

/// DynamoDB presents the same ValidationException differently by operation. This says which rule applies to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationKind {
    /// Single-item writes add [an envelope](ApiError::enveloped). Errors of other types have this kind too.
    General,
    /// Keeps its form in single-item writes.
    Verbatim,
    /// Names request members, to which a transaction adds the path of their action.
    Constraint,
    /// A key attribute has the wrong type. A transaction reports no other cancellation reason beside it.
    KeyType,
    /// An empty key or name, or an oversized item. A transaction is rejected instead of cancelled.
    ItemLimit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottlingReason {
    pub reason: String,
    /// The ARN of the table.
    pub resource: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind:?}: {message}")]
pub struct ApiError {
    pub kind: ErrorKind,
    pub validation: ValidationKind,
    /// Its message; may be empty.
    pub message: String,
    /// The current item as JSON, for a failed condition.
    pub item: Option<String>,
    /// A transaction's cancellation reasons, as a JSON list.
    pub reasons: Option<Box<str>>,
    /// Whether one of those reasons is a validation error.
    pub has_invalid_action: bool,
    pub throttling: Option<Box<ThrottlingReason>>,
    pub cause: Option<Box<ErrorCause>>,
}

/// Details hidden from callers, such as an unreachable node's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorCause {
    pub text: Box<str>,
    /// Whether the cluster denied the request to this process's own certificate.
    pub is_denial: bool,
    /// Whether the failed write may have been applied.
    pub is_outcome_unknown: bool,
}

impl ApiError {
    /// A long message loses its middle.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> ApiError {
        let mut message = message.into();
        if let Cow::Owned(shorter) = abbreviated(&message, MESSAGE_BYTES_MAX) {
            message = shorter;
        }
        ApiError {
            kind,
            validation: ValidationKind::General,
            message,
            item: None,
            reasons: None,
            has_invalid_action: false,
            throttling: None,
            cause: None,
        }
    }

    pub fn validation(message: impl Into<String>) -> ApiError {
        ApiError::new(ErrorKind::Validation, message)
    }

    pub(crate) fn classified(self, validation: ValidationKind) -> ApiError {
        ApiError { validation, ..self }
    }

    /// The error for one violated constraint; `text` has the form "Value … at 'member' failed …".
    pub(crate) fn violation(text: impl std::fmt::Display) -> ApiError {
        ApiError::validation(formatted(text, MESSAGE_BYTES_MAX))
            .enveloped()
            .classified(ValidationKind::Constraint)
    }

    /// Wraps a validation error, at most once, in the form used by single-item writes.
    pub fn enveloped(mut self) -> ApiError {
        if self.kind == ErrorKind::Validation && self.validation == ValidationKind::General {
            self.message.insert_str(0, "1 validation error detected: ");
            self.validation = ValidationKind::Verbatim;
        }
        self
    }

    pub fn invalid_values(message: impl std::fmt::Display) -> ApiError {
        let text = format_args!("One or more parameter values were invalid: {message}");
        ApiError::validation(formatted(text, MESSAGE_BYTES_MAX))
    }

    /// Rejects the first unsupported parameter that is present.
    ///
    /// # Errors
    /// A ValidationException that names it.
    pub fn reject(parameters: &[(&str, bool)]) -> Result<(), ApiError> {
        match parameters.iter().find(|(_, given)| *given) {
            Some((name, _)) => Err(ApiError::unsupported(name)),
            None => Ok(()),
        }
    }

    /// A ValidationException that names a parameter which is not supported yet.
    pub fn unsupported(parameter: &str) -> ApiError {
        ApiError::validation(format!("The parameter {parameter} is not supported yet"))
    }

    pub fn unimplemented(operation: &str) -> ApiError {
        ApiError::new(ErrorKind::UnknownOperation, format!("The operation {operation} is not supported yet"))
    }

    pub fn too_large(bytes_max: usize) -> ApiError {
        ApiError::new(ErrorKind::TooLarge, format!("The request body exceeds the limit of {bytes_max} bytes"))
    }

    pub fn table_not_found() -> ApiError {
        ApiError::new(ErrorKind::ResourceNotFound, "Requested resource not found")
    }

    /// The error for a user who lacks a permission on a table.
    pub fn access_denied(
        user: &str,
        action: &str,
        region: &str,
        resource: Resource<'_>,
        reason: &str,
    ) -> ApiError {
        let user = evenkeel_policy::Principal::from(user).path();
        let text = format!(
            "User: arn:aws:iam::{ACCOUNT}:{user} is not authorized to perform: dynamodb:{action} on resource: \
             arn:aws:dynamodb:{region}:{ACCOUNT}:{} {reason}",
            resource.path()
        );
        ApiError::new(ErrorKind::AccessDenied, text)
    }

    /// The denial of an import or export; `objects` is `BUCKET/PREFIX*`.
    pub fn bucket_denied(user: &str, action: &str, objects: &str, reason: &str) -> ApiError {
        let user = evenkeel_policy::Principal::from(user).path();
        let text = format!(
            "User: arn:aws:iam::{ACCOUNT}:{user} is not authorized to perform: s3:{action} on resource: \
             arn:aws:s3:::{objects} because {reason}"
        );
        ApiError::new(ErrorKind::AccessDenied, text)
    }

    /// Adds a cause that appears only in the router's log.
    pub fn with_cause(self, cause: impl Into<String>) -> ApiError {
        ApiError {
            cause: Some(Box::new(ErrorCause {
                text: cause.into().into_boxed_str(),
                ..ErrorCause::default()
            })),
            ..self
        }
    }

    pub fn status(&self) -> u16 {
        self.kind.status()
    }

    pub fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"__type\":\"");
        let (namespace, name) = self.kind.full_name();
        for part in [namespace, "#", name, "\""] {
            out.extend_from_slice(part.as_bytes());
        }
        if !self.message.is_empty() {
            let name: &[u8] = match self.kind {
                ErrorKind::Serialization | ErrorKind::TransactionCanceled => b",\"Message\":",
                _ => b",\"message\":",
            };
            out.extend_from_slice(name);
            // It may have grown since the error was created.
            write_string(out, &abbreviated(&self.message, MESSAGE_BYTES_MAX));
        }
        if let Some(item) = &self.item {
            out.extend_from_slice(b",\"Item\":");
            out.extend_from_slice(item.as_bytes());
        }
        if let Some(reasons) = &self.reasons {
            out.extend_from_slice(b",\"CancellationReasons\":");
            out.extend_from_slice(reasons.as_bytes());
        }
        if let Some(throttling) = &self.throttling {
            let name: &[u8] = match self.kind {
                ErrorKind::Throttling => b",\"throttlingReasons\":[{\"reason\":",
                _ => b",\"ThrottlingReasons\":[{\"reason\":",
            };
            out.extend_from_slice(name);
            write_string(out, &throttling.reason);
            out.extend_from_slice(b",\"resource\":");
            write_string(out, &throttling.resource);
            out.extend_from_slice(b"}]");
        }
        out.push(b'}');
    }
}
