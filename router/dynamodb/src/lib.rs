//! Translates between DynamoDB's JSON and the model's types: decoding, validation, errors and encoding.
//!
//! - [`Operation`] comes from the target header. Each has a type in [`request`], decoded in one pass and validated up
//!   front.
//! - [`key`] resolves a request against a key schema into encoded keys and ranges.
//! - [`partiql`] compiles statements into requests.
//! - [`reply`] writes responses directly from stored items, without decoding them.
//! - [`ApiError`] covers every error that callers see; messages that clients match on are DynamoDB's own.
//!
//! Unsupported DynamoDB parameters are rejected by name. Unknown parameters are ignored, as in DynamoDB. This crate
//! knows nothing of sockets or routing.

mod abbreviation;
mod attribute;
mod bounded;
mod constraint;
mod decode;
mod error;
pub mod expression;
pub mod iam;
mod job_arn;
pub mod key;
mod legacy;
mod member_counts;
pub mod operation;
pub mod partiql;
pub mod reply;
pub mod request;
mod table_name;
mod throttle;

pub use abbreviation::{MESSAGE_BYTES_MAX, abbreviated};
pub use attribute::{AttributeFault, check_attribute, decode_value};
pub use decode::decode;
pub use error::{ApiError, ErrorCause, ErrorKind, ThrottlingReason, ValidationKind};
pub use evenkeel_expression::Condition;
pub use job_arn::{ArnKind, JobArn};
pub use operation::{Operation, Rule};
pub use table_name::{TableName, resource_not_found};
pub use throttle::ExceededLimit;
