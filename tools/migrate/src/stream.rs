//! `evenkeel stream`: prints a table's changes or posts them to a handler.

mod delivery;
mod forward;
mod tail;

use crate::api::transport::parse_endpoint;
use crate::api::{Api, Profile, enabled_stream, stream_label, text};
use crate::error::{Error, Result};
use crate::reader::Start;
use reqwest::Url;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Where `evenkeel dev` listens.
const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8000";

/// Prints to standard output, and returns false if that is closed.
pub type Print = fn(&str) -> std::io::Result<bool>;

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
    /// resumes on any machine. A second forwarder with the same name is a standby. The reference is docs/triggers.md.
    Forward(Box<forward::Arguments>),
}

#[derive(clap::Args)]
struct Source {
    /// The table, whose stream must be enabled.
    table: String,
    /// URL of the DynamoDB API [default: $AWS_ENDPOINT_URL, the profile's endpoint_url, or port 8000 on 127.0.0.1].
    #[arg(long, alias = "endpoint-url", value_name = "URL", value_parser = parse_endpoint)]
    endpoint: Option<Url>,
    /// AWS profile [default: credentials in the environment, $AWS_PROFILE, or the default profile].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Region to sign for [default: that of the URL, the environment or the profile, or us-east-1].
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// CA certificates of the endpoint [default: $AWS_CA_BUNDLE, the profile's ca_bundle, or the system's].
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// Runs until the stream ends or `stop` resolves.
///
/// # Errors
/// If a request is rejected, or unread records have expired.
pub async fn run(arguments: &StreamArguments, print: Print, stop: impl Future<Output = ()>) -> Result {
    match &arguments.command {
        Command::Tail(arguments) => tokio::select! {
            result = tail::run(arguments, print) => result,
            () = stop => Ok(()),
        },
        Command::Forward(arguments) => forward::run(arguments, stop).await,
    }
}

impl Source {
    fn connect(&self) -> Result<Api> {
        let profile = Profile::load(self.profile.as_deref())?;
        let configured = profile.setting(&["AWS_ENDPOINT_URL_DYNAMODB", "AWS_ENDPOINT_URL"], "endpoint_url");
        let url =
            self.endpoint.clone().map_or_else(|| parse_endpoint(configured.unwrap_or(ENDPOINT_DEFAULT)), Ok);
        let url =
            url.map_err(|error| Error::Precondition(format!("AWS_ENDPOINT_URL or endpoint_url: {error}")))?;
        Api::new(&url, profile, self.region.as_deref(), self.ca.as_deref())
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
        _ => match evenkeel_units::date::parse(text) {
            Ok(time) if UNIX_EPOCH + Duration::from_nanos(time.0) > SystemTime::now() => {
                Err("the time is in the future".to_owned())
            }
            Ok(time) => Ok(Start::Time(time.0 / 1_000_000)),
            Err(expected) => Err(format!("{expected}, `oldest` or `latest`")),
        },
    }
}
