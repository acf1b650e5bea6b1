//! `evenkeel dashboard`: the Grafana dashboard and Prometheus alerting rules.
//!
//! Panels (`panels.rs`) and alarms (`evenkeel_canary`) are data; this module renders the panels for Grafana. A test
//! checks that every metric they use exists.

mod panels;

use crate::output::{PrintError, print, print_json};
use clap::Args;
use evenkeel_canary::{ALARMS, prometheus_rules};
use panels::{Panel, ROWS, Row};
use serde_json::{Value, json};

/// Columns of Grafana's grid.
const COLUMNS: usize = 24;
/// The size of a panel, in columns and lines of that grid.
const PANEL: (usize, usize) = (8, 8);

#[derive(Args)]
pub struct DashboardArguments {
    /// Print alerting rules for Prometheus (YAML) instead.
    #[arg(long)]
    rules: bool,
}

/// Prints the dashboard or the rules.
///
/// # Errors
/// If standard output cannot be written.
pub fn run(arguments: &DashboardArguments) -> Result<(), PrintError> {
    if arguments.rules { print(&prometheus_rules(ALARMS)) } else { print_json(&dashboard()) }
}

/// The dashboard, as Grafana imports it.
fn dashboard() -> Value {
    let (mut panels, mut line) = (Vec::new(), 0);
    for Row { title, panels: own } in ROWS {
        let position = json!({ "h": 1, "w": COLUMNS, "x": 0, "y": line });
        panels.push(json!({
            "id": panels.len() + 1, "type": "row", "title": title, "collapsed": false, "gridPos": position,
            "panels": [],
        }));
        line += 1;
        for (at, panel) in own.iter().enumerate() {
            let (x, y) = (at * PANEL.0 % COLUMNS, line + at * PANEL.0 / COLUMNS * PANEL.1);
            let position = json!({ "h": PANEL.1, "w": PANEL.0, "x": x, "y": y });
            panels.push(panel_json(panel, panels.len() + 1, position));
        }
        line += (own.len() * PANEL.0).div_ceil(COLUMNS) * PANEL.1;
    }
    json!({
        "uid": "evenkeel",
        "title": "Evenkeel",
        "tags": ["evenkeel"],
        "schemaVersion": 39,
        "editable": true,
        "refresh": "30s",
        "time": { "from": "now-3h", "to": "now" },
        "templating": { "list": [
            { "name": "source", "label": "Data source", "type": "datasource", "query": "prometheus" },
        ] },
        "panels": panels,
    })
}

