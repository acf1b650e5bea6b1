//! A run's results as text, JSON and a plot.

use super::traffic::{ITEM_BYTES, WRONG};
use super::{Groups, Loss, Observations, Plan};
use crate::error::BenchError;
use crate::harness::write_plot;
use crate::plot::{Marker, Scale, Series, Span, Timeline};
use crate::recording::{Faults, Figures, Recording};
use crate::report::Goal;
use evenkeel_load::Kind;
use evenkeel_model::cold::SortedMap;
use serde::Serialize;
use std::cmp::Reverse;
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// Goals for 1,000 partitions and 4 GB.
const VOTERS_SECONDS_MAX: f64 = 5.0;
const REBUILD_SECONDS_MAX: f64 = 180.0;
/// A failover.
const PUT_MS_MAX: f64 = 2_500.0;
/// Client p99 during re-replication, relative to before.
const P99_RATIO_MAX: f64 = 1.5;

#[derive(Debug, Serialize)]
pub struct Report {
    processors: usize,
    partitions: usize,
    items: u32,
    item_bytes: usize,
    /// Offered operations per second.
    per_second: f64,
    /// Scheduling lag.
    lateness: Figures,
    overloaded_since_seconds: Option<f64>,
    losses: Vec<Loss>,
    rows: Vec<Row>,
    faults: SortedMap<String, Faults>,
    aims: Vec<Goal>,
    clients: Vec<TimeSlice>,
    groups: Vec<GroupsAt>,
}

/// One kind of operation in one period.
#[derive(Debug, Serialize)]
struct Row {
    period: String,
    kind: &'static str,
    #[serde(flatten)]
    figures: Figures,
}

/// Client statistics of one time bucket.
#[derive(Debug, Serialize)]
struct TimeSlice {
    at_seconds: f64,
    get: Figures,
    put: Figures,
}

/// Partition health at one time.
#[derive(Debug, Serialize)]
struct GroupsAt {
    at_seconds: f64,
    #[serde(flatten)]
    groups: Groups,
}

impl Report {
    pub(super) fn new(plan: &Plan, seen: &Observations, recording: &Recording) -> Report {
        let clients = recording.over_time(Kind::Get).zip(recording.over_time(Kind::Put));
        let mut samples = seen.samples.clone();
        samples.sort_by_key(|sample| sample.begun);
        let groups = samples
            .iter()
            .map(|sample| GroupsAt { at_seconds: sample.begun.as_secs_f64(), groups: sample.groups });
        Report {
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            partitions: samples.last().map_or(0, |sample| sample.groups.all),
            items: plan.items,
            item_bytes: ITEM_BYTES,
            per_second: seen.per_second,
            lateness: recording.lateness(),
            overloaded_since_seconds: recording.overloaded_since.map(|since| since.as_secs_f64()),
            losses: seen.losses.clone(),
            rows: rows(seen, recording),
            faults: recording.faults().clone(),
            aims: aims(seen, recording),
            clients: clients
                .map(|((at, get), (_, put))| TimeSlice { at_seconds: at.as_secs_f64(), get, put })
                .collect(),
            groups: groups.collect(),
        }
    }

