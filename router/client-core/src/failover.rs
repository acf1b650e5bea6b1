//! Failover between the regions of global tables.
//!
//! Regions are independent clusters, so one cannot deduplicate a write that another may have applied. A write therefore
//! moves to the next region only if it had no effect, or if the application has declared it idempotent.

use crate::api::items::{BatchFailure, TransactionFailure};
use crate::client::{Client, ConnectError};
use crate::config::ClientConfig;
use crate::fork::PerProcess;
use evenkeel_caller::{Blame, Error, join_all};
use evenkeel_wire::message::{AskCatchUp, CatchUp};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// The time between probes of a region that has failed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive successful probes after which a region is used again.
const PROBES_MIN: u32 = 5;
/// The number doubles up to this while the region keeps failing, as when only some of its partitions are down.
const PROBES_MAX: u32 = 80;
/// A region that has served for this long starts over at [`PROBES_MIN`].
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// A region is not used while it is further behind the others.
const LAG_MS_MAX: u64 = 2000;

/// A client of several regions, which sends each request to the first healthy one. Clones share their state.
///
/// [`ClientConfig::timeout`] applies per region. Replication is asynchronous, so after a change of region, reads and
/// conditions may not reflect the latest writes.
///
/// ```no_run
/// # use evenkeel_client_core::FailoverClient;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let regions = [("us-east-1", "us/client.toml"), ("eu-west-1", "eu/client.toml")];
/// let client = FailoverClient::from_files(regions).await?;
/// client.write(|region| region.items("ships").update("Meteor").add("voyages", 1)).await?;
/// let ship = client.read(|region| region.items("ships").get("Meteor")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct FailoverClient(Arc<PerProcess<Regions>>);

struct Regions {
    /// In order of preference.
    all: Vec<Arc<Region>>,
    monitors: Vec<AbortHandle>,
    failovers: AtomicU64,
}

struct Region {
    name: String,
    config: ClientConfig,
    /// Empty until the region has been reached.
    client: OnceLock<Client>,
    is_healthy: AtomicBool,
    failed: Notify,
}

/// The error of a request that can fail over.
pub trait FailoverError {
    /// Whether the cluster or the network failed, so that another region might succeed.
    fn is_regional(&self) -> bool;

    /// Whether the region lacks the table, as while its replica is removed or added.
    fn is_table_missing(&self) -> bool;

    /// Whether the request, or a part of it, may have been applied.
    fn may_have_applied(&self) -> bool;
}

impl FailoverError for Error {
    fn is_table_missing(&self) -> bool {
        matches!(self, Error::TableNotFound { .. } | Error::TableInUse { .. })
    }

    fn is_regional(&self) -> bool {
        self.blame() != Blame::Application
    }

    fn may_have_applied(&self) -> bool {
        matches!(self, Error::OutcomeUnknown { .. } | Error::Unsupported { .. } | Error::Internal { .. })
    }
}

impl FailoverError for BatchFailure {
    fn is_table_missing(&self) -> bool {
        self.left.iter().any(|(_, error)| error.is_table_missing())
    }

    fn is_regional(&self) -> bool {
        self.left.iter().any(|(_, error)| error.is_regional())
    }

    fn may_have_applied(&self) -> bool {
        self.done > 0 || self.left.iter().any(|(_, error)| error.may_have_applied())
    }
}

impl FailoverError for TransactionFailure {
    fn is_table_missing(&self) -> bool {
        match self {
            TransactionFailure::Refused(actions) => actions.iter().any(|(_, error)| error.is_table_missing()),
            TransactionFailure::Failed(error) => error.is_table_missing(),
        }
    }

    fn is_regional(&self) -> bool {
        match self {
            TransactionFailure::Refused(actions) => actions.iter().all(|(_, error)| error.is_regional()),
            TransactionFailure::Failed(error) => error.is_regional(),
        }
    }

    fn may_have_applied(&self) -> bool {
        matches!(self, TransactionFailure::Failed(error) if error.may_have_applied())
    }
}

impl FailoverClient {
    /// Connects to named regions in order of preference, each with its own `client.toml`.
    ///
    /// # Errors
    /// A file that cannot be used, and those of [`FailoverClient::connect`].
    pub async fn from_files(
        regions: impl IntoIterator<Item = (impl Into<String>, impl AsRef<Path>)>,
    ) -> Result<FailoverClient, ConnectError> {
        let mut configs = Vec::new();
        for (name, path) in regions {
            configs.push((name.into(), ClientConfig::from_file(path.as_ref())?));
        }
        Ok(FailoverClient::connect(configs).await?)
    }

