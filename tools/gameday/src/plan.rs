//! The game day plan, a TOML file.

use crate::Random;
use crate::abort::AbortCondition;
use evenkeel_canary::Alarm;
use evenkeel_machines::{Action, Machine};
use evenkeel_model::ClusterId;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::text::duration;
use evenkeel_model::toml_file;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::time::Duration;

const MINUTES_MAX: u32 = 480;
/// Maximum requests per second, including load faults.
const LOAD_MAX: u32 = 1_000;
/// Maximum requests in total. The history stays in memory until checked: about 1 GB.
const REQUESTS_MAX: u64 = 3_000_000;
const FAULTS_MAX: usize = 100;
/// Duration ranges of random faults and the pauses around them, in seconds.
const RANDOM_FAULT_S: (u64, u64) = (60, 300);
const RANDOM_PAUSE_S: (u64, u64) = (120, 300);

#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The cluster that it is for.
    pub cluster: ClusterId,
    pub lasts: Duration,
    /// Requests per second of its clients.
    pub load: u32,
    pub abort_condition: AbortCondition,
    /// The faults, by start time.
    pub faults: Vec<Fault>,
}

/// A planned fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// When it begins, since the day began.
    pub at: Duration,
    pub lasts: Duration,
    pub what: FaultType,
    /// The machines that it hits, all in one zone.
    pub machines: Vec<Machine>,
    /// Additional requests per second.
    pub per_second: u32,
    /// Alarms that must fire.
    pub alarms: Vec<String>,
    /// Alarms that may fire, too.
    pub may: Vec<String>,
    /// A description, such as `cut off zone b`.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultType {
    /// All services are killed.
    Kill,
    /// All services are stopped gracefully.
    Stop,
    /// All services are suspended.
    Pause,
    /// A two-way network partition from the other machines.
    Cut,
    /// The disk is slow.
    Slow,
    /// The disk is full.
    Fill,
    /// The machine is turned off.
    PowerOff,
    /// The game day's clients send more requests.
    Load,
}

impl FaultType {
    /// The inject and undo actions.
    pub fn actions(self) -> Option<(Action, Action)> {
        match self {
            FaultType::Kill => Some((Action::Kill, Action::Start)),
            FaultType::Stop => Some((Action::Stop, Action::Start)),
            FaultType::Pause => Some((Action::Pause, Action::Resume)),
            FaultType::Cut => Some((Action::Cut, Action::Heal)),
            FaultType::Slow => Some((Action::Slow, Action::Fast)),
            FaultType::Fill => Some((Action::Fill, Action::Free)),
            FaultType::PowerOff => Some((Action::PowerOff, Action::PowerOn)),
            FaultType::Load => None,
        }
    }
}

