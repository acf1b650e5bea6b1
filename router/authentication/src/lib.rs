//! Request authentication: AWS Signature Version 4 and access keys.
//!
//! - [`request`] parses a signature from a header or the query string and verifies it with a [`key::SigningKey`];
//!   `canonical` builds the canonical request.
//! - [`sign()`] is the client side, for tools and tests.
//! - [`access_key`] creates permanent and temporary access keys; [`seal`] encrypts their secrets with a key file, so
//!   that reading the catalogue reveals nothing.
//! - [`password`] creates passwords for admin endpoints.
//!
//! No library fitted the server's dependency budget; `docs/decisions/0002` has the numbers. All cryptography comes from
//! ring.
//!
//! This crate uses no sockets, catalogue or clock, and does no authorization.
//!
//! Source: "Create a signed AWS API request", AWS IAM user guide.

pub mod access_key;
mod canonical;
pub mod error;
mod head;
pub mod key;
pub mod password;
pub mod request;
pub mod seal;
mod sign;
mod timestamp;

pub use access_key::{AccessKey, Session};
pub use canonical::{BodyHash, percent_decode};
pub use error::AuthenticationError;
pub use head::RequestHead;
pub use key::{SigningKey, SigningKeys};
pub use password::{hash_password, new_password};
pub use request::{SignedRequest, claimed_region};
pub use seal::{KeyFileError, SealError, SealingKey};
pub use sign::{sign, sign_with};
