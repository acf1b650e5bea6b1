//! Logs the cluster's findings as they come and go, and counts them in a metric.

use crate::canary::Canary;
use crate::metric_table::FINDINGS;
use evenkeel_client_core::health::probe;
use evenkeel_console::facts::FactReader;
use evenkeel_console::findings::{Finding, findings};
use evenkeel_console::outage::Outage;
use evenkeel_model::cold::SortedSet;
use metrics::Label;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

impl Canary {
    /// Only the elected canary reads the findings, which are the same for all.
    pub async fn watch_findings(&self) {
        let (reader, mut known) = (FactReader::default(), Vec::new());
        loop {
            tokio::time::sleep(INTERVAL).await;
            let client = self.client().filter(|_| self.state.is_elected.get());
            let current = match client {
                Some(client) => match reader.read(&client, false).await {
                    Ok(facts) => findings(&facts),
                    Err(_) => self.with_outage(&known).await,
                },
                None => Vec::new(),
            };
            publish(&known, &current);
            known = current;
        }
    }

    /// The findings while the catalogue does not respond. The earlier ones are unknown meanwhile, not resolved.
    async fn with_outage(&self, known: &[Finding]) -> Vec<Finding> {
        let mut findings = known.to_vec();
        if let Ok(config) = self.client_config()
            && let Ok(nodes) = probe(&config).await
        {
            let outage = Outage::new(nodes).finding();
            findings.retain(|finding| finding.summary != outage.summary);
            findings.push(outage);
        }
        findings
    }
}

fn publish(known: &[Finding], current: &[Finding]) {
    // The evidence has figures that change all the time.
    let lacks =
        |findings: &[Finding], one: &Finding| findings.iter().all(|other| other.summary != one.summary);
    for finding in current.iter().filter(|finding| lacks(known, finding)) {
        tracing::warn!(kind = finding.kind, "finding: {}", finding.line());
    }
    let ended: SortedSet<&String> =
        known.iter().filter(|one| lacks(current, one)).map(|one| &one.summary).collect();
    ended.iter().for_each(|summary| tracing::warn!("no longer reported: {summary}"));
    for kind in known.iter().chain(current).map(|finding| finding.kind) {
        let count = current.iter().filter(|finding| finding.kind == kind).count();
        FINDINGS.register_gauge(vec![Label::new("kind", kind)]).set(count as f64);
    }
}
