//! `evenkeel bench ycsb`: p50 and p99 against offered load, as in the DynamoDB paper (USENIX ATC 2022).
//!
//! Each workload and rate is a load of its own, which drains before the next. A step's backlog would otherwise delay
//! the next step.

use super::{RunArguments, Subject};
use crate::error::BenchError;
use crate::output::Output;
use crate::results::Setup;
use clap::Args;
use evenkeel_load::Plan;
use std::time::{Duration, SystemTime};

/// Time to disconnect and reconnect between the loads of machines that start together.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// Arguments of `evenkeel bench ycsb`: those of `bench run`, with the paper's defaults.
#[derive(Args, Clone, Debug)]
#[command(
    mut_arg("workload", |flag| flag.help("A single workload, as for `bench run` [default: ycsb-a and ycsb-b]")),
    mut_arg("rate", |flag| flag.help("Operations per second, in ascending order").default_value("1000,2000,4000,8000,16000,32000")),
    mut_arg("duration", |flag| flag.help("Measurement duration of each workload at each rate")),
    mut_arg("item_bytes", |flag| flag.default_value("900")),
    mut_arg("keys", |flag| flag.help("Key distribution, as for `bench run`").default_value("uniform")),
    mut_arg("plot", |flag| flag.help("Where to write the figure, as SVG").default_value("ycsb.svg"))
)]
pub struct YcsbArguments {
    #[command(flatten)]
    run: RunArguments,
}

/// Loads the table, measures each workload at each rate, and draws the figure.
///
/// # Errors
/// As for `bench run`.
pub fn run(arguments: &YcsbArguments, program: &str) -> Result<(), BenchError> {
    let (rates, start_at) = (arguments.run.load.sweep()?, arguments.run.start_at()?);
    let describe = |setup: &mut Setup| {
        let plans = || rates.iter().flatten();
        setup.stages = plans().flat_map(|(_, plan)| plan.stages.clone()).collect();
        setup.workloads = plans().flat_map(|(name, plan)| vec![name.clone(); plan.stages.len()]).collect();
        setup.settings.remove("workload");
    };
    arguments.run.execute(&rates[0][0].1, program, describe, |subject, output| {
        measure(subject, output, &rates, start_at)
    })
}

/// Runs the plans as if they were one load, up to the first rate that overloads the target in every workload.
fn measure(
    subject: &Subject,
    output: &mut Output,
    rates: &[Vec<(String, Plan)>],
    start_at: Option<SystemTime>,
) -> Result<(), BenchError> {
    let (mut stages, mut offset) = (0, Duration::ZERO);
    for plans in rates {
        let mut overloaded = 0;
        for (_, plan) in plans {
            let (mut until, mut is_overloaded) = (offset, false);
            let plan = Plan { start_at: start_at.map(|first| first + offset), ..plan.clone() };
            subject.measure(&plan, |mut interval| {
                is_overloaded |= interval.is_overloaded && plan.stages[interval.stage].is_measured;
                interval.stage += stages;
                interval.from += offset;
                interval.until += offset;
                until = interval.until;
                output.take(interval)
            })?;
            if subject.is_stopped() {
                return Ok(());
            }
            overloaded += usize::from(is_overloaded);
            stages += plan.stages.len();
            // Machines do not talk to each other, so they follow a timetable that allows for the longest drain.
            let lasts: Duration = plan.stages.iter().map(|stage| stage.lasts).sum();
            offset = if start_at.is_some() { offset + lasts + plan.timeout + RECONNECT_TIME } else { until };
        }
        // A machine that stopped alone would lower the load on the others.
        if overloaded == plans.len() && start_at.is_none() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};
    use evenkeel_load::{Keys, Pace, Sizes, Workload};

    fn sweep(arguments: &[&str]) -> Result<Vec<Vec<(String, Plan)>>, BenchError> {
        let command = YcsbArguments::augment_args(Command::new("ycsb").no_binary_name(true));
        let matches = command.try_get_matches_from(arguments).unwrap();
        YcsbArguments::from_arg_matches(&matches).unwrap().run.load.sweep()
    }

    #[test]
    fn the_defaults_are_the_papers() {
        let rates = sweep(&["--rate", "10,20"]).unwrap();
        let names: Vec<&str> = rates.iter().flatten().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["ycsb-a", "ycsb-b", "ycsb-a", "ycsb-b"]);
        let Plan { dataset, workload, stages, .. } = &rates[1][1].1;
        assert!(
            dataset.bytes == Sizes::Fixed(900)
                && matches!(workload, Workload::Mix { keys: Keys::Uniform, .. })
        );
        let stages: Vec<_> = stages.iter().map(|stage| (stage.lasts.as_secs(), stage.pace)).collect();
        assert_eq!(stages, [(2, Pace::fixed(20.0)), (10, Pace::fixed(20.0))]);
        assert!(sweep(&["--workload", "get=1"]).unwrap().iter().all(|plans| plans.len() == 1));
    }

    #[test]
    fn rates_must_be_fixed_and_ascending() {
        for rates in ["max", "10..20", "20,10", "10,10"] {
            assert!(sweep(&["--rate", rates]).unwrap_err().to_string().starts_with("--rate: "), "{rates}");
        }
    }
}
