//! Cargo requires a target. The manifest explains this package.
