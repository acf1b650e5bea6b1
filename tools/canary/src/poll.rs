//! Polls the other canaries, the cluster and this machine every 30 seconds, then reports alarms.

mod incidents;

use crate::alarms::store::{self, Incident};
use crate::alarms::{ALARMS, Alert, Evaluator, FiringAlarm, Notification, PAUSE, Sender};
use crate::canary::Canary;
use crate::cluster;
use crate::config::CanaryConfig;
use crate::election::{Heartbeat, is_elected};
use crate::endpoints::Endpoints;
use crate::metric_table::{ALARM_FIRING, SILENT, WITHOUT_QUORUM};
use evenkeel_availability::{CANARY_TABLE, CHARACTERS_MAX, DAY_S, EventKind, EventRow, RETENTION_DAYS};
use evenkeel_client_core::health::recent_details;
use evenkeel_client_core::{Client, ClusterState, EndangeredPartition, Error, MetadataReport, now_s};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedSet;
use metrics::Label;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The partition key of all heartbeats.
pub const HEARTBEATS: &str = "canaries";
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout of a request to the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between deletions of expired days.
const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
/// A failure this recent may be the cause of an alarm.
const CAUSE_WINDOW: Duration = Duration::from_secs(300);

/// State kept between polls.
struct Poller {
    evaluator: Evaluator,
    watched: Endpoints,
    /// Whether events from before startup have been loaded.
    events_loaded: bool,
    was_elected: bool,
    /// Whether the previous run's incidents have been loaded from the cluster.
    is_restored: bool,
}

/// The cluster's responses in one poll.
#[derive(Default)]
struct ClusterReport {
    /// `None` if the cluster is unreachable.
    state: Option<ClusterState>,
    /// `None` after a timeout, which says nothing about them.
    servers: Option<Vec<MetadataReport>>,
    heartbeats: Option<Vec<Heartbeat>>,
    incidents: Option<Vec<Incident>>,
}

impl ClusterReport {
    /// Whether a canary is running; true if unknown.
    fn is_running(&self, name: &str, now_s: u64) -> bool {
        self.heartbeats
            .as_ref()
            .is_none_or(|all| all.iter().any(|one| one.name == name && one.is_live(now_s)))
    }
}

/// Whether this canary's alarms have a consumer. If not, it leaves cluster-wide alarms to others.
fn has_sink(settings: &CanaryConfig) -> bool {
    settings.admin.is_some() || settings.alarms.webhook.is_some()
}

/// Whether this canary reports an alarm. Cluster-wide alarms require being elected.
fn should_report(lasting: &FiringAlarm, has_sink: bool, is_elected: bool) -> bool {
    is_elected || has_sink && !lasting.is_shared
}

impl Canary {
    /// Runs the poll loop and delivers notifications.
    pub async fn poll_loop(&self) {
        let mut poller = Poller::new(self, now_s());
        // The first poll should see the incidents that are stored in the cluster.
        let _ = timeout(REQUEST_TIMEOUT, self.state.setup_attempted.notified()).await;
        let mut due = interval(POLL_INTERVAL);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let polling = async {
            loop {
                due.tick().await;
                poller.poll(self, now_s()).await;
            }
        };
        let settings = || self.settings.borrow().alarms.clone();
        tokio::join!(polling, self.state.outbox.deliver(settings, PAUSE, &self.state.counters));
    }

    /// Deletes expired days while this canary is elected.
    pub async fn prune(&self) {
        let mut pruned = 0;
        loop {
            tokio::time::sleep(PRUNE_INTERVAL).await;
            let today = now_s() / DAY_S;
            let Some(client) = self.client().filter(|_| self.state.is_elected.get() && pruned < today) else {
                continue;
            };
            match forget(&client, today).await {
                Ok(()) => pruned = today,
                Err(error) => tracing::debug!("cannot delete expired availability records yet: {error}"),
            }
        }
    }

    /// This canary's heartbeat, if its alarms have a consumer.
    fn heartbeat(&self, settings: &CanaryConfig, now_s: u64) -> Option<Heartbeat> {
        has_sink(settings).then(|| Heartbeat {
            place: HEARTBEATS.to_owned(),
            name: self.name().to_owned(),
            at_s: now_s,
            zone: self.reporter.zone.clone(),
            has_webhook: settings.alarms.webhook.is_some(),
        })
    }

