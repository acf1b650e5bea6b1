//! The console's HTTP routes.

use crate::availability::{Days, failure_cause};
use crate::cache::{Cached, CachedByKey};
use crate::facts::FactReader;
use crate::live::{Live, MINUTES_MAX};
use crate::outage::Outage;
use crate::table_browser::TableBrowser;
use crate::verdict::verdict;
use crate::{heat, json_view, pages, regions, slow_requests};
use bytes::Bytes;
use evenkeel_availability::is_own;
use evenkeel_client_core::health;
use evenkeel_client_core::{Client, ClientConfig, Error, NodeVersions, TableRow, now_s};
use evenkeel_http::Endpoint;
use evenkeel_model::catalogue::is_hidden;
use evenkeel_process::https::Https;
use evenkeel_process::{Guard, RequestHead, Site, WebServer};
use http_body_util::Full;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Method, Response, StatusCode, Uri};
use serde_json::{Value, json};
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a browser may take to send a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const HOURS: RangeInclusive<u64> = 1..=168;
/// Longest argument: the name of a table.
const ARGUMENT_BYTES_MAX: usize = 255;

/// The page loads no external resources. Other sites cannot frame it, or navigate a window that shows it.
const HEADERS: [(HeaderName, &str); 6] = [
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (REFERRER_POLICY, "no-referrer"),
    // Connections are limited, and browsers would hold idle ones.
    (CONNECTION, "close"),
];

/// The console of one cluster. It queries the cluster only on demand, and browsers share the results.
pub struct Console {
    client: Arc<OnceLock<Client>>,
    /// For contacting the nodes directly during an outage.
    config: ClientConfig,
    outage: Cached,
    cluster: Cached,
    facts: FactReader,
    versions: Cached,
    tables: Cached,
    slowest: Cached,
    heat: CachedByKey,
    copies: CachedByKey,
    traces: CachedByKey,
    availability: CachedByKey,
    days: Days,
    live: Live,
    overviews: CachedByKey,
    live_tables: Cached,
    table_browser: TableBrowser,
}

#[derive(Debug, thiserror::Error)]
enum DataError {
    #[error("not found")]
    Unknown,
    #[error("{0}")]
    Argument(&'static str),
    #[error("the catalogue has not responded yet; the console keeps retrying")]
    NotConnected,
    #[error("{0}")]
    Failed(String),
}

impl Console {
    /// Serves a cluster's console at an address. `client` is set once the cluster responds. `router`, an endpoint
    /// without credentials, enables the table browser.
    ///
    /// # Errors
    /// If it cannot listen at the address, or cannot start its thread.
    pub fn open(
        client: Arc<OnceLock<Client>>,
        config: ClientConfig,
        address: SocketAddr,
        guard: Option<Guard>,
        https: Option<Https>,
        router: Option<Endpoint>,
    ) -> io::Result<WebServer> {
        let seconds = Duration::from_secs;
        let console = Console {
            client,
            live: Live::new(config.clone()),
            overviews: CachedByKey::new(seconds(1)),
            live_tables: Cached::new(seconds(1)),
            config,
            outage: Cached::new(seconds(2)),
            cluster: Cached::new(seconds(2)),
            facts: FactReader::default(),
            versions: Cached::new(seconds(60)),
            tables: Cached::new(seconds(10)),
            slowest: Cached::new(seconds(5)),
            heat: CachedByKey::new(seconds(5)),
            copies: CachedByKey::new(seconds(30)),
            traces: CachedByKey::new(seconds(60)),
            availability: CachedByKey::new(seconds(60)),
            days: Days::default(),
            table_browser: TableBrowser::new(router),
        };
        WebServer::open("console", address, console, guard, https, REQUEST_TIMEOUT)
    }

    async fn data(&self, uri: &Uri) -> Result<Bytes, DataError> {
        let client = || self.client.get().ok_or(DataError::NotConnected);
        let answer = match uri.path() {
            "/data/cluster" => self.cluster.get(cluster(client()?, &self.facts)).await,
            "/data/live" => {
                let text = argument(uri, "minutes")?;
                let minutes = text.parse().ok().filter(|minutes| (1..=MINUTES_MAX).contains(minutes));
                let minutes = minutes.ok_or(DataError::Argument("minutes must be between 1 and 15"))?;
                self.overviews.entry(text).get(self.live.overview(minutes)).await
            }
            "/data/live/tables" => self.live_tables.get(self.live.tables(self.client.get())).await,
            "/data/versions" => self.versions.get(versions(client()?)).await,
            "/data/tables" => self.tables.get(tables(client()?, &self.days)).await,
            "/data/slowest" => self.slowest.get(slow_requests::slowest(client()?)).await,
            "/data/heat" => {
                let table = argument(uri, "table")?;
                self.heat.entry(table).get(heat::heat(client()?, table)).await
            }
            "/data/copies" => {
                let table = argument(uri, "table")?;
                self.copies.entry(table).get(heat::copies(client()?, table)).await
            }
            "/data/trace" => {
                let id = argument(uri, "id")?;
                self.traces.entry(id).get(slow_requests::trace(client()?, id)).await
            }
            "/data/availability" => {
                let text = argument(uri, "hours")?;
                let hours = text.parse::<u64>().ok().filter(|hours| HOURS.contains(hours));
                let hours = hours.ok_or(DataError::Argument("hours must be between 1 and 168"))?;
                self.availability.entry(text).get(self.availability(client()?, hours)).await
            }
            _ => return Err(DataError::Unknown),
        };
        answer.map_err(DataError::Failed)
    }

