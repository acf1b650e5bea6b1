//! Polls the other canaries, the cluster and this machine every 30 seconds, then reports alarms.

mod incidents;

use crate::alarms::store::{self, Incident};
use crate::alarms::{ALARMS, Alert, Evaluator, FiringAlarm, Notification, PAUSE, Sender};
use crate::canary::Canary;
use crate::cluster;
use crate::config::CanaryConfig;
use crate::election::{Heartbeat, is_on_duty};
use crate::endpoints::Endpoints;
use crate::metric_table::{ALARM_LASTS, SILENT, WITHOUT_QUORUM};
use evenkeel_availability::{CANARY_TABLE, CHARACTERS_MAX, DAY_S, DAYS_KEPT, EventKind, EventRow};
use evenkeel_client::{Client, ClusterState, EndangeredPartition, Error, MetadataReport, now_s};
use evenkeel_model::PartitionId;
use metrics::Label;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The partition key of all heartbeats.
pub const HEARTBEATS: &str = "canaries";
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// Timeout of a request to the cluster.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// Interval between deletions of expired days.
const TIDY_EVERY: Duration = Duration::from_secs(600);
/// A failure this recent may be the cause of an alarm.
const CAUSE_WITHIN: Duration = Duration::from_secs(300);

/// State kept between polls.
struct Poller {
    evaluator: Evaluator,
    watched: Endpoints,
    /// Whether events from before startup have been loaded.
    is_informed: bool,
    was_on_duty: bool,
    /// Whether the previous run's incidents have been loaded from the cluster.
    is_restored: bool,
}

/// The cluster's responses in one poll.
#[derive(Default)]
struct ClusterReport {
    /// `None` if the cluster is unreachable.
    state: Option<ClusterState>,
    servers: Vec<MetadataReport>,
    heartbeats: Option<Vec<Heartbeat>>,
    incidents: Option<Vec<Incident>>,
}

impl ClusterReport {
    /// Whether a canary is running; true if unknown.
    fn is_running(&self, name: &str, now_s: u64) -> bool {
        self.heartbeats
            .as_ref()
            .is_none_or(|all| all.iter().any(|one| one.name == name && one.is_young(now_s)))
    }
}

/// Whether this canary's alarms have a consumer. If not, it leaves cluster-wide alarms to others.
fn is_heard(settings: &CanaryConfig) -> bool {
    settings.admin.is_some() || settings.alarms.webhook.is_some()
}

/// Whether this canary reports an alarm. Cluster-wide alarms require being on duty.
fn is_told(lasting: &FiringAlarm, is_heard: bool, is_on_duty: bool) -> bool {
    is_on_duty || is_heard && !lasting.is_shared
}

impl Canary {
    /// Runs the poll loop and delivers notifications.
    pub async fn look_on(&self) {
        let mut looks = Poller::new(self, now_s());
        // The first poll should see the incidents that are stored in the cluster.
        let _ = timeout(ANSWERED_WITHIN, self.state.setup_attempted.notified()).await;
        let mut due = interval(LOOK_EVERY);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let looking = async {
            loop {
                due.tick().await;
                looks.look(self, now_s()).await;
            }
        };
        let settings = || self.settings.borrow().alarms.clone();
        tokio::join!(looking, self.state.outbox.deliver(settings, PAUSE, &self.state.numbers));
    }

    /// Deletes expired days while this canary is on duty.
    pub async fn tidy(&self) {
        let mut tidied = 0;
        loop {
            tokio::time::sleep(TIDY_EVERY).await;
            let today = now_s() / DAY_S;
            let Some(client) = self.client().filter(|_| self.state.is_on_duty.get() && tidied < today) else {
                continue;
            };
            match forget(&client, today).await {
                Ok(()) => tidied = today,
                Err(error) => tracing::debug!("cannot delete expired availability records yet: {error}"),
            }
        }
    }

    /// This canary's heartbeat, if its alarms have a consumer.
    fn heartbeat(&self, settings: &CanaryConfig, now_s: u64) -> Option<Heartbeat> {
        is_heard(settings).then(|| Heartbeat {
            place: HEARTBEATS.to_owned(),
            name: self.name().to_owned(),
            at_s: now_s,
            zone: self.teller.zone.clone(),
            has_webhook: settings.alarms.webhook.is_some(),
        })
    }

