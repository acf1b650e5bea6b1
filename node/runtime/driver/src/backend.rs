//! The choice between io_uring and the portable backend.

use crate::{limits::MEMLOCK_BYTES_MIN, reactor, system};
use evenkeel_model::text::size::integer_size;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// How a core does I/O. Formats and durability are the same for all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IoBackend {
    /// io_uring with direct I/O. Fails if either is unavailable.
    #[default]
    IoUring,
    /// epoll and a thread pool, with direct I/O where the file system has it.
    Portable,
    /// Like `Portable`, but always through the page cache.
    Buffered,
    /// io_uring and direct I/O, each where it is available.
    Auto,
}

impl IoBackend {
    /// Whether configuration files can omit it, which keeps them readable by earlier releases.
    pub fn is_default(&self) -> bool {
        *self == IoBackend::default()
    }

    /// Whether it never calls io_uring.
    pub(crate) fn is_portable(self) -> bool {
        matches!(self, IoBackend::Portable | IoBackend::Buffered)
    }
}

impl fmt::Display for IoBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for IoBackend {
    type Err = serde::de::value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        IoBackend::deserialize(serde::de::value::StrDeserializer::new(text))
    }
}

/// Why this process cannot use io_uring, if it cannot.
pub fn io_uring_unavailable() -> Option<String> {
    let limit = system::limits().memlock_bytes;
    match reactor::probe_io_uring() {
        Err(error) => Some(error.to_string()),
        Ok(()) if limit < MEMLOCK_BYTES_MIN => {
            Some(format!("the memlock limit is only {}", integer_size(limit)))
        }
        Ok(()) => None,
    }
}
