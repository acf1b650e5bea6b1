//! A shard's background work: registration, heartbeats, repair, metering, split requests, the index, TTL and
//! transaction workers, and archive maintenance.

use crate::access::follower::follow_directory;
use crate::archive::maintain;
use crate::default_servers::probe_servers;
use crate::heartbeat::report;
use crate::rebuild::RebuildPoller;
use crate::registration::register;
use crate::rejoin::rejoin;
use crate::rounds::{METERS_PHASE, METRICS_PHASE, REPORTS_PHASE, until_phase};
use crate::rpc::WorkerClient;
use crate::service::Service;
use crate::split_requests::{check_sizes, request_splits};
use crate::storage_quotas::follow_quotas;
use evenkeel_admission::Headroom;
use evenkeel_changes::RateLimits;
use evenkeel_control::registration::RegistrationError;
use evenkeel_control::{clean_up_orphans, replace_failed_members};
use evenkeel_host::join::{NamedLoop, loops, unless};
use evenkeel_host::{Disk, Runtime, Urgency};
use evenkeel_partition::Stopped;
use evenkeel_storage::PacedWork;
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

const METERS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between rounds of [`Service::run`].
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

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
        let registration = Cell::new(None);
        let is_heard = Cell::new(false);
        let removal = Cell::new(None);
        let heartbeats = async { removal.set(Some(report(&self.heartbeats, free_bytes, &is_heard).await)) };
        let mut jobs: Vec<NamedLoop<'_>> = vec![
            ("registration", Box::pin(join_cluster(self, &registration))),
            ("name", Box::pin(crate::enrollment::member::record_own_name(&self.context))),
            ("rejoin", Box::pin(rejoin(&self.control))),
            ("heartbeat", Box::pin(heartbeats)),
            ("member_replacement", Box::pin(replace_failed_members(&self.control.reconfigurator))),
            ("orphan_cleanup", Box::pin(clean_up_orphans(&self.control.reconfigurator))),
            ("meters", Box::pin(tick_meters(self))),
            ("overload_report", Box::pin(announce_overload(self))),
            ("slowness", Box::pin(self.slowness.detect_slowness())),
            ("drive_probe", Box::pin(self.slowness.probe_drive())),
            ("leader_report", Box::pin(publish_leaders(self))),
            ("metadata_probe", Box::pin(probe_servers(&self.context))),
            ("quotas", Box::pin(refresh_quotas(self))),
            ("size_check", Box::pin(check_sizes(&self.admission))),
            ("split_requests", Box::pin(request_splits(&self.admission))),
            ("worker_supervisor", Box::pin(run_workers(self))),
            ("archive_maintenance", Box::pin(maintain(&self.context))),
        ];
        if self.context.identity.place.shard.0 == 0 && self.context.node.directory.is_followed() {
            jobs.push(("permissions", Box::pin(follow_directory(&self.context))));
            jobs.push(("departures", Box::pin(self.gateway.report_departures())));
        }
        if self.context.node.directory.is_followed() {
            jobs.push(("storage_quotas", Box::pin(follow_quotas(&self.context))));
            jobs.push(("audit_delivery", Box::pin(self.auditor.keep_delivering_audit())));
            jobs.push(("audit_upload", Box::pin(self.auditor.keep_archiving_audit())));
        }
        let mut jobs = pin!(async {
            loops(&self.context.runtime, jobs).await;
            pending::<()>().await;
        });
        let mut is_registered = false;
        loop {
            self.context.runtime.set_task_name("metrics");
            self.maps.reconcile();
            self.context.archive.start(&self.context.shard, self.context.identity.place);
            let was_heard = is_heard.get();
            on_round(is_registered && was_heard).await;
            if let Some(failure) = self.context.shard.failure() {
                return Halt::Stopped(failure);
            }
            // Ends the poll, so that a stall is reported under the right name.
            self.context.runtime.yield_to_requests(Urgency::High).await;
            let mut pause = pin!(until_phase(&self.context.runtime, ROUND_INTERVAL, METRICS_PHASE));
            // Polled after the jobs, which change these cells.
            let round = poll_fn(|context| {
                if let Some(removed) = removal.take() {
                    return Poll::Ready(Err(removed));
                }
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
            self.context.runtime.yield_to_requests(Urgency::High).await;
        }
    }
}

