//! A lease in the checkpoint table, so that one process runs a job at a time.
//!
//! It needs no synchronized clocks: a successor takes over after it has seen no heartbeat for a whole term. A holder
//! that cannot renew pauses earlier than that, and fails only when it finds a successor.

use crate::checkpoints::Checkpoints;
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const ENTRY: &str = "lease";
const TERM: Duration = Duration::from_secs(10);
/// The rest of the term is for requests in flight.
const USABLE: Duration = Duration::from_secs(7);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Heartbeat {
    holder: Option<u64>,
    count: u64,
}

pub struct Lease<'a> {
    checkpoints: Checkpoints<'a>,
    heartbeat: Cell<Heartbeat>,
    renewed: Cell<Instant>,
}

/// A random identifier.
pub fn token() -> u64 {
    getrandom::u64().expect("the OS provides random numbers")
}

impl<'a> Lease<'a> {
    /// Fails with [`Error::Lease`] if the holder is alive. `dead` is the token of a process known to have exited.
    pub async fn acquire(checkpoints: &Checkpoints<'a>, token: u64, dead: Option<u64>) -> Result<Lease<'a>> {
        let heartbeat = Cell::new(wait_for_expiry(checkpoints, dead).await?);
        let lease = Lease { checkpoints: checkpoints.clone(), heartbeat, renewed: Cell::new(Instant::now()) };
        lease.write(Some(token)).await?;
        Ok(lease)
    }

    /// Fails with [`Error::Lease`] if a live process holds the lease.
    pub async fn check_free(checkpoints: &Checkpoints<'_>) -> Result {
        wait_for_expiry(checkpoints, None).await.map(drop)
    }

    /// Renews the lease until that fails.
    pub async fn renew(&self) -> Result {
        loop {
            sleep(RENEW_INTERVAL).await;
            self.write(self.heartbeat.get().holder).await?;
        }
    }

    /// Waits until the lease is valid. Call it before each request with an effect.
    pub async fn valid(&self) {
        while self.renewed.get().elapsed() > USABLE {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Lets a successor start immediately. If this fails, the lease expires.
    pub async fn release(&self) {
        let _ = timeout(RENEW_INTERVAL, self.write(None)).await;
    }

    async fn write(&self, holder: Option<u64>) -> Result {
        let (old, sent) = (self.heartbeat.get(), Instant::now());
        let new = Heartbeat { holder, count: old.count + 1 };
        if !self.checkpoints.swap(ENTRY, &old, &new).await? {
            return Err(taken(&self.checkpoints));
        }
        self.heartbeat.set(new);
        self.renewed.set(sent);
        Ok(())
    }
}

async fn wait_for_expiry(checkpoints: &Checkpoints<'_>, dead: Option<u64>) -> Result<Heartbeat> {
    let first: Heartbeat = checkpoints.get(ENTRY).await?.unwrap_or_default();
    let (mut latest, seen) = (first, Instant::now());
    while latest.holder.is_some() && latest.holder != dead {
        if latest != first {
            return Err(taken(checkpoints));
        }
        if seen.elapsed() > TERM {
            break;
        }
        sleep(POLL_INTERVAL).await;
        latest = checkpoints.get(ENTRY).await?.unwrap_or_default();
    }
    Ok(latest)
}

fn taken(checkpoints: &Checkpoints<'_>) -> Error {
    Error::Lease(format!("{} at {}", checkpoints.job, checkpoints.api.name))
}
