//! What all processes of a cluster have in common: reading and writing their configuration, the admin endpoint and the
//! web server behind it, how metrics are defined, and certificates that are renewed while they run.
//!
//! It knows nothing of what a process does.

pub mod admin;
pub mod build;
pub mod certificate;
pub mod config;
mod config_writer;
mod guard;
mod histogram;
pub mod https;
pub mod keys;
mod liveness;
mod metric;
pub mod origin;
pub mod output;
pub mod overrides;
mod readiness;
mod recorder;
mod reload;
mod reminder;
mod renewal;
mod revocations;
pub mod samples;
mod status;
pub mod system;
mod udp_drops;
mod usage;
mod web;

pub use admin::{Admin, AdminEndpoint, MetricsRenderer};
pub use certificate::Certificate;
pub use config::{AdminSection, ConfigError, LogFormat, LogLevel, Pem, PemError, TlsSection};
pub use config_writer::{at, documented};
pub use evenkeel_host::{Histogram, HistogramSnapshot};
pub use guard::{AccessDenied, Guard, Visit};
pub use histogram::{HistogramHandle, render_histograms};
pub use liveness::Liveness;
pub use metric::{Metric, MetricKind};
pub use overrides::Overrides;
pub use readiness::{Readiness, Warning};
pub use recorder::MetricsRecorder;
pub use reload::Changes;
pub use reminder::Reminder;
pub use renewal::Renewal;
pub use status::Status;
pub use usage::{CERTIFICATE_EXPIRES, ProcessUsage, process_metrics, thread_cpu_time};
pub use web::{RequestHead, Site, WebServer};
