//! Why a configuration is invalid.

use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("configuration {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("configuration {}: {reason}", path.display())]
    Parse {
        path: PathBuf,
        /// The parser's error, with line and column.
        reason: String,
    },
    /// A value contradicts a limit or another value.
    #[error("configuration: {key}: {reason}")]
    Value {
        /// The key, as a dotted path.
        key: String,
        /// What is wrong with it, and what to do.
        reason: String,
    },
}

/// A value that cannot be used.
pub fn fault(key: impl Into<String>, reason: impl Into<String>) -> ConfigError {
    ConfigError::Value { key: key.into(), reason: reason.into() }
}
