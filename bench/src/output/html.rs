//! The results of a load as an HTML page. All text that comes from the target is escaped.

use crate::error::BenchError;
use crate::plot::{self, Scale, Series, Span, Timeline};
use crate::results::report::{COLUMNS, printable};
use crate::results::{Results, Step, TimeSlice};
use evenkeel_load::results::charts::{self, Line, Panel};
use evenkeel_load::results::text::machine_stalls;
use evenkeel_load::{Kind, MachineStalls};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::text::date::date;
use evenkeel_report::html::{document, escape};

/// Renders the page.
///
/// # Errors
/// If a plot cannot be drawn.
pub(super) fn page(results: &Results) -> Result<String, BenchError> {
    let target = escape(&printable(&results.target));
    let steps: String = results.steps.iter().map(step).collect();
    let early = if results.is_interrupted { ", ended early" } else { "" };
    let warning = crate::unoptimised::warning(results.descriptions());
    let warning =
        warning.map_or(String::new(), |line| format!("<p><strong>{}</strong></p>\n", escape(&line)));
    let settings = results.settings.iter().map(|(flag, value)| (flag.as_str(), value.clone()));
    let about = results.about.iter().map(|fact| ("about the target", fact.clone()));
    let environment = [("measured from", results.environment.to_string())];
    let figure = if results.is_sweep() { figure(results)? } else { String::new() };
    let body = format!(
        "<p>{}{early}</p>\n{warning}{steps}\
         {figure}<h2>Latencies by percentile</h2>\n{}\
         <h2>Over time</h2>\n{}\
         <h2>How it was measured</h2>\n<table class=\"words\">\n{}</table>\n",
        date(results.began_unix_ms),
        distributions(&results.steps)?,
        with_timelines(charts::over_time(&results.turns), |panels| plot::timelines_svg(
            panels,
            &spans(results)
        ))?,
        words(settings.chain(about).chain(environment)),
    );
    Ok(document(&target, &body))
}

fn step(step: &Step) -> String {
    let head: String = COLUMNS.iter().map(|column| format!("<th>{column}</th>")).collect();
    let row = |(name, cells): &(&str, [String; 9])| {
        let cells: String = cells.iter().map(|cell| format!("<td>{}</td>", escape(cell))).collect();
        format!("<tr><th>{name}</th>{cells}</tr>\n")
    };
    let rows: String = step.rows().iter().map(row).collect();
    let notes: String = step.notes().iter().map(|note| format!("<li>{}</li>\n", escape(note))).collect();
    let title = escape(&step.title());
    format!(
        "<h2>{title}</h2>\n<p>Latencies in microseconds:</p>\n\
         <table>\n<tr><th></th>{head}</tr>\n{rows}</table>\n<ul>\n{notes}</ul>\n"
    )
}

fn words<'a>(rows: impl Iterator<Item = (&'a str, String)>) -> String {
    rows.map(|(name, value)| format!("<tr><th>{}</th><td>{}</td></tr>\n", escape(name), escape(&value)))
        .collect()
}

/// One plot per operation kind: latency from the scheduled start, plus service time if there is only one step.
fn distributions(steps: &[Step]) -> Result<String, BenchError> {
    let kinds: SortedSet<Kind> = steps.iter().flat_map(|step| step.curves.keys().copied()).collect();
    let mut pictures = String::new();
    for kind in kinds {
        let curves = steps.iter().filter_map(|step| Some((step, step.curves.get(&kind)?)));
        let mut series = Vec::new();
        for (step, curves) in curves {
            let name = if steps.len() > 1 { step.label() } else { "response time".to_owned() };
            series.push(Series { name, points: curves.intended.clone() });
            if steps.len() == 1 && step.asked_per_second.is_some() {
                series.push(Series { name: "service time".to_owned(), points: curves.service.clone() });
            }
        }
        if series.iter().any(|series| !series.points.is_empty()) {
            pictures += &plot::distribution(kind.name(), "us", &series)?;
        }
    }
    Ok(pictures)
}

/// Plots latency from the scheduled start, with one line per operation kind and step.
///
/// # Errors
/// It cannot be drawn.
pub(super) fn latency_plot(results: &Results) -> Result<String, BenchError> {
    let mut series = Vec::new();
    for step in &results.steps {
        for (kind, curves) in step.curves.iter().filter(|(_, curves)| !curves.intended.is_empty()) {
            let name = match results.steps.len() {
                1 => kind.to_string(),
                _ => format!("{kind}, {}", step.label()),
            };
            series.push(Series { name, points: curves.intended.clone() });
        }
    }
    Ok(plot::distribution("latencies by percentile", "us", &series)?)
}

/// Plots p50 and p99 against offered load. The caption has what a reader needs in order to trust the lines.
///
/// # Errors
/// It cannot be drawn.
pub(super) fn figure(results: &Results) -> Result<String, BenchError> {
    let setting = |flag: &&str| Some(format!("{flag} {}", results.settings.get(*flag)?));
    let flags = ["items", "item-bytes", "shape", "keys", "duration", "generators"];
    let settings: Vec<String> = flags.iter().filter_map(setting).collect();
    let mut caption = vec![printable(&format!("{}: {}", results.target, settings.join(", ")))];
    caption.extend(crate::unoptimised::warning(results.descriptions()));
    let mut stalls = MachineStalls::default();
    for step in &results.steps {
        stalls.add(step.machine_stalls);
        caption.extend(step.problems().map(|problems| format!("{}: {problems}", step.label())));
    }
    caption.extend(machine_stalls(stalls));
    Ok(with_timelines(charts::against_load(&results.steps), |panels| {
        plot::against_load_svg(panels, &caption)
    })?)
}