    /// Failures that a slow machine does not excuse.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for loss in &self.losses {
            let Loss { node, voters_after_seconds, copies_after_seconds, .. } = loss;
            for (after, what) in [(voters_after_seconds, "voters"), (copies_after_seconds, "copies")] {
                if after.is_none() {
                    failures.push(format!(
                        "node {node} was lost, and not all partitions got three {what} in time"
                    ));
                }
            }
        }
        if let Some(Faults { count, first }) = self.faults.get(WRONG) {
            failures.push(format!("{count} wrong answers, first: {first}"));
        }
        if let Some(at) = self.groups.iter().find(|at| at.groups.with_crowded_zone > 0) {
            let (count, seconds) = (at.groups.with_crowded_zone, at.at_seconds);
            failures.push(format!("{count} partitions had two members in one zone after {seconds:.0} s"));
        }
        failures
    }

    /// Draws partitions and clients over time.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn draw(&self, file: &Path) -> Result<(), BenchError> {
        let end = self.clients.last().map_or(0.0, |turn| turn.at_seconds);
        let groups = |name: &str, count: fn(&Groups) -> usize| {
            let samples = self.groups.iter().filter(|at| at.at_seconds <= end);
            let mut points: Vec<_> = samples.map(|at| (at.at_seconds, count(&at.groups) as f64)).collect();
            // The stacked plots must cover the same period.
            points.extend(points.last().map(|last| (end, last.1)));
            Series { name: name.to_owned(), points }
        };
        let clients = |figure: fn(&Figures) -> f64| {
            let series = |name: &str, figures: fn(&TimeSlice) -> &Figures| {
                let points = self.clients.iter().map(|turn| (turn.at_seconds, figure(figures(turn))));
                Series { name: name.to_owned(), points: points.collect() }
            };
            [series("gets", |turn| &turn.get), series("puts", |turn| &turn.put)]
        };
        let partitions = [
            groups("with three voters", |groups| groups.with_three_voters),
            groups("with three replicas", |groups| groups.with_three_copies),
        ];
        let (p50, p999) = (clients(|figures| figures.p50_ms), clients(|figures| figures.p999_ms));
        let mark = |loss: &Loss| Marker {
            at_seconds: loss.at_seconds,
            label: format!("node {} is lost", loss.node),
        };
        let marks: Vec<Marker> = self.losses.iter().map(mark).collect();
        let span = |loss: &Loss| Span {
            from_seconds: loss.at_seconds,
            until_seconds: loss.copies_after_seconds.map_or(end, |after| loss.at_seconds + after),
            label: "replicas are missing".to_owned(),
        };
        let spans: Vec<Span> = self.losses.iter().map(span).collect();
        let (linear, logarithmic) = (Scale::Linear, Scale::Logarithmic);
        let panels = [
            Timeline {
                title: "partitions",
                unit: "partitions",
                scale: linear,
                series: &partitions,
                marks: &marks,
            },
            Timeline { title: "clients: median", unit: "ms", scale: logarithmic, series: &p50, marks: &[] },
            Timeline { title: "clients: p99.9", unit: "ms", scale: logarithmic, series: &p999, marks: &[] },
        ];
        write_plot(file, &panels, &spans)
    }
}

/// Named periods in seconds. `turn` is the bucket width; the bucket that contains a loss starts before it.
fn periods(seen: &Observations, turn: f64) -> Vec<(String, Range<f64>)> {
    let begins = |loss: &Loss| loss.at_seconds - turn;
    let first = seen.losses.first().map_or(f64::INFINITY, begins);
    let mut periods = vec![("before".to_owned(), seen.healthy_seconds..first)];
    for loss in &seen.losses {
        let end = |after: Option<f64>| after.map_or(f64::INFINITY, |after| loss.at_seconds + after);
        let (voters, copies) = (end(loss.voters_after_seconds), end(loss.copies_after_seconds));
        periods.push((format!("node {} lost, until three vote", loss.node), begins(loss)..voters));
        let copying = rebuild_start(seen, voters..copies);
        periods.push((format!("node {} lost, it is waited for", loss.node), voters..copying));
        periods.push((format!("node {} lost, copies are made", loss.node), copying..copies));
    }
    periods
}

/// The start of re-replication in this period: the last poll with the fewest replicas.
fn rebuild_start(seen: &Observations, period: Range<f64>) -> f64 {
    let samples = seen.samples.iter().filter(|sample| period.contains(&sample.begun.as_secs_f64()));
    let fewest = samples.min_by_key(|sample| (sample.groups.with_three_copies, Reverse(sample.begun)));
    fewest.map_or(period.start, |sample| sample.begun.as_secs_f64())
}

fn figures(recording: &Recording, kind: Kind, period: &Range<f64>) -> Figures {
    let moment = |seconds: f64| Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX);
    recording.figures(kind, moment(period.start)..moment(period.end))
}

fn rows(seen: &Observations, recording: &Recording) -> Vec<Row> {
    let mut rows = Vec::new();
    for (name, period) in periods(seen, recording.width().as_secs_f64()) {
        for kind in [Kind::Get, Kind::Put] {
            let figures = figures(recording, kind, &period);
            rows.push(Row { period: name.clone(), kind: kind.name(), figures });
        }
    }
    rows
}