    /// The vantage point of alarms, which matters in a network partition.
    fn place(&self) -> String {
        let zone = self.reporter.zone.as_ref().map_or_else(String::new, |zone| format!(", zone {zone}"));
        format!("{}{zone}", self.name())
    }
}

async fn forget(client: &Client, today: u64) -> Result<(), Error> {
    // Go back another retention period, in case no canary was running.
    for day in today.saturating_sub(2 * RETENTION_DAYS)..today.saturating_sub(RETENTION_DAYS) {
        client.forget_day(day).await?;
    }
    Ok(())
}

/// Writes this canary's heartbeat and reads all heartbeats.
async fn heartbeats(client: &Client, own: Option<Heartbeat>) -> Result<Vec<Heartbeat>, Error> {
    let items = client.items(CANARY_TABLE);
    if let Some(own) = own {
        items.put(&own).await?;
    }
    let rows = items.query(HEARTBEATS).await?;
    Ok(rows.iter().filter_map(|row| row.to().ok()).collect())
}

/// Sends all requests concurrently, because in an outage each runs to its timeout.
async fn ask(client: &Client, own: Option<Heartbeat>) -> ClusterReport {
    let (heartbeats, incidents, state, servers) = tokio::join!(
        heartbeats(client, own),
        store::read(client),
        client.admin().cluster_state(),
        timeout(REQUEST_TIMEOUT, client.metadata_servers())
    );
    ClusterReport {
        heartbeats: heartbeats.ok(),
        incidents: incidents.ok(),
        state: state.ok(),
        servers: servers.ok().map(Result::unwrap_or_default),
    }
}

impl Poller {
    fn new(canary: &Canary, now_s: u64) -> Poller {
        let (evaluator, watched) = (Evaluator::new(ALARMS), Endpoints::default());
        let mut poller =
            Poller { evaluator, watched, events_loaded: false, was_elected: false, is_restored: false };
        poller.restore_file(canary, now_s);
        poller
    }

    async fn poll(&mut self, canary: &Canary, now_s: u64) {
        let settings = canary.settings.borrow().clone();
        let client = canary.client().map(|client| client.within(REQUEST_TIMEOUT));
        let status = match &client {
            Some(client) => ask(client, canary.heartbeat(&settings, now_s)).await,
            None => ClusterReport::default(),
        };
        let silent =
            status.heartbeats.as_ref().map(|all| all.iter().filter(|one| !one.is_live(now_s)).count());
        let is_elected = status.heartbeats.as_ref().is_none_or(|all| is_elected(canary.name(), all, now_s));
        canary.state.is_elected.set(is_elected);
        SILENT.register_gauge(Vec::new()).set(silent.unwrap_or(0) as f64);
        WITHOUT_QUORUM
            .register_gauge(Vec::new())
            .set(status.state.as_ref().map_or(0, ClusterState::without_quorum) as f64);

        let of_cluster = cluster::samples(status.state.as_ref(), status.servers.as_deref(), silent);
        self.evaluator.take(now_s, of_cluster, true);
        if let Some((client, state)) = client.as_ref().zip(status.state.as_ref()) {
            self.evaluator.take(now_s, cluster::archive_samples(client, state).await, true);
            self.evaluator.take(now_s, cluster::restorable_samples(client).await, true);
        }
        // Where canaries scrape their routers, this would raise each alarm twice.
        if settings.alarms.watch.is_empty()
            && let Some((client, state)) = client.as_ref().zip(status.state.as_ref())
        {
            self.evaluator.take(now_s, cluster::issuer_samples(&recent_details(client, state).await), true);
        }
        let own = canary.state.counters.borrow().samples(canary.name());
        self.evaluator.take(now_s, own, false);
        let trusted: Vec<_> = settings.canary.ca.iter().chain([&settings.tls.ca]).cloned().collect();
        for seen in self.watched.ask(&settings.alarms, &trusted, canary.name(), status.state.is_some()).await
        {
            self.evaluator.take(now_s, seen, false);
        }
        let stored = self.adopt(canary, &status, now_s);
        self.evaluator.keep_firing(now_s, |alarm| match alarm.labels.get("instance") {
            _ if alarm.is_shared => status.state.is_none(),
            instance => instance.is_some_and(|instance| self.watched.is_unreachable(instance, canary.name())),
        });
        let lasting = self.evaluator.poll(now_s);
        for alarm in ALARMS {
            let lasts = lasting.iter().any(|lasting| lasting.alarm.name == alarm.name);
            let name = vec![Label::new("alarm", alarm.name)];
            ALARM_FIRING.register_gauge(name).set(f64::from(u8::from(lasts)));
        }
        let has_sink = has_sink(&settings);
        let is_ours = |lasting: &FiringAlarm| should_report(lasting, has_sink, is_elected);
        let fires_elsewhere = |Incident { owner, has_webhook, notification }: &Incident| {
            let is_other = *has_webhook && owner != canary.name() && status.is_running(owner, now_s);
            (is_other && notification.until_s.is_none()).then(|| notification.lasting.key())
        };
        let elsewhere: SortedSet<_> = status.incidents.iter().flatten().filter_map(fires_elsewhere).collect();
        let notified =
            canary.state.notified.borrow_mut().due(now_s, &lasting, is_ours, |key| elsewhere.contains(key));
        // Save first: after a crash, an incident that was sent but not saved would stay open.
        canary.save_incidents(&stored).await;
        if !notified.is_empty() {
            let silent = self.watched.silent().collect();
            let cause = cause(canary, client.as_ref(), status.state.as_ref(), silent, now_s).await;
            notified.iter().for_each(|call| report(canary, &settings, call, cause.as_deref()));
        }
        if let Some(client) = &client
            && let Err(error) = self.record(canary, client, &status, is_elected, now_s).await
        {
            tracing::debug!("cannot record events in the cluster yet: {error}");
        }
    }

