//! The types that define an alarm.

/// An alerting rule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Alarm {
    pub name: &'static str,
    /// The evaluated expression.
    pub value: Value,
    /// The denominator, for a ratio.
    pub per: Option<Value>,
    /// The firing condition.
    pub when: Threshold,
    /// How long that must hold, in seconds.
    pub lasts_s: u32,
    pub severity: Severity,
    /// How `{value}` is written.
    pub shown: DisplayUnit,
    /// Summary template. `{value}` expands to the value, and `{table}` to the label of that name.
    pub summary: &'static str,
    /// What it means, and what to do.
    pub remedy: &'static str,
    /// The page of the manual: `operations.md#what-to-watch`.
    pub page: &'static str,
}

/// An aggregation grouped by labels. The terms are first summed per series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Value {
    pub how: Aggregation,
    /// The grouping labels.
    pub by: &'static [&'static str],
    pub terms: &'static [Term],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregation {
    /// No aggregation.
    Each,
    Sum,
    Max,
    Min,
    /// A histogram's p99.
    Quantile99,
}

/// A series selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term {
    pub metric: &'static str,
    /// Label matchers, each with its accepted values.
    pub labels: &'static [(&'static str, &'static [&'static str])],
    /// The instant or range function.
    pub over: TimeRange,
}

/// How a series is evaluated over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeRange {
    /// The current value.
    Now,
    /// The increase per second.
    Rate { minutes: u32 },
    /// The total increase.
    Increase { minutes: u32 },
    /// The value in a day, if its trend of the last hour continues.
    Forecast,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Threshold {
    Above(f64),
    Below(f64),
    Equals(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Can wait until the next working day.
    Warning,
    /// Pages immediately.
    Critical,
}

/// A value's display format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisplayUnit {
    Number,
    /// In per cent.
    Share,
}

impl Threshold {
    pub(crate) fn holds(self, value: f64) -> bool {
        match self {
            Threshold::Above(bound) => value > bound,
            Threshold::Below(bound) => value < bound,
            Threshold::Equals(bound) => value == bound,
        }
    }
}

impl Severity {
    /// The label value that receivers route by.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

impl DisplayUnit {
    pub(crate) fn text(self, value: f64) -> String {
        match self {
            DisplayUnit::Number => ((value * 10.0).round() / 10.0).to_string(),
            DisplayUnit::Share => format!("{:.2} %", value * 100.0),
        }
    }
}

/// Expands the placeholders in an alarm template.
pub(crate) fn expand(text: &str, by: impl Fn(&str) -> String) -> String {
    let mut parts = text.split('{');
    let mut expand = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').unwrap_or((part, ""));
        expand.push_str(&by(name));
        expand.push_str(rest);
    }
    expand
}