fn aims(seen: &Observations, recording: &Recording) -> Vec<Goal> {
    let turn = recording.width().as_secs_f64();
    let mut aims = Vec::new();
    let mut aim = |name: String, measured: f64, bound: f64| aims.push(Goal::at_most(name, measured, bound));
    if let Some(first) = seen.losses.first() {
        for (after, what, bound) in [
            (first.voters_after_seconds, "voters", VOTERS_SECONDS_MAX),
            (first.copies_after_seconds, "copies", REBUILD_SECONDS_MAX),
        ] {
            if let Some(after) = after {
                aim(format!("three {what} everywhere after the first loss, s, at most"), after, bound);
            }
        }
    }
    if let [(_, before), _, _, (_, copying), ..] = &periods(seen, turn)[..] {
        for kind in [Kind::Get, Kind::Put] {
            let (before, copying) = (figures(recording, kind, before), figures(recording, kind, copying));
            if before.successes > 0 && copying.successes > 0 {
                let name = format!("{} p99 while copies are made, to before, at most", kind.name());
                aim(name, copying.p99_ms / before.p99_ms, P99_RATIO_MAX);
            }
        }
    }
    if let Some(second) = seen.losses.get(1) {
        let puts = figures(recording, Kind::Put, &(second.at_seconds - turn..f64::INFINITY));
        aim("longest put after the second loss, ms, at most".to_owned(), puts.longest_ms, PUT_MS_MAX);
    }
    aims
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { processors, partitions, items, item_bytes, per_second, lateness, .. } = self;
        writeln!(f, "{partitions} partitions, {items} items of {item_bytes} bytes, {processors} CPUs")?;
        writeln!(f, "{per_second:.0} operations per second, Poisson arrivals, 50 % puts")?;
        for loss in &self.losses {
            let Loss { node, at_seconds, recovery, voters_after_seconds, copies_after_seconds } = loss;
            let shown = |after: &Option<f64>| after.map_or("never".to_owned(), |s| format!("after {s:.1} s"));
            let (voters, copies) = (shown(voters_after_seconds), shown(copies_after_seconds));
            write!(f, "node {node} lost at {at_seconds:.1} s: ")?;
            writeln!(f, "all partitions have three voters {voters}, three replicas {copies}")?;
            write!(f, "{recovery}")?;
        }
        writeln!(
            f,
            "{:<36} {:>9} {:>7} {:>9} {:>9} {:>9} {:>9}",
            "", "count", "failed", "p50 ms", "p99 ms", "p99.9 ms", "longest"
        )?;
        for Row { period, kind, figures } in &self.rows {
            let Figures { successes, failures, p50_ms, p99_ms, p999_ms, longest_ms } = figures;
            let name = format!("{period}: {kind}");
            write!(f, "{name:<36} {successes:>9} {failures:>7} ")?;
            writeln!(f, "{p50_ms:>9.2} {p99_ms:>9.2} {p999_ms:>9.2} {longest_ms:>9.0}")?;
        }
        let Figures { p50_ms, p99_ms, longest_ms, .. } = lateness;
        write!(f, "operations started late by {p50_ms:.3} ms (p50), {p99_ms:.3} ms (p99), ")?;
        writeln!(f, "at most {longest_ms:.1} ms")?;
        for (code, Faults { count, first }) in &self.faults {
            writeln!(f, "{count} failed, {code}, first: {first}")?;
        }
        if let Some(since) = self.overloaded_since_seconds {
            writeln!(f, "OVERLOADED from {since:.0} s on: operations arrived faster than they completed")?;
        }
        self.aims.iter().try_for_each(|aim| writeln!(f, "{aim}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heal::Sample;
    use crate::heal::recovery::{Recovery, Step};
    use evenkeel_load::{Fault, FaultKind};

    const SECOND: Duration = Duration::from_secs(1);

    /// Losses at 30 and 80 seconds. Puts stall during both, and take twice as long during re-replication.
    fn example() -> (Observations, Recording) {
        let mut recording = Recording::default();
        for second in 0..120 {
            let put_ms = match second {
                30 => 1_500,
                34..70 => 40,
                80 => 2_600,
                _ => 20,
            };
            for (kind, ms) in [(Kind::Get, 10), (Kind::Put, put_ms)] {
                recording.end(kind, SECOND * second, Duration::from_millis(ms), &Ok(()));
            }
        }
        let voted = Step { groups: 5, first_seconds: 2.0, half_seconds: 2.5, last_seconds: 3.2 };
        let recovery = Recovery { groups: 5, voted: Some(voted), ..Recovery::default() };
        let loss = |node, at_seconds| Loss {
            node,
            at_seconds,
            recovery,
            voters_after_seconds: Some(3.2),
            copies_after_seconds: Some(39.0),
        };
        let groups = Groups { all: 7, with_three_voters: 7, with_three_copies: 5, with_crowded_zone: 0 };
        let sample = |second: u32| Sample { begun: SECOND * second, ended: SECOND * second, groups };
        let samples = [3, 2, 90].map(sample).to_vec();
        let losses = vec![loss(1, 30.4), loss(2, 80.2)];
        (Observations { per_second: 2.0, healthy_seconds: 2.0, losses, samples }, recording)
    }

    fn plan() -> Plan {
        let [settling, before, max_wait] = [SECOND; 3];
        Plan { partitions: 6, items: 600, per_second: None, lost: &[1, 2], settling, before, max_wait }
    }

    #[test]
    fn each_goal_is_measured_in_its_period() {
        let (seen, recording) = example();
        let report = Report::new(&plan(), &seen, &recording);
        let found: Vec<(f64, bool)> = report.aims.iter().map(|aim| (aim.measured.round(), aim.met)).collect();
        let [voters, copies, gets, puts, longest] = found[..] else { panic!("{:?}", report.aims) };
        assert_eq!((voters, copies), ((3.0, true), (39.0, true)));
        assert_eq!((gets, puts), ((1.0, true), (2.0, false)));
        assert_eq!(longest, (2_600.0, false));
        assert_eq!(report.failures(), Vec::<String>::new());
        let reported = report.to_string();
        let shown = ["node 1 lost at 30.4 s", "the last after 3.20 s", "node 2 lost, copies are made: put"];
        for text in shown.into_iter().chain(["7 partitions"]) {
            assert!(reported.contains(text), "{text} is not in {reported}");
        }
    }

    #[test]
    fn the_wait_for_a_lost_node_is_not_counted_as_copying() {
        let (mut seen, _) = example();
        let groups = seen.samples[0].groups;
        for (second, with_three_copies) in [(36, 3), (52, 4), (50, 3), (48, 3), (60, 6)] {
            let groups = Groups { with_three_copies, ..groups };
            seen.samples.push(Sample { begun: SECOND * second, ended: SECOND * second, groups });
        }
        let periods = periods(&seen, 1.0);
        assert_eq!((periods[2].1.end, periods[3].1.start), (50.0, 50.0));
        assert_eq!(periods[3].0, "node 1 lost, copies are made");
    }

    #[test]
    fn a_cluster_that_does_not_heal_or_answers_wrongly_has_failed() {
        let (mut seen, mut recording) = example();
        seen.losses[1].copies_after_seconds = None;
        seen.samples[0].groups.with_crowded_zone = 1;
        let fault =
            Fault { kind: FaultKind::Final, code: WRONG.into(), message: "item 5 is gone".to_owned() };
        recording.end(Kind::Get, SECOND, SECOND, &Err(fault));
        let failures = Report::new(&plan(), &seen, &recording).failures();
        let shown = ["node 2 was lost", "1 wrong answers, first: item 5 is gone", "1 partitions had two"];
        assert_eq!(failures.len(), shown.len(), "{failures:?}");
        for (failure, shown) in failures.iter().zip(shown) {
            assert!(failure.starts_with(shown), "{failure}");
        }
    }

    #[test]
    fn the_plot_shows_partitions_and_clients() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("heal.svg");
        let (seen, recording) = example();
        Report::new(&plan(), &seen, &recording).draw(&file).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for text in ["with three replicas", "node 2 is lost", "replicas are missing", "clients: p99.9"] {
            assert!(svg.contains(text), "{text} is not in {svg}");
        }
    }
}
