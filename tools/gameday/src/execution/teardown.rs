//! The end of a game day: reverts faults, awaits recovery, and checks the history.

use super::Execution;
use crate::checker::{self, Violation};
use crate::gaps::{Gaps, Span};
use crate::report::alarms::Fired;
use crate::report::{InjectedFault, Observations};
use evenkeel_availability::{DAY_S, GAMEDAY_TABLE};
use evenkeel_client_core::{AvailabilityRecord, Error, EventKind, now_s};
use evenkeel_history::{Consistency, Outcome, Request};
use evenkeel_model::cold::IndirectSort;
use evenkeel_tasks::Task;
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Timeout for all partitions to have three in-sync replicas.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a key may take to be read at the end.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum duration of an operation. A client still running after that is only in its think time.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Canaries evaluate every 30 seconds and report afterwards.
const ALARM_DELAY_MAX: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Id of the client for the final reads.
const LAST_CLIENT: u64 = 1_000_000;
/// Maximum number of invalid responses shown.
const SHOWN_MAX: usize = 20;

impl Execution<'_> {
    /// Reverts all active faults in reverse order.
    pub async fn undo_all(&mut self) {
        self.faults.end_all().await;
        let now = self.clock.now();
        self.begun.iter_mut().for_each(|one| one.ended = one.ended.or(Some(now)));
        self.set_load();
        for line in self.faults.remaining() {
            self.record_problem(format!("fault could not be undone: {line}"));
        }
        for number in take(&mut self.waiting) {
            let text = &self.day.plan.faults[number].text;
            self.record_problem(format!("{text}: never injected"));
        }
    }

    /// Waits for full replication, stops the clients, and reads back all written keys.
    pub async fn recover(&mut self) {
        let since = self.clock.now();
        let undone =
            if self.faults.remaining().is_empty() { "all faults are" } else { "not all faults could be" };
        self.say(&format!("{undone} undone; waiting for full replication and for alarms"));
        let are_alarms_reported = || self.clock.now() >= since + ALARM_DELAY_MAX;
        while !(self.watch.is_replicated() && are_alarms_reported())
            && self.clock.now() < since + RECOVERY_TIMEOUT
        {
            sleep(POLL_INTERVAL).await;
        }
        if !self.watch.is_replicated() {
            self.record_problem(format!(
                "partitions are still under-replicated after {} s",
                RECOVERY_TIMEOUT.as_secs()
            ));
        }
        self.record.stop();
        let clients = take(&mut self.clients);
        let give_up = Instant::now() + STOP_TIMEOUT;
        for mut client in clients {
            match timeout_at(give_up, &mut client).await {
                Ok(ended) => ended.expect("clients do not panic"),
                Err(_) => client.abort(),
            }
        }
        let keys = self.record.history.borrow().keys();
        self.say(&format!("reading {} keys", keys.len()));
        for key in &keys {
            if let Err(outcome) = self.read(key).await {
                self.seen.violations.push(format!("key {key:?} cannot be read: {outcome}"));
                return;
            }
        }
        self.seen.keys = keys.len();
    }

    /// Reads a key, with retries.
    async fn read(&self, key: &str) -> Result<(), Outcome> {
        let (since, mut transport) = (self.clock.now(), self.natives[0].clone());
        let request = Request::Get { consistency: Consistency::Strong };
        loop {
            match self.record.run(LAST_CLIENT, key, request, &mut transport).await {
                Outcome::Ok { .. } => return Ok(()),
                outcome if self.clock.now() > since + READ_TIMEOUT => return Err(outcome),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Checks the history, fetches the alarms, and returns all observations.
    pub async fn end(mut self) -> Observations {
        // The clients are still running if recovery was skipped.
        self.record.stop();
        self.clients.iter().for_each(Task::abort);
        self.monitors.iter().for_each(Task::abort);
        for monitors in take(&mut self.monitors) {
            // Wait for the cancelled task to release the canary.
            let _ = monitors.await;
        }
        self.seen.injected = self.injected();
        self.record_event(self.began_s, Some(now_s()), None).await;
        // Close the events again, in case the cluster missed it.
        for one in &self.begun {
            self.record_event_end(one).await;
        }
        match self.fired().await {
            Ok(fired) => self.seen.fired = fired,
            Err(error) => self.record_problem(format!("cannot read which alarms fired: {error}")),
        }
        self.check();
        if self.seen.violations.is_empty()
            && let Err(error) = self.client().delete_table(GAMEDAY_TABLE).await
        {
            self.say(&format!("cannot delete table {GAMEDAY_TABLE}: {error}"));
        }
        for native in &self.natives {
            native.client.close().await;
        }
        if let Some(canary) = Rc::into_inner(self.canary) {
            canary.stop();
        }
        self.seen
    }

    fn injected(&self) -> Vec<InjectedFault> {
        let injected = self.begun.iter().map(|one| {
            let fault = &self.day.plan.faults[one.number];
            let until = one.ended.unwrap_or(one.due);
            InjectedFault {
                text: fault.text.clone(),
                from: one.from,
                until,
                whole: self.watch.healthy_since(until),
                alarms: fault.alarms.clone(),
                may: fault.may.clone(),
            }
        });
        injected.collect()
    }

    /// The alarms since the day began.
    async fn fired(&self) -> Result<Vec<Fired>, Error> {
        let mut fired = Vec::new();
        for day in self.began_s / DAY_S..=now_s() / DAY_S {
            let note = |row| match row {
                AvailabilityRecord::Event(event)
                    if event.kind == EventKind::Alarm && event.from_s >= self.began_s =>
                {
                    let at = Duration::from_secs(event.from_s - self.began_s);
                    fired.push(Fired { at, text: event.text });
                }
                _ => {}
            };
            self.client().told_of(day, note).await?;
        }
        Ok(fired)
    }

    /// Merges all observations and checks the history for consistency.
    fn check(&mut self) {
        self.say("checking the client history");
        self.seen.buckets = self.watch.buckets.take();
        self.seen.buckets.add_clients(&self.record.observed.borrow());
        let mut successes = self.record.successes.take();
        successes.sort_indirect_by_key(|success| success.at);
        let span = |one: &InjectedFault| Span { from: one.from, until: one.until, text: one.text.clone() };
        let faults: Vec<Span> = self.seen.injected.iter().map(span).collect();
        let partitions = self.record.ranges.count();
        self.seen.gaps = Some(Gaps::of(&successes, &faults, partitions, self.record.lasted()));
        let wrong = self.record.wrong.take().into_iter().take(SHOWN_MAX);
        self.seen.violations.extend(wrong.map(|answer| format!("invalid response: {answer}")));
        let history = self.record.history.borrow();
        let found = checker::check(&history).into_iter();
        self.seen.violations.extend(found.map(|Violation { what, key }| format!("key {key:?}: {what}")));
        if !self.seen.violations.is_empty() {
            let file = self.day.out.join("history.jsonl");
            if let Err(error) = checker::save(&history, &file) {
                self.say(&format!("cannot write the history to {}: {error}", file.display()));
            }
        }
    }
}
