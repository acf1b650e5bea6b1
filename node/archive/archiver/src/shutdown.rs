//! An awaitable shutdown signal.

use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// A one-way shutdown flag.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    is_over: AtomicBool,
    notify: Notify,
}

impl Shutdown {
    pub fn close(&self) {
        self.is_over.store(true, Ordering::Release);
        self.notify.notify_waiters();
    }

    pub async fn closed(&self) {
        // Register first, so that a close between these two lines is not missed.
        let notify = self.notify.notified();
        if !self.is_over.load(Ordering::Acquire) {
            notify.await;
        }
    }
}
