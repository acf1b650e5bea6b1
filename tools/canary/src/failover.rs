//! Failover to other regions, which measures the availability that an application of global tables observes.
//!
//! A lost operation is not resent, since it may have been applied. The next region gets a new probe of the same kind, on
//! items that this canary keeps in that region's own canary table.

use crate::attempts::{Outcome, RetryOptions, execute};
use crate::canary::{Canary, IN_FLIGHT_MAX};
use crate::config::{RegionSection, parse_endpoints};
use crate::probe::{ExpectedItems, Kind};
use crate::routers::{Names, Routers};
use evenkeel_authentication::AccessKey;
use evenkeel_availability::Tally;
use evenkeel_client_core::now_s;
use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// Other regions are also probed this often, so that a wrong setting shows before an outage.
const STANDBY_INTERVAL: Duration = Duration::from_secs(60);

/// A region to fail over to.
pub struct Region {
    name: String,
    routers: Routers,
    items: RefCell<ExpectedItems>,
    in_flight: Semaphore,
}

/// Reads the files of a region's section. Returns its name and endpoints.
pub fn read_region(section: &RegionSection, default_ca: &Path) -> Result<(String, Names), ConfigError> {
    let read_key = |path: &Path| {
        let invalid =
            |reason: String| fault("regions.access_key_file", format!("{}: {reason}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| invalid(error.to_string()))?;
        let parts = text.trim().split_once(':').filter(|(id, secret)| {
            !id.is_empty() && !secret.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
        });
        let (id, secret) = parts.ok_or_else(|| invalid("expected ACCESS_KEY_ID:SECRET".to_owned()))?;
        Ok::<_, ConfigError>(AccessKey { id: id.to_owned(), secret: secret.to_owned().into() })
    };
    let key = section.access_key_file.as_deref().map(read_key).transpose()?;
    let addresses = parse_endpoints("regions.endpoints", &section.endpoints)?;
    let names = Names::with_key(addresses, section.ca.as_deref().unwrap_or(default_ca).to_owned(), key);
    Ok((section.name.clone(), names.map_err(|error| fault("regions.ca", error.to_string()))?))
}

impl Region {
    /// `owner` is the prefix of the canary's items, and must be unique across regions.
    pub fn new(name: String, names: Names, owner: &str) -> Region {
        Region {
            name,
            routers: Routers::new(names, IN_FLIGHT_MAX),
            items: RefCell::new(ExpectedItems::new(owner, now_s() * 1000, Instant::now())),
            in_flight: Semaphore::new(IN_FLIGHT_MAX as usize),
        }
    }

    /// Runs one probe and checks its response.
    async fn probe(&self, kind: Kind, number: u64, options: &RetryOptions) -> Result<(), String> {
        let _permit = self.in_flight.try_acquire().map_err(|_| "too many operations are in flight")?;
        let probe = self.items.borrow_mut().next_probe(kind).ok_or("all items are in use")?;
        let (outcome, mut attempts) = execute(&probe, &self.routers.starting_at(number), options).await;
        let mut items = self.items.borrow_mut();
        if let Outcome::Done(response) = outcome {
            let checked = items.verify(&probe, &response, Instant::now());
            return checked
                .inspect_err(|wrong| tracing::error!(region = self.name, "incorrect response: {wrong}"));
        }
        items.abandon(&probe, Instant::now());
        Err(attempts.pop().and_then(|last| last.fault).unwrap_or_else(|| "no endpoint resolves".to_owned()))
    }
}

impl Canary {
    /// Counts an operation towards the global figure. If the own region has lost it, the others are tried first.
    pub fn fail_over(self: &Rc<Self>, kind: Kind, number: u64, local: Tally) {
        if self.regions.is_empty() {
            return;
        }
        if local.lost == 0 {
            return self.count_global(kind.way(), local);
        }
        // The regions' in-flight limits bound the number of these tasks.
        let canary = self.clone();
        evenkeel_tasks::spawn_local(async move {
            let mut tally = local;
            for region in &canary.regions {
                tally.repeated += 1;
                if region.probe(kind, number, &canary.retry_options(number)).await.is_ok() {
                    tally = Tally { done: 1, failed: 0, lost: 0, ..tally };
                    break;
                }
            }
            canary.count_global(kind.way(), tally);
        });
    }

    /// Keeps the other regions' addresses and CAs current, and warns of those that could not take over.
    pub async fn watch_regions(&self) {
        // These numbers never meet those of the regular probes.
        for number in (0..u64::MAX).rev() {
            for region in &self.regions {
                region.routers.reload_authorities();
                region.routers.resolve().await;
            }
            for region in &self.regions {
                if let Err(error) =
                    region.probe(Kind::of(number, 1), number, &self.retry_options(number)).await
                {
                    tracing::warn!(
                        region = region.name,
                        "the canary cannot fail over to this region: {error}"
                    );
                }
            }
            sleep(STANDBY_INTERVAL).await;
        }
    }
}