    /// The vantage point of alarms, which matters in a network partition.
    fn place(&self) -> String {
        let zone = self.teller.zone.as_ref().map_or_else(String::new, |zone| format!(", zone {zone}"));
        format!("{}{zone}", self.name())
    }
}

async fn forget(client: &Client, today: u64) -> Result<(), Error> {
    // Go back another retention period, in case no canary was running.
    for day in today.saturating_sub(2 * DAYS_KEPT)..today.saturating_sub(DAYS_KEPT) {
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
        client.cluster_state(),
        timeout(ANSWERED_WITHIN, client.metadata_servers())
    );
    ClusterReport {
        heartbeats: heartbeats.ok(),
        incidents: incidents.ok(),
        state: state.ok(),
        servers: servers.ok().and_then(Result::ok).unwrap_or_default(),
    }
}

impl Poller {
    fn new(canary: &Canary, now_s: u64) -> Poller {
        let (evaluator, watched) = (Evaluator::new(ALARMS), Endpoints::default());
        let mut poller =
            Poller { evaluator, watched, is_informed: false, was_on_duty: false, is_restored: false };
        poller.restore_file(canary, now_s);
        poller
    }

    async fn look(&mut self, canary: &Canary, now_s: u64) {
        let settings = canary.settings.borrow().clone();
        let client = canary.client().map(|client| client.within(ANSWERED_WITHIN));
        let said = match &client {
            Some(client) => ask(client, canary.heartbeat(&settings, now_s)).await,
            None => ClusterReport::default(),
        };
        let silent =
            said.heartbeats.as_ref().map(|all| all.iter().filter(|one| !one.is_young(now_s)).count());
        let is_on_duty = said.heartbeats.as_ref().is_none_or(|all| is_on_duty(canary.name(), all, now_s));
        canary.state.is_on_duty.set(is_on_duty);
        SILENT.register_gauge(Vec::new()).set(silent.unwrap_or(0) as f64);
        WITHOUT_QUORUM
            .register_gauge(Vec::new())
            .set(said.state.as_ref().map_or(0, ClusterState::without_quorum) as f64);

        let of_cluster = cluster::samples(said.state.as_ref(), &said.servers, silent);
        self.evaluator.take(now_s, of_cluster, true);
        let own = canary.state.numbers.borrow().samples(canary.name());
        self.evaluator.take(now_s, own, false);
        let trusted: Vec<_> = settings.canary.authorities.iter().chain([&settings.tls.ca]).cloned().collect();
        for seen in self.watched.ask(&settings.alarms, &trusted, canary.name(), said.state.is_some()).await {
            self.evaluator.take(now_s, seen, false);
        }
        let stored = self.adopt(canary, &said, now_s);
        self.evaluator.keep_firing(now_s, |alarm| match alarm.labels.get("instance") {
            _ if alarm.is_shared => said.state.is_none(),
            instance => instance.is_some_and(|instance| self.watched.is_unreachable(instance, canary.name())),
        });
        let lasting = self.evaluator.look(now_s);
        for alarm in ALARMS {
            let lasts = lasting.iter().any(|lasting| lasting.alarm.name == alarm.name);
            let name = vec![Label::new("alarm", alarm.name)];
            ALARM_LASTS.register_gauge(name).set(f64::from(u8::from(lasts)));
        }
        let is_heard = is_heard(&settings);
        let is_ours = |lasting: &FiringAlarm| is_told(lasting, is_heard, is_on_duty);
        let fires_elsewhere = |Incident { owner, has_webhook, notification }: &Incident| {
            let is_other = *has_webhook && owner != canary.name() && said.is_running(owner, now_s);
            (is_other && notification.until_s.is_none()).then(|| notification.lasting.key())
        };
        let elsewhere: BTreeSet<_> = said.incidents.iter().flatten().filter_map(fires_elsewhere).collect();
        let calls =
            canary.state.calls.borrow_mut().due(now_s, &lasting, is_ours, |key| elsewhere.contains(key));
        // Save first: after a crash, an incident that was sent but not saved would stay open.
        canary.save_incidents(&stored).await;
        if !calls.is_empty() {
            let silent = self.watched.silent().collect();
            let cause = cause(canary, client.as_ref(), said.state.as_ref(), silent, now_s).await;
            calls.iter().for_each(|call| tell(canary, &settings, call, cause.as_deref()));
        }
        if let Some(client) = &client
            && let Err(error) = self.note(canary, client, &said, is_on_duty, now_s).await
        {
            tracing::debug!("cannot record events in the cluster yet: {error}");
        }
    }

