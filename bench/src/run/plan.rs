//! The arguments of a load, and the plan that follows from them.

use crate::error::BenchError;
use crate::target::items::ITEM_BYTES_MIN;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use evenkeel_load::{Arrivals, Dataset, Keys, Kind, Pace, Plan, Shape, Sizes, Stage, Workload};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::text::duration;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::str::FromStr;
use std::time::Duration;

/// Default in-flight limits for closed and open loops.
pub const IN_FLIGHT_CLOSED: u32 = 64;
pub const IN_FLIGHT_OPEN: u32 = 4096;
const WORKLOADS: [&str; 2] = ["ycsb-a", "ycsb-b"];

/// Arguments that say what is asked, and how much of it.
#[derive(Args, Clone, Debug)]
pub struct LoadArguments {
    /// YCSB workload (ycsb-a to ycsb-f) or weighted mix, like get=90,put=10. Operations: get, get-any (eventually
    /// consistent), put, update, read-modify-write, query, scan, batch-get, batch-put and transaction, where the target
    /// supports them [default: ycsb-a].
    #[arg(long, value_name = "WORKLOAD")]
    workload: Option<RawArgument<Workload>>,
    /// Open-loop operations per second: fixed (1000), steps (1000,2000,4000) or a ramp (1000..4000). `max` runs a
    /// closed loop.
    #[arg(long, value_name = "RATE", default_value = "1000")]
    rate: RawArgument<Rates>,
    /// Arrival process: random, as from many independent clients, or evenly spaced.
    #[arg(long, value_name = "HOW", default_value = "poisson",
        value_parser = PossibleValuesParser::new(["poisson", "even"]).map(arrivals))]
    arrivals: Arrivals,
    /// Maximum operations in flight; further ones wait for up to --timeout [default: 64 with --rate max, else 4096].
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..=1_000_000))]
    concurrency: Option<u32>,
    /// Load generator threads. Each can start tens of thousands of operations per second.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = value_parser!(u32).range(1..=1024))]
    threads: u32,
    /// Timeout per operation. A failed operation counts as at least this slow.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration::parse)]
    timeout: Duration,
    /// Measurement duration, divided among steps and among the rounds of `bench ab`; `bench knee` uses it for each
    /// rate.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    duration: Duration,
    /// Warm-up duration; 0 disables it.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = span_or_none)]
    warm_up: Duration,
    /// Seed of the keys, values and arrival times [default: random, so that two generators differ].
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Table name, created if missing. A load that writes needs a table that is empty or a benchmark's, or --overwrite.
    /// For Redis and etcd, the key prefix.
    #[arg(long, value_name = "NAME", default_value = "evenkeel-bench")]
    table: String,
    /// Number of items.
    #[arg(long, value_name = "NUMBER", default_value_t = 100_000,
        value_parser = value_parser!(u64).range(1..=9_000_000_000))]
    items: u64,
    /// Item size: fixed (1024), a range (100..4096) or weighted (100:90,4096:10).
    #[arg(long, value_name = "BYTES", default_value = "1024")]
    item_bytes: RawArgument<Sizes>,
    /// The values: random (incompressible), orders (nested, about 700 bytes) or events (flat, about 200 bytes). Only
    /// random values follow --item-bytes.
    #[arg(long, value_name = "SHAPE", default_value = "random")]
    shape: Shape,
    /// Items per partition key [default: 100 if there are queries, else 1].
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..))]
    group: Option<u32>,
    /// Key distribution: uniform, zipfian, latest (mostly new ones), sequential, or hot:20:80 for 80 % of the
    /// operations on 20 % of the items [default: the workload's; uniform for a custom mix].
    #[arg(long, value_name = "KEYS")]
    keys: Option<RawArgument<Keys>>,
    /// Skip loading the items, because they already exist.
    #[arg(long)]
    no_fill: bool,
}

/// A parsed value with its original text.
#[derive(Clone, Debug)]
struct RawArgument<T> {
    text: String,
    value: T,
}

