//! A run's results as JSON, as a plot, and against the goals.

use super::flush::{Observations, PHASES, ScenarioResult, Second};
use super::map::{self, Figures};
use super::propagation::PropagationTimes;
use super::{overhead, quic};
use crate::error::BenchError;
use crate::harness::write_plot;
use crate::pairs::Comparison;
use crate::plot::{Marker, Scale, Series, Timeline};
use crate::report::Goal;
use serde::Serialize;
use std::path::Path;

/// Allowed deviation from one lookup per request.
const DEVIATION_MAX: f64 = 0.01;
/// p99 after the cache flush, relative to before.
const P99_RATIO_MAX: f64 = 1.1;
/// p99 of a router that has just started, relative to a warm one.
const COLD_P99_RATIO_MAX: f64 = 2.0;
const COLD: &str = "cold";
const WARM: &str = "warm";
const FLUSHED: &str = "flushed";

#[derive(Debug, Serialize)]
pub struct Report {
    processors: usize,
    lookups_per_request: LookupsPerRequest,
    /// p99 after the cache flush, relative to before.
    p99_ratio: f64,
    /// p99 in the first phase after the router's start.
    cold_p99_ms: f64,
    map: Vec<Figures>,
    quic_lookups_per_second: f64,
    news_ms: PropagationTimes,
    /// Throughput relative to an earlier build.
    price: Option<f64>,
    aims: Vec<Goal>,
    /// Frames whose look-ups are about one table, and about many.
    quic: quic::Figures,
    flush: ScenarioResult,
}

/// Lookups per request, by cache state.
#[derive(Clone, Copy, Debug, Serialize)]
struct LookupsPerRequest {
    warm: f64,
    cold: f64,
    flushed: f64,
    off: f64,
}

#[derive(Debug)]
pub struct Measurements {
    /// The maps in memory.
    pub maps: Vec<Figures>,
    /// A server over the network.
    pub quic: quic::Figures,
    /// Propagation delays.
    pub news: PropagationTimes,
    /// Requests through a router.
    pub flush: ScenarioResult,
    /// Throughput against an earlier build, if given.
    pub price: Option<Comparison>,
}

impl Report {
    pub fn new(measured: Measurements) -> Report {
        let Measurements { maps, quic, news, flush, price } = measured;
        let seen = |phase: &str| flush.phases.iter().find(|seen| seen.phase == phase);
        let lookups = |phase: &str| seen(phase).map_or(f64::NAN, |seen| seen.lookups_per_request);
        let p99 = |phase: &str| seen(phase).map_or(f64::NAN, |seen| seen.figures.p99_ms);
        let p99_ratio = p99(FLUSHED) / p99(WARM);
        let mut aims: Vec<Goal> = PHASES.iter().map(|phase| near_one(phase, lookups(phase))).collect();
        let name = "p99 of requests after everything was forgotten, as a multiple of that before, at most";
        aims.push(Goal::at_most(name.to_owned(), p99_ratio, P99_RATIO_MAX));
        let name = "p99 of a router that has just started, as a multiple of a warm one's, at most";
        aims.push(Goal::at_most(name, p99(COLD) / p99(WARM), COLD_P99_RATIO_MAX));
        aims.extend(map::aims(&maps));
        aims.push(quic::aim(quic));
        aims.extend(price.map(overhead::aim));
        Report {
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            lookups_per_request: LookupsPerRequest {
                warm: lookups(WARM),
                cold: lookups(COLD),
                flushed: lookups(FLUSHED),
                off: lookups("off"),
            },
            p99_ratio,
            cold_p99_ms: p99(COLD),
            map: maps,
            quic_lookups_per_second: quic.of_one_table.per_second,
            news_ms: news,
            price: price.map(|price| price.ratio),
            aims,
            quic,
            flush,
        }
    }

    /// The goals with their measured values.
    pub fn aims(&self) -> &[Goal] {
        &self.aims
    }

    /// Failures that a slow machine does not excuse: failed requests, or other than one lookup per request.
    pub fn failures(&self) -> Vec<String> {
        let is_wrong = |aim: &&Goal| !aim.met;
        let wrong = self.aims[..PHASES.len()].iter().filter(is_wrong).map(ToString::to_string);
        self.flush.faults.iter().cloned().chain(wrong).collect()
    }