/// Registers the node and stores the result. Then follows the rebuild of a node that started empty.
async fn join_cluster<D: Disk, R: Runtime>(
    service: &Service<D, R>,
    registration: &Cell<Option<Result<(), RegistrationError>>>,
) {
    let poller = RebuildPoller::new(&service.context);
    let registered = register(&service.control).await;
    let Some(mut poller) = poller.filter(|_| registered.is_ok()) else {
        return registration.set(Some(registered));
    };
    // Before the node announces its start, so that a node of a new cluster is ready by then.
    poller.poll().await;
    registration.set(Some(registered));
    poller.run().await;
}

/// Runs the index, TTL and transaction workers at the configured rates.
async fn run_workers<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) {
    let [fill, deletes, delay] = [(); 3].map(|()| Arc::clone(&service.context.node.settings));
    let shard = Rc::downgrade(&service.context.shard);
    let pace = RateLimits {
        refill_bytes_per_second: Box::new(move || {
            let configured = fill.index_backfill_bytes_per_second();
            shard
                .upgrade()
                .map_or(configured, |shard| shard.background().rate(PacedWork::Backfill, configured))
        }),
        expired_per_second: Box::new(move || deletes.ttl_deletes_per_second()),
        expiry_delay: Box::new(move || delay.ttl_delay()),
    };
    let client = Rc::new(WorkerClient(Rc::downgrade(&service.context)));
    let counts = Rc::clone(&service.changes);
    let replicator = Rc::clone(&service.replicator);
    evenkeel_changes::run_workers(
        Rc::clone(&service.context.shard),
        client,
        service.context.runtime.clone(),
        Rc::new(pace),
        counts,
        move |partition| replicator.start(partition),
    )
    .await;
}

async fn tick_meters<D: Disk, R: Runtime>(service: &Service<D, R>) {
    loop {
        let now_ns = service.context.runtime.now_ns();
        service.admission.writes.tick(now_ns);
        service.admission.budget.tick(now_ns);
        service
            .admission
            .meters
            .tick(&service.context.shard, service.context.transport.overloaded_peers())
            .await;
        until_phase(&service.context.runtime, METERS_INTERVAL, METERS_PHASE).await;
    }
}

async fn announce_overload<D: Disk, R: Runtime>(service: &Service<D, R>) {
    loop {
        until_phase(&service.context.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
        if service.admission.meters.watch.room() == Headroom::None {
            service.context.transport.announce_overload();
        }
    }
}

/// Publishes the groups that this core leads to its node, where metadata servers query them.
async fn publish_leaders<D: Disk, R: Runtime>(service: &Service<D, R>) {
    let watch = service.context.shard.watch_led();
    loop {
        service.context.node.led.record(&service.context.shard, &watch, service.context.identity.place.shard);
        until_phase(&service.context.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
    }
}

/// Requests quotas for the tables that native clients use, like a router. Without a response the last quotas stay.
async fn refresh_quotas<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) {
    let natives = &service.admission.meters.natives;
    let mut leader = None;
    loop {
        until_phase(&service.context.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
        let used = natives.ask(service.context.runtime.now_ns() / 1000);
        if used.tables.is_empty() {
            continue;
        }
        let reply = service.context.call_leader(&mut leader, &used, Kind::Shares).await;
        if let Some(shares) = reply.as_ref().and_then(|reply| decode::<Shares>(reply).ok()) {
            natives.receive(&shares.into(), service.context.runtime.now_ns() / 1000);
        }
    }
}
