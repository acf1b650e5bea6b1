//! The command line of `evenkeel migrate`.

use crate::api::transport::parse_endpoint;
use crate::checkpoints::TABLE_DEFAULT;
use clap::ValueEnum;
use reqwest::Url;
use std::path::PathBuf;
use std::time::Duration;

const CREDENTIALS: &str = "Credentials";

/// Arguments of `evenkeel migrate`.
#[derive(clap::Args)]
pub struct MigrateArguments {
    /// URL of the source's DynamoDB API.
    #[arg(long, value_name = "ENDPOINT", value_parser = parse_endpoint)]
    pub(super) from: Url,
    /// URL of the source's Streams API [default: $AWS_ENDPOINT_URL_DYNAMODB_STREAMS, the profile's, or derived from --from].
    #[arg(long, value_name = "ENDPOINT", value_parser = parse_endpoint)]
    pub(super) from_streams: Option<Url>,
    /// URL of the target's DynamoDB API.
    #[arg(long, value_name = "ENDPOINT", value_parser = parse_endpoint)]
    pub(super) to: Url,
    /// Table to migrate; may be repeated [default: all].
    #[arg(long = "table", value_name = "NAME", value_delimiter = ',')]
    pub(super) tables: Vec<String>,
    #[command(flatten)]
    pub(super) goal: Goal,
    #[command(flatten)]
    pub(super) cutover: Cutover,
    /// Do not copy this setting; may be repeated. Otherwise the migration fails if the target cannot have it.
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    without: Vec<Setting>,
    /// Correct the differences that verification finds, by writing to the target.
    #[arg(long)]
    pub(super) repair: bool,
    /// How long verification waits for a silent stream to explain a difference.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = evenkeel_model::text::duration::parse)]
    pub(super) stream_timeout: Duration,
    /// Copy into a table that has items, and DELETE those that the source lacks.
    #[arg(long)]
    pub(super) overwrite: bool,
    /// Maximum items per second to copy or verify, and to replay, over all tables. It must exceed the source's write
    /// rate [default: no limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rate: Option<u32>,
    /// Batches of 25 items in flight.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(super) concurrency: u16,
    /// Directory for progress and spooled changes; required to resume.
    #[arg(long, value_name = "DIR", default_value = "./evenkeel-migration")]
    pub(super) state: PathBuf,
    /// Table on the target for leases and cut-over records, created if missing.
    #[arg(long, value_name = "NAME", default_value = TABLE_DEFAULT)]
    pub(super) checkpoint_table: String,
    /// AWS profile for both sides [default: credentials in the environment, $AWS_PROFILE, or the default profile].
    #[arg(long, value_name = "NAME", help_heading = CREDENTIALS)]
    pub(super) profile: Option<String>,
    /// AWS profile for the source.
    #[arg(long, value_name = "NAME", help_heading = CREDENTIALS)]
    pub(super) from_profile: Option<String>,
    /// AWS profile for the target.
    #[arg(long, value_name = "NAME", help_heading = CREDENTIALS)]
    pub(super) to_profile: Option<String>,
    /// Region of the source [default: that of the URL, the environment or the profile, or us-east-1].
    #[arg(long, value_name = "NAME", help_heading = CREDENTIALS)]
    pub(super) from_region: Option<String>,
    /// Region of the target, with the same default.
    #[arg(long, value_name = "NAME", help_heading = CREDENTIALS)]
    pub(super) to_region: Option<String>,
    /// CA certificates of the source [default: $AWS_CA_BUNDLE, the profile's ca_bundle, or the system's].
    #[arg(long, value_name = "FILE", help_heading = CREDENTIALS)]
    pub(super) from_ca: Option<PathBuf>,
    /// CA certificates of the target, with the same default.
    #[arg(long, value_name = "FILE", help_heading = CREDENTIALS)]
    pub(super) to_ca: Option<PathBuf>,
}

impl MigrateArguments {
    pub(super) fn copies(&self, setting: Setting) -> bool {
        !self.without.contains(&setting)
    }

    pub(super) fn left_out(&self) -> impl Iterator<Item = String> {
        self.without.iter().map(|setting| format!("{} (--without)", setting.name()))
    }
}

/// A setting of the source that the target must get.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Setting {
    /// The resource policies of the table and its stream.
    Policy,
    /// Time to live.
    Ttl,
    /// Point-in-time recovery.
    Recovery,
    /// Deletion protection.
    DeletionProtection,
    /// Encryption with a KMS key, or that of an encrypted Evenkeel cluster.
    Encryption,
    /// The billing mode and throughput limits.
    Throughput,
}

impl Setting {
    pub fn name(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }
}

#[derive(clap::Args)]
pub struct Goal {
    /// Check both sides and print the plan, without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Only compare all items of both sides; exit with status 1 unless they are equal.
    #[arg(long, conflicts_with_all = ["dry_run", "once", "cutover", "repair", "overwrite"])]
    pub verify: bool,
    /// Exit when the tables are in sync, instead of following the stream.
    #[arg(long, conflicts_with = "cutover")]
    pub once: bool,
}

#[derive(clap::Args)]
pub struct Cutover {
    /// After the source's writers have stopped: apply the last changes, verify, and enable the target's TTL and stream.
    #[arg(long)]
    pub cutover: bool,
    /// How long the source must have no writes before the cut-over.
    #[arg(long, value_name = "DURATION", default_value = "10s", requires = "cutover")]
    #[arg(value_parser = evenkeel_model::text::duration::parse)]
    pub quiet_period: Duration,
    /// Disable the source's stream to prove that it is drained, and compare only keys changed since the verification.
    #[arg(long, requires = "cutover")]
    pub close_stream: bool,
}