    /// Connects to named regions in order of preference. Unreachable ones are retried in the background.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty list, a repeated name or an unusable configuration; [`Error::Unavailable`] if no
    /// region can be reached.
    pub async fn connect(regions: Vec<(String, ClientConfig)>) -> Result<FailoverClient, Error> {
        if regions.is_empty() {
            return Err(Error::invalid("the list of regions is empty"));
        }
        let mut names = BTreeSet::new();
        if let Some((name, _)) = regions.iter().find(|(name, _)| !names.insert(name.clone())) {
            return Err(Error::invalid(format!("region {name} is listed twice")));
        }
        let mut all = Vec::new();
        for (name, config) in regions {
            let (client, is_healthy, failed) = Default::default();
            all.push(Arc::new(Region { name, config, client, is_healthy, failed }));
        }
        let probes: Vec<_> = all.iter().map(|region| region.probe(Duration::MAX)).collect();
        let results = join_all(probes).await;
        let mut failures = Vec::new();
        for (region, result) in all.iter().zip(results) {
            match result {
                Ok(state) if state.is_behind => region.failed.notify_one(),
                Ok(_) => region.is_healthy.store(true, Ordering::Relaxed),
                Err(Error::Invalid { message, .. }) => {
                    return Err(Error::invalid(format!("region {}: {message}", region.name)));
                }
                Err(error) => {
                    tracing::warn!(region = region.name, %error, "cannot connect to a region");
                    failures.push(format!("region {}: {error}", region.name));
                    region.failed.notify_one();
                }
            }
        }
        if failures.len() == all.len() {
            return Err(Error::unavailable(failures.join("; ")));
        }
        Ok(FailoverClient(Arc::new(PerProcess::new(Regions::start(all)))))
    }

    /// See [`Client::renew_after_fork`].
    #[cfg_attr(not(feature = "blocking"), allow(dead_code, reason = "only blocking clients survive a fork"))]
    pub(crate) fn renew_after_fork(&self) -> Result<(), Error> {
        let renew = |parent: &Regions| {
            let all = parent.all.iter().map(|region| region.after_fork().map(Arc::new));
            let regions = Regions::start(all.collect::<Result<_, Error>>()?);
            if regions.clients().all(|client| client.inner().in_flight.is_closing()) {
                regions.stop_monitors();
            }
            Ok(regions)
        };
        self.0.renew(renew).map(drop)
    }

    /// Runs a read, and repeats it in the next region if one fails. The closure must not write.
    ///
    /// # Errors
    /// An application error, or that of the first region if all fail.
    pub async fn read<T, E: FailoverError, F: IntoFuture<Output = Result<T, E>>>(
        &self,
        request: impl FnMut(Client) -> F,
    ) -> Result<T, E> {
        // A write passed by mistake is still not applied twice.
        self.run(request, false).await
    }

    /// Runs one write, batch or transaction, and repeats it in the next region only if it had no effect. The closure
    /// must not make several writes, because all would be repeated.
    ///
    /// A transaction's token deduplicates only within one region. After an unknown outcome, resend the transaction
    /// through the [`Client`] that the closure received: another call of this method may apply it in a second region.
    ///
    /// # Errors
    /// Also [`Error::OutcomeUnknown`] and partly applied batches. Later requests then avoid that region.
    pub async fn write<T, E: FailoverError, F: IntoFuture<Output = Result<T, E>>>(
        &self,
        request: impl FnMut(Client) -> F,
    ) -> Result<T, E> {
        self.run(request, false).await
    }

    /// Like [`FailoverClient::write`], but also repeats a write whose outcome is unknown. It may thus be applied in two
    /// regions, and the later one wins.
    ///
    /// # Errors
    /// If no region succeeds after an unknown outcome, that first error.
    pub async fn write_idempotent<T, E: FailoverError, F: IntoFuture<Output = Result<T, E>>>(
        &self,
        request: impl FnMut(Client) -> F,
    ) -> Result<T, E> {
        self.run(request, true).await
    }

    /// The region that the next request goes to.
    pub fn active_region(&self) -> &str {
        self.next_region(&[]).map_or("", |(region, _)| &region.name)
    }

    /// How many times a request was repeated in another region.
    pub fn failovers(&self) -> u64 {
        self.0.failovers.load(Ordering::Relaxed)
    }

    /// Shuts down the clients of all regions, as [`Client::finish`] does.
    pub async fn finish(&self) {
        self.0.stop_monitors();
        let clients: Vec<_> = self.0.clients().map(Client::finish).collect();
        join_all(clients).await;
    }

    /// The best untried region. Unhealthy ones are the last resort.
    fn next_region(&self, tried: &[&str]) -> Option<(&Region, &Client)> {
        let untried = self.0.all.iter().filter(|region| !tried.contains(&region.name.as_str()));
        let connected = untried.filter_map(|region| Some((&**region, region.client.get()?)));
        connected.min_by_key(|(region, _)| !region.is_healthy.load(Ordering::Relaxed))
    }