impl fmt::Display for FaultType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FaultType::Kill => "kill",
            FaultType::Stop => "stop",
            FaultType::Pause => "pause",
            FaultType::Cut => "cut off",
            FaultType::Slow => "slow disk of",
            FaultType::Fill => "full disk of",
            FaultType::PowerOff => "power off",
            FaultType::Load => "load",
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlanFile {
    cluster: String,
    minutes: u32,
    load: u32,
    seed: Option<u64>,
    kinds: Option<Vec<FaultType>>,
    #[serde(default, rename = "abort")]
    abort_condition: AbortCondition,
    #[serde(default)]
    faults: Vec<FaultEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultEntry {
    #[serde(deserialize_with = "time")]
    at: Duration,
    #[serde(deserialize_with = "time")]
    lasts: Duration,
    what: FaultType,
    zone: Option<String>,
    host: Option<String>,
    per_second: Option<u32>,
    #[serde(default)]
    alarms: Vec<String>,
    #[serde(default)]
    may: Vec<String>,
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    duration::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl Plan {
    /// Parses a plan for these machines. `alarms` lists all known alarms.
    ///
    /// # Errors
    /// If the plan is invalid, or no cluster could tolerate it.
    pub fn parse(text: &str, machines: &[Machine], alarms: &[Alarm]) -> Result<Plan, String> {
        let mut file: PlanFile = toml_file::from_str(text).map_err(|error| error.to_string())?;
        let cluster = evenkeel_process::config::cluster_id(&file.cluster)
            .map_err(|_| format!("cluster: {:?} is not an id of 32 hexadecimal digits", file.cluster))?;
        if !(1..=MINUTES_MAX).contains(&file.minutes) {
            return Err(format!("minutes must be between 1 and {MINUTES_MAX}"));
        }
        file.abort_condition.check()?;
        let lasts = Duration::from_secs(60 * u64::from(file.minutes));
        match file.seed {
            Some(_) if !file.faults.is_empty() => {
                return Err("seed generates random faults and cannot be combined with [[faults]]".to_owned());
            }
            Some(seed) => file.faults = generate(seed, lasts, &file, machines, alarms)?,
            None if file.kinds.is_some() => return Err("kinds requires a seed".to_owned()),
            None if file.faults.is_empty() => {
                return Err("the plan has neither [[faults]] nor a seed".to_owned());
            }
            None => {}
        }
        if file.faults.len() > FAULTS_MAX {
            return Err(format!("there can be {FAULTS_MAX} faults at most"));
        }
        let faults = file.faults.into_iter().map(|entry| entry.read(machines, alarms));
        let mut faults = faults.collect::<Result<Vec<Fault>, String>>()?;
        faults.sort_indirect_by_key(|fault| fault.at);
        let plan = Plan { cluster, lasts, load: file.load, abort_condition: file.abort_condition, faults };
        plan.check()?;
        Ok(plan)
    }

    /// Peak requests per second.
    pub fn load_max(&self) -> u32 {
        let more_at = |at: Duration| {
            let active = self.faults.iter().filter(|fault| (fault.at..fault.at + fault.lasts).contains(&at));
            active.fold(0, |sum: u32, fault| sum.saturating_add(fault.per_second))
        };
        let more = self.faults.iter().map(|fault| more_at(fault.at)).max().unwrap_or(0);
        self.load.saturating_add(more)
    }

    fn check(&self) -> Result<(), String> {
        let most = self.load_max();
        if self.load == 0 || most > LOAD_MAX {
            return Err(format!(
                "load must be between 1 and {LOAD_MAX}, including load added by faults; it is {most}"
            ));
        }
        let more = self.faults.iter().map(|fault| u64::from(fault.per_second) * fault.lasts.as_secs());
        if u64::from(self.load) * self.lasts.as_secs() + more.sum::<u64>() > REQUESTS_MAX {
            return Err(format!("the plan sends more than {REQUESTS_MAX} requests: lower load or minutes"));
        }
        for (at, fault) in self.faults.iter().enumerate() {
            if fault.at + fault.lasts > self.lasts {
                return Err(format!("{}: lasts beyond the end of the game day", fault.text));
            }
            let before = self.faults[..at].iter().filter(|other| other.at + other.lasts > fault.at);
            for other in before.filter(|other| !other.machines.is_empty() && !fault.machines.is_empty()) {
                let Fault { text, .. } = fault;
                if other.zone() != fault.zone() {
                    return Err(format!("{text}: overlaps with {} in another zone", other.text));
                }
                if other.what == fault.what {
                    return Err(format!(
                        "{text}: overlaps with {}, and undoing one would undo both",
                        other.text
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Fault {
    /// The zone that it hits, if any.
    pub fn zone(&self) -> Option<&str> {
        self.machines.first().map(|machine| machine.zone.as_str())
    }
}

impl FaultEntry {
    fn read(self, machines: &[Machine], alarms: &[Alarm]) -> Result<Fault, String> {
        let FaultEntry { at, lasts, what, zone, host, per_second, alarms: must, may } = self;
        let (chosen, text): (Vec<Machine>, String) = match (what, zone, host, per_second) {
            (FaultType::Load, None, None, Some(more @ 1..)) => {
                (Vec::new(), format!("{more} more requests per second"))
            }
            (FaultType::Load, ..) => {
                return Err("load takes per_second, and neither a zone nor a host".to_owned());
            }
            (_, Some(zone), None, None) => {
                let inside = machines.iter().filter(|machine| machine.zone == zone);
                (inside.cloned().collect(), format!("{what} zone {zone}"))
            }
            (_, None, Some(host), None) => {
                let named = machines.iter().filter(|machine| machine.host == host);
                (named.cloned().collect(), format!("{what} {host}"))
            }
            _ => return Err(format!("{what}: give either a zone or a host, and no per_second")),
        };
        if chosen.is_empty() && what != FaultType::Load {
            return Err(format!("{text}: no match in the machine list"));
        }
        if what == FaultType::Cut && chosen.len() == machines.len() {
            return Err(format!("{text}: there is no other machine"));
        }
        if let Some(name) = must.iter().chain(&may).find(|name| !alarms.iter().any(|one| one.name == **name))
        {
            return Err(format!("{text}: there is no alarm {name}"));
        }
        let per_second = per_second.unwrap_or(0);
        Ok(Fault { at, lasts, what, machines: chosen, per_second, alarms: must, may, text })
    }
}

/// Generates non-overlapping faults from a seed. Any alarm may fire.
fn generate(
    seed: u64,
    day: Duration,
    file: &PlanFile,
    machines: &[Machine],
    alarms: &[Alarm],
) -> Result<Vec<FaultEntry>, String> {
    let kinds = file.kinds.as_deref().unwrap_or(&[FaultType::Kill, FaultType::Pause, FaultType::Cut]);
    if kinds.is_empty() || machines.is_empty() {
        return Err("cannot generate random faults: kinds or machines are missing".to_owned());
    }
    let mut random = Random(seed);
    let mut between = |(least, most): (u64, u64)| least + random.below(most - least + 1);
    let (mut faults, mut at) = (Vec::new(), Duration::from_secs(between(RANDOM_PAUSE_S)));
    while faults.len() < FAULTS_MAX {
        let what = kinds[between((0, kinds.len() as u64 - 1)) as usize];
        let machine = &machines[between((0, machines.len() as u64 - 1)) as usize];
        let (is_zone, is_load) = (between((0, 1)) == 0, what == FaultType::Load);
        let lasts = Duration::from_secs(between(RANDOM_FAULT_S));
        if at + lasts > day {
            break;
        }
        faults.push(FaultEntry {
            at,
            lasts,
            what,
            zone: (is_zone && !is_load).then(|| machine.zone.clone()),
            host: (!is_zone && !is_load).then(|| machine.host.clone()),
            per_second: is_load.then_some(file.load),
            alarms: Vec::new(),
            may: alarms.iter().map(|alarm| alarm.name.to_owned()).collect(),
        });
        at += lasts + Duration::from_secs(between(RANDOM_PAUSE_S));
    }
    if faults.is_empty() {
        return Err("the game day is too short for a random fault; raise minutes".to_owned());
    }
    Ok(faults)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_canary::{Aggregation, DisplayUnit, Severity, Threshold, Value};

    const GOOD: &str = r#"
        cluster = "0123456789abcdef0123456789abcdef"
        minutes = 60
        load = 100
        [[faults]]
        at = "30m"
        lasts = "1m"
        what = "load"
        per_second = 100
        [[faults]]
        at = "10m"
        lasts = "10m"
        what = "cut"
        zone = "b"
        alarms = ["EvenkeelDown"]
    "#;
    const NOTHING: Value = Value { how: Aggregation::Each, by: &[], terms: &[] };
    const DOWN: Alarm = Alarm {
        name: "EvenkeelDown",
        value: NOTHING,
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: 300,
        severity: Severity::Critical,
        shown: DisplayUnit::Number,
        summary: "",
        remedy: "",
        page: "",
    };

    fn machines() -> Vec<Machine> {
        let machine = |(host, zone): (&str, &str)| {
            let (host, zone, units) = (host.to_owned(), zone.to_owned(), vec!["evenkeel-node".to_owned()]);
            Machine { host, zone, node: None, units }
        };
        [("db1", "a"), ("db2", "b"), ("db3", "c"), ("db5", "b")].map(machine).to_vec()
    }

    fn parse(text: &str) -> Result<Plan, String> {
        Plan::parse(text, &machines(), &[DOWN])
    }

    #[test]
    fn a_plan_names_its_machines_and_its_faults_in_their_order() {
        let plan = parse(GOOD).unwrap();
        assert_eq!((plan.lasts, plan.load, plan.load_max()), (Duration::from_secs(3600), 100, 200));
        let [cut, load] = &plan.faults[..] else { panic!("{plan:?}") };
        assert_eq!((&*cut.text, &*load.text), ("cut off zone b", "100 more requests per second"));
        let hosts: Vec<&str> = cut.machines.iter().map(|machine| machine.host.as_str()).collect();
        assert_eq!((hosts, cut.zone(), load.zone()), (vec!["db2", "db5"], Some("b"), None));
        assert_eq!(plan.abort_condition, AbortCondition { lost: 1.0, seconds: 10 });
    }

    #[test]
    fn unsafe_or_invalid_plans_are_rejected() {
        let and = |fault: &str| format!("{GOOD}\n[[faults]]\nlasts = \"5m\"\n{fault}");
        let instead = |from: &str, to: &str| {
            assert!(GOOD.contains(from), "{from}");
            GOOD.replacen(from, to, 1)
        };
        let cases = [
            (instead("minutes = 60", "minutes = 25"), "lasts beyond the end of the game day"),
            (instead("minutes = 60", "minutes = 0"), "minutes must be between"),
            (instead("89abcdef", "89abcde"), "is not an id of 32"),
            (instead("load = 100", "load = 950"), "load must be between 1 and 1000"),
            (instead("load = 100", "load = 900"), "more than 3000000 requests"),
            (instead("zone = \"b\"", "zone = \"x\""), "cut off zone x: no match in the machine list"),
            (instead("zone = \"b\"", ""), "give either a zone or a host"),
            (instead("EvenkeelDown", "EvenkeelUp"), "there is no alarm EvenkeelUp"),
            (instead("\"10m\"", "\"soon\""), "\"soon\" is not a duration"),
            (instead("\"cut\"", "\"flood\""), "unknown variant `flood`"),
            (instead("load = 100", "load = 100\nseed = 7"), "cannot be combined with [[faults]]"),
            (instead("load = 100", "load = 100\nkinds = []"), "kinds requires a seed"),
            (instead("load = 100", "load = 100\nabort.lost = 101"), "abort.lost must be"),
            (instead("load = 100", "load = 100\nabort.lost = 101"), "abort.lost must be"),
            (and("at = \"19m\"\nwhat = \"kill\"\nhost = \"db1\""), "kill db1: overlaps with cut off zone b"),
            (and("at = \"19m\"\nwhat = \"cut\"\nhost = \"db5\""), "undoing one would undo both"),
            (and("at = \"40m\"\nwhat = \"load\"\nzone = \"b\""), "load takes per_second"),
        ];
        for (text, reason) in cases {
            let refused = parse(&text).unwrap_err();
            assert!(refused.contains(reason), "{reason:?} is not in {refused:?}");
        }
        assert!(parse(&and("at = \"19m\"\nwhat = \"kill\"\nhost = \"db5\"")).is_ok(), "the same zone");
    }

    #[test]
    fn the_documented_plan_is_valid() {
        let manual = include_str!("../../../docs/gamedays.md");
        let example = manual.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let plan = Plan::parse(example, &machines(), evenkeel_canary::ALARMS).unwrap();
        assert_eq!(plan.abort_condition, AbortCondition::default());
    }

    #[test]
    fn seeded_faults_are_deterministic_and_do_not_overlap() {
        let head = GOOD.split("[[faults]]").next().unwrap();
        let generate = |seed: u64| parse(&format!("{head}\nseed = {seed}")).unwrap().faults;
        for seed in 0..50 {
            let faults = generate(seed);
            assert_eq!(faults, generate(seed), "seed={seed}");
            assert!(faults.len() > 4, "seed={seed}: {faults:?}");
            let follow = |two: &[Fault]| two[0].at + two[0].lasts < two[1].at;
            assert!(faults.windows(2).all(follow), "seed={seed}: {faults:?}");
        }
        assert_ne!(generate(1), generate(2));
    }
}
