//! Helpers for tests that run the `evenkeel` binary as a separate process.
//!
//! Only the native client and the CA are linked in; everything else uses requests, arguments and signals. Helpers panic
//! on failure, except [`chaos`], which is a standalone program and returns errors.

pub mod applications;
pub mod archive;
pub mod aws_proxy;
pub mod binary;
pub mod bit_rot;
pub mod cases;
pub mod chaos;
pub mod cluster;
pub mod data;
pub mod dev;
pub mod flaky_proxy;
pub mod http;
pub mod import;
pub mod native;
pub mod pairing;
pub mod peer;
pub mod ports;
pub mod processes;
pub mod regions;
pub mod replacement;
pub mod router;
pub mod samples;
pub mod wait;

pub use cluster::Cluster;
pub use data::Random;
pub use dev::{Dev, Exit, data_directory, stopped_cluster};
pub use http::{Answer, Http};
pub use ports::{free_address, free_port};
pub use router::Router;
pub use wait::{HANG_TIMEOUT, Wait};