impl<T: FromStr> FromStr for RawArgument<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<RawArgument<T>, T::Err> {
        Ok(RawArgument { text: text.to_owned(), value: text.parse()? })
    }
}

/// The offered load of each step.
#[derive(Clone, Debug)]
struct Rates(Vec<Pace>);

impl FromStr for Rates {
    type Err = String;

    fn from_str(text: &str) -> Result<Rates, String> {
        text.split(',').map(pace).collect::<Result<Vec<Pace>, String>>().map(Rates)
    }
}

fn pace(text: &str) -> Result<Pace, String> {
    if text == "max" {
        return Ok(Pace::Closed);
    }
    let rate = |text: &str| {
        let rate = text.trim().parse().ok().filter(|rate: &f64| *rate > 0.0 && rate.is_finite());
        rate.ok_or_else(|| format!("{text:?} is not a rate; write it like 1000, 1000..4000 or max"))
    };
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    Ok(Pace::Open { from_per_second: rate(from)?, to_per_second: rate(to)? })
}

fn arrivals(name: String) -> Arrivals {
    if name == "even" { Arrivals::Even } else { Arrivals::Poisson }
}

pub fn span_or_none(text: &str) -> Result<Duration, String> {
    if ["0", "0s"].contains(&text) { Ok(Duration::ZERO) } else { duration::parse(text) }
}

impl LoadArguments {
    /// The plan for one of `rounds` rounds.
    ///
    /// # Errors
    /// If arguments conflict.
    pub fn plan(&self, rounds: u32) -> Result<Plan, BenchError> {
        let paces = &self.rate.value.0;
        let lasts = self.duration / rounds / paces.len() as u32;
        let measured = paces.iter().map(|pace| Stage { lasts, pace: *pace, is_measured: true });
        let warm_up = Stage { lasts: self.warm_up, pace: initial_pace(paces[0]), is_measured: false };
        let in_flight_max = self.concurrency.unwrap_or_else(|| {
            let is_closed = paces.contains(&Pace::Closed);
            self.threads.max(if is_closed { IN_FLIGHT_CLOSED } else { IN_FLIGHT_OPEN })
        });
        let plan = Plan {
            dataset: Dataset {
                table: self.table.clone(),
                items: self.items,
                group: self.group.unwrap_or_else(|| group(&self.workloads()[0].value)),
                bytes: self.item_bytes.value.clone(),
                shape: self.shape,
            },
            workload: self.workload(),
            stages: [warm_up]
                .into_iter()
                .filter(|warm_up| !warm_up.lasts.is_zero())
                .chain(measured)
                .collect(),
            arrivals: self.arrivals,
            in_flight_max,
            threads: self.threads,
            timeout: self.timeout,
            seed: self.seed(),
            start_at: None,
        };
        let refuse = |flag, reason| Err(BenchError::Argument { flag, reason });
        let smallest = smallest(&plan.dataset.bytes);
        if (smallest as usize) < ITEM_BYTES_MIN {
            let reason =
                format!("an item needs at least {ITEM_BYTES_MIN} bytes for its keys, not {smallest}");
            return refuse("--item-bytes", reason);
        }
        if in_flight_max < self.threads {
            let reason = format!("{in_flight_max} are too few for {} threads", self.threads);
            return refuse("--concurrency", reason);
        }
        match plan.check() {
            Ok(()) => Ok(plan),
            Err(reason) => refuse("--rate, --duration", reason),
        }
    }

    /// For each rate, the name and plan of each workload. Every plan has a warm-up and the whole duration.
    ///
    /// # Errors
    /// If arguments conflict, or the rates are not fixed and ascending.
    pub fn sweep(&self) -> Result<Vec<Vec<(String, Plan)>>, BenchError> {
        let (mut rates, mut previous, mut seed) = (Vec::new(), 0.0, self.seed());
        for &pace in &self.rate.value.0 {
            previous = match pace {
                Pace::Open { from_per_second: rate, .. } if pace == Pace::fixed(rate) && rate > previous => {
                    rate
                }
                _ => {
                    let reason = "give fixed rates in ascending order, like 1000,2000,4000".to_owned();
                    return Err(BenchError::Argument { flag: "--rate", reason });
                }
            };
            let mut plans = Vec::new();
            for workload in self.workloads() {
                let (name, rate) =
                    (workload.text.clone(), RawArgument { text: String::new(), value: Rates(vec![pace]) });
                let point =
                    LoadArguments { workload: Some(workload), rate, seed: Some(seed), ..self.clone() };
                plans.push((name, point.plan(1)?));
                // Repeated keys would be cached from the previous plan.
                seed = seed.wrapping_add(1);
            }
            rates.push(plans);
        }
        Ok(rates)
    }

