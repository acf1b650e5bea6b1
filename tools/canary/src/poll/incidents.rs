//! Carries open incidents across restarts, and from a stopped canary to the elected one.

use super::{ClusterReport, Poller, REQUEST_TIMEOUT, event, has_sink};
use crate::alarms::store::{self, Incident};
use crate::alarms::{Notification, PAUSE};
use crate::canary::Canary;
use evenkeel_availability::{DAY_S, EventRow};
use evenkeel_client_core::now_s;
use std::path::PathBuf;
use tokio::time::timeout;

impl Canary {
    /// Sends queued notifications and saves the open incidents at shutdown. Resolves nothing.
    pub async fn suspend_alarms(&self) {
        let settings = self.settings.borrow().clone();
        let sending = self.state.outbox.send_waiting(|| settings.alarms.clone(), PAUSE, &self.state.counters);
        let _ = timeout(REQUEST_TIMEOUT, sending).await;
        // Rows that were never loaded belong to the previous run, and must stay.
        self.save_incidents(&self.state.stored_incidents.take()).await;
        if !has_sink(&settings) {
            // An embedded canary has no successor that would close its events.
            self.state
                .notified
                .borrow()
                .open()
                .iter()
                .for_each(|open| self.close_event(open, self.name(), now_s()));
        }
    }

    /// Saves the open incidents in place of the `stored` rows.
    pub(super) async fn save_incidents(&self, stored: &[Incident]) {
        for (key, until_s) in self.state.outbox.take_resolved() {
            self.state.notified.borrow_mut().acknowledge(&key, until_s);
        }
        if !has_sink(&self.settings.borrow()) {
            return;
        }
        let has_webhook = self.settings.borrow().alarms.webhook.is_some();
        let own = |notification| Incident { owner: self.name().to_owned(), has_webhook, notification };
        let open: Vec<Incident> = self.state.notified.borrow().open().into_iter().map(own).collect();
        if let Some(file) = self.incident_file()
            && let Err(error) = store::write_file(&file, &open)
        {
            tracing::warn!("cannot save open alarms in {}: {error}", file.display());
        }
        let Some(client) = self.client() else { return };
        match timeout(REQUEST_TIMEOUT, store::replace(&client, stored, &open)).await {
            Ok(Ok(())) => *self.state.stored_incidents.borrow_mut() = open,
            failure => tracing::debug!("cannot save open alarms in the cluster yet: {failure:?}"),
        }
    }

    fn incident_file(&self) -> Option<PathBuf> {
        self.settings.borrow().canary.spool_file.as_ref().map(|spool| spool.with_added_extension("alarms"))
    }

    fn close_event(&self, open: &Notification, owner: &str, now_s: u64) {
        self.state.events.put(EventRow { until_s: open.until_s.or(Some(now_s)), ..event(open, owner) });
    }
}

impl Poller {
    /// Continues the incidents in this canary's file.
    pub(super) fn restore_file(&mut self, canary: &Canary, now_s: u64) {
        let Some(file) = canary.incident_file() else { return };
        match store::read_file(&file) {
            Ok(incidents) => incidents.iter().for_each(|incident| self.restore(canary, incident, now_s)),
            Err(error) => tracing::warn!("cannot read open alarms from {}: {error}", file.display()),
        }
    }

    /// Continues the stored incidents of this canary's previous run and, if it is elected, of stopped canaries. Returns
    /// the rows that it is now responsible for.
    pub(super) fn adopt(&mut self, canary: &Canary, report: &ClusterReport, now_s: u64) -> Vec<Incident> {
        let settings = canary.settings.borrow();
        let Some(stored) = report.incidents.as_ref().filter(|_| has_sink(&settings)) else {
            return Vec::new();
        };
        let may_adopt = |Incident { owner, has_webhook, notification }: &Incident| {
            let Notification { lasting, until_s, .. } = notification;
            // Only the owner can evaluate the alarms of its machine, so it has a day to return.
            (lasting.is_shared || until_s.is_some() || now_s >= lasting.observed_s + DAY_S)
                && (settings.alarms.webhook.is_some() || !has_webhook)
                && canary.state.is_elected.get()
                && !report.is_running(owner, now_s)
        };
        let mut rows = stored.clone();
        rows.retain(|incident| incident.owner == canary.name() || may_adopt(incident));
        for incident @ Incident { owner, notification, .. } in &rows {
            if owner != canary.name() {
                tracing::warn!(
                    "taking over {} from the stopped canary {owner}",
                    notification.lasting.alarm.name
                );
                canary.close_event(notification, owner, now_s);
            } else if self.is_restored {
                continue;
            }
            self.restore(canary, incident, now_s);
        }
        self.is_restored = true;
        rows
    }

