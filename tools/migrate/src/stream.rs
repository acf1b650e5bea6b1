//! `evenkeel stream`: prints a table's changes or posts them to a handler.

mod delivery;
mod forward;
mod monitor;
mod tail;

use crate::api::transport::parse_endpoint;
use crate::api::{Api, Profile, enabled_stream, stream_label, text};
use crate::error::{Error, Result};
use crate::reader::Start;
use reqwest::Url;
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Where `evenkeel dev` listens.
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8000";

/// Prints to standard output, and returns false if that is closed.
pub type Print = fn(&str) -> std::io::Result<bool>;

/// Finds the API of the cluster that `--cluster` names, or else of the default cluster if there is one.
pub type Locate = fn(Option<&Path>) -> std::result::Result<Option<ClusterEndpoint>, String>;

/// A cluster's DynamoDB API, according to its files.
#[derive(Default)]
pub struct ClusterEndpoint {
    pub url: String,
    pub region: Option<String>,
    /// The cluster's CA certificate.
    pub ca: Option<PathBuf>,
}

/// Arguments of `evenkeel stream`.
#[derive(clap::Args)]
pub struct StreamArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Print a table's changes as they happen, one per line.
    Tail(Box<tail::Arguments>),
    /// Post a table's changes to a URL, as Lambda's DynamoDB events.
    ///
    /// Delivery is at least once and in order per item. Checkpoints are stored in the cluster, so the same command
    /// resumes on any machine. A second forwarder with the same name is a standby. The reference is docs/streams.md.
    Forward(Box<forward::Arguments>),
}

#[derive(clap::Args)]
struct Source {
    /// The table, whose stream must be enabled.
    table: String,
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`. It selects the endpoint; requests are still signed with AWS credentials.
    #[arg(long, value_name = "FILE")]
    cluster: Option<PathBuf>,
    /// URL of the DynamoDB API [default: that of --cluster, $AWS_ENDPOINT_URL, the profile or ./evenkeel-data, or port
    /// 8000 on 127.0.0.1].
    #[arg(long, value_name = "URL", value_parser = parse_endpoint)]
    endpoint: Option<Url>,
    /// AWS profile [default: credentials in the environment, $AWS_PROFILE, or the default profile].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Region to sign for [default: that of the cluster, the URL, the environment or the profile, or us-east-1].
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// CA certificates of the endpoint [default: $AWS_CA_BUNDLE, the profile's ca_bundle, the cluster's or the system's].
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// Runs until the stream ends or `stop` resolves.
///
/// # Errors
/// If a request is rejected, or unread records have expired.
pub async fn run(
    arguments: &StreamArguments,
    locate: Locate,
    print: Print,
    stop: impl Future<Output = ()>,
) -> Result {
    match &arguments.command {
        Command::Tail(arguments) => tokio::select! {
            result = tail::run(arguments, locate, print) => result,
            () = stop => Ok(()),
        },
        Command::Forward(arguments) => forward::run(arguments, locate, stop).await,
    }
}

impl StreamArguments {
    /// Where the caller should serve the process's metrics.
    pub fn admin(&self) -> Option<SocketAddr> {
        match &self.command {
            Command::Tail(_) => None,
            Command::Forward(arguments) => arguments.admin,
        }
    }
}

impl Source {
    fn connect(&self, locate: Locate) -> Result<Api> {
        let profile = Profile::load(self.profile.as_deref())?;
        let configured = profile.endpoint();
        let url = self.endpoint.as_ref().map(Url::as_str).or(configured.filter(|_| self.cluster.is_none()));
        let located = match url {
            Some(_) => None,
            None => locate(self.cluster.as_deref()).map_err(Error::Precondition)?,
        };
        let ClusterEndpoint { url, region, ca } = located.unwrap_or_else(|| ClusterEndpoint {
            url: url.unwrap_or(ENDPOINT_DEFAULT).to_owned(),
            ..ClusterEndpoint::default()
        });
        let url = parse_endpoint(&url).map_err(|error| {
            Error::Precondition(format!("AWS_ENDPOINT_URL, endpoint_url or --cluster: {error}"))
        })?;
        let ca = ca.filter(|_| profile.setting(&["AWS_CA_BUNDLE"], "ca_bundle").is_none());
        let streams =
            profile.streams_endpoint(&url)?.filter(|_| self.cluster.is_none() || self.endpoint.is_some());
        Api::new(
            &url,
            streams,
            profile,
            self.region.as_deref().or(region.as_deref()),
            self.ca.as_deref().or(ca.as_deref()),
        )
    }

    async fn stream(&self, api: &Api) -> Result<String> {
        let table = &self.table;
        enabled_stream(&api.table(table).await?).map(str::to_owned).ok_or_else(|| {
            Error::Precondition(format!("table {table} has no stream; enable it with `evenkeel table stream {table} new-and-old-images`"))
        })
    }

    /// The stream that replaced an ended one, if any.
    async fn successor(&self, api: &Api, ended: &str) -> Result<Option<String>> {
        let token = ["LastEvaluatedStreamArn", "ExclusiveStartStreamArn"];
        let streams = match api.list("ListStreams", json!({"TableName": self.table}), "Streams", token).await
        {
            Err(error) if error.is_not_found() => Vec::new(),
            streams => streams?,
        };
        let arns = streams.iter().map(|stream| text(&stream["StreamArn"]));
        let next = arns.filter(|arn| stream_label(arn) > stream_label(ended)).min();
        if let Some(next) = next {
            tracing::warn!(
                "continuing with the new stream {next}; writes between the two streams have no records"
            );
        }
        Ok(next.map(str::to_owned))
    }
}

fn parse_start(text: &str) -> std::result::Result<Start, String> {
    match text.to_lowercase().as_str() {
        "latest" => Ok(Start::Latest),
        "oldest" | "trim_horizon" | "trim-horizon" => Ok(Start::Oldest),
        _ => match evenkeel_model::text::date::parse(text) {
            Ok(time) if UNIX_EPOCH + Duration::from_nanos(time.0) > SystemTime::now() => {
                Err("the time is in the future".to_owned())
            }
            Ok(time) => Ok(Start::Time(time.0 / 1_000_000)),
            Err(expected) => Err(format!("{expected}, `oldest` or `latest`")),
        },
    }
}