    /// The preload plan; `None` if the items already exist.
    pub fn preload(&self, plan: &Plan) -> Option<Plan> {
        (!self.no_fill).then(|| plan.preload())
    }

    /// The flags and values that reproduce a plan.
    pub fn settings(&self, plan: &Plan) -> BTreeMap<String, String> {
        let arrivals = match self.arrivals {
            Arrivals::Even => "even",
            Arrivals::Poisson => "poisson",
        };
        let settings = [
            ("workload", self.workloads().remove(0).text),
            ("rate", self.rate.text.clone()),
            ("arrivals", arrivals.to_owned()),
            ("concurrency", plan.in_flight_max.to_string()),
            ("threads", self.threads.to_string()),
            ("timeout", duration::argument(self.timeout)),
            ("duration", duration::argument(self.duration)),
            ("warm-up", duration::argument(self.warm_up)),
            ("seed", plan.seed.to_string()),
            ("table", self.table.clone()),
            ("items", self.items.to_string()),
            ("shape", self.shape.to_string()),
            ("group", plan.dataset.group.to_string()),
        ];
        let keys = self.keys.iter().map(|keys| ("keys", keys.text.clone()));
        let bytes = (self.shape == Shape::Random).then(|| ("item-bytes", self.item_bytes.text.clone()));
        settings
            .into_iter()
            .chain(keys)
            .chain(bytes)
            .map(|(flag, value)| (flag.to_owned(), value))
            .collect_by_insert()
    }

    fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| RandomState::new().hash_one(()) >> 32)
    }

    /// The given workload, or else the defaults, of which only `bench ycsb` runs more than the first.
    fn workloads(&self) -> Vec<RawArgument<Workload>> {
        let defaults = || WORKLOADS.map(|name| name.parse().expect("a YCSB workload")).into();
        self.workload.clone().map_or_else(defaults, |given| vec![given])
    }

    fn workload(&self) -> Workload {
        let mut workload = self.workloads().remove(0).value;
        if let (Workload::Mix { keys, .. }, Some(given)) = (&mut workload, &self.keys) {
            *keys = given.value;
        }
        workload
    }
}

/// The pace with which a load begins.
fn initial_pace(pace: Pace) -> Pace {
    match pace {
        Pace::Closed => Pace::Closed,
        Pace::Open { from_per_second, .. } => Pace::Open { from_per_second, to_per_second: from_per_second },
    }
}

/// Items per partition key: enough for the largest query.
fn group(workload: &Workload) -> u32 {
    match workload {
        Workload::Mix { kinds, range_items_max, .. }
            if kinds.iter().any(|(kind, _)| *kind == Kind::Query) =>
        {
            *range_items_max
        }
        Workload::Mix { .. } | Workload::Fill => 1,
    }
}

