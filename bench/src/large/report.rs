//! Counts with their bounds, as a table or as JSON.

use crate::error::BenchError;
use crate::harness::{report_json, write_report};
use crate::report::figure;
use crate::results;
use clap::Args;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};

/// The `--json` flag.
#[derive(Args, Clone, Debug)]
pub struct Output {
    /// Print JSON instead of a table, or also write it to FILE.
    #[arg(long, value_name = "FILE")]
    json: Option<Option<PathBuf>>,
}

impl Output {
    /// Rejects a file that cannot be written, before the run.
    pub fn check(&self) -> Result<(), BenchError> {
        self.file().map_or(Ok(()), results::check)
    }

    /// Whether stdout is for JSON.
    pub fn prints_json(&self) -> bool {
        self.json == Some(None)
    }

    /// Prints an experiment's table, unless stdout is for JSON.
    pub fn show(&self, outcome: &Outcome) {
        if !self.prints_json() {
            println!("{outcome}");
        }
    }

    /// Writes the JSON. Fails if a bound was missed or an experiment did not finish.
    pub fn finish(&self, experiments: &[Outcome]) -> Result<(), BenchError> {
        let faults: Vec<String> = experiments.iter().flat_map(Outcome::faults).collect();
        let report = serde_json::json!({ "met": faults.is_empty(), "experiments": experiments });
        if self.prints_json() {
            println!("{}", report_json(&report)?);
        }
        write_report(self.file(), &report)?;
        BenchError::check(faults)
    }

    fn file(&self) -> Option<&Path> {
        self.json.as_ref()?.as_deref()
    }
}

pub type Counts = Result<Vec<Count>, BenchError>;

/// A measured value and its bounds, if it has any.
#[derive(Serialize)]
pub struct Count {
    name: &'static str,
    value: f64,
    at_least: Option<f64>,
    at_most: Option<f64>,
    met: bool,
}

pub fn count(name: &'static str, value: impl Into<f64>) -> Count {
    Count { name, value: value.into(), at_least: None, at_most: None, met: true }
}

impl Count {
    pub fn at_least(self, bound: impl Into<f64>) -> Count {
        let bound = bound.into();
        Count { at_least: Some(bound), met: self.met && self.value >= bound, ..self }
    }

    pub fn at_most(self, bound: impl Into<f64>) -> Count {
        let bound = bound.into();
        Count { at_most: Some(bound), met: self.met && self.value <= bound, ..self }
    }

    fn bound(&self) -> String {
        match (self.at_least.map(number), self.at_most.map(number)) {
            (None, None) => String::new(),
            (Some(least), None) => format!(">= {least}"),
            (None, Some(most)) => format!("<= {most}"),
            (Some(least), Some(most)) if least == most => format!("= {most}"),
            (Some(least), Some(most)) => format!("{least} to {most}"),
        }
    }
}

fn number(value: f64) -> String {
    if value.fract() == 0.0 { value.to_string() } else { figure(value) }
}

/// The results of one experiment.
#[derive(Serialize)]
pub struct Outcome {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row: Option<u8>,
    pub name: &'static str,
    /// The same counts for each size that finished, smallest first.
    pub sizes: Vec<Vec<Count>>,
    pub error: Option<String>,
}

impl Outcome {
    fn faults(&self) -> impl Iterator<Item = String> {
        let missed = self.sizes.iter().flatten().filter(|count| !count.met);
        let missed = missed
            .map(|count| format!("{}: {}, expected {}", count.name, number(count.value), count.bound()));
        missed.chain(self.error.clone()).map(|fault| format!("{}: {fault}", self.name))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = self.row.map_or(self.name.to_owned(), |row| format!("{row}. {}", self.name));
        match self.row {
            Some(_) => writeln!(f, "{title:<56}{:>9} {:<11}{:>9} bound", "small", "bound", "large")?,
            None => writeln!(f, "{title:<56}{:>9} bound", "measured")?,
        }
        for (index, first) in self.sizes.first().into_iter().flatten().enumerate() {
            let counts = || self.sizes.iter().map(|counts| &counts[index]);
            let mut line = format!("  {:<54}", first.name);
            line.extend(counts().map(|count| format!("{:>9} {:<11}", number(count.value), count.bound())));
            if counts().any(|count| !count.bound().is_empty()) {
                line += if counts().all(|count| count.met) { " met" } else { " MISSED" };
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        self.error.iter().try_for_each(|error| writeln!(f, "  FAILED: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(large: f64) -> Outcome {
        let counts = |links| vec![count("cores", 3), count("links", links).at_least(2).at_most(8)];
        Outcome { row: Some(3), name: "batching", sizes: vec![counts(2.0), counts(large)], error: None }
    }

    #[test]
    fn a_bound_missed_at_one_size_is_a_fault() {
        assert_eq!(outcome(8.0).faults().count(), 0);
        assert!(outcome(8.0).to_string().ends_with(" met\n"));
        assert_eq!(outcome(9.0).faults().collect::<Vec<_>>(), ["batching: links: 9, expected 2 to 8"]);
        for value in [1.0, 9.0, f64::NAN] {
            assert!(outcome(value).to_string().ends_with(" MISSED\n"));
        }
    }

    #[test]
    fn an_unfinished_experiment_fails_the_run_and_is_in_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failed = Outcome { error: Some("no leader".to_owned()), ..outcome(8.0) };
        assert!(Output { json: Some(Some(file.path().to_owned())) }.finish(&[failed]).is_err());
        let report: serde_json::Value = serde_json::from_reader(file).unwrap();
        assert_eq!(report["met"], false);
        assert_eq!(report["experiments"][0]["error"], "no leader");
    }
}
