//! The accepted instruction counts of the release build: `cargo xtask counts` compares a run with them, or replaces them.
//!
//! A run is the JSON of `evenkeel bench cost --instructions`. The accepted file has the same form, without functions.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::workspace::Workspace;

const ACCEPTED: &str = "bench/counts/accepted.json";
/// Two runs that happen to agree do not show that a third would.
const SPREAD_MIN: f64 = 0.005;
/// How much two runs may differ with one request in flight, and in waves.
const SINGLE_DIFFERENCE_MAX: f64 = 0.01;
const WAVE_DIFFERENCE_MAX: f64 = 0.03;
/// The instructions of ciphers and copies vary more. This margin catches a further pass of a cipher over each item.
const BULK_MARGIN: f64 = 0.2;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Fail if a count of this run exceeds the accepted one by twice its spread
    Check { run: PathBuf },
    /// Replace the accepted counts with the mean of two runs, which must agree
    Accept { first: PathBuf, second: PathBuf },
}

#[derive(Serialize, Deserialize)]
struct Counts {
    compiler: String,
    valgrind: String,
    setup: Setup,
    instruction_rows: Vec<Row>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Setup {
    cpus: usize,
    partitions: u64,
    is_encrypted: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Row {
    #[serde(flatten)]
    label: Label,
    /// A share of the instructions.
    spread: Option<f64>,
    instructions: f64,
    bulk_instructions: f64,
    first_level_misses: f64,
    last_level_misses: f64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Label {
    case: String,
    interface: String,
    in_flight: u32,
    role: String,
}

pub fn run(workspace: &Workspace, command: &Command) -> Result<(), Failure> {
    let accepted = workspace.root.join(ACCEPTED);
    match command {
        Command::Check { run } => Counts::read(&accepted)?.check(&Counts::read(run)?),
        Command::Accept { first, second } => {
            let counts = Counts::read(first)?.merge(&Counts::read(second)?)?;
            counts.print_changes(&Counts::read(&accepted)?)?;
            fs::write(&accepted, counts.to_json()).map_err(Failure::file(accepted))
        }
    }
}

impl Counts {
    fn read(path: &Path) -> Result<Counts, Failure> {
        let bytes = fs::read(path).map_err(Failure::file(path))?;
        serde_json::from_slice(&bytes)
            .map_err(|error| Failure::Format { path: path.to_owned(), message: error.to_string() })
    }

    /// One row per line, so that a diff shows which have changed.
    fn to_json(&self) -> String {
        let json = serde_json::to_string(self).expect("all keys are strings");
        json.replace(r#"{"case""#, "\n{\"case\"") + "\n"
    }

    fn row(&self, label: &Label) -> Option<&Row> {
        self.instruction_rows.iter().find(|row| row.label == *label)
    }

    /// Shows what accepting these counts would change. Fails if they lack a row that is checked today.
    fn print_changes(&self, accepted: &Counts) -> Result<(), Failure> {
        for former in &accepted.instruction_rows {
            let lacking = || Failure::not_run("counts accept", format!("the runs lack {}", former.label));
            let row = self.row(&former.label).ok_or_else(lacking)?;
            println!("{:+6.1} %  {}", 100.0 * (row.instructions / former.instructions - 1.0), row.label);
        }
        Ok(())
    }

    /// Pairs each row with that of `other`. Both must have the same rows.
    fn pairs<'a>(&'a self, other: &'a Counts) -> Result<Vec<(&'a Row, &'a Row)>, Failure> {
        const WHAT: &str = "the comparison of counts";
        if self.compiler != other.compiler {
            let reason = format!(
                "they are of {} and of {}. Count the commit before your change with your compiler, and accept that",
                self.compiler, other.compiler
            );
            return Err(Failure::not_run(WHAT, reason));
        }
        if self.setup != other.setup {
            return Err(Failure::not_run(
                WHAT,
                format!("they are of {:?} and of {:?}", self.setup, other.setup),
            ));
        }
        if let Some(row) = other.instruction_rows.iter().find(|row| self.row(&row.label).is_none()) {
            return Err(Failure::not_run(WHAT, format!("only one side has {}", row.label)));
        }
        let pair = |row: &'a Row| match other.row(&row.label) {
            Some(other) => Ok((row, other)),
            None => Err(Failure::not_run(WHAT, format!("only one side has {}", row.label))),
        };
        self.instruction_rows.iter().map(pair).collect()
    }

    fn check(&self, run: &Counts) -> Result<(), Failure> {
        let pairs = self.pairs(run)?;
        let mut failed = 0;
        for (accepted, counted) in &pairs {
            let limit = accepted.instructions * (1.0 + 2.0 * accepted.spread.unwrap_or_default());
            if counted.instructions > limit {
                println!(
                    "{}: {:.0} instructions, and the limit is {limit:.0}",
                    counted.label, counted.instructions
                );
                failed += 1;
            } else if counted.bulk_instructions > accepted.bulk_instructions * (1.0 + BULK_MARGIN) {
                println!(
                    "{}: {:.0} instructions of ciphers and copies, and {} are accepted",
                    counted.label, counted.bulk_instructions, accepted.bulk_instructions
                );
                failed += 1;
            }
        }
        // For `cargo xtask long`, which counts what has run.
        println!("{} passed, {failed} failed", pairs.len() - failed);
        if failed > 0 {
            return Err(Failure::Violations { check: "instructions", count: failed });
        }
        Ok(())
    }

    fn merge(&self, other: &Counts) -> Result<Counts, Failure> {
        let mut instruction_rows = Vec::new();
        let mut disagreements = 0;
        for (first, second) in self.pairs(other)? {
            let difference = (first.instructions / second.instructions - 1.0).abs();
            let difference_max =
                if first.label.in_flight == 1 { SINGLE_DIFFERENCE_MAX } else { WAVE_DIFFERENCE_MAX };
            if difference > difference_max {
                println!("{}: the runs differ by {:.1} %", first.label, 100.0 * difference);
                disagreements += 1;
            }
            // One noisy round must not widen the limit for good.
            let spreads = [first.spread, second.spread, Some(difference)];
            let spread = spreads.into_iter().flatten().fold(SPREAD_MIN, f64::max).min(difference_max);
            let mean = |count: fn(&Row) -> f64| f64::midpoint(count(first), count(second)).round();
            instruction_rows.push(Row {
                label: first.label.clone(),
                spread: Some((spread * 1e3).round() / 1e3),
                instructions: mean(|row| row.instructions),
                bulk_instructions: mean(|row| row.bulk_instructions),
                first_level_misses: mean(|row| row.first_level_misses),
                last_level_misses: mean(|row| row.last_level_misses),
            });
        }
        if disagreements > 0 {
            return Err(Failure::Violations { check: "agreement of the runs", count: disagreements });
        }
        Ok(Counts {
            compiler: self.compiler.clone(),
            valgrind: self.valgrind.clone(),
            setup: self.setup,
            instruction_rows,
        })
    }
}

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}, {} in flight, {}", self.case, self.interface, self.in_flight, self.role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_of(in_flight: u32, instructions: f64) -> Counts {
        let row = serde_json::json!({
            "case": "put", "interface": "http", "in_flight": in_flight, "role": "leader", "spread": 0.002,
            "instructions": instructions, "bulk_instructions": 9, "first_level_misses": 8, "last_level_misses": 7,
            "functions": {"serve": 5}
        });
        let setup = Setup { cpus: 1, partitions: 1, is_encrypted: false };
        let run = serde_json::json!({"compiler": "1.95", "valgrind": "3.19", "setup": setup, "instruction_rows": [row]});
        serde_json::from_value(run).unwrap()
    }

    #[test]
    fn a_count_fails_above_twice_the_spread_of_the_accepted_runs() {
        let merged = run_of(32, 1010.0).merge(&run_of(32, 990.0)).unwrap();
        let accepted: Counts = serde_json::from_str(&merged.to_json()).unwrap();
        assert!(accepted.check(&run_of(32, 500.0)).is_ok());
        assert!(accepted.check(&run_of(32, 1039.0)).is_ok());
        assert!(matches!(accepted.check(&run_of(32, 1041.0)), Err(Failure::Violations { count: 1, .. })));
        let mut copying = run_of(32, 1000.0);
        copying.instruction_rows[0].bulk_instructions *= 1.3;
        assert!(accepted.check(&copying).is_err());
    }

    #[test]
    fn runs_that_disagree_are_not_accepted() {
        assert!(run_of(1, 1009.0).merge(&run_of(1, 1000.0)).is_ok());
        assert!(run_of(1, 1011.0).merge(&run_of(1, 1000.0)).is_err());
        assert!(run_of(32, 1000.0).merge(&run_of(32, 1040.0)).is_err());
    }

    #[test]
    fn a_missing_row_or_another_compiler_or_setup_does_not_pass() {
        let accepted = run_of(32, 1000.0);
        let other_compiler = Counts { compiler: "1.96".to_owned(), ..run_of(32, 1000.0) };
        let other_setup = Counts { setup: Setup { cpus: 2, ..accepted.setup }, ..run_of(32, 1000.0) };
        let empty = Counts { instruction_rows: Vec::new(), ..run_of(32, 1000.0) };
        assert!(empty.check(&accepted).is_err() && empty.print_changes(&accepted).is_err());
        for run in [run_of(64, 1000.0), other_compiler, other_setup, empty] {
            assert!(matches!(accepted.check(&run), Err(Failure::NotRun { .. })));
        }
    }
}
