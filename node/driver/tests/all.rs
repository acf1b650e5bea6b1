//! The crate's tests in one binary, so the executor is compiled once. `disk` is a separate binary.

mod idle;
mod pages;
mod udp;
