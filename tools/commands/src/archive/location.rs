//! Which archive a command reads.

use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::inspect::LocalRuntime;
use clap::Args;
use evenkeel_archive::limits::REBUILD_BYTES_MAX;
use evenkeel_archive::{
    Item, RebuildError, RebuildRequest, RebuildSummary, RetryStore, StoreLimits, rebuild,
};
use evenkeel_archive_encryption::{EncryptedStore, Keyring, ScratchStore, clusters};
use evenkeel_keys::RootKey;
use evenkeel_model::catalogue::timelines::Timeline;
use evenkeel_model::toml_file;
use evenkeel_model::{ClusterId, Timestamp};
use evenkeel_objects::{Store, StoreSection};
use serde::Deserialize;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use tempfile::TempDir;

/// Where an archive is, and whose.
#[derive(Args, Clone, Debug)]
pub struct LocationArguments {
    /// Node or router configuration file with the archive's location.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/node-1/node.toml")]
    config: PathBuf,
    /// Archive location, instead of --config: s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX or
    /// file:///DIRECTORY.
    #[arg(long, value_name = "URL", conflicts_with = "config")]
    url: Option<String>,
    /// An option of the object store at --url; may be repeated.
    #[arg(long = "option", value_name = "NAME=VALUE", requires = "url")]
    options: Vec<String>,
    /// Use this machine's cloud instance credentials.
    #[arg(long, requires = "url")]
    instance_credentials: bool,
    /// Id of the cluster that wrote the archive, if the store holds several.
    #[arg(long, value_name = "ID")]
    from: Option<ClusterId>,
    /// Id of the timeline, if the cluster's disks were rolled back or copied. Default: the newest, or the one that has --at.
    #[arg(long, value_name = "ID")]
    timeline: Option<ClusterId>,
    #[command(flatten)]
    root_key: RootKeyOptions,
}

/// A store whose failed requests are retried.
pub type RetryingStore = EncryptedStore<RetryStore<Store, LocalRuntime>>;

pub struct Archive {
    pub store: RetryingStore,
    pub section: StoreSection,
    pub cluster: ClusterId,
    /// The history whose tables are read.
    pub timeline: Timeline,
    /// Spill space for rebuilds.
    pub scratch: ScratchStore<Store>,
    _directory: TempDir,
}

/// The archive settings of a node or router configuration; other keys are ignored.
#[derive(Deserialize)]
struct ConfigFile {
    archive: Option<ArchiveSection>,
}

#[derive(Deserialize)]
struct ArchiveSection {
    url: String,
    #[serde(default)]
    options: Vec<String>,
    #[serde(default)]
    instance_credentials: bool,
}

impl LocationArguments {
    pub async fn open(&self) -> Result<Archive, CommandError> {
        self.open_other(None, None).await
    }

    /// The same, but among several clusters `own` is no candidate, and the timeline is the one that has a time.
    pub async fn open_other(
        &self,
        own: Option<ClusterId>,
        at: Option<Timestamp>,
    ) -> Result<Archive, CommandError> {
        self.open_cluster(own).await?.follow(self.timeline, at).await
    }

    /// The archive, for what all timelines of the cluster share.
    pub async fn open_cluster(&self, own: Option<ClusterId>) -> Result<Archive, CommandError> {
        let (archive, mut clusters) = self.open_all().await?;
        if clusters.len() > 1 {
            clusters.retain(|cluster| Some(*cluster) != own);
        }
        Archive::open(archive.section.clone(), only(clusters, &archive.section.url)?, archive.root_key())
    }

    /// All clusters that the arguments match, and the archive of the first.
    pub async fn open_all(&self) -> Result<(Archive, Vec<ClusterId>), CommandError> {
        let section = match &self.url {
            Some(url) => StoreSection {
                url: url.clone(),
                options: self.options.clone(),
                instance_credentials: self.instance_credentials,
            },
            None => section_of(&self.config)?,
        };
        let clusters = match self.from {
            Some(cluster) => vec![cluster],
            None => clusters(&connect(&section)?).await?,
        };
        let cluster = *clusters.first().ok_or_else(|| failure!("there is no archive at {}", section.url))?;
        let root_key = self.root_key.or_config(self.url.is_none().then_some(self.config.as_path()))?;
        Ok((Archive::open(section, cluster, root_key)?, clusters))
    }
}

