//! Node outage and alarm events, stored in the cluster as soon as it is reachable.

use evenkeel_availability::{EventKind, EventRow, RETENTION_DAYS};
use evenkeel_client_core::{Client, ClusterState, Error, NodeState};
use evenkeel_model::NodeStatus;
use evenkeel_model::cold::SortedMap;
use std::cell::RefCell;
use std::collections::VecDeque;

/// Queue limit; the oldest events are dropped first.
const WAITING_MAX: usize = 100;
/// Rounding of outage start times, which each canary computes slightly differently.
const ROUNDED_S: u64 = 10;

/// Unreported events and ongoing node outages.
#[derive(Debug, Default)]
pub struct Events {
    waiting: RefCell<VecDeque<EventRow>>,
    /// Open outage events, keyed by text.
    down: RefCell<SortedMap<String, EventRow>>,
}

impl Events {
    /// Queues an event. A closed event replaces its open version.
    pub fn put(&self, event: EventRow) {
        let mut waiting = self.waiting.borrow_mut();
        waiting.retain(|known| known.at != event.at);
        if waiting.len() >= WAITING_MAX {
            waiting.pop_front();
        }
        waiting.push_back(event);
    }

    /// Writes queued events, oldest first.
    ///
    /// # Errors
    /// If a write fails. Unwritten events stay queued.
    pub async fn report(&self, client: &Client) -> Result<(), Error> {
        loop {
            let next = self.waiting.borrow().front().cloned();
            let Some(event) = next else { return Ok(()) };
            client.tell_event(&event).await?;
            self.waiting.borrow_mut().retain(|known| *known != event);
        }
    }

    /// Adopts other canaries' open node events, and closes the alarms of this canary's previous incarnation. Alarms
    /// still firing are reported again.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn take_over(
        &self,
        client: &Client,
        now_s: u64,
        started_s: u64,
        own: &str,
    ) -> Result<(), Error> {
        let found = client.going_on(now_s, RETENTION_DAYS).await?;
        self.down.borrow_mut().clear();
        for event in found {
            match event.kind {
                EventKind::Node => {
                    let double = self.down.borrow_mut().insert(event.text.clone(), event);
                    double.into_iter().for_each(|event| self.put(EventRow { until_s: Some(now_s), ..event }));
                }
                EventKind::Alarm if event.from_s < started_s && event.text.ends_with(own) => {
                    self.put(EventRow { until_s: Some(now_s), ..event });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Closes the orphaned alarms of a removed canary, as of its last heartbeat.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn end_alarms_of(&self, client: &Client, heard_s: u64, own: &str) -> Result<(), Error> {
        let mut found = client.going_on(heard_s, RETENTION_DAYS).await?;
        found.retain(|event| event.kind == EventKind::Alarm && event.text.ends_with(own));
        for event in found {
            self.put(EventRow { until_s: Some(heard_s.max(event.from_s)), ..event });
        }
        Ok(())
    }

    /// Opens events for down nodes if elected, and closes those of recovered nodes. The canary that opens an event
    /// closes it, since any may be elected during an outage.
    pub fn track_nodes(&self, state: &ClusterState, now_s: u64, is_elected: bool) {
        let mut down = self.down.borrow_mut();
        let is_down = |node: &&NodeState| node.life == NodeStatus::Down;
        let mut ended = std::mem::take(&mut *down);
        for node in state.nodes.iter().filter(is_down) {
            let text = format!("node {} was down", node.address.id);
            let known = ended.remove(&text);
            if known.is_none() && !is_elected {
                continue;
            }
            let event = known.unwrap_or_else(|| {
                let began_s = now_s.saturating_sub(node.life_ms.unwrap_or(0) / 1000);
                let event = EventRow::new(EventKind::Node, began_s - began_s % ROUNDED_S, None, &text);
                self.put(event.clone());
                event
            });
            down.insert(text, event);
        }
        ended.into_values().for_each(|event| self.put(EventRow { until_s: Some(now_s), ..event }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{node, state};
    use evenkeel_client_core::testing::Cluster;

    #[tokio::test]
    async fn a_successor_closes_inherited_events() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        client.keep_availability().await.unwrap();
        let now_s = 1_800_000_000;
        let lost = state(vec![node(1, NodeStatus::Up), node(3, NodeStatus::Down)]);
        let first = Events::default();
        first.track_nodes(&lost, now_s, true);
        first.track_nodes(&lost, now_s + 30, true);
        let alarm = |from_s, text: &str| EventRow::new(EventKind::Alarm, from_s, None, text);
        first.put(alarm(now_s - 60, "A (seen from db1)"));
        first.put(alarm(now_s - 60, "A (seen from db2)"));
        first.report(&client).await.unwrap();
        let texts = async || {
            let found = client.going_on(now_s + 60, 1).await.unwrap();
            found.into_iter().map(|event| event.text).collect::<Vec<_>>()
        };
        assert_eq!(texts().await, ["A (seen from db1)", "A (seen from db2)", "node 3 was down"]);

        let second = Events::default();
        second.take_over(&client, now_s + 60, now_s + 50, "(seen from db1)").await.unwrap();
        second.track_nodes(&lost, now_s + 60, true);
        second.report(&client).await.unwrap();
        assert_eq!(texts().await, ["A (seen from db2)", "node 3 was down"]);
        second.track_nodes(&state(vec![node(1, NodeStatus::Up), node(3, NodeStatus::Up)]), now_s + 90, true);
        second.report(&client).await.unwrap();
        assert_eq!(texts().await, ["A (seen from db2)"]);
        second.end_alarms_of(&client, now_s, "(seen from db2)").await.unwrap();
        second.report(&client).await.unwrap();
        assert!(texts().await.is_empty());
    }

    #[test]
    fn a_deposed_canary_closes_its_own_events() {
        let events = Events::default();
        let polls = [(NodeStatus::Down, true), (NodeStatus::Up, false), (NodeStatus::Down, false)];
        for (now_s, (status, is_elected)) in (1000..).step_by(30).zip(polls) {
            events.track_nodes(&state(vec![node(3, status)]), now_s, is_elected);
        }
        let ends: Vec<_> = events.waiting.borrow().iter().map(|event| event.until_s).collect();
        assert_eq!(ends, [Some(1030)]);
    }

    #[test]
    fn the_event_queue_is_bounded_during_an_outage() {
        let events = Events::default();
        for number in 0..WAITING_MAX as u64 + 5 {
            events.put(EventRow::new(EventKind::Alarm, number, None, "A"));
            events.put(EventRow::new(EventKind::Alarm, number, Some(number + 1), "A"));
        }
        let waiting = events.waiting.borrow();
        assert_eq!((waiting.len(), waiting[0].from_s, waiting[0].until_s), (WAITING_MAX, 5, Some(6)));
    }
}
