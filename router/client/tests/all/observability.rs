//! Tests of spans, events, metrics and `Debug`.

use crate::fake::{Action, Cluster};
use crate::{client_with, is_isolated, item, key, plain};
use evenkeel_client::attribute;
use evenkeel_model::{NodeId, PartitionId};
use evenkeel_wire::{Kind, RefusalCode};
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::sync::{Arc, mpsc};
use tracing::Instrument;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::prelude::*;

#[tokio::test]
async fn requests_and_attempts_have_spans_below_the_callers() {
    // The subscriber is global.
    if !is_isolated() {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let filter: Targets = "all=info,evenkeel_client=debug".parse().unwrap();
    let writer = tracing_subscriber::fmt::layer().with_span_events(FmtSpan::CLOSE).with_ansi(false);
    tracing_subscriber::registry().with(filter).with(writer.with_writer(file.reopen().unwrap())).init();
    let cluster = Cluster::start(2).with_table("plain", 1);
    let client = cluster.client().await;
    let handler = async {
        cluster.next(Kind::Put, Action::CloseConnection);
        client.put("plain", item("secret", 1)).await.unwrap();
        cluster.lead(PartitionId(500), NodeId(2));
        client.get("plain", key("secret")).await.unwrap();
        client.batch().delete("plain", "secret").await.unwrap();
        client.transaction().check("plain", "secret", attribute("v").equals(1)).await.unwrap_err();
    };
    handler.instrument(tracing::info_span!("handler")).await;
    client.finish().await;

    let log = std::fs::read_to_string(file.path()).unwrap().replace('"', "");
    for parts in [
        ["handler:lookup{table=plain}", "close"],
        ["handler:request{operation=put table=plain}:attempt{number=1 partition=500", "attempt failed"],
        ["handler:request{operation=put table=plain}:attempt{number=2", "close"],
        ["handler:request{operation=put table=plain outcome=ok}", "close"],
        ["handler:request{operation=get table=plain}:attempt{number=1", "redirected leader="],
        ["handler:request{operation=delete table=plain outcome=ok}", "close"],
        ["handler:request{operation=transact table=plain outcome=rejected}", "close"],
        ["INFO", "connection lost address="],
        ["INFO", "reconnected address="],
    ] {
        let found = log.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
        assert_eq!(found.count(), 1, "{parts:?} in\n{log}");
    }
    assert!(!log.contains("secret"), "{log}");
}

/// Sends the label values of each sample.
struct Samples(mpsc::Sender<String>, String);

impl HistogramFn for Samples {
    fn record(&self, seconds: f64) {
        assert!(seconds > 0.0 && seconds < 60.0, "{seconds}");
        self.0.send(self.1.clone()).unwrap();
    }
}

impl Recorder for Samples {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        assert_eq!(key.name(), "evenkeel_client_request_duration_seconds");
        let values: Vec<&str> = key.labels().map(|label| label.value()).collect();
        Histogram::from_arc(Arc::new(Samples(self.0.clone(), values.join(" "))))
    }
}

#[tokio::test]
async fn a_recorder_installed_later_gets_one_sample_per_request() {
    let (cluster, client) = plain().await;
    let items = client.items("plain");
    let (sender, samples) = mpsc::channel();
    let recorder = Samples(sender, String::new());
    let _installed = metrics::set_default_local_recorder(&recorder);
    cluster.next(Kind::Put, Action::CloseConnection);
    items.put(item("a", 1)).await.unwrap();
    items.delete("a").when(attribute("v").equals(2)).await.unwrap_err();
    for code in [RefusalCode::TableThroughput, RefusalCode::Expired] {
        cluster.next(Kind::Get, Action::Refuse(code));
        items.get("a").await.unwrap_err();
    }
    let mut held = cluster.hold(Kind::Get, 1);
    tokio::select! {
        _ = items.get("a") => panic!("it has no response"),
        _ = held.recv() => {}
    }
    let expected = ["put ok", "delete rejected", "get throttled", "get failed", "get dropped"];
    assert_eq!(Vec::from_iter(samples.try_iter()), expected);
}

#[tokio::test]
async fn debug_output_omits_passwords() {
    let cluster = Cluster::start(1);
    let seed = format!("http://name:hunter2@{}", cluster.seed(0));
    let text = format!("{:?}", client_with(&cluster, |config| config.seeds.push(seed)).await);
    assert!(text.contains(&cluster.seed(0)) && !text.contains("hunter2"), "{text}");
}
