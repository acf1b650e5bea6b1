//! The HTTP client of the canary, game days, benchmarks, the console, the CLI and the tests.
//!
//! A [`Connection`] sends any request. [`Connections`] is a pool that signs and sends DynamoDB operations.

mod address;
mod admin;
mod connection;
mod credentials;
mod endpoint;
pub mod users;

pub use address::{Address, Protocol};
pub use admin::AdminClient;
pub use connection::{Connection, FetchOptions, fetch, fetch_trusting, get};
pub use credentials::{REDACTED, redact_url, url_credentials};
pub use endpoint::{Answer, Connections, Endpoint, EndpointError, attempt_headers, is_throttled};
pub use evenkeel_availability::{Fault, FaultKind};
pub use evenkeel_trust::plain_http;
