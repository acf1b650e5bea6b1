//! What all processes of a cluster have in common: reading and writing their configuration, the admin endpoint and the
//! web server behind it, how metrics are defined, and certificates that are renewed while they run.
//!
//! It knows nothing of what a process does.

pub mod admin;
pub mod aliases;
pub mod certificate;
mod changes;
pub mod config;
mod documented;
mod guard;
pub mod keys;
mod metric;
pub mod overrides;
mod pulse;
mod readiness;
mod renewal;
mod status;
mod usage;
mod web;

pub use admin::{Admin, AdminEndpoint, MetricsRenderer};
pub use certificate::Certificate;
pub use changes::Changes;
pub use config::{AdminSection, ConfigError, LogFormat, Pem, PemError, TlsSection};
pub use documented::{at, documented};
pub use guard::{Guard, NotLetIn};
pub use metric::{Metric, MetricKind};
pub use overrides::Overrides;
pub use pulse::Pulse;
pub use readiness::{Readiness, Remark};
pub use renewal::Renewal;
pub use status::Status;
pub use usage::{CERTIFICATE_EXPIRES, PROCESS_METRICS};
pub use web::{Asked, Site, WebServer};
