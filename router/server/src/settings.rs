//! Reloadable settings, as read by workers.

use crate::config::{AuthenticationMode, RouterConfig};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub struct LiveSettings {
    accept_without_effect: AtomicBool,
    consistent_index_reads: AtomicBool,
    throttles: AtomicBool,
    is_enforced: AtomicBool,
}

impl LiveSettings {
    pub fn new(config: &RouterConfig) -> LiveSettings {
        LiveSettings {
            accept_without_effect: config.http.accept_without_effect.into(),
            consistent_index_reads: (config.cluster.consistent_index_reads == Some(true)).into(),
            throttles: config.admission.throttle.into(),
            is_enforced: (config.authentication.mode == AuthenticationMode::Enforce).into(),
        }
    }

    #[cfg(test)]
    pub fn with_throttle(throttles: bool) -> LiveSettings {
        LiveSettings { throttles: throttles.into(), ..LiveSettings::default() }
    }

    #[cfg(test)]
    pub fn throttle(&self, throttles: bool) {
        self.throttles.store(throttles, Ordering::Relaxed);
    }

    pub fn set(&self, config: &RouterConfig) {
        self.accept_without_effect.store(config.http.accept_without_effect, Ordering::Relaxed);
        self.consistent_index_reads
            .store(config.cluster.consistent_index_reads == Some(true), Ordering::Relaxed);
        self.throttles.store(config.admission.throttle, Ordering::Relaxed);
        let is_enforced = config.authentication.mode == AuthenticationMode::Enforce;
        self.is_enforced.store(is_enforced, Ordering::Relaxed);
    }

    /// Whether to accept data protection settings that have no effect.
    pub fn accepts_without_effect(&self) -> bool {
        self.accept_without_effect.load(Ordering::Relaxed)
    }

    pub fn consistent_index_reads(&self) -> bool {
        self.consistent_index_reads.load(Ordering::Relaxed)
    }

    /// Whether requests beyond the throughput of their table are throttled.
    pub fn throttles(&self) -> bool {
        self.throttles.load(Ordering::Relaxed)
    }

    pub fn is_enforced(&self) -> bool {
        self.is_enforced.load(Ordering::Relaxed)
    }
}