    /// Draws look-ups and latencies over time.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn draw(&self, file: &Path) -> Result<(), BenchError> {
        let mark = |seen: &Observations| Marker {
            at_seconds: seen.from_seconds,
            label: described(seen.phase).to_owned(),
        };
        let marks: Vec<Marker> = self.flush.phases.iter().map(mark).collect();
        let lookups = [Series { name: "lookups per request".to_owned(), points: self.flush.lookups.clone() }];
        let latency = |name: &str, figure: fn(&Second) -> f64| Series {
            name: name.to_owned(),
            points: self.flush.requests.iter().map(|second| (second.at_seconds, figure(second))).collect(),
        };
        let latencies = [
            latency("p50", |second| second.figures.p50_ms),
            latency("p99", |second| second.figures.p99_ms),
            latency("p99.9", |second| second.figures.p999_ms),
        ];
        let title =
            format!("metadata lookups per request, at {:.0} GetItem/s over HTTP", self.flush.per_second);
        let panels = [
            Timeline {
                title: &title,
                unit: "lookups per request",
                scale: Scale::Linear,
                series: &lookups,
                marks: &marks,
            },
            Timeline {
                title: "request latency",
                unit: "ms",
                // A few slow requests must not make the others invisible.
                scale: Scale::Logarithmic,
                series: &latencies,
                marks: &marks,
            },
        ];
        write_plot(file, &panels, &[])
    }
}

fn described(phase: &str) -> &'static str {
    match phase {
        COLD => "the router has just started",
        WARM => "route cache warm",
        FLUSHED => "route cache cleared",
        _ => "route cache disabled",
    }
}

fn near_one(phase: &str, measured: f64) -> Goal {
    let name = format!("look-ups a request, {phase}, within {DEVIATION_MAX}");
    Goal { name, measured, aim: 1.0, met: (measured - 1.0).abs() <= DEVIATION_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording;

    fn report(flushed: f64) -> Report {
        let answered = quic::ServerResult { per_second: 700_000.0, bytes_each: 100.0 };
        let figures = |p99_ms: f64| recording::Figures {
            successes: 1,
            failures: 0,
            p50_ms: 1.0,
            p99_ms,
            p999_ms: 9.0,
            longest_ms: 9.0,
        };
        let seen = |(at, phase): (usize, &&'static str)| Observations {
            phase,
            from_seconds: at as f64,
            lookups_per_request: if *phase == FLUSHED { flushed } else { 1.0 },
            figures: figures(match *phase {
                COLD => 3.0,
                FLUSHED => 2.1,
                _ => 2.0,
            }),
        };
        let second = |at: usize| Second { at_seconds: at as f64, figures: figures(2.0) };
        Report::new(Measurements {
            maps: Vec::new(),
            quic: quic::Figures { of_one_table: answered, of_many_tables: answered },
            news: PropagationTimes { table: 30.0, split: None, leader: 400.0 },
            flush: ScenarioResult {
                per_second: 5_000.0,
                phases: PHASES.iter().enumerate().map(seen).collect(),
                requests: (0..4).map(second).collect(),
                lookups: vec![(1.0, 1.0), (2.0, flushed)],
                faults: Vec::new(),
            },
            price: None,
        })
    }

    #[test]
    fn duplicate_lookups_fail_the_run_but_slowness_does_not() {
        assert_eq!(report(1.009).failures(), Vec::<String>::new());
        let failures = report(1.5).failures();
        assert!(
            failures.len() == 1 && failures[0].contains("flushed") && failures[0].contains("1.50"),
            "{failures:?}"
        );
    }

    #[test]
    fn json_and_text_reports_name_their_figures() {
        let (directory, report) = (tempfile::tempdir().unwrap(), report(1.0));
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["lookups_per_request"]["flushed"], 1.0);
        assert_eq!(json["p99_ratio"], 1.05);
        assert_eq!(json["cold_p99_ms"], 3.0);
        assert_eq!(json["news_ms"]["leader"], 400.0);
        let file = directory.path().join("metadata.svg");
        report.draw(&file).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for text in ["lookups per request", "route cache cleared", "p50", "p99.9"] {
            assert!(svg.contains(text), "{text} is not in {svg}");
        }
    }
}