fn panel_json(panel: &Panel, id: usize, position: Value) -> Value {
    let source = json!({ "type": "prometheus", "uid": "${source}" });
    let target = |(at, (query, legend)): (usize, &(&str, &str))| {
        let name = char::from(b'A' + at as u8).to_string();
        json!({ "refId": name, "datasource": source, "expr": query, "legendFormat": legend })
    };
    json!({
        "id": id,
        "type": "timeseries",
        "title": panel.title,
        "description": panel.text,
        "datasource": source,
        "gridPos": position,
        "fieldConfig": { "defaults": { "unit": panel.unit, "min": 0 }, "overrides": [] },
        "options": {
            "legend": { "displayMode": "list", "placement": "bottom" },
            "tooltip": { "mode": "multi", "sort": "desc" },
        },
        "targets": panel.queries.iter().enumerate().map(target).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_has_the_current_rules() {
        let copy = include_str!("../../package/helm/evenkeel/rules.yaml");
        assert!(copy == prometheus_rules(ALARMS), "write it again with `evenkeel dashboard --rules`");
    }
    use evenkeel_process::{Metric, MetricKind, process_metrics};
    use std::collections::HashSet;

    /// Every metric that a process of a cluster may have.
    fn every_metric() -> Vec<Metric> {
        process_metrics()
            .chain(evenkeel_node::metrics())
            .chain(evenkeel_router::metrics())
            .chain(evenkeel_canary::metrics())
            .chain(evenkeel_migrate::metrics())
            .collect()
    }

    fn series(Metric { name, kind, .. }: Metric) -> Vec<String> {
        match kind {
            MetricKind::Histogram => ["bucket", "sum", "count"].map(|part| format!("{name}_{part}")).into(),
            MetricKind::Counter | MetricKind::Gauge => vec![name.to_owned()],
        }
    }

    /// The naming rule of `promtool check metrics` that a metric breaks. `cargo xtask long prometheus` runs the tool.
    fn lint(Metric { name, kind, .. }: Metric) -> Option<&'static str> {
        let has_word = |words: &str| name.split('_').any(|word| words.split(' ').any(|other| other == word));
        let is_scaled = |word: &str| {
            ["seconds", "bytes", "bits"].iter().any(|unit| word.ends_with(unit) && word != *unit)
        };
        let rules = [
            (!name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')), "snake case"),
            (name.ends_with("_total") != (kind == MetricKind::Counter), "_total marks counters"),
            (["_bucket", "_sum", "_count"].iter().any(|suffix| name.ends_with(suffix)), "reserved suffix"),
            (has_word("counter gauge histogram summary"), "type in name"),
            (has_word("s ms us ns sec b kb mb gb tb pb m h d"), "abbreviated unit"),
            (has_word("minutes hours days weeks bits") || name.split('_').any(is_scaled), "base unit"),
        ];
        rules.into_iter().find_map(|(is_broken, rule)| is_broken.then_some(rule))
    }

    #[test]
    fn metrics_follow_the_naming_rules_of_promtool() {
        for metric in every_metric() {
            assert_eq!(lint(metric), None, "{}", metric.name);
        }
        for name in ["aB", "a:b", "a_total", "a_count", "a_gauge", "a_ms", "a_hours", "a_milliseconds"] {
            assert!(lint(Metric::gauge(name, "")).is_some(), "{name}");
        }
        assert!(lint(Metric::counter("a", "")).is_some());
    }

    /// The names of metrics in a text.
    fn named(text: &str) -> impl Iterator<Item = &str> {
        let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        words.filter(|word| word.starts_with("evenkeel_") || word.starts_with("process_"))
    }

    #[test]
    fn metrics_md_lists_exactly_the_metrics_and_their_help() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md");
        let page = std::fs::read_to_string(page).unwrap();
        let metrics = every_metric();
        let row =
            |metric: &Metric| format!("| `{}` | {} | {} |", metric.name, metric.kind.name(), metric.help);
        let rows: Vec<String> = metrics.iter().map(row).collect();
        let missing: Vec<&String> =
            rows.iter().filter(|row| !page.lines().any(|line| line == *row)).collect();
        assert!(missing.is_empty(), "docs/metrics.md lacks these lines:\n{missing:#?}");
        let known: HashSet<&str> = metrics.iter().map(|metric| metric.name).collect();
        let stale: Vec<&str> = named(&page).filter(|name| !known.contains(name)).collect();
        assert!(stale.is_empty(), "docs/metrics.md names metrics that do not exist: {stale:?}");
        assert_eq!(known.len(), metrics.len(), "a name stands for one metric");
        for Metric { name, help, .. } in metrics {
            assert!(help.ends_with('.') && !help.contains(['|', '\n']), "{name}: {help}");
        }
    }

    #[test]
    fn panels_and_alarms_use_only_metrics_that_exist() {
        // The scraper generates `up`.
        let known: HashSet<String> =
            every_metric().into_iter().flat_map(series).chain(["up".to_owned()]).collect();
        let values = ALARMS.iter().flat_map(|alarm| [Some(alarm.value), alarm.per]).flatten();
        for term in values.flat_map(|value| value.terms) {
            assert!(known.contains(term.metric), "{}", term.metric);
        }
        let panels = ROWS.iter().flat_map(|row| row.panels).flat_map(|panel| panel.queries);
        for (query, _) in panels {
            assert!(named(query).all(|name| known.contains(name)), "{query}");
            let count = |wanted: char| query.chars().filter(|character| *character == wanted).count();
            for (open, close) in [('(', ')'), ('[', ']'), ('{', '}')] {
                assert_eq!(count(open), count(close), "{query}");
            }
        }
    }

    #[test]
    fn panels_lie_side_by_side_under_the_names_of_their_rows() {
        let dashboard = dashboard();
        let panels = dashboard["panels"].as_array().unwrap();
        let mut taken = HashSet::new();
        for (at, panel) in panels.iter().enumerate() {
            assert_eq!(panel["id"], at + 1);
            let place = |name: &str| panel["gridPos"][name].as_u64().unwrap();
            let columns = place("x")..place("x") + place("w");
            assert!(columns.end <= COLUMNS as u64, "{panel}");
            for cell in columns.flat_map(|x| (place("y")..place("y") + place("h")).map(move |y| (x, y))) {
                assert!(taken.insert(cell), "{panel} lies on another one");
            }
        }
        assert_eq!(panels.len(), ROWS.len() + ROWS.iter().map(|row| row.panels.len()).sum::<usize>());
    }
}