    /// Records events in the cluster.
    async fn note(
        &mut self,
        canary: &Canary,
        client: &Client,
        said: &ClusterReport,
        is_on_duty: bool,
        now_s: u64,
    ) -> Result<(), Error> {
        let events = &canary.state.events;
        if !self.is_informed || is_on_duty && !self.was_on_duty {
            events.take_over(client, now_s, canary.teller.started_s, &seen_from(canary.name())).await?;
            // That also closed the events of restored incidents.
            canary.state.calls.borrow().open().iter().for_each(|open| events.put(event(open, canary.name())));
            self.is_informed = true;
        }
        self.was_on_duty = is_on_duty;
        if let Some(state) = &said.state {
            events.look_at_nodes(state, now_s, is_on_duty);
        }
        events.tell(client).await?;
        let gone = |heartbeat: &&Heartbeat| now_s.saturating_sub(heartbeat.at_s) > DAY_S;
        for heartbeat in said.heartbeats.iter().flatten().filter(gone).filter(|_| is_on_duty) {
            events.end_alarms_of(client, heartbeat.at_s, &seen_from(&heartbeat.name)).await?;
            events.tell(client).await?;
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
fn noted(alarm: &str, seen_from: &str) -> String {
    let room = CHARACTERS_MAX.saturating_sub(seen_from.chars().count() + 1);
    format!("{} {seen_from}", alarm.chars().take(room).collect::<String>())
}

/// The event that records an alarm of this canary.
fn event(call: &Notification, canary: &str) -> EventRow {
    let text = noted(&format!("{}: {}", call.lasting.alarm.name, call.summary()), &seen_from(canary));
    EventRow::new(EventKind::Alarm, call.lasting.since_s, call.until_s, &text)
}

/// Reports an alarm to the log, the cluster and the webhook.
fn tell(canary: &Canary, settings: &CanaryConfig, call: &Notification, cause: Option<&str>) {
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
            manual: settings.alarms.manual.clone(),
            cause: cause.filter(|_| call.until_s.is_none()).map(str::to_owned),
        };
        canary.state.outbox.put(Alert::new(call, &sender));
    } else if let Some(until_s) = call.until_s {
        canary.state.calls.borrow_mut().acknowledge(&call.lasting.key(), until_s);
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
        known.extend(lacking(client, &state.endangered).await);
        known.extend(state.waiting.first().cloned());
    }
    known.extend(silent);
    let fault = canary.seen().recent.last(Instant::now(), CAUSE_WITHIN).last_fault;
    let minutes = CAUSE_WITHIN.as_secs() / 60;
    known.extend(fault.map(|fault| format!("a request has failed in the last {minutes} min: {fault}")));
    (!known.is_empty()).then(|| known.join("; "))
}

/// Describes under-replicated tables and the worst partition. Name lookups have a short timeout, to avoid delaying the
/// alarm.
async fn lacking(client: Option<&Client>, endangered: &[EndangeredPartition]) -> Option<String> {
    let EndangeredPartition { partition, copies, voters, .. } = endangered.first()?;
    let mut told = format!("partition {partition} has {copies} in-sync replicas and {voters} voters");
    let partitions: Vec<PartitionId> = endangered.iter().map(|one| one.partition).collect();
    if let Some(client) = client
        && let Ok(Ok(tables)) = timeout(ANSWERED_WITHIN, client.tables_of(&partitions)).await
        && !tables.is_empty()
    {
        let tables: Vec<String> = tables.into_iter().collect();
        told = format!("replicas are missing in {}; {told}", tables.join(", "));
    }
    Some(told)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::Notifications;
    use crate::cluster::tests::{node, state};
    use crate::scrape::Samples;
    use crate::testing::client_file;
    use evenkeel_client::testing::Cluster;
    use evenkeel_client::testing::inside::IncomingRequest;
    use evenkeel_client::{CreateTable, KeyType};
    use evenkeel_model::NodeStatus;
    use std::sync::Mutex;

    const NAMES: [&str; 3] = ["db1", "db2", "db3"];

    /// The alarms that each of three canaries reports after 90 seconds, given the cluster state and db3's metrics.
    fn told(state: Option<&ClusterState>, at_db3: &str) -> Vec<Vec<&'static str>> {
        let began_s = 1_800_000_000;
        let heartbeat = |name: &str, at_s| {
            let (place, name) = (HEARTBEATS.to_owned(), name.to_owned());
            Heartbeat { place, name, at_s, zone: None, has_webhook: true }
        };
        let of_canary = |own: &str| {
            let (mut evaluator, mut calls, mut names) =
                (Evaluator::new(ALARMS), Notifications::default(), Vec::new());
            for now_s in (0..4).map(|look| began_s + 30 * look) {
                let heartbeats = NAMES.map(|name| heartbeat(name, now_s));
                let is_on_duty = state.is_none() || is_on_duty(own, &heartbeats, now_s);
                evaluator.take(now_s, cluster::samples(state, &[], None), true);
                evaluator.take(now_s, Samples::parse(if own == "db3" { at_db3 } else { "" }), false);
                let due = calls.due(
                    now_s,
                    &evaluator.look(now_s),
                    |lasting| is_told(lasting, true, is_on_duty),
                    |_| false,
                );
                names.extend(due.iter().map(|call| call.lasting.alarm.name));
            }
            names
        };
        NAMES.map(of_canary).to_vec()
    }