    async fn availability(&self, client: &Client, hours: u64) -> Result<Value, String> {
        match self.days.last_hours(client, hours, now_s()).await {
            Ok(shown) => Ok(shown),
            Err(Error::TableNotFound { .. }) => {
                Err("availability is not being recorded: run `evenkeel canary` beside each router".to_owned())
            }
            Err(error) => Err(failure_cause(&error, self.outage().await.as_ref())),
        }
    }

    async fn outage(&self) -> Option<Value> {
        let probe = async { health::probe(&self.config).await.map(|nodes| Outage::new(nodes).as_json()) };
        evenkeel_json::from_slice(&self.outage.get(probe).await.ok()?).ok()
    }
}

impl Site for Console {
    async fn answer(&self, head: RequestHead) -> Response<Full<Bytes>> {
        let mut response =
            if let (&Method::POST, Some(operation)) = (&head.method, head.uri.path().strip_prefix("/api/")) {
                let (status, json) = self.table_browser.respond(operation, &head.headers).await;
                plain(status, "application/json", json)
            } else if head.method != Method::GET {
                let mut refused = plain(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "text/plain; charset=utf-8",
                    "only GET is supported\n".into(),
                );
                refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
                refused
            } else if let Some(page) = pages::find(head.uri.path()) {
                page.answer(&head.headers)
            } else {
                match self.data(&head.uri).await {
                    Ok(json) => plain(StatusCode::OK, "application/json", json),
                    Err(fault) => {
                        let mut body = json!({ "error": fault.to_string() });
                        if head.uri.path() == "/data/cluster" {
                            body["outage"] = self.outage().await.into();
                        }
                        plain(fault.status(), "application/json", body.to_string().into())
                    }
                }
            };
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}

impl DataError {
    fn status(&self) -> StatusCode {
        match self {
            DataError::Unknown => StatusCode::NOT_FOUND,
            DataError::Argument(_) => StatusCode::BAD_REQUEST,
            DataError::NotConnected | DataError::Failed(_) => StatusCode::BAD_GATEWAY,
        }
    }
}

fn plain(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// A raw query argument. Table names and request IDs contain no characters that browsers escape.
fn argument<'a>(uri: &'a Uri, name: &str) -> Result<&'a str, DataError> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let value = pairs.filter_map(|pair| pair.split_once('=')).find(|(known, _)| *known == name);
    match value {
        Some((_, value)) if (1..=ARGUMENT_BYTES_MAX).contains(&value.len()) => Ok(value),
        _ => Err(DataError::Argument("an argument is missing, or too long")),
    }
}

async fn cluster(client: &Client, reader: &FactReader) -> Result<Value, Error> {
    let facts = reader.read(client, false).await?;
    let mut shown = json_view::cluster(&facts.state, &facts.servers);
    facts.names.add_to(&mut shown);
    shown["global_tables"] = regions::as_json(&facts.global_tables);
    shown["verdict"] = json!(verdict(&facts));
    shown["problems"] = crate::problems::as_json(&facts.problems);
    Ok(shown)
}

async fn versions(client: &Client) -> Result<Value, Error> {
    let nodes = client.admin().node_versions().await?;
    let row = |NodeVersions { node, versions }: &NodeVersions| match versions {
        Ok(versions) => json!({ "node": node.0, "program": versions.program, "log": versions.log }),
        Err(reason) => json!({ "node": node.0, "reason": reason }),
    };
    Ok(nodes.iter().map(row).collect())
}

async fn tables(client: &Client, days: &Days) -> Result<Value, Error> {
    let (tables, last) = tokio::join!(client.tables(), days.last_window(client, now_s()));
    let row = |table: &TableRow| {
        let [reads, writes] = last.tables.get(&table.name).copied().unwrap_or_default();
        json!({
            "name": table.name,
            "status": table.status.name(),
            "is_own": is_own(&table.name),
            "units": table.throughput.map(|units| [units.read_units, units.write_units]),
            "reads": reads,
            "writes": writes,
        })
    };
    let mut tables = tables?;
    tables.retain(|table| !is_hidden(&table.name));
    Ok(json!({ "began_s": last.began_s, "tables": tables.iter().map(row).collect::<Vec<_>>() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_found_by_their_names() {
        let uri = Uri::from_static("/data/heat?other=1&table=voyages");
        assert_eq!(argument(&uri, "table").ok(), Some("voyages"));
        for uri in ["/data/heat", "/data/heat?table", "/data/heat?table=", "/data/heat?tables=voyages"] {
            assert!(argument(&Uri::from_static(uri), "table").is_err(), "{uri}");
        }
    }
}
