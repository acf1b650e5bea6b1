//! Generic SVG plots: time series, distributions and grouped bars.

use crate::figure;
use plotters::coord::Shift;
use plotters::prelude::*;
use std::fmt::Display;
use std::ops::Range;
use std::path::Path;

/// Why a plot could not be drawn or written.
#[derive(Debug, thiserror::Error)]
#[error("plot: {0}")]
pub struct PlotError(String);

const FONT: &str = "sans-serif";
const TIMELINE_PIXELS: (u32, u32) = (1000, 420);
/// Height of each stacked timeline.
const PANEL_HEIGHT: u32 = 240;
const LOAD_PANEL_HEIGHT: u32 = 320;
/// Size of a bar group, and groups per row.
const GROUP_PIXELS: (u32, u32) = (300, 200);
const GROUPS_IN_ROW: usize = 4;
const TITLE_PIXELS: u32 = 30;
/// Line height of the span legend, and labels per line.
const LEGEND_LINE_PIXELS: u32 = 20;
const LEGEND_COLUMNS: usize = 4;
/// Minimum span width as a fraction of the plot, to keep spans visible.
const SPAN_SHARE_MIN: f64 = 1.0 / 400.0;
/// Height of the bar labels, relative to the tallest bar.
const LABEL_SHARE: f64 = 0.15;
/// The colour-blind-safe Okabe-Ito palette, without yellow.
const COLOURS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(213, 94, 0),
    RGBColor(86, 180, 233),
    RGBColor(90, 90, 90),
];

/// Spans lie behind the lines, so their colours are pale, and more of them can be distinguished.
const SPAN_COLOURS: [RGBColor; 11] = [
    RGBColor(214, 39, 40),
    RGBColor(255, 187, 60),
    RGBColor(148, 103, 189),
    RGBColor(44, 160, 44),
    RGBColor(31, 119, 180),
    RGBColor(140, 86, 75),
    RGBColor(227, 119, 194),
    RGBColor(160, 165, 20),
    RGBColor(23, 190, 207),
    RGBColor(110, 110, 110),
    RGBColor(20, 20, 90),
];

/// A line of a timeline.
#[derive(Clone, Debug)]
pub struct Series {
    /// The legend label.
    pub name: String,
    /// Seconds and values, sorted by time. A [`distribution`] has quantiles instead of seconds.
    pub points: Vec<(f64, f64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// Linear, starting at 0.
    Linear,
    /// Logarithmic. Zero values are omitted.
    Logarithmic,
}

impl Scale {
    /// Maps values to y coordinates.
    fn place(self, points: &[(f64, f64)]) -> Vec<(f64, f64)> {
        match self {
            Scale::Linear => points.to_vec(),
            Scale::Logarithmic => {
                let seen = points.iter().filter(|(_, value)| *value > 0.0);
                seen.map(|(at, value)| (*at, value.log10())).collect()
            }
        }
    }

    /// The y-axis range.
    fn range(self, lines: &[Vec<(f64, f64)>]) -> Range<f64> {
        let heights = || lines.iter().flatten().map(|point| point.1);
        match self {
            Scale::Linear => 0.0..greatest(heights()) * 1.1,
            Scale::Logarithmic => {
                let bottom = heights().reduce(f64::min).unwrap_or(0.0).floor();
                bottom..heights().reduce(f64::max).unwrap_or(0.0).ceil().max(bottom + 1.0)
            }
        }
    }
}

/// An event marker on a timeline.
#[derive(Clone, Debug)]
pub struct Marker {
    pub at_seconds: f64,
    pub label: String,
}

/// A shaded period behind timelines. Spans with the same label share a colour.
#[derive(Clone, Debug)]
pub struct Span {
    pub from_seconds: f64,
    pub until_seconds: f64,
    /// The legend label.
    pub label: String,
}

/// A timeline.
#[derive(Clone, Debug)]
pub struct Timeline<'a> {
    pub title: &'a str,
    /// The y-axis label, with its unit.
    pub unit: &'a str,
    pub scale: Scale,
    pub series: &'a [Series],
    /// Events, drawn as vertical lines.
    pub marks: &'a [Marker],
}

