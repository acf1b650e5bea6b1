//! The fallback from io_uring and direct I/O, decided and reported once for all nodes.

use crate::warn;
use evenkeel_driver::{IoBackend, has_direct_io, io_uring_unavailable, raise_limits};
use std::path::Path;
use std::sync::Once;

/// The backend for nodes that store their data in `data`. Reports a fallback in one line, once per process.
pub fn choose_backend(requested: IoBackend, data: &Path) -> IoBackend {
    static REPORTED: Once = Once::new();
    if requested != IoBackend::Auto {
        return requested;
    }
    raise_limits();
    let unavailable = io_uring_unavailable();
    let portable = unavailable.iter().map(|reason| {
        format!("io_uring is unavailable ({reason}): falling back to the portable I/O backend")
    });
    let buffered = (!has_direct_io(data))
        .then(|| format!("{} has no direct I/O: falling back to buffered I/O", data.display()));
    let fallbacks: Vec<String> = portable.chain(buffered).collect();
    if !fallbacks.is_empty() {
        REPORTED.call_once(|| warn(fallbacks.join("; ")));
    }
    if unavailable.is_some() { IoBackend::Portable } else { IoBackend::Auto }
}