/// Opens a store.
///
/// # Errors
/// The URL or the options are invalid.
pub fn open_store(section: &StoreSection, keyring: Keyring) -> Result<RetryingStore, CommandError> {
    Ok(EncryptedStore::new(connect(section)?, Arc::new(keyring)))
}

fn connect(section: &StoreSection) -> Result<RetryStore<Store, LocalRuntime>, CommandError> {
    let store = Store::open(section, |name| std::env::var(name).ok())?;
    Ok(RetryStore::new(store, LocalRuntime(Instant::now()), StoreLimits::default()))
}

/// The store that the configuration of a node or router names.
///
/// # Errors
/// The file is unreadable, or names none.
pub fn section_of(path: &Path) -> Result<StoreSection, CommandError> {
    optional_section_of(path)?.ok_or_else(|| unusable_config(path, "missing section [archive]"))
}

/// The same for a file that need not name a store.
pub fn optional_section_of(path: &Path) -> Result<Option<StoreSection>, CommandError> {
    let fault = |reason: String| unusable_config(path, &reason);
    let text = std::fs::read_to_string(path).map_err(|error| fault(error.to_string()))?;
    let file: ConfigFile = toml_file::from_str(&text).map_err(|error| fault(error.to_string()))?;
    Ok(file.archive.map(|ArchiveSection { url, options, instance_credentials }| StoreSection {
        url,
        options,
        instance_credentials,
    }))
}

fn only(clusters: Vec<ClusterId>, url: &str) -> Result<ClusterId, CommandError> {
    match clusters.as_slice() {
        &[cluster] => Ok(cluster),
        [] => Err(failure!("there is no archive at {url}")),
        several => {
            let ids: Vec<String> = several.iter().map(ClusterId::to_string).collect();
            Err(failure!(
                "{url} holds archives of several clusters; select one with --from: {}",
                ids.join(", ")
            ))
        }
    }
}

impl Archive {
    /// Opens the archive of a known cluster at its first timeline, without a request to the store.
    pub fn open(
        section: StoreSection,
        cluster: ClusterId,
        root_key: Option<RootKey>,
    ) -> Result<Archive, CommandError> {
        let (store, directory) =
            (open_store(&section, Keyring::existing(cluster, root_key))?, TempDir::new().context(SETUP)?);
        let scratch = ScratchStore::new(Store::directory(directory.path())?, store.keyring());
        Ok(Archive {
            store,
            section,
            cluster,
            timeline: Timeline::first(cluster),
            scratch,
            _directory: directory,
        })
    }

    pub fn root_key(&self) -> Option<RootKey> {
        self.store.keyring().root_key().cloned()
    }

    /// Rebuilds the requested content and passes its items to `take`.
    pub async fn rebuild(
        &self,
        wanted: &RebuildRequest,
        mut take: impl FnMut(Vec<Item>),
    ) -> Result<RebuildSummary, RebuildError> {
        let take = async |items: Vec<Item>| {
            take(items);
            ControlFlow::<()>::Continue(())
        };
        rebuild(&self.store, &self.scratch, wanted, REBUILD_BYTES_MAX, take).await
    }
}

fn unusable_config(path: &Path, reason: &str) -> CommandError {
    failure!("{}: {reason}; pass a node's configuration file with --config, or use --url", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_kind_of_configuration_locates_the_archive() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        let file = "[archive]\nurl = \"s3://ships/log\"\ninterval_seconds = 5\n[http]\nregion = \"sea\"\n";
        std::fs::write(&path, file).unwrap();
        let section = section_of(&path).unwrap();
        assert_eq!((section.url.as_str(), section.options.len()), ("s3://ships/log", 0));
        std::fs::write(&path, "[http]\n").unwrap();
        assert!(section_of(&path).unwrap_err().to_string().contains("[archive]"));
    }

    #[test]
    fn the_only_cluster_needs_no_name() {
        let only = |ids: &[u128]| only(ids.iter().copied().map(ClusterId).collect(), "file:///archive");
        assert!(only(&[]).unwrap_err().to_string().starts_with("there is no archive at "));
        assert_eq!(only(&[7]).unwrap(), ClusterId(7));
        assert!(only(&[7, 8]).unwrap_err().to_string().contains("--from"));
    }
}
