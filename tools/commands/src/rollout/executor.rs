//! Rollout execution: waits and health checks around a [`Driver`].

use super::driver::{Driver, POLL_INTERVAL, until};
use super::health_check::{self, RouterCounts};
use super::steps::{Package, Step, StepOutcome, Steps};
use super::{events, refused};
use crate::error::{CommandError, failure};
use crate::output::announce;
use evenkeel_canary::CanaryHandle;
use evenkeel_client_core::Client;
use evenkeel_client_core::health::{self, ClusterHealth};
use evenkeel_machines::Machine;
use evenkeel_model::cold::SortedMap;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long the canary may take to get its key and its first answers.
const CANARY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the cluster is watched before anything is touched.
const PREFLIGHT_WATCH: Duration = Duration::from_secs(10);
/// Consecutive healthy polls required, since nodes report once per second.
const HEALTHY_POLLS: u32 = 3;
/// Why a small cluster has no rollouts.
const ONE_REPLICA: &str = "partitions have only one replica, so each restart causes downtime; add nodes in other zones, or \
     install the package by hand";

/// The operator interrupted the rollout before this machine.
#[derive(Debug, thiserror::Error)]
#[error("stopped; to resume, run the same command with --from {0}")]
pub struct Stopped(pub String);

pub struct Executor<D> {
    driver: D,
    max_wait: Duration,
    client: Client,
    canary: CanaryHandle,
    interrupted: watch::Sender<bool>,
    /// The machines that have been touched, the last ones at the end.
    touched: Vec<Machine>,
    /// When the last batch started, and all routers' counters before it.
    since: Instant,
    counted: SortedMap<String, Option<RouterCounts>>,
}

impl<D: Driver> Executor<D> {
    pub fn new(
        driver: D,
        max_wait: Duration,
        client: Client,
        canary: CanaryHandle,
        interrupted: watch::Sender<bool>,
    ) -> Self {
        let (touched, since, counted) = (Vec::new(), Instant::now(), SortedMap::new());
        Executor { driver, max_wait, client, canary, interrupted, touched, since, counted }
    }

    /// Stops the canary and closes the client.
    pub async fn end(self) {
        self.canary.stop();
        self.client.close().await;
    }

    /// Runs the preflight checks, then all steps.
    ///
    /// # Errors
    /// If the rollout is rejected, interrupted or rolled back.
    pub async fn execute(&mut self, steps: Steps, is_continued: bool) -> Result<(), CommandError> {
        self.preflight().await.map_err(refused)?;
        let version = self.driver.version(Package::Next);
        let text = format!("rollout of {}", Path::new(&version).file_name().unwrap_or_default().display());
        let event = events::begin(&self.client, &text, is_continued).await.map_err(refused)?;
        let done = self.run_steps(steps).await;
        events::end(&self.client, &event).await;
        done
    }

    async fn run_steps(&mut self, mut steps: Steps) -> Result<(), CommandError> {
        let mut done = Ok(());
        loop {
            let outcome = outcome(done, &self.interrupted);
            let step = steps.next(outcome.clone());
            if let (StepOutcome::Failed(reason), Step::Replace(..)) = (&outcome, &step) {
                announce(format_args!("{reason}\nrolling back the upgraded machines"));
            }
            done = match step {
                Step::Replace(machines, Package::Next) => self.upgrade(machines).await,
                Step::Replace(machines, Package::Former) => self.roll_back(&machines).await,
                Step::Watch(lasts) => self.watch(lasts).await,
                Step::Done => {
                    let nodes = self.client.admin().node_versions().await.unwrap_or_default();
                    crate::versions::summary(&nodes).lines().for_each(announce);
                    announce(
                        "all machines run that package; after an upgrade, `evenkeel rollout --finish` finalizes \
                         it and rules out a rollback",
                    );
                    return Ok(());
                }
                Step::Stopped(from) => return Err(Stopped(from).into()),
                Step::RolledBack(reason) => {
                    return Err(failure!(
                        "{reason}\nall upgraded machines were rolled back to {}",
                        self.driver.version(Package::Former)
                    ));
                }
                Step::Stuck(reason, left) => {
                    let commands = self.driver.rollback_commands(&left)?.trim_end().to_owned();
                    return Err(failure!(
                        "{reason}\nthe rollback is incomplete. Run these commands to finish it:\n{commands}"
                    ));
                }
            };
        }
    }

    async fn preflight(&mut self) -> Result<(), String> {
        let state = self.health().await?.state;
        health_check::check_cluster(&state).map_err(|reason| format!("{reason}; see `evenkeel status`"))?;
        if state.copies_wanted < 2 {
            return Err(ONE_REPLICA.to_owned());
        }
        self.driver.ready(self.driver.machines()).await?;
        until(CANARY_TIMEOUT, async || self.canary.health())
            .await
            .map_err(|reason| format!("the rollout's canary gets no responses: {reason}"))?;
        sleep(PREFLIGHT_WATCH).await;
        health_check::check_canary(&self.canary.noticed(PREFLIGHT_WATCH))?;
        self.counted = self.count().await?;
        if self.counted.values().any(Option::is_none) {
            announce(
                "routers of this version do not count client-visible failures; relying on the canary alone",
            );
        }
        Ok(())
    }