/// Calls `draw` with these panels as timelines.
fn with_timelines<T>(panels: Vec<Panel>, draw: impl FnOnce(&[Timeline<'_>]) -> T) -> T {
    let series = |(name, points): &Line| Series { name: name.clone(), points: points.clone() };
    let series: Vec<Vec<Series>> =
        panels.iter().map(|panel| panel.lines.iter().map(series).collect()).collect();
    let timelines = panels.iter().zip(&series).map(|(panel, series)| {
        let scale = if panel.is_logarithmic { Scale::Logarithmic } else { Scale::Linear };
        Timeline { title: &panel.title, unit: panel.unit, scale, series, marks: &[] }
    });
    draw(&timelines.collect::<Vec<_>>())
}

/// Spans for the warm-up, and for the steps if there are several.
fn spans(results: &Results) -> Vec<Span> {
    let label = |turn: &TimeSlice| match turn.step {
        None => Some("warm-up".to_owned()),
        Some(step) if results.steps.len() > 1 => Some(results.steps.get(step)?.label()),
        Some(_) => None,
    };
    let mut spans: Vec<Span> = Vec::new();
    for turn in &results.turns {
        let Some(label) = label(turn) else { continue };
        let until_seconds = turn.at_seconds + turn.seconds;
        match spans.last_mut() {
            Some(span) if span.label == label => span.until_seconds = until_seconds,
            _ => spans.push(Span { from_seconds: turn.at_seconds, until_seconds, label }),
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Setup, Summary};
    use evenkeel_load::{Fault, FaultKind, Interval, Pace, Stage};
    use std::time::Duration;

    /// A warm-up and `steps` steps of one second each. All text from the target is `text`.
    fn example(steps: usize, text: &str) -> Results {
        let second = Duration::from_secs(1);
        let stage = |number: usize| {
            let per_second = 100.0 * number as f64;
            let pace = Pace::fixed(per_second);
            Stage { lasts: second, pace, is_measured: number > 0 }
        };
        let setup = Setup {
            target: text.to_owned(),
            about: vec![text.to_owned()],
            settings: [("workload".to_owned(), text.to_owned())].into(),
            stages: (0..=steps).map(stage).collect(),
            workloads: Vec::new(),
            program: "evenkeel 1".to_owned(),
        };
        let mut summary = Summary::new(setup);
        for stage in 0..=steps {
            let mut interval = Interval::new(stage, second * stage as u32);
            interval.until = interval.from + second;
            for us in 50..150 {
                let took = Duration::from_micros(us);
                interval.end(Kind::Get, took * 2, took, Ok(()));
            }
            let fault = Fault { kind: FaultKind::Refused, code: text.to_owned(), message: text.to_owned() };
            interval.end(Kind::Put, second, second, Err(fault));
            summary.take(&interval);
        }
        summary.end(false)
    }

    #[test]
    fn a_page_has_all_figures_and_needs_nothing_else() {
        let page = page(&example(1, "http://h:80")).unwrap();
        for text in [
            "<h1>http://h:80</h1>",
            "<h2>100 per second for 1 s</h2>",
            "<tr><th>get</th><td>100</td><td>100.0</td>",
            "1 failed, http://h:80, first: http://h:80",
            "\nresponse time\n",
            "\nservice time\n",
            "\n99\n",
            "\nwarm-up\n",
            "\nerrors per second\n",
            "<tr><th>workload</th><td>http://h:80</td></tr>",
            "evenkeel 1, ",
        ] {
            assert!(page.contains(text), "{text:?} is not in {page}");
        }
        // The failed puts have a distribution too.
        assert_eq!((page.matches("<svg").count(), page.matches("</svg>").count()), (3, 3));
        for reference in ["<script", "<link", "src=", "href=", "url(", "@import"] {
            assert!(!page.contains(reference), "{reference} is in {page}");
        }
    }

    #[test]
    fn a_plot_shows_all_operations() {
        for (steps, names) in [(1, &["get"][..]), (2, &["get, 100 per second", "get, 200 per second"][..])] {
            let mut results = example(steps, "quic://");
            let other = results.steps[0].curves[&Kind::Get].clone();
            results.steps[0].curves.insert(Kind::Scan, other);
            let latency_plot = latency_plot(&results).unwrap();
            for name in names {
                assert_eq!(latency_plot.matches(&format!("\n{name}\n")).count(), 1, "{name}: {latency_plot}");
            }
            assert!(latency_plot.contains("\nput"), "failures count too: {latency_plot}");
        }
        let nothing = Summary::new(Setup::default()).end(true);
        assert!(latency_plot(&nothing).unwrap().ends_with("</svg>\n") && page(&nothing).is_ok());
    }

    #[test]
    fn several_steps_share_one_plot() {
        let page = page(&example(3, "quic://")).unwrap();
        assert_eq!((page.matches("<h2>").count(), page.matches("<svg").count()), (3 + 3, 3));
        for step in ["100 per second", "200 per second", "300 per second"] {
            assert_eq!(page.matches(&format!("\n{step}\n")).count(), 3, "two lines and a span: {page}");
        }
    }

    #[test]
    fn target_text_is_escaped() {
        let page =
            page(&example(2, "</td></svg><script>alert(1)</script><img src='x' onerror=\"y\">&")).unwrap();
        for part in ["<script", "<img", "</td></svg>", "'x'", "\"y\""] {
            assert!(!page.contains(part), "{part} is in {page}");
        }
        assert!(page.contains("&lt;script&gt;alert(1)") && page.contains("&gt;&amp;</h1>"), "{page}");
    }
}