    async fn run<T, E: FailoverError, F: IntoFuture<Output = Result<T, E>>>(
        &self,
        mut request: impl FnMut(Client) -> F,
        is_idempotent: bool,
    ) -> Result<T, E> {
        let mut tried = Vec::new();
        let mut worst = None::<E>;
        let (mut region, mut client) = self.next_region(&[]).expect("a region was reached at the start");
        loop {
            let mut regional = client.clone();
            regional.fails_over = true;
            let attempt = request(regional).into_future();
            let error = match attempt.await {
                Err(error) if error.is_regional() || error.is_table_missing() => error,
                result => return result.map_err(|error| worst.filter(E::may_have_applied).unwrap_or(error)),
            };
            if error.is_regional() && region.is_healthy.swap(false, Ordering::Relaxed) {
                tracing::warn!(region = region.name, "a request has failed; preferring other regions");
                region.failed.notify_one();
            }
            tried.push(region.name.as_str());
            // An unknown outcome matters most to the caller, and an outage more than a missing table.
            let rank = |error: &E| (error.may_have_applied(), error.is_regional());
            let error = worst.filter(|worst| rank(worst) >= rank(&error)).unwrap_or(error);
            match self.next_region(&tried).filter(|_| is_idempotent || !error.may_have_applied()) {
                Some(next) => (region, client) = next,
                None => return Err(error),
            }
            worst = Some(error);
            self.0.failovers.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for FailoverClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailoverClient")
            .field("regions", &Vec::from_iter(self.0.all.iter().map(|region| &region.name)))
            .field("active_region", &self.active_region())
            .finish_non_exhaustive()
    }
}

impl Regions {
    fn start(all: Vec<Arc<Region>>) -> Regions {
        let monitor =
            |region: &Arc<Region>| evenkeel_tasks::spawn(region.clone().monitor(all.clone())).abort_handle();
        Regions { monitors: all.iter().map(monitor).collect(), all, failovers: AtomicU64::new(0) }
    }

    fn clients(&self) -> impl Iterator<Item = &Client> {
        self.all.iter().filter_map(|region| region.client.get())
    }

    fn stop_monitors(&self) {
        for handle in &self.monitors {
            handle.abort();
        }
    }
}

impl Region {
    /// A copy for a forked process.
    fn after_fork(&self) -> Result<Region, Error> {
        self.client.get().map(Client::renew_after_fork).transpose()?;
        let is_healthy = self.is_healthy.load(Ordering::Relaxed);
        let failed = Notify::new();
        if !is_healthy {
            failed.notify_one();
        }
        let name = self.name.clone();
        let config = self.config.after_fork();
        Ok(Region { name, config, client: self.client.clone(), is_healthy: is_healthy.into(), failed })
    }

    /// Connects if necessary, and asks the control plane for a replication lag that is at most `age_max` old.
    async fn probe(&self, age_max: Duration) -> Result<CatchUp, Error> {
        let client = match self.client.get() {
            Some(client) => client,
            None => {
                let client = Client::connect(self.config.clone()).await?;
                self.client.get_or_init(|| client)
            }
        };
        let age_ms_max = u64::try_from(age_max.as_millis()).unwrap_or(u64::MAX);
        client.submit(&AskCatchUp { lag_ms_max: LAG_MS_MAX, age_ms_max }).await
    }

    /// Whether the region has the writes of all regions that this client can use.
    fn has_caught_up(&self, state: &CatchUp, all: &[Arc<Region>]) -> bool {
        // If the application has its own names for regions, any interruption may concern one of them.
        let are_names_shared = state.region.as_ref() == Some(&self.name);
        let is_cut_off = |other: &Arc<Region>| {
            other.is_healthy.load(Ordering::Relaxed)
                && state.interrupted.iter().any(|name| !are_names_shared || *name == other.name)
        };
        !state.is_behind && !all.iter().any(is_cut_off)
    }

    /// Returns the region to service after each failure, once it has the writes that the others took meanwhile.
    async fn monitor(self: Arc<Self>, all: Vec<Arc<Region>>) {
        let mut required = PROBES_MIN;
        let mut recovered = None::<Instant>;
        loop {
            self.failed.notified().await;
            let is_flapping = recovered.is_some_and(|at| at.elapsed() < STABLE_AFTER);
            required = if is_flapping { PROBES_MAX.min(2 * required) } else { PROBES_MIN };
            let mut passed = 0;
            let mut failed_at = Instant::now();
            loop {
                sleep(PROBE_INTERVAL).await;
                passed += 1;
                match self.probe(failed_at.elapsed()).await {
                    Ok(state) if passed >= required && self.has_caught_up(&state, &all) => break,
                    Ok(_) => {}
                    Err(_) => (passed, failed_at) = (0, Instant::now()),
                }
            }
            tracing::info!(region = self.name, "the region is in use again");
            self.is_healthy.store(true, Ordering::Relaxed);
            recovered = Some(Instant::now());
        }
    }
}

impl Drop for Regions {
    fn drop(&mut self) {
        self.stop_monitors();
    }
}