    /// Upgrades machines and waits until they and the cluster are healthy.
    async fn upgrade(&mut self, machines: Vec<Machine>) -> Result<(), String> {
        self.since = Instant::now();
        self.touched.extend_from_slice(&machines);
        self.install(&machines, Package::Next).await?;
        let restarted = async {
            self.driver.restart(&machines, Package::Next, self.max_wait).await?;
            until(self.max_wait, async || self.healthy().await).await
        };
        tokio::select! {
            done = restarted => done?,
            reason = self.observed() => return Err(reason),
        }
        announce(format_args!("    healthy again after {} s", self.since.elapsed().as_secs()));
        Ok(())
    }

    /// Rolls machines back, waiting a bounded time for the cluster to recover. Fails if replicas are still catching up
    /// by then: another restart would cost their partitions the quorum.
    async fn roll_back(&self, machines: &[Machine]) -> Result<(), String> {
        self.install(machines, Package::Former).await?;
        self.driver.restart(machines, Package::Former, self.max_wait).await?;
        if let Err(reason) = until(self.max_wait, async || self.healthy().await).await {
            if let Ok(health) = self.health().await {
                health_check::check_catch_up(&health.problems)?;
            }
            announce(format_args!("    {reason}; continuing anyway"));
        }
        Ok(())
    }

    async fn install(&self, machines: &[Machine], package: Package) -> Result<(), String> {
        let version = self.driver.version(package);
        for Machine { host, zone, .. } in machines {
            announce(format_args!("{host}, zone {zone}: {version}"));
        }
        self.driver.install(machines, package).await
    }

    async fn health(&self) -> Result<ClusterHealth, String> {
        health::describe(&self.client).await.map_err(|error| error.to_string())
    }

    async fn healthy(&self) -> Result<(), String> {
        for _ in 0..HEALTHY_POLLS {
            sleep(POLL_INTERVAL).await;
            health_check::check_cluster(&self.health().await?.state)?;
        }
        Ok(())
    }

    /// Completes on any client-visible impact since the last batch started.
    async fn observed(&self) -> String {
        loop {
            sleep(POLL_INTERVAL).await;
            let noticed = self.canary.noticed(self.since.elapsed());
            if let (1.., Err(reason)) = (noticed.asked, health_check::check_canary(&noticed)) {
                return reason;
            }
        }
    }

    /// Monitors for `lasts` or until interrupted, then requires a healthy cluster.
    async fn watch(&mut self, lasts: Duration) -> Result<(), String> {
        let (began, mut interrupted) = (Instant::now(), self.interrupted.subscribe());
        tokio::select! {
            () = sleep(lasts) => {}
            _ = interrupted.wait_for(|is_match| *is_match) => {}
            reason = self.observed() => return Err(reason),
        }
        let (all, recent) = (self.canary.noticed(self.since.elapsed()), self.canary.noticed(began.elapsed()));
        health_check::check_canary(&all)?;
        self.driver.ready(&self.touched).await?;
        // A replica may have fallen behind meanwhile, and the next machines are about to be restarted.
        until(self.max_wait, async || health_check::check_catch_up(&self.health().await?.problems)).await?;
        for machine in self.touched.iter().filter(|machine| machine.has_router()) {
            health_check::check_ready_router(&recent, &self.driver.addresses(machine).await)
                .map_err(|reason| format!("{}: {reason}", machine.host))?;
        }
        let counted = self.count().await?;
        for (host, now) in &counted {
            let before = self.counted.get(host).copied().flatten();
            health_check::check_router(before, *now).map_err(|reason| format!("{host}: {reason}"))?;
        }
        self.counted = counted;
        announce(format_args!(
            "    monitored for {} s: {} requests, {} attempts, no request failed",
            began.elapsed().as_secs(),
            recent.asked,
            recent.attempts
        ));
        Ok(())
    }

    /// Each machine's router counters.
    async fn count(&self) -> Result<SortedMap<String, Option<RouterCounts>>, String> {
        let with_router = self.driver.machines().iter().filter(|machine| machine.has_router());
        let with_router: Vec<Machine> = with_router.cloned().collect();
        let shown = self.driver.router_metrics(&with_router).await?;
        Ok(shown.into_iter().map(|(machine, text)| (machine.host, RouterCounts::of(&text))).collect())
    }
}

/// A step's outcome. Failure overrides an interrupt, so that the rollback completes.
fn outcome(done: Result<(), String>, interrupted: &watch::Sender<bool>) -> StepOutcome {
    match done {
        Err(reason) => {
            interrupted.send_replace(false);
            StepOutcome::Failed(reason)
        }
        Ok(()) if *interrupted.borrow() => StepOutcome::Interrupted,
        Ok(()) => StepOutcome::Succeeded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_resumed_rollout_rolls_back_all_machines() {
        let interrupted = watch::Sender::new(true);
        assert_eq!(outcome(Ok(()), &interrupted), StepOutcome::Interrupted);
        assert_eq!(
            outcome(Err("it fails".to_owned()), &interrupted),
            StepOutcome::Failed("it fails".to_owned())
        );
        assert_eq!(
            outcome(Ok(()), &interrupted),
            StepOutcome::Succeeded,
            "the first machine is gone back to, too"
        );
        interrupted.send_replace(true);
        assert_eq!(outcome(Ok(()), &interrupted), StepOutcome::Interrupted, "the operator interrupts it");
    }
}
