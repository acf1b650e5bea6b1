//! The object store of the cluster that is restored into. Its nodes read from no other store.

use super::{ANSWERED_WITHIN, RestoreError};
use crate::archive::{Archive, RetryingStore, StoredBackup, list_all, open_store, section_of};
use crate::cluster::ClusterArguments;
use crate::output::{size, tell};
use clap::Args;
use evenkeel_archive::limits::GETS_MAX;
use evenkeel_archive::names;
use evenkeel_client::{Client, CoreArchive};
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::{ClusterId, TableId};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A node's configuration in the directory of `evenkeel dev`.
const DEV_NODE_FILE: &str = "node-1/node.toml";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Where the target cluster keeps its archive.
#[derive(Args, Clone, Debug)]
pub struct TargetArguments {
    /// Configuration of a node or router of the target cluster, if that uses another object store: the tables' objects are
    /// copied there first. Not needed for `evenkeel dev`.
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
}

/// The target cluster's store.
pub struct Target<'a> {
    source: &'a Archive,
    /// `None` if it is the source's store.
    other_store: Option<RetryingStore>,
    cluster: Option<ClusterId>,
}

impl TargetArguments {
    /// Opens the store, and starts the archive of a cluster that keeps one only on request.
    pub async fn open<'a>(
        &self,
        client: &Client,
        cluster: &ClusterArguments,
        source: &'a Archive,
    ) -> Result<Target<'a>, RestoreError> {
        let of_dev = Some(cluster.file().with_file_name(DEV_NODE_FILE)).filter(|file| file.exists());
        let section = self.target_config.clone().or(of_dev).map(|file| section_of(&file)).transpose()?;
        let other = section.filter(|section| *section != source.section);
        let other_store = other.as_ref().map(open_store).transpose()?;
        let target = Target { source, other_store, cluster: cluster.id()? };
        target.start_archive(client).await?;
        Ok(target)
    }
}

impl Target<'_> {
    fn store(&self) -> &RetryingStore {
        self.other_store.as_ref().unwrap_or(&self.source.store)
    }

    async fn start_archive(&self, client: &Client) -> Result<(), RestoreError> {
        let is_off = |core: &CoreArchive| core.state.as_ref().is_ok_and(|state| !state.is_on);
        let began = Instant::now();
        while client.archive_states().await?.iter().any(is_off) {
            let cluster = self.cluster.filter(|_| began.elapsed() < ANSWERED_WITHIN);
            self.store()
                .put(&names::switch(cluster.ok_or(RestoreError::ArchiveOff)?), Default::default())
                .await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Copies those objects of a table that the target's store lacks.
    pub async fn copy_table(&self, cluster: ClusterId, table: TableId) -> Result<(), ObjectError> {
        let Some(store) = &self.other_store else { return Ok(()) };
        let folder = names::table_folder(cluster, table);
        let mut missing = list_all(&self.source.store, &folder).await?;
        let present = list_all(store, &folder).await?;
        missing.retain(|object| present.binary_search_by(|other| other.name.cmp(&object.name)).is_err());
        if !missing.is_empty() {
            let bytes = size(missing.iter().map(|object| object.bytes).sum());
            tell(format_args!("copying {} objects ({bytes}) to the target cluster's store", missing.len()));
        }
        let copy = async |object: &ObjectInfo| match self.source.store.get(&object.name).await {
            // Retention has deleted it since it was listed.
            Err(ObjectError::Absent(_)) => Ok(()),
            content => store.put(&object.name, content?).await,
        };
        for batch in missing.chunks(GETS_MAX) {
            at_most(GETS_MAX, batch.iter().map(&copy)).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Adds the source cluster's backups, or those of one table, to the target's. Returns how many were new.
    pub async fn adopt_backups(&self, only: Option<&str>) -> Result<usize, ObjectError> {
        let Some(cluster) = self.cluster else {
            tell(format_args!(
                "warning: backups are skipped, because the client configuration has no cluster id"
            ));
            return Ok(0);
        };
        let folder = names::backups(cluster);
        let present = list_all(self.store(), &folder).await?;
        let present: BTreeSet<_> = present.iter().filter_map(|object| names::job_in(&object.name)).collect();
        let mut backups = StoredBackup::read_all(self.source, &[self.source.cluster]).await?;
        backups.retain(|found| {
            !present.contains(&found.backup.id) && only.is_none_or(|name| name == found.table.name)
        });
        let mut copied = BTreeSet::new();
        for StoredBackup { backup, table, cluster } in &backups {
            if copied.insert((*cluster, table.id)) {
                self.copy_table(*cluster, table.id).await?;
            }
            self.store().put(&format!("{folder}{}", backup.id), backup.encode().into()).await?;
        }
        Ok(backups.len())
    }
}
