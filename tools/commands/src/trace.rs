//! `evenkeel trace`: the slowest requests, or one request's trace from the router to the disks.

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use clap::Args;
use evenkeel_client_core::{SlowRecord, SlowRequest, TracePart};
use evenkeel_console::json_view;
use serde_json::Value;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Args, Clone, Debug)]
pub struct TraceArguments {
    /// Request id, from the response header x-amzn-RequestId. Without it, the slowest requests are listed.
    #[arg(value_name = "ID")]
    request: Option<String>,
    /// List only requests of the last N minutes.
    #[arg(long, value_name = "N", conflicts_with = "request")]
    minutes: Option<u32>,
    /// List this many requests, at most 100.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100), conflicts_with = "request")]
    limit: u32,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &TraceArguments) -> Result<(), CommandError> {
    match &arguments.request {
        Some(request) => show(request, &arguments.cluster),
        None => list(arguments),
    }
}

fn list(&TraceArguments { minutes, limit, ref cluster, .. }: &TraceArguments) -> Result<(), CommandError> {
    let since = minutes.and_then(|minutes| SystemTime::now().checked_sub(Duration::from_secs(60) * minutes));
    let mut requests = Vec::new();
    cluster.ask(async |client| {
        requests = client.slowest_since(limit, since.unwrap_or(UNIX_EPOCH)).await?;
        Ok(())
    })?;
    match cluster.output {
        Output::Table if requests.is_empty() => print("No slow or traced requests.\n")?,
        Output::Table => print(&list_text(&requests, SystemTime::now()))?,
        Output::Json => print_json(&requests.iter().map(json_view::slow_request).collect())?,
    }
    Ok(())
}

/// One line per request.
fn list_text(requests: &[SlowRequest], now: SystemTime) -> String {
    let row = |request: &SlowRequest| {
        let age =
            now.duration_since(UNIX_EPOCH + Duration::from_micros(request.began_us)).unwrap_or_default();
        let (age, took) = (format!("{} s", age.as_secs()), format!("{:.1} ms", request.took_ns as f64 / 1e6));
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let (record, stages) = match SlowRecord::parse(&request.what) {
            Some(record) => (record.clone(), record.main_stages()),
            None => (SlowRecord::default(), format!("traced: {}", request.what)),
        };
        let operation = or_dash(Some(record.operation).filter(|name| !name.is_empty()));
        let partition = or_dash(record.partition.map(|id| id.to_string()));
        let leader = or_dash(record.leader.map(|id| format!("node {id}")));
        let status = or_dash(record.status.map(|status| status.to_string()));
        [request.id.clone(), age, took, operation, or_dash(record.table), partition, leader, status, stages]
    };
    let head =
        ["ID", "AGE", "TOOK", "OPERATION", "TABLE", "PARTITION", "LEADER", "STATUS", "WHERE THE TIME WENT"];
    columns(head, &requests.iter().map(row).collect::<Vec<_>>())
}

fn show(request: &str, cluster: &ClusterArguments) -> Result<(), CommandError> {
    let mut parts = Vec::new();
    cluster.ask(async |client| {
        let found = client.find_trace(request).await?;
        for (id, reason) in &found.silent {
            eprint(format_args!("cannot fetch traces from node {id}: {reason}"));
        }
        parts = found.parts;
        Ok(())
    })?;
    if parts.is_empty() {
        return Err(failure!(
            "no trace found for request {request}; `evenkeel trace --help` explains which requests are kept"
        ));
    }
    match cluster.output {
        Output::Table => print(&text(&parts))?,
        Output::Json => print_json(&Value::Array(parts.iter().map(json_view::part).collect()))?,
    }
    Ok(())
}

/// One line per step. Times are relative to the request's arrival at each process.
fn text(parts: &[TracePart]) -> String {
    if let [TracePart { place, steps, .. }] = parts
        && let Some(record) = steps.first().and_then(|step| SlowRecord::parse(&step.what))
    {
        return record_text(place, record);
    }
    let rows = parts.iter().flat_map(|part| {
        part.steps.iter().enumerate().map(|(at, step)| {
            let place = if at == 0 { part.place.clone() } else { String::new() };
            [place, format!("{:.3} ms", step.after_ns as f64 / 1e6), step.what.clone()]
        })
    });
    columns(["WHERE", "AFTER", "WHAT"], &rows.collect::<Vec<_>>())
}

/// A slow request has a total per stage, and no order of steps.
fn record_text(place: &str, mut record: SlowRecord) -> String {
    let times = std::mem::take(&mut record.times);
    record.times.shortage = times.shortage;
    let stages = times.iter().map(|(stage, time)| (stage.name(), time)).chain([("total", times.total())]);
    let rows: Vec<_> =
        stages.map(|(name, time)| [name.to_owned(), format!("{:.3} ms", time.as_secs_f64() * 1e3)]).collect();
    format!("{record}\nseen by {place}\n\n{}", columns(["STAGE", "TIME"], &rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::TraceStep;
    use serde_json::json;

    #[test]
    fn the_list_shows_what_each_request_was_and_its_longest_stages() {
        let request = |id: &str, took_ns, what: &str| SlowRequest {
            id: id.to_owned(),
            place: "router web".to_owned(),
            began_us: 1_000_000,
            took_ns,
            what: what.to_owned(),
        };
        let requests = [
            request(
                "A",
                600_000_000,
                "PutItem table=orders partition=7 leader=2 status=200 network=50000us wal=550000us",
            ),
            request("B", 2_000_000, "GetItem has arrived"),
        ];
        let expected = "\
ID  AGE  TOOK      OPERATION  TABLE   PARTITION  LEADER  STATUS  WHERE THE TIME WENT
A   9 s  600.0 ms  PutItem    orders  7          node 2  200     wal 550.0 ms, network 50.0 ms
B   9 s  2.0 ms    -          -       -          -       -       traced: GetItem has arrived
";
        assert_eq!(list_text(&requests, UNIX_EPOCH + Duration::from_secs(10)), expected);
        assert_eq!(
            json_view::slow_request(&requests[0])["stages_ns"],
            json!({ "network": 50_000_000, "wal": 550_000_000 })
        );
    }

    #[test]
    fn each_process_is_named_once_and_its_steps_have_their_times() {
        let step = |after_ns, what: &str| TraceStep { after_ns, what: what.to_owned() };
        let part = |place: &str, is_origin, steps| TracePart {
            place: place.to_owned(),
            is_origin,
            began_us: 1_798_000_000_000_000,
            steps,
        };
        let parts = [
            part(
                "router web:8000",
                true,
                vec![step(21_400, "authenticated"), step(1_420_000, "it has answered")],
            ),
            part("node 1, shard 0", false, vec![step(0, "request received")]),
        ];
        let expected = "\
WHERE            AFTER     WHAT
router web:8000  0.021 ms  authenticated
                 1.420 ms  it has answered
node 1, shard 0  0.000 ms  request received
";
        assert_eq!(text(&parts), expected);
        let shown = json_view::part(&parts[0]);
        assert_eq!(shown["steps"][1], json!({ "after_ns": 1_420_000, "what": "it has answered" }));
    }
}