    /// Records events in the cluster.
    async fn record(
        &mut self,
        canary: &Canary,
        client: &Client,
        status: &ClusterReport,
        is_elected: bool,
        now_s: u64,
    ) -> Result<(), Error> {
        let events = &canary.state.events;
        if !self.events_loaded || is_elected && !self.was_elected {
            events.take_over(client, now_s, canary.reporter.started_s, &seen_from(canary.name())).await?;
            // That also closed the events of restored incidents.
            canary
                .state
                .notified
                .borrow()
                .open()
                .iter()
                .for_each(|open| events.put(event(open, canary.name())));
            self.events_loaded = true;
        }
        self.was_elected = is_elected;
        if let Some(state) = &status.state {
            events.track_nodes(state, now_s, is_elected);
        }
        events.report(client).await?;
        let gone = |heartbeat: &&Heartbeat| now_s.saturating_sub(heartbeat.at_s) > DAY_S;
        for heartbeat in status.heartbeats.iter().flatten().filter(gone).filter(|_| is_elected) {
            events.end_alarms_of(client, heartbeat.at_s, &seen_from(&heartbeat.name)).await?;
            events.report(client).await?;
            client.items(CANARY_TABLE).delete((HEARTBEATS, &heartbeat.name)).await?;
        }
        Ok(())
    }
}

/// The text that identifies the reporting canary in events.
fn seen_from(name: &str) -> String {
    format!("(seen from {name})")
}

/// An event's text. A long alarm text is truncated, but never the reporter, by which the event is later found and
/// closed.
fn event_text(alarm: &str, seen_from: &str) -> String {
    let room = CHARACTERS_MAX.saturating_sub(seen_from.chars().count() + 1);
    format!("{} {seen_from}", alarm.chars().take(room).collect::<String>())
}

/// The event that records an alarm of this canary.
fn event(call: &Notification, canary: &str) -> EventRow {
    let text = event_text(&format!("{}: {}", call.lasting.alarm.name, call.summary()), &seen_from(canary));
    EventRow::new(EventKind::Alarm, call.lasting.since_s, call.until_s, &text)
}

