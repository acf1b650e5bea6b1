//! The marker object that tells a store from an empty mount point or a replaced bucket.

use evenkeel_host::ObjectError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// A hung network file system is reported after this time.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// An object without which a store is treated as unreachable. All handles of the store in a process share it.
#[derive(Debug)]
pub struct Marker {
    pub(crate) name: String,
    is_required: AtomicBool,
    /// Held during a check, so that concurrent requests share one.
    last: Mutex<Option<Check>>,
}

#[derive(Debug)]
struct Check {
    began: Instant,
    ended: Instant,
    result: Result<(), ObjectError>,
}

impl Marker {
    pub fn required(name: String) -> Arc<Marker> {
        Arc::new(Marker { name, is_required: true.into(), last: Mutex::default() })
    }

    /// A marker that must exist once it has been seen.
    pub fn required_once_seen(name: String) -> Arc<Marker> {
        Arc::new(Marker { name, is_required: false.into(), last: Mutex::default() })
    }

    /// Fails if the marker is missing. `read` reads it, unless a check that began within `valid_for` has passed.
    pub(crate) async fn check<T>(
        &self,
        valid_for: Duration,
        read: impl Future<Output = Result<T, ObjectError>>,
    ) -> Result<(), ObjectError> {
        let requested = Instant::now();
        let mut last = self.last.lock().await;
        let is_current = |check: &&Check| match check.result {
            Ok(()) => requested < check.began + valid_for,
            Err(_) => requested < check.ended,
        };
        if let Some(check) = last.as_ref().filter(is_current) {
            return check.result.clone();
        }
        let began = Instant::now();
        let result = match timeout(CHECK_TIMEOUT, read).await {
            Ok(Ok(_)) => {
                self.is_required.store(true, Ordering::Relaxed);
                Ok(())
            }
            Ok(Err(ObjectError::Absent(_))) if !self.is_required.load(Ordering::Relaxed) => Ok(()),
            Ok(Err(ObjectError::Absent(_))) => Err(ObjectError::Transient(format!(
                "{} is missing: mount the archive or correct archive.url; if the archive is lost, run `evenkeel \
                 archive init`",
                self.name
            ))),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ObjectError::Transient("the request timed out".to_owned())),
        };
        *last = Some(Check { began, ended: Instant::now(), result: result.clone() });
        result
    }
}