/// A group of bars.
#[derive(Clone, Debug)]
pub struct Bars {
    /// What is compared, with its unit.
    pub title: String,
    /// A name and a value each.
    pub values: Vec<(String, f64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum XAxis {
    Seconds,
    /// Percentiles in nines (2 is p99), so that each further nine gets equal width.
    Nines,
    /// Offered requests per second.
    Load,
}

/// Draws stacked timelines that share a period and spans into a file.
///
/// # Errors
/// The file could not be written.
pub fn timelines(file: &Path, timelines: &[Timeline<'_>], spans: &[Span]) -> Result<(), PlotError> {
    write(file, &timelines_svg(timelines, spans)?)
}

/// The text of the file that [`timelines`] writes.
///
/// # Errors
/// A timeline cannot be drawn.
pub fn timelines_svg(timelines: &[Timeline<'_>], spans: &[Span]) -> Result<String, PlotError> {
    let labels = labels(spans);
    let legend_lines = u32::try_from(labels.len().div_ceil(LEGEND_COLUMNS)).expect("a few");
    let panels_height = PANEL_HEIGHT * u32::try_from(timelines.len()).expect("a few");
    let size = (TIMELINE_PIXELS.0, panels_height + (legend_lines + 1) * LEGEND_LINE_PIXELS);
    svg(size, |area| {
        let (panels, legend) = area.split_vertically(panels_height);
        for (panel, timeline) in panels.split_evenly((timelines.len().max(1), 1)).iter().zip(timelines) {
            draw_timeline(panel, timeline, spans, XAxis::Seconds)?;
        }
        draw_legend(&legend, &labels)
    })
}

/// Renders a distribution as SVG. Each point is a quantile below 1 and its value.
///
/// # Errors
/// It cannot be drawn.
pub fn distribution(title: &str, unit: &str, series: &[Series]) -> Result<String, PlotError> {
    let nines = |(part, value): &(f64, f64)| (-(1.0_f64 - part).log10(), *value);
    let series: Vec<Series> = series
        .iter()
        .map(|Series { name, points }| Series {
            name: name.clone(),
            points: points.iter().map(nines).collect(),
        })
        .collect();
    let drawn = Timeline { title, unit, scale: Scale::Logarithmic, series: &series, marks: &[] };
    svg(TIMELINE_PIXELS, |area| draw_timeline(area, &drawn, &[], XAxis::Nines))
}

/// Draws latency against offered load into a file. Each point is a rate per second and its latency.
///
/// # Errors
/// The file could not be written.
pub fn against_load(file: &Path, title: &str, unit: &str, series: &[Series]) -> Result<(), PlotError> {
    let drawn = Timeline { title, unit, scale: Scale::Logarithmic, series, marks: &[] };
    write(file, &svg(TIMELINE_PIXELS, |area| draw_timeline(area, &drawn, &[], XAxis::Load))?)
}

/// Renders stacked plots of latency against offered load as SVG, above the lines of a caption.
///
/// # Errors
/// They cannot be drawn.
pub fn against_load_svg(plots: &[Timeline<'_>], caption: &[String]) -> Result<String, PlotError> {
    let plots_height = LOAD_PANEL_HEIGHT * u32::try_from(plots.len()).expect("a few");
    let caption_height = LEGEND_LINE_PIXELS * u32::try_from(caption.len() + 1).expect("a few");
    svg((TIMELINE_PIXELS.0, plots_height + caption_height), |area| {
        let (panels, below) = area.split_vertically(plots_height);
        for (panel, plot) in panels.split_evenly((plots.len().max(1), 1)).iter().zip(plots) {
            draw_timeline(panel, plot, &[], XAxis::Load)?;
        }
        let mut lines = (4..).step_by(LEGEND_LINE_PIXELS as usize).zip(caption);
        lines.try_for_each(|(y, line)| {
            below.draw(&Text::new(line.as_str(), (40, y), (FONT, 13))).map_err(fault)
        })
    })
}

/// Draws groups of bars into a file, and below them a timeline if there is one.
///
/// # Errors
/// The file could not be written.
pub fn bars(
    file: &Path,
    title: &str,
    groups: &[Bars],
    below: Option<&Timeline<'_>>,
) -> Result<(), PlotError> {
    let rows = groups.len().div_ceil(GROUPS_IN_ROW);
    let width = GROUP_PIXELS.0 * u32::try_from(GROUPS_IN_ROW).expect("a few");
    let bars_height = TITLE_PIXELS + GROUP_PIXELS.1 * u32::try_from(rows).expect("few groups");
    let height = bars_height + below.map_or(0, |_| TIMELINE_PIXELS.1);
    let drawn = svg((width, height), |area| {
        let (upper, lower) = area.split_vertically(bars_height);
        let upper = upper.titled(title, (FONT, 20)).map_err(fault)?;
        for (cell, group) in upper.split_evenly((rows.max(1), GROUPS_IN_ROW)).iter().zip(groups) {
            draw_bars(cell, group)?;
        }
        below.map_or(Ok(()), |timeline| draw_timeline(&lower, timeline, &[], XAxis::Seconds))
    })?;
    write(file, &drawn)
}

fn write(file: &Path, svg: &str) -> Result<(), PlotError> {
    std::fs::write(file, svg).map_err(|source| PlotError(format!("{}: {source}", file.display())))
}

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Renders a drawing of this size as SVG.
fn svg(size: (u32, u32), draw: impl FnOnce(&Area<'_>) -> Result<(), PlotError>) -> Result<String, PlotError> {
    let mut text = String::new();
    let area = SVGBackend::with_string(&mut text, size).into_drawing_area();
    area.fill(&WHITE).map_err(fault)?;
    draw(&area)?;
    area.present().map_err(fault)?;
    drop(area);
    Ok(text)
}

fn draw_timeline(
    area: &Area<'_>,
    timeline: &Timeline<'_>,
    spans: &[Span],
    across: XAxis,
) -> Result<(), PlotError> {
    let lines: Vec<_> = timeline.series.iter().map(|series| timeline.scale.place(&series.points)).collect();
    let ends = lines.iter().flatten().map(|point| point.0);
    let ends = ends.chain(timeline.marks.iter().map(|mark| mark.at_seconds));
    let end = greatest(ends.chain(spans.iter().map(|span| span.until_seconds)));
    let (end, point_pixels, legend) = match across {
        XAxis::Seconds => (end, 0, SeriesLabelPosition::UpperRight),
        // Labels are at whole nines; allow for rounding error.
        XAxis::Nines => ((end - 1e-6).ceil(), 0, SeriesLabelPosition::UpperRight),
        // The margin keeps the legend off the highest rate.
        XAxis::Load => (end * 1.16, 3, SeriesLabelPosition::LowerRight),
    };
    let Range { start: bottom, end: top } = timeline.scale.range(&lines);
    let power_of_ten = |height: &f64| 10f64.powf(height.round()).to_string();
    let mut chart = ChartBuilder::on(area)
        .caption(timeline.title, (FONT, 16))
        .margin(10)
        .x_label_area_size(35)
        .y_label_area_size(70)
        .build_cartesian_2d(0.0..end, bottom..top)
        .map_err(fault)?;
    let mut mesh = chart.configure_mesh();
    mesh.y_desc(timeline.unit).light_line_style(WHITE);
    match across {
        XAxis::Seconds => mesh.x_desc("seconds"),
        XAxis::Load => {
            mesh.x_desc("offered load, requests per second").x_label_formatter(&|rate| format!("{rate:.0}"))
        }
        XAxis::Nines => mesh.x_desc("percentile").x_label_formatter(&percentile).x_labels(end as usize + 1),
    };
    if timeline.scale == Scale::Logarithmic {
        mesh.y_label_formatter(&power_of_ten).y_labels((top - bottom) as usize + 1);
    }
    mesh.draw().map_err(fault)?;
    let labels = labels(spans);
    let behind = spans.iter().map(|span| {
        let until = span.until_seconds.max(span.from_seconds + end * SPAN_SHARE_MIN).min(end);
        let colour = span_colour(&labels, &span.label).mix(0.3);
        Rectangle::new([(span.from_seconds, bottom), (until, top)], colour.filled())
    });
    chart.draw_series(behind).map_err(fault)?;
    for ((series, line), colour) in timeline.series.iter().zip(lines).zip(COLOURS.iter().cycle()) {
        let line = LineSeries::new(line, colour.stroke_width(2)).point_size(point_pixels);
        let drawn = chart.draw_series(line).map_err(fault)?;
        let sample = move |(x, y)| PathElement::new([(x, y), (x + 20, y)], colour.stroke_width(2));
        drawn.label(&series.name).legend(sample);
    }
    for mark in timeline.marks {
        let (at, style) = (mark.at_seconds, BLACK.mix(0.5));
        let line = [PathElement::new([(at, bottom), (at, top)], style)];
        chart.draw_series(line).map_err(fault)?;
        let label = [Text::new(mark.label.clone(), (at, top), (FONT, 12))];
        chart.draw_series(label).map_err(fault)?;
    }
    if timeline.series.len() > 1 {
        let mut labels = chart.configure_series_labels();
        labels.background_style(WHITE.mix(0.8)).border_style(BLACK.mix(0.3)).label_font((FONT, 13));
        labels.position(legend).draw().map_err(fault)?;
    }
    Ok(())
}

/// Formats a number of nines as a percentile.
fn percentile(nines: &f64) -> String {
    let nines = nines.round() as i32;
    format!("{:.*}", usize::try_from(nines - 2).unwrap_or(0), 100.0 - 10f64.powi(2 - nines))
}

/// The names of spans, each once, in the order of their first occurrence.
fn labels(spans: &[Span]) -> Vec<&str> {
    let mut labels: Vec<&str> = Vec::new();
    for span in spans {
        if !labels.contains(&span.label.as_str()) {
            labels.push(&span.label);
        }
    }
    labels
}

fn span_colour(labels: &[&str], label: &str) -> RGBColor {
    let at = labels.iter().position(|known| *known == label).unwrap_or(0);
    SPAN_COLOURS[at % SPAN_COLOURS.len()]
}

fn draw_legend(area: &Area<'_>, labels: &[&str]) -> Result<(), PlotError> {
    let width = TIMELINE_PIXELS.0 as i32 / LEGEND_COLUMNS as i32;
    for (at, label) in labels.iter().enumerate() {
        let x = 40 + (at % LEGEND_COLUMNS) as i32 * width;
        let y = 4 + (at / LEGEND_COLUMNS) as i32 * LEGEND_LINE_PIXELS as i32;
        let sample = Rectangle::new([(x, y), (x + 12, y + 12)], span_colour(labels, label).mix(0.3).filled());
        area.draw(&sample).map_err(fault)?;
        area.draw(&Text::new(*label, (x + 18, y), (FONT, 13))).map_err(fault)?;
    }
    Ok(())
}

fn draw_bars(area: &Area<'_>, group: &Bars) -> Result<(), PlotError> {
    let top = greatest(group.values.iter().map(|value| value.1)) * 1.2;
    let mut chart = ChartBuilder::on(area)
        .caption(&group.title, (FONT, 13))
        .margin(6)
        .build_cartesian_2d(0.0..group.values.len().max(1) as f64, -top * LABEL_SHARE..top)
        .map_err(fault)?;
    for (at, ((name, value), colour)) in group.values.iter().zip(COLOURS.iter().cycle()).enumerate() {
        let left = at as f64;
        let bar = [Rectangle::new([(left + 0.15, 0.0), (left + 0.85, *value)], colour.filled())];
        chart.draw_series(bar).map_err(fault)?;
        let value_text = Text::new(figure(*value), (left + 0.15, value + top * 0.1), (FONT, 11));
        let name_text = Text::new(name.clone(), (left + 0.1, -top * 0.02), (FONT, 11));
        chart.draw_series([value_text, name_text]).map_err(fault)?;
    }
    Ok(())
}

fn fault(error: impl Display) -> PlotError {
    PlotError(error.to_string())
}

fn greatest(values: impl Iterator<Item = f64>) -> f64 {
    let greatest = values.fold(0.0, f64::max);
    if greatest > 0.0 { greatest } else { 1.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> (Vec<Series>, Vec<Marker>) {
        let series = Series { name: "puts".to_owned(), points: vec![(0.0, 10.0), (1.0, 0.0), (2.0, 12.0)] };
        (vec![series.clone(), series], vec![Marker { at_seconds: 0.5, label: "leader <gone>".to_owned() }])
    }

    fn writes((series, marks): &(Vec<Series>, Vec<Marker>)) -> Timeline<'_> {
        Timeline { title: "writes", unit: "puts a second", scale: Scale::Linear, series, marks }
    }

    #[test]
    fn a_timeline_shows_its_lines_marks_and_names() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("timeline.svg");
        timelines(&file, &[writes(&example())], &[]).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for text in ["writes", "puts a second", "leader &lt;gone&gt;", "<polyline", "</svg>"] {
            assert!(svg.contains(text), "{text} is not in {svg}");
        }
    }

    #[test]
    fn timelines_share_spans_and_one_legend() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("timelines.svg");
        let example = example();
        let one = writes(&example);
        let other = Timeline { title: "slowest", unit: "ms", ..one.clone() };
        let span = |from_seconds, until_seconds, label: &str| Span {
            from_seconds,
            until_seconds,
            label: label.to_owned(),
        };
        let spans = [span(0.1, 0.1, "kill"), span(0.5, 1.0, "cut"), span(1.2, 1.4, "kill")];
        timelines(&file, &[one, other], &spans).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for (text, count) in [("\nkill\n", 1), ("\ncut\n", 1), ("writes", 1), ("slowest", 1)] {
            assert_eq!(svg.matches(text).count(), count, "{text:?} in {svg}");
        }
        let rectangles = svg.matches("opacity=\"0.3\" fill=\"#D62728\"").count();
        assert_eq!(rectangles, 2 * 2 + 1, "each kill in each timeline, and the legend: {svg}");
    }

    #[test]
    fn a_logarithmic_scale_has_a_label_for_each_power_of_ten() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("logarithmic.svg");
        let points = vec![(0.0, 0.3), (1.0, 0.0), (2.0, 2_500.0)];
        let series = [Series { name: "puts".to_owned(), points }];
        let drawn =
            Timeline { title: "", unit: "ms", scale: Scale::Logarithmic, series: &series, marks: &[] };
        timelines(&file, &[drawn], &[]).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for label in ["0.1", "1", "10", "100", "1000", "10000"] {
            assert_eq!(svg.matches(&format!("\n{label}\n")).count(), 1, "{label} in {svg}");
        }
    }

    #[test]
    fn nines_are_evenly_spaced() {
        let points = vec![(0.0, 50.0), (0.9, 80.0), (0.99, 200.0), (0.9995, 2_000.0)];
        let svg = distribution("gets", "us", &[Series { name: String::new(), points }]).unwrap();
        for label in ["0", "90", "99", "99.9", "99.99", "percentile", "gets"] {
            assert_eq!(svg.matches(&format!("\n{label}\n")).count(), 1, "{label} in {svg}");
        }
        assert!(svg.starts_with("<svg") && svg.ends_with("</svg>\n"), "{svg}");
    }

    #[test]
    fn bars_stand_in_rows_with_a_timeline_below() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("bars.svg");
        let group = |at: usize| Bars {
            title: format!("group {at}"),
            values: vec![("one".to_owned(), 1.5), ("other".to_owned(), 250.0)],
        };
        let groups: Vec<Bars> = (0..5).map(group).collect();
        bars(&file, "all of them", &groups, Some(&writes(&example()))).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for text in ["all of them", "group 4", "other", "1.50", "250", "writes"] {
            assert!(svg.contains(text), "{text} is not in {svg}");
        }
        let height = TITLE_PIXELS + 2 * GROUP_PIXELS.1 + TIMELINE_PIXELS.1;
        assert!(svg.contains(&format!("height=\"{height}\"")));
    }

    #[test]
    fn empty_plots_succeed_and_missing_directories_fail() {
        let directory = tempfile::tempdir().unwrap();
        let empty = Timeline { title: "", unit: "", scale: Scale::Linear, series: &[], marks: &[] };
        timelines(&directory.path().join("empty.svg"), std::slice::from_ref(&empty), &[]).unwrap();
        assert!(timelines(&directory.path().join("none/empty.svg"), &[empty], &[]).is_err());
    }
}
