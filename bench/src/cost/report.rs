//! The results of `evenkeel bench cost`, as a table and as JSON.

use super::{Case, Request};
use crate::report::median;
use evenkeel_model::cold::SortedMap;
use evenkeel_report::figure;
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    Allocations,
    CopiedBytes,
    SystemCalls,
    ClockReads,
    Datagrams,
    PeerFrames,
    SentBytes,
    WalWrites,
    WalBytes,
    Lookups,
    CpuUs,
}

/// The processes that a row covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Nodes,
    Router,
    Total,
}

/// One reading. It lacks what could not be counted.
pub type Sample = SortedMap<(Role, Metric), f64>;

/// `None` for what could not be counted.
type Figures = SortedMap<Metric, Option<f64>>;

#[derive(Serialize)]
pub struct Report {
    pub binary: PathBuf,
    pub against: Option<PathBuf>,
    #[serde(skip)]
    pub metrics: Vec<Metric>,
    pub rows: Vec<Row>,
}

/// The cost of one request in one role: medians of the rounds.
#[derive(Serialize)]
pub struct Row {
    request: String,
    in_flight: u32,
    servers: Role,
    #[serde(flatten)]
    figures: Figures,
    #[serde(skip_serializing_if = "Option::is_none")]
    against: Option<Figures>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ratio: Option<Figures>,
}

impl Metric {
    fn heading(self) -> &'static str {
        match self {
            Metric::Allocations => "allocations",
            Metric::CopiedBytes => "bytes copied",
            Metric::SystemCalls => "system calls",
            Metric::ClockReads => "clock reads",
            Metric::Datagrams => "datagrams",
            Metric::PeerFrames => "peer frames",
            Metric::SentBytes => "bytes sent",
            Metric::WalWrites => "WAL writes",
            Metric::WalBytes => "WAL bytes",
            Metric::Lookups => "lookups",
            Metric::CpuUs => "CPU time, us",
        }
    }

    fn applies_to(self, role: Role) -> bool {
        role != Role::Router
            || !matches!(
                self,
                Metric::PeerFrames
                    | Metric::SentBytes
                    | Metric::WalBytes
                    | Metric::WalWrites
                    | Metric::Lookups
            )
    }

    fn value(self, role: Role, sample: &Sample) -> Option<f64> {
        if role != Role::Total {
            return sample.get(&(role, self)).copied();
        }
        let parts = [Role::Nodes, Role::Router].into_iter().filter(|role| self.applies_to(*role));
        parts.map(|role| self.value(role, sample)).sum()
    }
}

impl Report {
    /// Adds the rows of a case from its rounds, and from the same rounds of the other binary.
    pub fn add(&mut self, Case { request, in_flight }: Case, own: &[Sample], other: Option<&[Sample]>) {
        let roles: &[Role] = match request {
            Request::Get | Request::Put => &[Role::Nodes],
            _ => &[Role::Nodes, Role::Router, Role::Total],
        };
        for &role in roles {
            let metrics = || self.metrics.iter().copied().filter(|metric| metric.applies_to(role));
            let medians = |rounds: &[Sample]| {
                let of = |metric: Metric| {
                    median(rounds.iter().filter_map(|round| metric.value(role, round)).collect())
                };
                metrics().map(|metric| (metric, of(metric))).collect()
            };
            let ratios = |other: &[Sample]| {
                let of = |metric: Metric| {
                    let pair = |(own, other)| metric.value(role, own).zip(metric.value(role, other));
                    let pairs: Vec<_> = own.iter().zip(other).filter_map(pair).collect();
                    // There is no ratio to a figure that prints as zero.
                    let is_defined = pairs.iter().all(|(_, other)| *other >= 0.005);
                    is_defined
                        .then(|| (metric, median(pairs.iter().map(|(own, other)| own / other).collect())))
                };
                metrics().filter_map(of).collect()
            };
            let (figures, against, ratio) = (medians(own), other.map(medians), other.map(ratios));
            self.rows.push(Row {
                request: request.to_string(),
                in_flight,
                servers: role,
                figures,
                against,
                ratio,
            });
        }
    }

    fn table(&self, title: &str, figures: impl Fn(&Row) -> Option<&Figures>) -> String {
        let width = self.rows.iter().map(|row| row.request.len()).fold(11, usize::max);
        let mut text = format!("{title}\n{:<width$}  in flight  servers", "request");
        text.extend(self.metrics.iter().map(|metric| format!("  {}", metric.heading())));
        for row in &self.rows {
            let servers = format!("{:?}", row.servers).to_lowercase();
            text += &format!("\n{:<width$}  {:>9}  {servers:<7}", row.request, row.in_flight);
            for metric in &self.metrics {
                let cell = match figures(row).and_then(|figures| figures.get(metric)) {
                    None => "-".to_owned(),
                    Some(None) => "n/a".to_owned(),
                    Some(Some(value)) => figure(*value),
                };
                text += &format!("  {cell:>0$}", metric.heading().len());
            }
        }
        text
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = |binary: &PathBuf| format!("per request, without idle work: {}", binary.display());
        writeln!(f, "{}", self.table(&title(&self.binary), |row| Some(&row.figures)))?;
        if let Some(against) = &self.against {
            writeln!(f, "\n{}", self.table(&title(against), |row| row.against.as_ref()))?;
            writeln!(f, "\n{}", self.table("ratio of the first to the second", |row| row.ratio.as_ref()))?;
        }
        let all = self.rows.iter().flat_map(|row| row.against.iter().chain([&row.figures]));
        if all.flat_map(Figures::values).any(Option::is_none) {
            writeln!(
                f,
                "\nn/a: could not be counted. Counts need a dynamically linked binary; allocations also need x86-64 \
                 and a symbol table."
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ratios_are_paired_and_missing_counts_are_not_zero() {
        let round = |cpu_us| {
            let nodes = [((Role::Nodes, Metric::CpuUs), cpu_us), ((Role::Nodes, Metric::WalWrites), 0.0)];
            Sample::from_iter(nodes.into_iter().chain([((Role::Router, Metric::CpuUs), 2.0 * cpu_us)]))
        };
        let metrics = vec![Metric::Allocations, Metric::WalWrites, Metric::CpuUs];
        let mut report = Report { binary: "a".into(), against: Some("b".into()), metrics, rows: Vec::new() };
        let case = Case { request: Request::GetItem, in_flight: 64 };
        report.add(case, &[1.0, 9.0, 2.0].map(round), Some(&[2.0, 10.0, 10.0].map(round)));
        let total = json!({
            "request": "GetItem", "in_flight": 64, "servers": "total",
            "allocations": null, "wal_writes": 0.0, "cpu_us": 6.0,
            "against": { "allocations": null, "wal_writes": 0.0, "cpu_us": 30.0 },
            "ratio": { "allocations": null, "cpu_us": 0.5 },
        });
        assert_eq!(json!(report.rows[2]), total);
        let text = report.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("GetItem 64 router n/a - 4.00") && text.contains("n/a: could not"), "{text}");
    }
}
