//! One-time setup of the process's logging and metrics.

use crate::output;
use evenkeel_process::{LogFormat, LogLevel, MetricsRecorder, MetricsRenderer, render_histograms};
use serde_json::json;
use std::fmt;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Format, Full, Json, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

const FILTER_VARIABLE: &str = "EVENKEEL_LOG";
pub const DEFAULT_FILTER: &str = "warn";
/// The nodes of `dev` share their CPUs with each other and with the user's programs, so stalls are expected.
pub const DEV_FILTER: &str = "warn,evenkeel_node::stalls=error";

/// Whether to log JSON. Global, because logging starts before the configuration is read.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Replaces the filter with that of a level, or with the initial one.
type FilterSwitch = Box<dyn Fn(Option<Level>) + Send + Sync>;
static SWITCH_FILTER: OnceLock<FilterSwitch> = OnceLock::new();

/// Formats each event in the current log format.
struct Lines {
    text: Format<Full>,
    json: Format<Json>,
}

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if IS_JSON.load(Ordering::Relaxed) {
            self.json.format_event(context, writer, event)
        } else {
            self.text.format_event(context, writer, event)
        }
    }
}

/// Sends logs to standard error, as text. The environment overrides `default_filter`.
pub fn log_to_standard_error(default_filter: &str) {
    let initial = filter(default_filter);
    let (filter, handle) = reload::Layer::new(initial.clone());
    let writer = tracing_subscriber::fmt::layer()
        .with_writer(|| evenkeel_process::output::Stderr)
        .with_ansi(std::io::stderr().is_terminal())
        // This would panic if stderr is a closed pipe.
        .log_internal_errors(false)
        .map_event_format(lines);
    tracing_subscriber::registry().with(filter).with(writer).init();
    let switch = move |level: Option<Level>| {
        let filter = level.map_or_else(|| initial.clone(), |level| Targets::new().with_default(level));
        handle.reload(filter).expect("the subscriber is never dropped");
    };
    SWITCH_FILTER.get_or_init(|| Box::new(switch));
}

/// Applies a server's `log_level`. Without one, the filter of the environment applies again.
pub fn set_level(level: Option<LogLevel>) {
    let level = level.map(|level| match level {
        LogLevel::Error => Level::ERROR,
        LogLevel::Warn => Level::WARN,
        LogLevel::Info => Level::INFO,
        LogLevel::Debug => Level::DEBUG,
    });
    SWITCH_FILTER.get().into_iter().for_each(|switch| switch(level));
}

fn filter(default_filter: &str) -> Targets {
    let fallback = || default_filter.parse().expect("the default filters are valid");
    let Ok(wanted) = std::env::var(FILTER_VARIABLE) else { return fallback() };
    // An empty directive would set the level to `error`.
    wanted.trim_matches(',').parse().unwrap_or_else(|error| {
        output::eprint(format_args!("{FILTER_VARIABLE}={wanted}: {error}; warnings and errors are logged"));
        fallback()
    })
}

/// Both formats. JSON omits spans, whose fields are stored as text.
fn lines(text: Format<Full>) -> Lines {
    let json = text.clone().json().flatten_event(true).with_current_span(false).with_span_list(false);
    Lines { text, json }
}

pub fn log_as(format: LogFormat) {
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
}

/// Prints an operator message regardless of the filter, as a JSON object if the log is JSON.
pub fn eprint(level: Level, text: impl fmt::Display) {
    if !IS_JSON.load(Ordering::Relaxed) {
        return output::eprint(text);
    }
    let mut timestamp = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let (level, message) = (level.to_string(), text.to_string());
    output::eprint(json!({ "timestamp": timestamp, "level": level, "message": message }));
}

/// Installs the metrics recorder and returns its Prometheus renderer.
///
/// # Panics
/// If called twice: there is one recorder per process.
pub fn collect_metrics() -> MetricsRenderer {
    evenkeel_client_core::disable_metrics();
    let recorder = MetricsRecorder::default();
    metrics::set_global_recorder(recorder.clone()).expect("the recorder is installed once, at the start");
    Arc::new(move || recorder.render() + &render_histograms())
}
