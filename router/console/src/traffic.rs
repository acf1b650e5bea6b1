//! What routers and nodes have served in the last ten seconds, from their monitoring samples.

use evenkeel_client_core::health::recent_details;
use evenkeel_client_core::{Client, ClusterState};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_process::samples::{Detail, Hazards, Rates, Sample, Source};
use std::collections::{BTreeMap, BTreeSet};

/// Whose requests are counted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Table(String),
    /// Requests at routers that ended before their table was known.
    UnknownTable,
    NativeClients,
}

#[derive(Debug, Default)]
pub struct Traffic {
    /// Numbers of requests, not rates.
    pub requests: SortedMap<Subject, Rates>,
    pub denied: f32,
    /// By table.
    pub stream_lag_ms: BTreeMap<String, u64>,
    /// The time since any router has reported, if one ever has.
    pub router_silent_ms: Option<u64>,
    pub routers_without_archive: BTreeSet<String>,
    /// Each router with an issuer of which it has no signing keys.
    pub missing_issuer_keys: SortedSet<(String, String)>,
    /// By node id.
    pub hazards: SortedMap<u32, Hazards>,
}

impl Traffic {
    /// Reads the samples of the nodes that are up and respond.
    pub async fn read(client: &Client, state: &ClusterState) -> Traffic {
        Traffic::of(&recent_details(client, state).await)
    }

    /// Adds up encoded details. Several nodes keep each sample of a router.
    pub fn of(details: &[String]) -> Traffic {
        let samples = details.iter().filter_map(|json| evenkeel_json::from_str::<Sample<Detail>>(json).ok());
        let distinct: SortedMap<_, _> =
            samples.map(|sample| ((sample.source.clone(), sample.sequence), sample)).collect();
        // Only the last sample of each source counts for this.
        let silences: SortedMap<_, _> =
            distinct.iter().map(|((source, _), sample)| (source, sample.figures.router_silent_ms)).collect();
        let mut traffic =
            Traffic { router_silent_ms: silences.into_values().flatten().min(), ..Traffic::default() };
        distinct.into_values().for_each(|sample| traffic.add(sample));
        traffic
    }

    fn add(&mut self, Sample { source, span_ms, figures: detail, .. }: Sample<Detail>) {
        let seconds = span_ms as f32 / 1e3;
        let mut count = |subject, rates| self.requests.entry(subject).or_default().add(rates, seconds);
        for (name, rates) in detail.tables {
            count(Subject::Table(name), rates);
        }
        self.denied += detail.denied * seconds;
        let router = match source {
            Source::Router(router, _) => router,
            Source::Node(node, _) => {
                count(Subject::NativeClients, detail.others);
                self.hazards.insert(node, detail.hazards);
                return;
            }
        };
        count(Subject::UnknownTable, detail.others);
        self.router_silent_ms = Some(0);
        for (table, lag_ms) in detail.stream_lag_ms {
            let greatest_ms = self.stream_lag_ms.entry(table).or_default();
            *greatest_ms = lag_ms.max(*greatest_ms);
        }
        self.missing_issuer_keys
            .extend(detail.issuers_without_keys.into_iter().map(|url| (router.clone(), url)));
        self.routers_without_archive.extend(detail.lacks_archive.then_some(router));
    }
}