    #[test]
    fn a_lost_node_is_told_by_one_canary_and_a_full_disk_by_the_one_beside_it() {
        let lost = state(vec![node(1, NodeStatus::Up), node(2, NodeStatus::Down), node(3, NodeStatus::Up)]);
        let told = told(Some(&lost), "evenkeel_disk_full{node=\"3\",instance=\"db3:9101\"} 1");
        assert_eq!(told, [vec!["EvenkeelDown", "EvenkeelMetadataDown"], vec![], vec!["EvenkeelDiskFull"]]);
    }

    #[tokio::test]
    async fn nobody_waits_for_one_answer_of_the_cluster_before_the_next_question() {
        const ASKED: [&str; 3] = ["AskMetadata", "DescribeCluster", "Put"];
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let table = CreateTable::with_keys(CANARY_TABLE, ("place", KeyType::S), Some(("name", KeyType::S)));
        client.create_table_if_missing(table).await.unwrap();
        let held = Mutex::<(BTreeSet<String>, Vec<IncomingRequest>)>::default();
        cluster.intercept(move |request| {
            let kind = request.kind().map(|kind| format!("{kind:?}")).unwrap_or_default();
            if !ASKED.contains(&kind.as_str()) {
                return Some(request);
            }
            let (kinds, waiting) = &mut *held.lock().unwrap();
            kinds.insert(kind);
            waiting.push(request);
            if kinds.len() == ASKED.len() {
                waiting.drain(..).for_each(|request| drop(tokio::spawn(request.answer())));
            }
            None
        });
        let (place, name) = (HEARTBEATS.to_owned(), "db1".to_owned());
        let own = Heartbeat { place, name, at_s: 7, zone: None, has_webhook: false };
        let said = ask(&client, Some(own.clone())).await;
        assert_eq!((said.heartbeats, said.servers.len()), (Some(vec![own]), 1));
    }

    #[tokio::test]
    async fn the_cause_of_an_alarm_names_the_tables_that_lack_copies() {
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
        assert_eq!(lacking(None, &endangered).await, Some(worst.clone()));
        let named = format!("replicas are missing in orders, voyages; {worst}");
        assert_eq!(lacking(Some(&client), &endangered).await, Some(named));
    }

    #[test]
    fn an_event_says_who_has_told_it_however_long_the_name_of_a_table_is() {
        let own = seen_from("db1");
        assert_eq!(noted("A: orders fail", &own), "A: orders fail (seen from db1)");
        let event = EventRow::new(EventKind::Alarm, 7, None, &noted(&"orders".repeat(40), &own));
        assert!(event.text.ends_with(&own), "{}", event.text);
    }

    #[test]
    fn a_canary_inside_another_program_is_not_missed_when_that_ends() {
        let mut config = CanaryConfig::inside(&client_file(), "rollout", Vec::new(), 10);
        assert!(!is_heard(&config), "it leaves no sign of life");
        config.alarms.webhook = Some("http://127.0.0.1/hook".to_owned());
        assert!(is_heard(&config));
    }

    #[test]
    fn while_nobody_answers_each_canary_speaks() {
        let all = vec!["EvenkeelCatalogueDown", "EvenkeelMetadataDown"];
        assert_eq!(told(None, ""), [all.clone(), all.clone(), all]);
    }
}
