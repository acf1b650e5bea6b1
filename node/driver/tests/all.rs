//! The crate's tests in one binary, so the executor is compiled once. `disk` is a separate binary.

mod pages;
mod udp;
mod waiting;