/// Reports an alarm to the log, the cluster and the webhook.
fn report(canary: &Canary, settings: &CanaryConfig, call: &Notification, cause: Option<&str>) {
    let (name, summary) = (call.lasting.alarm.name, call.summary());
    match call.until_s {
        None => tracing::warn!(cause, "{name}: {summary}"),
        Some(_) => tracing::warn!("{name} is resolved: {summary}"),
    }
    if !call.is_repeated {
        canary.state.events.put(event(call, canary.name()));
    }
    if settings.alarms.webhook.is_some() {
        let sender = Sender {
            seen_from: canary.place(),
            cluster: settings.cluster.id.clone(),
            manual: settings.alarms.docs_url.clone(),
            cause: cause.filter(|_| call.until_s.is_none()).map(str::to_owned),
        };
        canary.state.outbox.put(Alert::new(call, &sender));
    } else if let Some(until_s) = call.until_s {
        canary.state.notified.borrow_mut().acknowledge(&call.lasting.key(), until_s);
    }
}

/// The probable cause of alarms. Operator actions come first, so that injected faults are not investigated. `silent`
/// holds the scrape errors.
async fn cause(
    canary: &Canary,
    client: Option<&Client>,
    state: Option<&ClusterState>,
    silent: Vec<String>,
    now_s: u64,
) -> Option<String> {
    let mut known = Vec::new();
    if let Some(client) = client {
        let planned = client.planned_now(now_s).await.unwrap_or_default();
        known.extend(planned.iter().map(|event| format!("in progress: {}", event.text)));
    }
    if let Some(state) = state {
        known.extend(degraded_tables(client, &state.endangered).await);
        known.extend(state.waiting.first().cloned());
    }
    known.extend(silent);
    let fault = canary.seen().recent.last(Instant::now(), CAUSE_WINDOW).last_fault;
    let minutes = CAUSE_WINDOW.as_secs() / 60;
    known.extend(fault.map(|fault| format!("a request has failed in the last {minutes} min: {fault}")));
    (!known.is_empty()).then(|| known.join("; "))
}

