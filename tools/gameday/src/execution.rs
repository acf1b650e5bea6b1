//! The game day's main loop: injects and reverts faults, and checks the abort condition.

mod teardown;

use crate::Clock;
use crate::day::GameDay;
use crate::faults::Faults;
use crate::http_transport::HttpTransport;
use crate::plan::{Fault, Plan};
use crate::preflight::ReadyCluster;
use crate::report::Observations;
use crate::steps::{Step, shown};
use crate::watch::Watch;
use crate::workload::{self, CLIENTS, LoadProfile, Native, Record};
use evenkeel_availability::GAMEDAY_TABLE;
use evenkeel_canary::CanaryHandle;
use evenkeel_client_core::{Client, EventKind, EventRow, now_s};
use evenkeel_tasks::Task;
use evenkeel_tasks::spawn_local;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const TICK: Duration = Duration::from_secs(1);
/// A machine reverts its fault itself this long after the planned end.
const GRACE: Duration = Duration::from_secs(60);
/// Timeout per HTTP attempt; longer than a failover.
const HTTP_TIMEOUT: Duration = Duration::from_secs(3);
const EVENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Operations per second and key that the checker can still search.
const KEY_RATE_MAX: u32 = 30;

/// A running game day.
pub struct Execution<'a> {
    day: &'a GameDay,
    say: &'a dyn Fn(&str),
    began_s: u64,
    clock: Clock,
    record: Rc<Record>,
    watch: Rc<Watch>,
    natives: Vec<Native>,
    canary: Rc<CanaryHandle>,
    clients: Vec<Task<()>>,
    /// Monitoring tasks, stopped at the end.
    monitors: Vec<Task<()>>,
    /// The commands of each fault.
    steps: Vec<Vec<Step>>,
    pub faults: Faults,
    /// Indexes of pending faults.
    waiting: Vec<usize>,
    begun: Vec<StartedFault>,
    seen: Observations,
}

struct StartedFault {
    number: usize,
    from: Duration,
    /// When it is to end.
    due: Duration,
    /// When it was undone, if it was.
    ended: Option<Duration>,
}

