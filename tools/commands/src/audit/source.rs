//! Where events are read from: a running cluster, which also serves its archive, or an archive alone.

use crate::archive::{Archive, LocationArguments, parse_moment};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, Context, SETUP};
use crate::signals::waiting_runtime;
use clap::Args;
use clap::builder::ArgPredicate::IsPresent;
use evenkeel_audit::{Head, ObjectName, Trail};
use evenkeel_client_core::audit::{self, AuditPage, AuditPart};
use evenkeel_client_core::{Client, Error};
use evenkeel_host::Objects;
use evenkeel_process::system::now_ms;

#[derive(Args)]
pub(super) struct SourceArguments {
    /// Start at this UTC time, such as 2026-08-01T12:00:00Z, or this long ago, such as 30m or 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<u64>,
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Read only the archive; the cluster need not be running. Implied by --config, --url and --from.
    #[arg(long, default_value_ifs = ["config", "url", "from"].map(|flag| (flag, IsPresent, "true")))]
    archive: bool,
    #[command(flatten)]
    location: LocationArguments,
}

/// Parses a time or an age into milliseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    match evenkeel_model::text::duration::parse(text) {
        Ok(age) => Ok(now_ms().saturating_sub(age.as_millis() as u64)),
        Err(_) => parse_moment(text)
            .map(|time| time.0 / 1_000_000)
            .map_err(|error| error + ", or an age such as 30m"),
    }
}

#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Cluster(&'a Client),
    Archive(&'a Archive),
}

impl SourceArguments {
    pub fn open(
        &self,
        work: impl AsyncFnOnce(Source<'_>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        if self.archive {
            let work = async { work(Source::Archive(&self.location.open_cluster(None).await?)).await };
            return evenkeel_tasks::block_on(&waiting_runtime().context(SETUP)?, work);
        }
        self.cluster.ask(async |client| work(Source::Cluster(client)).await)
    }
}

/// The state of a trail, and whether the cluster writes an archive.
pub(super) async fn head(client: &Client, trail: Trail) -> Result<(Head, bool), Error> {
    let page = audit::read(client, trail as u8, AuditPart::Head).await?;
    let malformed = || Error::Internal { message: format!("the state of the {trail} trail is malformed") };
    Ok((Head::decode(&page.text).ok_or_else(malformed)?, page.has_archive))
}

impl Source<'_> {
    /// As [`head`]. An archive alone has the state of an empty trail.
    pub async fn head(self, trail: Trail) -> Result<(Head, bool), CommandError> {
        match self {
            Source::Cluster(client) => Ok(head(client, trail).await?),
            Source::Archive(_) => Ok((Head::default(), true)),
        }
    }

    /// The cluster's next events after this one; `None` at the end.
    pub async fn events(self, trail: Trail, after: u64) -> Result<Option<AuditPage>, CommandError> {
        let Source::Cluster(client) = self else { return Ok(None) };
        let page = audit::read(client, trail as u8, AuditPart::Events(after)).await?;
        Ok(Some(page).filter(|page| page.last > after))
    }

    /// The archive's objects, in order.
    pub async fn objects(self, trail: Trail) -> Result<Vec<ObjectName>, CommandError> {
        let (mut objects, mut after) = (Vec::new(), String::new());
        loop {
            let mut names: Vec<String> = match self {
                Source::Cluster(client) => {
                    let page = audit::read(client, trail as u8, AuditPart::Names(after)).await?;
                    page.text.lines().map(str::to_owned).collect()
                }
                Source::Archive(Archive { store, cluster, .. }) => {
                    let page = store.list(&trail.folder(*cluster), &after).await?;
                    page.objects.into_iter().map(|object| object.name).collect()
                }
            };
            objects.extend(names.iter().filter_map(|name| ObjectName::parse(name)));
            let Some(last) = names.pop() else { return Ok(objects) };
            after = last;
        }
    }

    /// The lines of an object.
    pub async fn object(self, trail: Trail, name: ObjectName) -> Result<String, CommandError> {
        match self {
            Source::Cluster(client) => {
                Ok(audit::read(client, trail as u8, AuditPart::Object(name.to_string())).await?.text)
            }
            Source::Archive(Archive { store, cluster, .. }) => {
                let content = store.get(&format!("{}{name}", trail.folder(*cluster))).await;
                Ok(String::from_utf8_lossy(&content?).into_owned())
            }
        }
    }
}
