//! Helpers of the tests on a real cluster: they run the `evenkeel` binary in a process of its own and talk to its
//! sockets.
//!
//! Of the cluster's code only the native client and the maker of certificates are linked into these tests.
//! Everything else they do from outside, by requests, arguments and signals. Helpers panic with what they saw,
//! because the test then fails; [`chaos`] is a program of its own and returns errors.

pub mod applications;
pub mod binary;
pub mod bit_rot;
pub mod chaos;
pub mod cluster;
pub mod data;
pub mod dev;
pub mod flaky_proxy;
pub mod http;
pub mod import;
pub mod native;
pub mod processes;
pub mod router;

pub use cluster::Cluster;
pub use data::Random;
pub use dev::{Dev, Exit, data_directory, stopped_cluster};
pub use http::{Answer, Http};
pub use router::Router;
