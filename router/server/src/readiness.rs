//! Readiness probes. They check what clients depend on: that the cluster responds and the API's certificate is valid.

use crate::access::Access;
use crate::https::Https;
use evenkeel_client_core::Client;
use evenkeel_process::Readiness;
use evenkeel_process::certificate::now_s;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A cluster that has not answered after this time counts as down. Longer than the election of a
/// new leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A health check within this time indicates a load balancer.
const CHECK_WINDOW: Duration = Duration::from_secs(60);
/// The default time for a load balancer to notice a shutdown.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(5);

/// The router's health, shared by all workers.
#[derive(Default)]
pub struct Health {
    pub readiness: Arc<Readiness>,
    is_draining: AtomicBool,
    /// The last health check on the API port. Its lock also keeps a probe from overwriting the draining state.
    checked_at: Mutex<Option<Instant>>,
}

impl Health {
    /// Answers a health check on the API port: whether the router is ready.
    pub fn check(&self, now: Instant) -> bool {
        *self.lock() = Some(now);
        self.readiness.get().is_ok()
    }

    /// Whether shutdown has begun. Takes no lock.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Makes the router permanently not ready. Returns the default shutdown delay.
    pub fn drain(&self, now: Instant) -> Duration {
        let checked_at = self.lock();
        self.is_draining.store(true, Ordering::Relaxed);
        self.readiness.set(Err("the router is shutting down".to_owned()));
        let is_checked = checked_at.is_some_and(|at| now.saturating_duration_since(at) <= CHECK_WINDOW);
        if is_checked { SHUTDOWN_DELAY } else { Duration::ZERO }
    }

    fn record(&self, state: Result<(), String>) {
        if let Err(reason) = &state
            && self.readiness.get() != state
            && !self.is_draining()
        {
            tracing::warn!(%reason, "the router is not ready");
        }
        let _lock = self.lock();
        if !self.is_draining() {
            self.readiness.set(state);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.checked_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Probes periodically, for as long as it is polled.
pub async fn probe(health: &Health, client: &Client, access: &Access, https: Option<&Https>) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        probe_once(health, client, access, https).await;
    }
}

pub async fn probe_once(health: &Health, client: &Client, access: &Access, https: Option<&Https>) {
    health.record(ping(client, access).await.and_then(|()| check(https)));
}

async fn ping(client: &Client, access: &Access) -> Result<(), String> {
    match tokio::time::timeout(PROBE_TIMEOUT, client.list_tables(None, 1)).await {
        Ok(Ok(_)) => access.check_key(client),
        Ok(Err(error)) => Err(format!("cannot query the cluster: {error}")),
        Err(_) => Err(format!(
            "the cluster has not responded for {} seconds; a majority of the catalogue nodes must be running",
            PROBE_TIMEOUT.as_secs()
        )),
    }
}

/// Applications do not connect to a router whose certificate is out of date.
fn check(https: Option<&Https>) -> Result<(), String> {
    let checked = https.map_or(Ok(()), |https| https.check_time(now_s()));
    checked.map_err(|error| format!("clients will reject the API certificate: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draining_is_final_and_waits_only_after_a_recent_health_check() {
        let health = Health::default();
        let now = Instant::now();
        assert_eq!(Health::default().drain(now), Duration::ZERO);
        health.record(Ok(()));
        assert!(health.check(now));
        assert_eq!(health.drain(now + CHECK_WINDOW), SHUTDOWN_DELAY);
        assert_eq!(health.drain(now + 2 * CHECK_WINDOW), Duration::ZERO);
        health.record(Ok(()));
        assert!(!health.check(now));
    }
}