impl<'a> Execution<'a> {
    /// Starts the clients and the monitors.
    pub async fn begin(
        day: &'a GameDay,
        cluster: ReadyCluster,
        steps: Vec<Vec<Step>>,
        say: &'a dyn Fn(&str),
    ) -> Execution<'a> {
        let ReadyCluster { natives, routers, ranges, canary } = cluster;
        let (clock, began_s) = (Clock::start(), now_s());
        let clients = ranges.count() * CLIENTS;
        let record = Record::new(ranges, load_profile(&day.plan, day.plan.load, clients), clock);
        let watch = Watch::new(clock);
        let over_http =
            |random| HttpTransport::new(routers.iter().cloned(), GAMEDAY_TABLE, HTTP_TIMEOUT, random);
        let clients = workload::start_clients(&record, &natives, over_http, began_s);
        let monitors = vec![
            spawn_local(Rc::clone(&watch).follow_replication(natives[0].client.clone())),
            spawn_local(Rc::clone(&watch).follow_canary(Rc::clone(&canary))),
            spawn_local(Rc::clone(&watch).follow_routers(Rc::clone(&day.fleet))),
        ];
        let execution = Execution {
            day,
            say,
            began_s,
            clock,
            record,
            watch,
            natives,
            canary,
            clients,
            monitors,
            steps,
            faults: Faults::new(Rc::clone(&day.fleet)),
            waiting: (0..day.plan.faults.len()).collect(),
            begun: Vec::new(),
            seen: Observations { began_s, ..Observations::default() },
        };
        execution.say("game day started");
        execution.record_event(began_s, None, None).await;
        execution
    }

    fn say(&self, text: &str) {
        (self.say)(&format!("{}  {text}", shown(self.clock.now())));
    }

    /// Records a deviation from the plan.
    pub fn record_problem(&mut self, text: String) {
        self.say(&text);
        self.seen.problems.push(text);
    }

    fn client(&self) -> &Client {
        &self.natives[0].client
    }

    /// Records a fault or the game day as a cluster event, to explain alarms. Best effort.
    async fn record_event(&self, from_s: u64, until_s: Option<u64>, fault: Option<&Fault>) {
        let text = fault.map_or("game day".to_owned(), |fault| format!("game day: {}", fault.text));
        let event = EventRow::new(EventKind::Gameday, from_s, until_s, &text);
        let result = self.client().within(EVENT_TIMEOUT).tell_event(&event).await;
        if let Err(error) = result {
            self.say(&format!("cannot record event {text:?}: {error}"));
        }
    }

    /// Closes a fault's event, so that later alarms are not attributed to it.
    async fn record_event_end(&self, one: &StartedFault) {
        let ended = one.ended.unwrap_or(one.due);
        let [from_s, until_s] = [one.from, ended].map(|at| self.began_s + at.as_secs());
        self.record_event(from_s, Some(until_s), Some(&self.day.plan.faults[one.number])).await;
    }

    /// Runs to the end. Returns the abort reason, if any.
    pub async fn run_plan(&mut self, interrupted: &mut impl AsyncFnMut()) -> Option<String> {
        loop {
            tokio::select! {
                () = sleep(TICK) => {}
                () = interrupted() => return Some("interrupted".to_owned()),
            }
            if let Some(reason) = self.wrong() {
                return Some(reason);
            }
            if let Err(reason) = self.tick().await {
                return Some(reason);
            }
            if self.clock.now() >= self.day.plan.lasts && self.active().next().is_none() {
                return None;
            }
        }
    }

    /// The client-visible impact, if any.
    fn wrong(&self) -> Option<String> {
        let noticed = self.canary.noticed(Duration::from_secs(self.day.plan.abort_condition.seconds.into()));
        if noticed.wrong > 0 {
            return Some("the canary got an incorrect response".to_owned());
        }
        if let Some(answer) = self.record.wrong.borrow().first() {
            return Some(format!("a client got an invalid response: {answer}"));
        }
        self.day.plan.abort_condition.triggered_by(&self.record.observed.borrow(), self.clock.now())
    }

    /// Plan entries of the active faults.
    fn active(&self) -> impl Iterator<Item = &Fault> {
        let active = self.begun.iter().filter(|one| one.ended.is_none());
        active.map(move |one| &self.day.plan.faults[one.number])
    }

    /// Reverts and injects the faults that are due.
    async fn tick(&mut self) -> Result<(), String> {
        let now = self.clock.now();
        let is_over = |one: &StartedFault| one.ended.is_none() && one.due <= now;
        while let Some(at) = self.begun.iter().position(is_over) {
            let number = self.begun[at].number;
            let fault = &self.day.plan.faults[number];
            let undone = self.faults.end(number).await;
            self.begun[at].ended = Some(self.clock.now());
            self.set_load();
            undone.map_err(|error| format!("{} cannot be undone: {error}", fault.text))?;
            self.say(&format!("ended: {}", fault.text));
            self.record_event_end(&self.begun[at]).await;
        }
        let due = self.waiting.iter().position(|number| {
            let fault = &self.day.plan.faults[*number];
            fault.at <= now && self.can_begin(fault)
        });
        if let Some(at) = due {
            let number = self.waiting.remove(at);
            self.begin_fault(number).await?;
        }
        Ok(())
    }

    /// A fault waits for full replication, and until no other zone has a fault.
    fn can_begin(&self, fault: &Fault) -> bool {
        let Some(zone) = fault.zone() else { return true };
        let mut hit = self.active().filter_map(Fault::zone).peekable();
        if hit.peek().is_none() { self.watch.is_replicated() } else { hit.all(|other| other == zone) }
    }

    async fn begin_fault(&mut self, number: usize) -> Result<(), String> {
        let fault = &self.day.plan.faults[number];
        let from = self.clock.now();
        let due = (from + fault.lasts).min(self.day.plan.lasts);
        let lasts = due.saturating_sub(from);
        if lasts < fault.lasts / 2 {
            self.record_problem(format!(
                "{}: skipped, because the cluster did not recover in time",
                fault.text
            ));
            return Ok(());
        }
        self.say(&fault.text);
        self.record_event(self.began_s + from.as_secs(), None, Some(fault)).await;
        self.begun.push(StartedFault { number, from, due, ended: None });
        self.set_load();
        let begun = self.faults.begin(number, &self.steps[number], lasts + GRACE).await;
        begun.map_err(|error| format!("cannot inject {}: {error}", fault.text))
    }

    /// Sets the client load that the plan specifies for now.
    fn set_load(&self) {
        let load = self.active().fold(self.day.plan.load, |sum, fault| sum + fault.per_second);
        self.record.load_profile.set(load_profile(&self.day.plan, load, self.clients.len()));
    }
}

/// Client settings for a total of `load` requests per second.
fn load_profile(plan: &Plan, load: u32, clients: usize) -> LoadProfile {
    let partitions = (clients / CLIENTS).max(1) as u32;
    let keys = plan.load_max().div_ceil(partitions * KEY_RATE_MAX) as usize;
    // The mean think time is half the maximum.
    let think_time_ms_max = 2 * 1000 * clients as u64 / u64::from(load);
    LoadProfile { keys: keys.max(LoadProfile::default().keys), think_time_ms_max: think_time_ms_max.max(1) }
}