/// Describes under-replicated tables and the worst partition. Name lookups have a short timeout, to avoid delaying the
/// alarm.
async fn degraded_tables(client: Option<&Client>, endangered: &[EndangeredPartition]) -> Option<String> {
    let EndangeredPartition { partition, copies, voters, .. } = endangered.first()?;
    let mut reported = format!("partition {partition} has {copies} in-sync replicas and {voters} voters");
    let partitions: Vec<PartitionId> = endangered.iter().map(|one| one.partition).collect();
    if let Some(client) = client
        && let Ok(Ok(tables)) = timeout(REQUEST_TIMEOUT, client.tables_of(&partitions)).await
        && !tables.is_empty()
    {
        let tables: Vec<String> = tables.into_iter().collect();
        reported = format!("replicas are missing in {}; {reported}", tables.join(", "));
    }
    Some(reported)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::Notifications;
    use crate::cluster::tests::{node, state};
    use crate::scrape::Samples;
    use crate::testing::client_file;
    use evenkeel_client_core::testing::Cluster;
    use evenkeel_client_core::testing::inside::IncomingRequest;
    use evenkeel_client_core::{CreateTable, KeyType};
    use evenkeel_model::NodeStatus;
    use std::sync::Mutex;

    const NAMES: [&str; 3] = ["db1", "db2", "db3"];

    /// The alarms that each of three canaries reports after 90 seconds, given the cluster state and db3's metrics.
    fn reported(state: Option<&ClusterState>, at_db3: &str) -> Vec<Vec<&'static str>> {
        let began_s = 1_800_000_000;
        let heartbeat = |name: &str, at_s| {
            let (place, name) = (HEARTBEATS.to_owned(), name.to_owned());
            Heartbeat { place, name, at_s, zone: None, has_webhook: true }
        };
        let of_canary = |own: &str| {
            let (mut evaluator, mut notified, mut names) =
                (Evaluator::new(ALARMS), Notifications::default(), Vec::new());
            for now_s in (0..4).map(|poll| began_s + 30 * poll) {
                let heartbeats = NAMES.map(|name| heartbeat(name, now_s));
                let is_elected = state.is_none() || is_elected(own, &heartbeats, now_s);
                evaluator.take(now_s, cluster::samples(state, Some(&[]), None), true);
                evaluator.take(now_s, Samples::parse(if own == "db3" { at_db3 } else { "" }), false);
                let due = notified.due(
                    now_s,
                    &evaluator.poll(now_s),
                    |lasting| should_report(lasting, true, is_elected),
                    |_| false,
                );
                names.extend(due.iter().map(|call| call.lasting.alarm.name));
            }
            names
        };
        NAMES.map(of_canary).to_vec()
    }

    #[test]
    fn one_canary_reports_a_lost_node_and_the_local_one_a_full_disk() {
        let lost = state(vec![node(1, NodeStatus::Up), node(2, NodeStatus::Down), node(3, NodeStatus::Up)]);
        let reported = reported(Some(&lost), "evenkeel_disk_full{node=\"3\",instance=\"db3:9101\"} 1");
        assert_eq!(
            reported,
            [vec!["EvenkeelDown", "EvenkeelMetadataDown"], vec![], vec!["EvenkeelDiskFull"]]
        );
    }

    #[tokio::test]
    async fn cluster_requests_are_concurrent() {
        const REQUESTS: [&str; 3] = ["AskMetadata", "DescribeCluster", "Put"];
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let table = CreateTable::with_keys(CANARY_TABLE, ("place", KeyType::S), Some(("name", KeyType::S)));
        client.create_table_if_missing(table).await.unwrap();
        let held = Mutex::<(SortedSet<String>, Vec<IncomingRequest>)>::default();
        cluster.intercept(move |request| {
            let kind = request.kind().map(|kind| format!("{kind:?}")).unwrap_or_default();
            if !REQUESTS.contains(&kind.as_str()) {
                return Some(request);
            }
            let (kinds, waiting) = &mut *held.lock().unwrap();
            kinds.insert(kind);
            waiting.push(request);
            if kinds.len() == REQUESTS.len() {
                waiting.drain(..).for_each(|request| drop(tokio::spawn(request.answer())));
            }
            None
        });
        let (place, name) = (HEARTBEATS.to_owned(), "db1".to_owned());
        let own = Heartbeat { place, name, at_s: 7, zone: None, has_webhook: false };
        let status = ask(&client, Some(own.clone())).await;
        assert_eq!((status.heartbeats, status.servers.map(|all| all.len())), (Some(vec![own]), Some(1)));
    }

    #[tokio::test]
    async fn an_alarm_cause_lists_under_replicated_tables() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        for name in ["voyages", "orders"] {
            let table = CreateTable::with_keys(name, ("name", KeyType::S), None);
            client.create_table_if_missing(table).await.unwrap();
        }
        let mut partitions: Vec<PartitionId> = cluster.data().partitions.keys().copied().collect();
        partitions.retain(|partition| *partition != PartitionId::CATALOGUE);
        let lost = |partition| EndangeredPartition { partition, copies: 0, voters: 1, lost: Vec::new() };
        let endangered: Vec<_> = partitions.iter().copied().map(lost).collect();
        let worst = format!("partition {} has 0 in-sync replicas and 1 voters", partitions[0]);
        assert_eq!(degraded_tables(None, &endangered).await, Some(worst.clone()));
        let named = format!("replicas are missing in orders, voyages; {worst}");
        assert_eq!(degraded_tables(Some(&client), &endangered).await, Some(named));
    }

    #[test]
    fn a_truncated_event_keeps_its_reporter() {
        let own = seen_from("db1");
        assert_eq!(event_text("A: orders fail", &own), "A: orders fail (seen from db1)");
        let event = EventRow::new(EventKind::Alarm, 7, None, &event_text(&"orders".repeat(40), &own));
        assert!(event.text.ends_with(&own), "{}", event.text);
    }

    #[test]
    fn a_stopped_embedded_canary_is_not_reported_missing() {
        let mut config = CanaryConfig::inside(&client_file(), "rollout", Vec::new(), 10);
        assert!(!has_sink(&config), "it leaves no sign of life");
        config.alarms.webhook = Some("http://127.0.0.1/hook".to_owned());
        assert!(has_sink(&config));
    }

    #[test]
    fn every_canary_reports_during_an_outage() {
        let all = vec!["EvenkeelCatalogueDown", "EvenkeelMetadataDown"];
        assert_eq!(reported(None, ""), [all.clone(), all.clone(), all]);
    }
}
