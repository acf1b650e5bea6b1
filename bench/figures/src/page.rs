//! The text of the published figures. Each comparison ends with what a peer does better.

use crate::error::FiguresError;
use crate::measure::{EngineReport, Figures, RUNS, Steady, VOLUME_MB, VOLUME_OPERATIONS};
use crate::table::{Spread, number, table};
use evenkeel_load::Kind;
use evenkeel_load::bursts::{BurstPhase, BurstReport};
use evenkeel_load::open_loop::RateResult;
use evenkeel_load::steady::{BATCH_ITEMS, IN_FLIGHT, Measurement, QUERY_ITEMS, TRANSACTION_ITEMS, Window};
use evenkeel_load::tally::PhaseResult;
use evenkeel_report::plot::{Scale, Series, Timeline, against_load_svg};
use std::slice;

const LATENCY_CHART: &str = "latency.svg";
const VOLUME_CHART: &str = "volume.svg";
const CHART_TEXT: &str = "p50 and p99 of puts and gets against the offered load, for Evenkeel and PostgreSQL";

/// The phases of the burst benchmark, and their labels. The first is compared with the peers, which come last.
const OWN_BURSTS: [(&str, &str); 5] = [
    ("three replicas: put, 1 KiB", "Evenkeel, three replicas"),
    ("1 partition instead of 3", "the same with 1 partition instead of 3"),
    ("48 partitions", "the same with 48 partitions"),
    ("PutItem over HTTP", "the same over HTTP"),
    ("one replica: put, 1 KiB", "Evenkeel, one replica"),
];
const PEER_BURSTS: [(&str, &str); 3] =
    [("etcd: put, 1 KiB", "etcd"), ("Redis: put, 1 KiB", "Redis"), ("PostgreSQL: put, 1 KiB", "PostgreSQL")];