fn smallest(sizes: &Sizes) -> u32 {
    match sizes {
        Sizes::Fixed(bytes) | Sizes::Between(bytes, _) => *bytes,
        Sizes::Weighted(sizes) => sizes.iter().map(|(bytes, _)| *bytes).min().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        load: LoadArguments,
    }

    fn load(arguments: &[&str]) -> LoadArguments {
        let arguments = [&["bench"], arguments].concat();
        Command::try_parse_from(&arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}")).load
    }

    fn open(from_per_second: f64, to_per_second: f64) -> Pace {
        Pace::Open { from_per_second, to_per_second }
    }

    #[test]
    fn steps_share_the_time_and_follow_a_warm_up() {
        let stages = |arguments: &[&str]| -> Vec<(u128, Pace)> {
            let stages = load(arguments).plan(1).unwrap().stages;
            assert!(stages.iter().skip(1).all(|stage| stage.is_measured));
            stages.iter().map(|stage| (stage.lasts.as_millis(), stage.pace)).collect()
        };
        assert_eq!(stages(&[]), [(2_000, open(1_000.0, 1_000.0)), (10_000, open(1_000.0, 1_000.0))]);
        let ramp = stages(&["--rate", "10..50,max", "--duration", "4s", "--warm-up", "100ms"]);
        assert_eq!(ramp, [(100, open(10.0, 10.0)), (2_000, open(10.0, 50.0)), (2_000, Pace::Closed)]);
        assert_eq!(stages(&["--rate", "max", "--warm-up", "0"]), [(10_000, Pace::Closed)]);
        assert_eq!(load(&["--warm-up", "0"]).plan(5).unwrap().stages[0].lasts, Duration::from_secs(2));
    }

    #[test]
    fn defaults_follow_from_other_flags() {
        let plan = |arguments: &[&str]| load(arguments).plan(1).unwrap();
        let found = |plan: Plan| (plan.in_flight_max, plan.dataset.group);
        assert_eq!(found(plan(&[])), (4096, 1));
        assert_eq!(found(plan(&["--rate", "max", "--workload", "ycsb-e"])), (64, 100));
        assert_eq!(found(plan(&["--rate", "max", "--threads", "100", "--group", "7"])), (100, 7));
        let Workload::Mix { keys, .. } = plan(&["--keys", "sequential"]).workload else { panic!("no mix") };
        assert_eq!(keys, Keys::Sequential);
        assert_ne!(plan(&[]).seed, plan(&[]).seed);
    }

    #[test]
    fn settings_given_again_make_the_same_plan() {
        for arguments in [
            &[][..],
            &["--shape", "orders"],
            &["--workload", "get=9,query=1", "--rate", "5..9", "--arrivals", "even", "--timeout", "1500us"],
            &["--keys", "hot:20:80", "--item-bytes", "100:90,4096:10", "--warm-up", "0", "--items", "7"],
        ] {
            let first = load(arguments);
            let plan = first.plan(1).unwrap();
            let settings = first.settings(&plan);
            let again: Vec<String> =
                settings.iter().flat_map(|(flag, value)| [format!("--{flag}"), value.clone()]).collect();
            let again = load(&again.iter().map(String::as_str).collect::<Vec<&str>>());
            assert_eq!(again.plan(1).unwrap(), plan);
        }
    }

    #[test]
    fn preload_puts_the_items_of_the_plan() {
        let load_of = load(&["--items", "7", "--threads", "2"]);
        let plan = load_of.plan(1).unwrap();
        let preload = load_of.preload(&plan).unwrap();
        assert_eq!((preload.check(), &preload.dataset), (Ok(()), &plan.dataset));
        assert_eq!(load(&["--no-fill"]).preload(&plan), None);
    }

    #[test]
    fn invalid_arguments_name_their_flag() {
        for (arguments, reason) in [
            (["--item-bytes", "44"], "--item-bytes: an item needs at least 45 bytes"),
            (["--rate", "1e12"], "--rate, --duration: 1000000000000 operations"),
        ] {
            let refused = load(&arguments).plan(1).unwrap_err().to_string();
            assert!(refused.contains(reason), "{refused}");
        }
        let refused = load(&["--threads", "9", "--concurrency", "8"]).plan(1).unwrap_err().to_string();
        assert!(refused.contains("--concurrency: 8 are too few"), "{refused}");
        for (flag, value) in
            [("--rate", "fast"), ("--rate", "0"), ("--arrivals", "late"), ("--duration", "0")]
        {
            let refused =
                Command::try_parse_from(["bench", flag, value]).err().map(|error| error.to_string());
            assert!(refused.is_some_and(|refused| refused.contains(flag)), "{flag} {value}");
        }
    }
}
