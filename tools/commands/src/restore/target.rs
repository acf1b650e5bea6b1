//! The object store of the cluster that is restored into. Its nodes read from no other store.

use super::RETRY_TIMEOUT;
use crate::archive::{Archive, Backups, RetryingStore, StoredBackup, list_all, open_store, section_of};
use crate::cluster::ClusterArguments;
use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, failure};
use crate::output::{eprint, size};
use clap::Args;
use evenkeel_archive::limits::GETS_MAX;
use evenkeel_archive::names;
use evenkeel_archive_encryption::Keyring;
use evenkeel_client_core::{Client, CoreArchive, encryption};
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{ClusterId, TableId};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A node's configuration in the directory of `evenkeel dev`.
const DEV_NODE_FILE: &str = "node-1/node.toml";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PLAINTEXT_TARGET: &str = "the data is encrypted, but the target cluster is not, or not on all nodes; use an encrypted cluster, or give \
    --allow-plaintext";

/// Where the target cluster keeps its archive.
#[derive(Args, Clone, Debug)]
pub struct TargetArguments {
    /// Configuration of a node or router of the target cluster, if that uses another root key or object store. The
    /// tables' objects are copied to that store first. Not needed for `evenkeel dev`.
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
    /// Copy encrypted data into a cluster that is not encrypted, which stores it in plaintext.
    #[arg(long)]
    allow_plaintext: bool,
}

pub struct Target<'a> {
    source: &'a Archive,
    store: RetryingStore,
    /// Whether the source uses the same store.
    is_shared: bool,
    allows_plaintext: bool,
    cluster: Option<ClusterId>,
}

impl TargetArguments {
    /// Rejects a target cluster that would store encrypted data in plaintext.
    pub async fn require_encryption(&self, client: &Client) -> Result<(), CommandError> {
        if self.allow_plaintext || encryption::describe(client).await?.nodes(false).is_empty() {
            return Ok(());
        }
        Err(PLAINTEXT_TARGET.into())
    }

    /// Opens the store, and starts the archive of a cluster that keeps one only on request.
    pub async fn open<'a>(
        &self,
        client: &Client,
        cluster: &ClusterArguments,
        source: &'a Archive,
    ) -> Result<Target<'a>, CommandError> {
        let of_dev = Some(cluster.file().with_file_name(DEV_NODE_FILE)).filter(|file| file.exists());
        let cluster = cluster.id()?;
        let (section, root_key) = match self.target_config.clone().or(of_dev) {
            Some(file) => (section_of(&file)?, Some(RootKeyOptions::default().or_config(Some(&file))?)),
            None => (source.section.clone(), None),
        };
        let keyring = match (cluster, root_key) {
            (Some(cluster), Some(root_key)) => Keyring::new(cluster, root_key),
            (None, Some(Some(_))) => {
                return Err(failure!(
                    "the target cluster is encrypted; give its id as `cluster` in the client configuration"
                ));
            }
            _ => Keyring::existing(cluster.unwrap_or(source.cluster), source.root_key()),
        };
        let store = open_store(&section, keyring)?;
        let (is_shared, allows_plaintext) = (section == source.section, self.allow_plaintext);
        let target = Target { source, store, is_shared, allows_plaintext, cluster };
        target.start_archive(client).await?;
        Ok(target)
    }
}

impl Target<'_> {
    async fn start_archive(&self, client: &Client) -> Result<(), CommandError> {
        let is_off = |core: &CoreArchive| core.state.as_ref().is_ok_and(|state| !state.is_on);
        let began = Instant::now();
        while client.archive_states().await?.iter().any(is_off) {
            let cluster = self.cluster.filter(|_| began.elapsed() < RETRY_TIMEOUT);
            let cluster = cluster.ok_or_else(|| {
                failure!(
                    "the target cluster does not start its archive; give a configuration of its nodes as \
                     --target-config, and its id as `cluster` in the client configuration"
                )
            })?;
            self.store.put(&names::switch(cluster), Default::default()).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Gives the target the data keys of a table, and copies those of its objects that the target's store lacks.
    pub async fn copy_table(&self, cluster: ClusterId, table: TableId) -> Result<(), ObjectError> {
        let store = &self.store;
        store.adopt_keys(&self.source.store, cluster, table).await?;
        if self.is_shared {
            return Ok(());
        }
        let folder = names::table_folder(cluster, table);
        let mut missing = list_all(&self.source.store, &folder).await?;
        let present = list_all(store, &folder).await?;
        let present: SortedSet<&str> =
            present.iter().map(|object| names::split_key(&object.name).0).collect();
        missing.retain(|object| !present.contains(names::split_key(&object.name).0));
        let is_encrypted = |object: &ObjectInfo| names::split_key(&object.name).1.is_some();
        if !self.allows_plaintext && missing.iter().any(is_encrypted) && !store.encrypts().await? {
            return Err(ObjectError::Key(PLAINTEXT_TARGET.to_owned()));
        }
        if !missing.is_empty() {
            let bytes = size(missing.iter().map(|object| object.bytes).sum());
            eprint(format_args!("copying {} objects ({bytes}) to the target cluster's store", missing.len()));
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
    ///
    /// # Errors
    /// A backup was left out.
    pub async fn adopt_backups(&self, only: Option<&str>) -> Result<usize, CommandError> {
        let Backups { readable: mut backups, unreadable } =
            StoredBackup::read_all(self.source, &[self.source.cluster]).await?;
        backups.retain(|found| only.is_none_or(|name| name == found.table.name));
        let adopted = if backups.is_empty() { 0 } else { self.adopt(backups).await? };
        // The table of an unreadable backup is unknown, so it concerns only a restore of all tables.
        if only.is_none() {
            Backups::check(&unreadable)?;
        }
        Ok(adopted)
    }

    async fn adopt(&self, mut backups: Vec<StoredBackup>) -> Result<usize, CommandError> {
        let cluster = self.cluster.ok_or_else(|| {
            failure!(
                "the backups are not restored; give the target's id as `cluster` in the client configuration, and repeat \
                 the command"
            )
        })?;
        let folder = names::backups(cluster);
        let present = list_all(&self.store, &folder).await?;
        let present: SortedSet<_> = present.iter().filter_map(|object| names::job_in(&object.name)).collect();
        backups.retain(|found| !present.contains(&found.backup.id));
        let mut copied = SortedSet::new();
        for StoredBackup { backup, table, cluster } in &backups {
            if copied.insert((*cluster, table.id)) {
                self.copy_table(*cluster, table.id).await?;
            }
            self.store.put(&format!("{folder}{}", backup.id), backup.encode().into()).await?;
        }
        Ok(backups.len())
    }
}
