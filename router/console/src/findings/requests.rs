//! Findings about what applications get. None of them blocks a restart, which may be their remedy.

use super::{Finding, SILENT_MS};
use crate::facts::Facts;
use crate::traffic::{Subject, Traffic};
use evenkeel_client_core::health::QuotaUsage;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::text::{duration::span, size::size};
use evenkeel_process::samples::Rates;

/// Fewer requests than this are chance. It lies below 3, because counts are rounded.
const COUNT_MIN: f32 = 2.5;
/// The shares of requests from which failures and throttling are findings.
const FAILED_SHARE_MIN: f32 = 0.01;
const THROTTLED_SHARE_MIN: f32 = 0.05;
/// A stream keeps its records for a day.
const STREAM_LAG_WARNING_MS: u64 = 3_600_000;
const STREAM_LAG_CRITICAL_MS: u64 = 12 * 3_600_000;
/// The last 1/N of a quota is a finding.
const QUOTA_WARNING_PART: u64 = 10;
const SUBJECTS_NAMED_MAX: usize = 5;

pub(super) fn findings(Facts { traffic, quotas, .. }: &Facts) -> Vec<Finding> {
    let mut findings: Vec<Finding> = quotas.iter().filter_map(quota_finding).collect();
    if let Some(silent_ms @ SILENT_MS..) = traffic.router_silent_ms {
        let evidence = format!("no router has reported for {}", span(silent_ms));
        let remedy = "start the routers, or check their network";
        findings.push(Finding::new("router", "No router is running.", &evidence, remedy).critical_if(true));
    }
    if let Some(shares) = shares(traffic, |counts| counts.failed, FAILED_SHARE_MIN) {
        let evidence = format!("requests fail: {shares}");
        let remedy = "their errors name the cause; see docs/health.md";
        findings.push(Finding::new("errors", "Requests are failing.", &evidence, remedy).critical_if(true));
    }
    if let Some(shares) = shares(traffic, |counts| counts.throttled, THROTTLED_SHARE_MIN) {
        let remedy = "raise the throughput, or spread the keys that `evenkeel table hot` lists";
        let evidence = format!("requests are throttled: {shares}");
        findings.push(Finding::new("throttling", "Requests are throttled.", &evidence, remedy));
    }
    if traffic.denied >= COUNT_MIN {
        let evidence = format!("{:.0} requests were denied in the last seconds", traffic.denied);
        let remedy = "`evenkeel audit show` names the callers";
        findings.push(Finding::new("denied", "Requests are denied.", &evidence, remedy));
    }
    for (table, &lag_ms) in
        traffic.stream_lag_ms.iter().filter(|(_, lag_ms)| **lag_ms >= STREAM_LAG_WARNING_MS)
    {
        let evidence = format!("a reader of the stream of table {table} is {} behind", span(lag_ms));
        let remedy = "repair or speed up that consumer, because records expire after 24 hours";
        let finding = Finding::new("stream", "A stream's consumer is behind.", &evidence, remedy);
        findings.push(finding.critical_if(lag_ms >= STREAM_LAG_CRITICAL_MS));
    }
    findings.into_iter().map(|finding| Finding { blocks_restart: false, ..finding }).collect()
}

fn quota_finding(QuotaUsage { table, bytes_max, bytes }: &QuotaUsage) -> Option<Finding> {
    let bytes = bytes.filter(|bytes| *bytes >= bytes_max - bytes_max / QUOTA_WARNING_PART)?;
    let is_reached = bytes >= *bytes_max;
    let summary = if is_reached {
        "A table has reached its storage quota."
    } else {
        "A table is near its storage quota."
    };
    let evidence = format!("table {table} stores {}, and its quota is {}", size(bytes), size(*bytes_max));
    let remedy = "delete items, or raise it with `evenkeel table quota`";
    Some(Finding::new("quota", summary, &evidence, remedy).critical_if(is_reached))
}

/// Lists the subjects with at least this share of affected requests, the most affected first.
fn shares(traffic: &Traffic, affected: fn(&Rates) -> f32, share_min: f32) -> Option<String> {
    let share = |counts: &Rates| affected(counts) / (counts.reads + counts.writes);
    let is_listed = |counts: &Rates| affected(counts) >= COUNT_MIN && share(counts) >= share_min;
    let mut listed: Vec<_> = traffic.requests.iter().filter(|(_, counts)| is_listed(counts)).collect();
    listed.sort_indirect_by(|(_, one), (_, other)| affected(other).total_cmp(&affected(one)));
    let describe = |(subject, counts): &(&Subject, &Rates)| {
        let percent = 100.0 * share(counts);
        match subject {
            Subject::Table(name) => format!("{percent:.0} % for table {name}"),
            Subject::UnknownTable => format!("{:.0} before their table was found", affected(counts)),
            Subject::NativeClients => format!("{percent:.0} % of native clients' attempts"),
        }
    };
    let mut parts: Vec<String> = listed.iter().take(SUBJECTS_NAMED_MAX).map(describe).collect();
    if listed.len() > parts.len() {
        parts.push(format!("and for {} more tables", listed.len() - parts.len()));
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}
