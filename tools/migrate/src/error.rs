//! The errors of stream consumers and migrations.

use std::io;
use std::path::{Path, PathBuf};

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request was rejected or got no valid response.
    #[error("{operation} at {endpoint}: {code}: {message}")]
    Request {
        /// The endpoint's URL.
        endpoint: String,
        operation: &'static str,
        /// The error type, without its namespace.
        code: String,
        message: String,
        /// Whether a retry may succeed.
        transient: bool,
    },
    #[error("cannot load AWS credentials: {0}")]
    Credentials(String),
    /// The arguments or tables do not permit the command. The text says what to do.
    #[error("{0}")]
    Precondition(String),
    /// A protection of the source did not reach the target.
    #[error(
        "{table}: {setting} is not copied: {reason}. To go on without copying it, add --without {setting}"
    )]
    NotCopied {
        table: String,
        /// As `--without` names it.
        setting: String,
        reason: String,
    },
    /// The cut-over is committed, but these settings did not reach the target.
    #[error(
        "{0}\nThe tables are cut over, so do not resume writes on the source. Repeat this command to copy the rest; \
         DynamoDB allows one TTL change per hour"
    )]
    Incomplete(String),
    /// The stream no longer has all unread changes.
    #[error("changes may be missing: {0}")]
    Gap(String),
    /// Another process holds a lease.
    #[error("another process is running {0}; stop it first")]
    Lease(String),
    /// A comparison did not show the tables to be equal.
    #[error("verification failed: {0}")]
    Verification(String),
    /// A signal arrived before the work was complete.
    #[error("interrupted; repeat the command to continue")]
    Interrupted,
    #[error("{}: {source}", path.display())]
    File {
        /// The file or its directory.
        path: PathBuf,
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Error {
        |source| Error::File { path: path.to_owned(), source }
    }

    /// The API's error type; empty for other errors.
    pub(crate) fn code(&self) -> &str {
        if let Error::Request { code, .. } = self { code } else { "" }
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Error::Request { transient: true, .. })
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.code() == "ResourceNotFoundException"
    }
}
