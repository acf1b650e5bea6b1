//! The real-process tests of `cargo xtask test --quick`: a few for each main feature.
//!
//! They are a target of their own, so that the quick tier compiles no other test. They must pass on an unoptimised build.

mod archive;
mod authentication;
mod http_cases;
mod native;
mod pages;
mod policies;
mod stretched;
mod survival;
mod unoptimised;