/// The requests in flight of a column, its heading, and its figure.
type BurstColumn = (u32, &'static str, Better, fn(&PhaseResult) -> f64);
const BURST_COLUMNS: [BurstColumn; 5] = [
    (1, "p50 in us, 1 in flight", Better::Lower, |round| round.p50_us),
    (32, "puts per second, 32 in flight", Better::Higher, |round| round.per_second),
    (32, "p99 in us, 32 in flight", Better::Lower, |round| round.p99_us),
    (256, "puts per second, 256 in flight", Better::Higher, |round| round.per_second),
    (256, "p99 in us, 256 in flight", Better::Lower, |round| round.p99_us),
];
/// The rows of the engine benchmark, and their labels.
const ENGINE_ROWS: [(&str, &str, Better); 9] = [
    ("overwrites, 32 writers", "overwrites per second", Better::Higher),
    ("overwrites: p99.9", "p99.9 of overwrites in us", Better::Lower),
    ("durable put, 1 writer: p50", "p50 of a lone put in us", Better::Lower),
    ("cold gets, 32 readers", "cold gets per second", Better::Higher),
    ("cold get: p50", "p50 of a cold get in us", Better::Lower),
    ("cold get: bytes read", "KiB read per cold get", Better::Lower),
    ("scan", "MB per second of a scan", Better::Higher),
    ("overwrites: bytes written", "bytes written per byte put", Better::Lower),
    ("on disk after overwrites", "bytes on disk per byte", Better::Lower),
];
/// The heading of a column of closed loops, and its figure.
type WindowColumn = (&'static str, Better, fn(&Window) -> f64);
const WINDOW_COLUMNS: [WindowColumn; 4] = [
    ("requests per second", Better::Higher, |window| window.result.per_second),
    ("p50 in ms", Better::Lower, |window| window.result.p50_us / 1000.0),
    ("p99 in ms", Better::Lower, |window| window.result.p99_us / 1000.0),
    ("CPU time in us", Better::Lower, |window| window.cpu_us),
];

#[derive(Clone, Copy)]
enum Better {
    Higher,
    Lower,
}

impl Better {
    /// Whether a peer's figure is better than ours, as they are printed.
    fn is_ahead(self, peer: f64, own: f64) -> bool {
        let is_better = match self {
            Better::Higher => peer > own,
            Better::Lower => peer < own,
        };
        is_better && number(peer) != number(own)
    }
}

/// The runs of a system that a table or chart shows.
type Runs = fn(&Steady) -> &[Measurement];
const UNLIMITED: Runs = |system| &system.runs;
const LIMITED: Runs = |system| slice::from_ref(&system.limited);

/// `docs/benchmarks.md`.
pub fn benchmarks(figures: &Figures) -> String {
    let Figures { version, machine, steady, .. } = figures;
    let data = data(figures);
    let sustained = closed_loops(steady, UNLIMITED, |_| true);
    let limited = closed_loops(steady, LIMITED, |_| true);
    let (devices, bursts) = (device_io(steady), bursts(&figures.bursts));
    let (routers, engine) = (routers(figures), engine(&figures.engine));
    format!(
        "# Benchmarks

`cargo xtask figures` has measured `{version}` and written this page. Servers and load shared {machine}.
Items are 1 KiB and incompressible. [Benchmark methods](benchmark-methods.md) has the settings.

## Latency against load

{data}
Requests arrive at random times, and their latency counts from then. The rate at least doubles at each step, and a line ends at the
last step that was sustained in one run, so it understates the capacity.

![{CHART_TEXT}](images/{LATENCY_CHART})

## Steady state

The same servers have {IN_FLIGHT} requests in flight. Figures are the median and range of {RUNS} runs. CPU time is that of all servers,
flushes and checkpoints included. Only the puts run long enough to include all background work, so other writes may cost more.
A query reads {QUERY_ITEMS} items, a batch puts {BATCH_ITEMS}, and a transaction {TRANSACTION_ITEMS}.

{sustained}

## On a cloud volume

Each server's reads, and likewise its writes, are limited to {VOLUME_OPERATIONS} operations and {VOLUME_MB} MB per second.

![{CHART_TEXT}](images/{VOLUME_CHART})

{limited}

{devices}

## Bursts of replicated writes

These bursts end before a flush, so they overstate the [sustained rate](#steady-state).

{bursts}

## Cost per request

{routers}

## Engine

This is one shard's storage engine on one thread, without network or replication. Rates are those of 32 writers or readers.

{engine}
"
    )
}

/// The README's figures.
pub fn headline(figures: &Figures) -> String {
    let (data, machine) = (data(figures), &figures.machine);
    let sustained = closed_loops(&figures.steady, UNLIMITED, |kind| [Kind::Put, Kind::Get].contains(&kind));
    format!(
        "![{CHART_TEXT}](docs/images/{LATENCY_CHART})

{data}
The binary is the packaged one, and items are 1 KiB. Servers and load shared {machine}.
In the chart, requests arrive at random times, so latency includes queueing. The table has a closed loop of {IN_FLIGHT} requests,
as the median and range of {RUNS} runs:

{sustained}

[Benchmarks](docs/benchmarks.md) has other operations, cloud volumes, bursts beside Redis and etcd, and the cases in which a peer is ahead.
"
    )
}

/// The name and SVG of each chart.
pub fn charts(figures: &Figures) -> Result<[(&'static str, String); 2], FiguresError> {
    Ok([
        (LATENCY_CHART, chart(&figures.steady, UNLIMITED)?),
        (VOLUME_CHART, chart(&figures.steady, LIMITED)?),
    ])
}

fn data(Figures { steady, scale, .. }: &Figures) -> String {
    let (own, peer, ratio) = (steady[0].memory_mib, steady[1].memory_mib, scale.ratio);
    format!(
        "Each server has {ratio} times its memory in data. Evenkeel has three replicas with {own} MiB each, and its native client.\n\
         PostgreSQL has a primary and one synchronous standby with {peer} MiB each. Redis and etcd cannot hold as many small items."
    )
}

fn chart(systems: &[Steady], runs: Runs) -> Result<String, FiguresError> {
    type Percentile = (&'static str, fn(&RateResult) -> f64);
    const PERCENTILES: [Percentile; 2] = [("p50", |result| result.p50_ms), ("p99", |result| result.p99_ms)];
    let lines = |kind: Kind| {
        let line = |system: &Steady, (name, latency): Percentile| {
            let loops = runs(system)[0].open_loops.iter().filter(|one| one.kind == kind);
            let sustained = loops.take_while(|one| !one.result.is_overloaded);
            let points =
                sustained.map(|one| (f64::from(one.offered_per_second), latency(&one.result))).collect();
            Series { name: format!("{} {name}", system.name), points }
        };
        Vec::from_iter(
            systems.iter().flat_map(|system| PERCENTILES.map(|percentile| line(system, percentile))),
        )
    };
    let (puts, gets) = (lines(Kind::Put), lines(Kind::Get));
    let panels = [("Puts", &puts), ("Consistent gets", &gets)].map(|(title, series)| Timeline {
        title,
        unit: "latency, ms",
        scale: Scale::Logarithmic,
        series,
        marks: &[],
    });
    Ok(against_load_svg(&panels, &[])?)
}

fn windows(runs: &[Measurement], kind: Kind) -> impl Iterator<Item = &Window> {
    runs.iter().flat_map(Measurement::windows).filter(move |(of, _)| *of == kind).map(|(_, window)| window)
}

fn closed_loops(systems: &[Steady], runs: Runs, is_shown: fn(Kind) -> bool) -> String {
    let (mut rows, mut ahead, mut notes) = (Vec::new(), Vec::new(), String::new());
    for kind in runs(&systems[0])[0].windows().map(|(kind, _)| kind).filter(|kind| is_shown(*kind)) {
        let spread =
            |system: &Steady, figure: fn(&Window) -> f64| Spread::of(windows(runs(system), kind).map(figure));
        for system in systems {
            let mut row = vec![kind.to_string(), system.name.to_owned()];
            for (heading, better, figure) in WINDOW_COLUMNS {
                row.push(spread(system, figure).with_range());
                if better.is_ahead(spread(system, figure).median, spread(&systems[0], figure).median) {
                    ahead.push((format!("{} for {kind}", system.name), heading));
                }
            }
            rows.push(row);
            let total = |count: fn(&PhaseResult) -> u64| {
                windows(runs(system), kind).map(|window| count(&window.result)).sum::<u64>()
            };
            let (failed, attempts) =
                (total(|result| result.errors + result.wrong), total(|result| result.attempts));
            if failed > 0 {
                notes += &format!(
                    "\n\n{}: {failed} of {attempts} requests of the kind {kind} failed.",
                    system.name
                );
            }
        }
    }
    for system in systems.iter().filter(|system| !runs(system).iter().all(Measurement::is_steady)) {
        notes += &format!(
            "\n\n{}'s puts ended before a whole cycle of its background work, so they may overstate its rate.",
            system.name
        );
    }
    let headings = [["request", "system"].as_slice(), &WINDOW_COLUMNS.map(|(heading, ..)| heading)].concat();
    format!("{}\n\n{}{notes}", table(&headings, 2, rows), peers_ahead(&ahead))
}

/// One line per peer, with the headings of its better figures.
fn peers_ahead(figures: &[(String, &str)]) -> String {
    if figures.is_empty() {
        return "No peer is ahead in this table.".to_owned();
    }
    let line = |of_peer: &[(String, &str)]| {
        let headings = Vec::from_iter(of_peer.iter().map(|(_, heading)| *heading));
        format!("\n- {}: {}", of_peer[0].0, headings.join("; "))
    };
    let lines = figures.chunk_by(|(one, _), (other, _)| one == other).map(line);
    format!("**Where a peer is ahead:**\n{}", String::from_iter(lines))
}

fn device_io(systems: &[Steady]) -> String {
    let cell = |value: Option<f64>| value.map(number).unwrap_or_default();
    let rows = systems.iter().flat_map(|system| {
        system.limited.windows().map(move |(kind, window)| {
            let kilobytes = window.device_bytes.map(|bytes| bytes / 1000.0);
            vec![kind.to_string(), system.name.to_owned(), cell(window.device_operations), cell(kilobytes)]
        })
    });
    table(&["request", "all replicas of", "device operations", "KB read and written"], 2, rows)
}

fn bursts(report: &BurstReport) -> String {
    let median = |name: &str, (in_flight, _, _, figure): BurstColumn| {
        let is_wanted = |phase: &&BurstPhase| phase.name == name && phase.in_flight == in_flight;
        let phase = report.phases.iter().find(is_wanted).expect("the benchmark has each listed phase");
        Spread::of(phase.rounds.iter().map(figure)).median
    };
    let row = |(name, label): (&str, &str)| {
        [vec![label.to_owned()], BURST_COLUMNS.map(|column| number(median(name, column))).to_vec()].concat()
    };
    let mut ahead = Vec::new();
    for (name, label) in PEER_BURSTS {
        for column @ (_, heading, better, _) in BURST_COLUMNS {
            if better.is_ahead(median(name, column), median(OWN_BURSTS[0].0, column)) {
                ahead.push((label.to_owned(), heading));
            }
        }
    }
    let headings = [["system"].as_slice(), &BURST_COLUMNS.map(|(_, heading, ..)| heading)].concat();
    let [kill, stop] =
        [&report.kill_gaps_ms, &report.stop_gaps_ms].map(|gaps| number(Spread::of(gaps.clone()).most));
    format!(
        "{}\n\n{}\n\nWrites paused for up to {kill} ms after SIGKILL of a leader, and up to {stop} ms after a graceful stop.",
        table(&headings, 1, OWN_BURSTS.into_iter().chain(PEER_BURSTS).map(row)),
        peers_ahead(&ahead),
    )
}

fn routers(figures: &Figures) -> String {
    let of_router = figures.cost.rows.iter().filter(|row| row.servers == "router");
    let rows = of_router.map(|row| vec![row.request.clone(), number(row.cpu_us)]);
    table(&["request, 64 in flight", "the router's CPU time in us"], 1, rows)
}

fn engine(report: &EngineReport) -> String {
    let value = |name: &str, engine: &str| {
        let row = report.rows.iter().find(|row| row.name == name).expect("the benchmark has each listed row");
        row.values[report.columns.iter().position(|column| column == engine)?]
    };
    let (mut rows, mut ahead) = (Vec::new(), Vec::new());
    for (name, label, better) in ENGINE_ROWS {
        let Some((own, peer)) = value(name, "evenkeel").zip(value(name, "rocksdb")) else { continue };
        rows.push(vec![label.to_owned(), number(own), number(peer)]);
        if better.is_ahead(peer, own) {
            ahead.push(("RocksDB".to_owned(), label));
        }
    }
    format!("{}\n\n{}", table(&["", "Evenkeel", "RocksDB"], 1, rows), peers_ahead(&ahead))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::EngineRow;

    #[test]
    fn a_peer_is_named_where_its_printed_figure_is_better() {
        let row = |(name, ..): (&str, &str, Better)| {
            let peer = match name {
                "scan" | "cold get: p50" => 200.0,
                "cold get: bytes read" => 50.0,
                _ => 100.1,
            };
            EngineRow { name: name.to_owned(), values: vec![Some(100.0), Some(peer)] }
        };
        let columns = vec!["evenkeel".to_owned(), "rocksdb".to_owned()];
        let text = engine(&EngineReport { columns, rows: ENGINE_ROWS.map(row).into() });
        assert!(text.contains("\n| MB per second of a scan | 100 | 200 |\n"), "{text}");
        assert!(text.ends_with("\n- RocksDB: KiB read per cold get; MB per second of a scan"), "{text}");
    }
}
