//! A shard's background work: registration, heartbeats, repair, metering, split requests, the index, TTL and
//! transaction workers, and archive maintenance.

use crate::access::follower::follow_directory;
use crate::archive::maintain;
use crate::default_servers::probe_servers;
use crate::heartbeat::report;
use crate::registration::register;
use crate::rejoin::rejoin;
use crate::rpc::WorkerClient;
use crate::service::Service;
use crate::split_requests::{check_sizes, request_splits};
use evenkeel_admission::Headroom;
use evenkeel_changes::RateLimits;
use evenkeel_control::registration::RegistrationError;
use evenkeel_control::{clean_up_orphans, replace_failed_members};
use evenkeel_host::join::{NamedLoop, loops, unless};
use evenkeel_host::{Disk, Runtime, Urgency};
use evenkeel_partition::Stopped;
use evenkeel_wire::message::Shares;
use evenkeel_wire::{Kind, decode};
use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Interval between headroom and usage reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between meter ticks.
const METERS_EVERY: Duration = Duration::from_secs(1);

/// Interval between rounds of [`Service::run`].
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Delays after the start of a round, at which heartbeats are sent. They keep the loops from running in one piece, and
/// are few because each wakes an idle core.
const METERS_PHASE: Duration = Duration::from_millis(2);
pub(crate) const REPORTS_PHASE: Duration = Duration::from_millis(4);
const METRICS_PHASE: Duration = Duration::from_millis(6);

/// Sleeps until `phase` after the start of the next round.
pub(crate) async fn until_phase(runtime: &impl Runtime, period: Duration, phase: Duration) {
    runtime.until_round(period).await;
    runtime.sleep(phase).await;
}

/// Why a service cannot continue.
#[derive(Debug)]
pub enum Halt {
    /// The cluster rejects the node.
    Rejected(RegistrationError),
    /// The shard has failed.
    Stopped(Stopped),
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Does the background work until the future is dropped or the shard cannot continue.
    ///
    /// `free_bytes` returns how much the shard may still store. `on_round` is called every second, and when the node
    /// has joined the cluster, with whether it has.
    pub async fn run(
        self: &Rc<Self>,
        free_bytes: impl Fn() -> u64,
        mut on_round: impl AsyncFnMut(bool),
    ) -> Halt {
        let (registration, is_heard) = (Cell::new(None), Cell::new(false));
        let mut jobs: Vec<NamedLoop<'_>> = vec![
            ("registration", Box::pin(async { registration.set(Some(register(self).await)) })),
            ("name", Box::pin(crate::enrollment::member::record_own_name(self))),
            ("rejoin", Box::pin(rejoin(self))),
            ("heartbeat", Box::pin(report(self, free_bytes, &is_heard))),
            ("member_replacement", Box::pin(replace_failed_members(&self.reconfigurator))),
            ("orphan_cleanup", Box::pin(clean_up_orphans(&self.reconfigurator))),
            ("meters", Box::pin(tick_meters(self))),
            ("overload_report", Box::pin(announce_overload(self))),
            ("slowness", Box::pin(self.detect_slowness())),
            ("drive_probe", Box::pin(self.probe_drive())),
            ("leader_report", Box::pin(publish_leaders(self))),
            ("metadata_probe", Box::pin(probe_servers(self))),
            ("quotas", Box::pin(refresh_quotas(self))),
            ("size_check", Box::pin(check_sizes(self))),
            ("split_requests", Box::pin(request_splits(self))),
            ("worker_supervisor", Box::pin(run_workers(self))),
            ("archive_maintenance", Box::pin(maintain(self))),
        ];
        if self.identity.place.shard.0 == 0 && self.node.directory.is_followed() {
            jobs.push(("permissions", Box::pin(follow_directory(self))));
        }
        if self.node.directory.is_followed() {
            jobs.push(("audit_delivery", Box::pin(self.keep_delivering_audit())));
            jobs.push(("audit_upload", Box::pin(self.keep_archiving_audit())));
        }
        let mut jobs = pin!(async {
            loops(&self.runtime, jobs).await;
            pending::<()>().await;
        });
        let mut is_registered = false;
        loop {
            self.runtime.set_task_name("metrics");
            self.start_keeper();
            self.archive.start(&self.shard, self.identity.place);
            let was_heard = is_heard.get();
            on_round(is_registered && was_heard).await;
            if let Some(failure) = self.shard.failure() {
                return Halt::Stopped(failure);
            }
            // Ends the poll, so that a stall is reported under the right name.
            self.runtime.yield_to_requests(Urgency::High).await;
            let mut pause = pin!(until_phase(&self.runtime, ROUND_INTERVAL, METRICS_PHASE));
            // Polled after the jobs, which change these cells.
            let round = poll_fn(|context| {
                if let Some(result) = registration.take() {
                    is_registered = true;
                    return Poll::Ready(result);
                }
                if is_heard.get() != was_heard {
                    return Poll::Ready(Ok(()));
                }
                pause.as_mut().poll(context).map(Ok)
            });
            if let Some(Err(rejected)) = unless(&mut jobs, round).await {
                return Halt::Rejected(rejected);
            }
            self.runtime.yield_to_requests(Urgency::High).await;
        }
    }
}

/// Runs the index, TTL and transaction workers at the configured rates.
async fn run_workers<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) {
    let [fill, deletes, delay] = [(); 3].map(|()| Arc::clone(&service.node.settings));
    let pace = RateLimits {
        refill_bytes_per_second: Box::new(move || fill.index_fill_bytes_per_second()),
        expired_per_second: Box::new(move || deletes.ttl_deletes_per_second()),
        expiry_delay: Box::new(move || delay.ttl_delay()),
    };
    let (client, counts) = (Rc::new(WorkerClient(Rc::downgrade(service))), Rc::clone(&service.changes));
    let replicator = Rc::clone(&service.replicator);
    evenkeel_changes::run_workers(
        Rc::clone(&service.shard),
        client,
        service.runtime.clone(),
        Rc::new(pace),
        counts,
        move |partition| replicator.start(partition),
    )
    .await;
}

async fn tick_meters<D: Disk, R: Runtime>(service: &Service<D, R>) {
    loop {
        service.pacing.tick(service.runtime.now_ns());
        service.meters.tick(&service.shard, service.transport.overloaded_peers()).await;
        until_phase(&service.runtime, METERS_EVERY, METERS_PHASE).await;
    }
}

async fn announce_overload<D: Disk, R: Runtime>(service: &Service<D, R>) {
    loop {
        until_phase(&service.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
        if service.meters.watch.room() == Headroom::None {
            service.transport.announce_overload();
        }
    }
}

/// Publishes the groups that this core leads to its node, where metadata servers query them.
async fn publish_leaders<D: Disk, R: Runtime>(service: &Service<D, R>) {
    let news = service.shard.led_changes();
    loop {
        service.node.led.note(&service.shard, &news, service.identity.place.shard);
        until_phase(&service.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
    }
}

/// Requests quotas for the tables that native clients use, like a router. Without a response the last quotas stay.
async fn refresh_quotas<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) {
    let (natives, mut leader) = (&service.meters.natives, None);
    loop {
        until_phase(&service.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
        let used = natives.ask(service.runtime.now_ns() / 1000);
        if used.tables.is_empty() {
            continue;
        }
        let answer = service.ask_leader(&mut leader, &used, Kind::Shares).await;
        if let Some(shares) = answer.as_ref().and_then(|answer| decode::<Shares>(answer).ok()) {
            natives.receive(&shares.into(), service.runtime.now_ns() / 1000);
        }
    }
}