    fn restore(&mut self, canary: &Canary, Incident { notification, .. }: &Incident, now_s: u64) {
        if canary.state.notified.borrow_mut().restore(notification) && notification.until_s.is_none() {
            self.evaluator.restore(now_s, notification.lasting.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::canary::tests::canary;
    use crate::testing;
    use evenkeel_client_core::testing::Cluster;
    use tokio::net::TcpListener;
    use tokio::sync::watch;

    const FULL: &str = "evenkeel_disk_full{node=\"9\"} 1";
    const START_S: u64 = 1_800_000_000;

    /// A cluster, a watched endpoint and a webhook receiver.
    struct World {
        cluster: Cluster,
        endpoint: TcpListener,
        receiver: TcpListener,
        /// If set, canaries use this file and cannot reach the cluster.
        spool: Option<PathBuf>,
        now_s: u64,
    }

    impl World {
        async fn new(spool: Option<PathBuf>) -> World {
            let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (endpoint, receiver) = (bind().await, bind().await);
            World { cluster: Cluster::start().await, endpoint, receiver, spool, now_s: START_S }
        }

        /// Starts a canary, polls three times and stops it. Returns the statuses of the disk alerts, to which the
        /// receiver responds with `status`.
        async fn run(&mut self, name: &str, metrics: &str, status: u16) -> Vec<String> {
            let mut canary = canary(self.cluster.config().tls);
            let mut config = canary.settings.borrow().clone();
            config.canary.spool_file = self.spool.clone();
            config.alarms.watch = vec![self.endpoint.local_addr().unwrap().to_string()];
            config.alarms.webhook = Some(format!("http://{}/", self.receiver.local_addr().unwrap()));
            (canary.reporter.name, canary.settings) = (name.to_owned(), watch::channel(config).1);
            if self.spool.is_none() {
                *canary.state.client.borrow_mut() = Some(self.cluster.client().await);
                canary.prepare().await.unwrap();
            }
            let polls = async {
                let mut poller = Poller::new(&canary, self.now_s);
                for _ in 0..3 {
                    self.now_s += 60;
                    poller.poll(&canary, self.now_s).await;
                }
                let settings = || canary.settings.borrow().alarms.clone();
                canary.state.outbox.send_waiting(settings, PAUSE, &canary.state.counters).await;
                canary.suspend_alarms().await;
            };
            let serve = async {
                while let Ok((mut stream, _)) = self.endpoint.accept().await {
                    testing::head(&mut stream).await;
                    testing::answer(&mut stream, 200, metrics).await;
                }
            };
            let mut received = Vec::new();
            let receive = async {
                while let Ok((mut stream, _)) = self.receiver.accept().await {
                    let (_, message) = testing::request(&mut stream).await;
                    if message["groupLabels"]["alertname"] == "EvenkeelDiskFull" {
                        assert_eq!(message["alerts"][0]["startsAt"], "2027-01-15T08:01:00Z");
                        received.push(message["status"].as_str().unwrap().to_owned());
                    }
                    testing::answer(&mut stream, status, "").await;
                }
            };
            tokio::select! {
                () = polls => {}
                () = serve => {}
                () = receive => {}
            }
            received
        }
    }

    #[tokio::test]
    async fn an_incident_survives_restarts_until_its_resolution_is_delivered() {
        let directory = tempfile::tempdir().unwrap();
        for spool in [None, Some(directory.path().join("spool"))] {
            let mut world = World::new(spool).await;
            assert_eq!(world.run("db1", FULL, 200).await, ["firing"]);
            assert_eq!(world.run("db1", FULL, 200).await, ["firing"]);
            assert_eq!(world.run("db1", "", 401).await, ["resolved"]);
            assert_eq!(world.run("db1", "", 200).await, ["resolved"]);
            assert!(world.run("db1", "", 200).await.is_empty());
        }
    }

    #[tokio::test]
    async fn an_orphaned_local_incident_is_closed_after_a_day() {
        let mut world = World::new(None).await;
        let client = world.cluster.client().await;
        let is_event_open = async || {
            client.going_on(START_S, 1).await.unwrap().iter().any(|event| event.text.contains("DiskFull"))
        };
        assert_eq!(world.run("db1", FULL, 200).await, ["firing"]);
        assert!(world.run("db2", "", 200).await.is_empty() && is_event_open().await);
        world.now_s += DAY_S;
        assert_eq!(world.run("db2", "", 200).await, ["resolved"]);
        assert!(world.run("db2", "", 200).await.is_empty() && !is_event_open().await);
    }

    #[tokio::test]
    async fn an_orphaned_cluster_wide_incident_is_adopted_at_once() {
        let mut world = World::new(None).await;
        let client = world.cluster.client().await;
        world.run("db1", "", 200).await;
        let mut lasting = testing::firing("EvenkeelDown", "node 9", world.now_s);
        lasting.is_shared = true;
        let notification = Notification { lasting, until_s: None, is_repeated: false };
        let incident = Incident { owner: "db1".to_owned(), has_webhook: true, notification };
        store::replace(&client, &[], &[incident]).await.unwrap();
        world.run("db2", "", 401).await;
        let mut stored = store::read(&client).await.unwrap();
        stored.retain(|incident| incident.notification.lasting.alarm.name == "EvenkeelDown");
        assert!(stored.len() == 1 && stored[0].owner == "db2", "{stored:?}");
    }
}
