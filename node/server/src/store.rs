//! A node's drives: their identity, and which shard is on which.
//!
//! Each drive has a label with the node's whole layout, so any one drive knows what the others held. At startup the node
//! compares the labels with its configuration ([`plan`]), and applies a change in three steps:
//!
//! 1. All drives get the current layout, and the keyring if there is one. A new drive is now labelled, but not yet listed.
//! 2. New shard directories are created, and moving shards are copied.
//! 3. All drives get the next layout. Then the originals of moved shards are deleted.
//!
//! The highest revision counts. After a crash, the next start therefore either plans again or completes step 3. No shard
//! runs before that.

mod error;
mod keyring;
mod label;
mod plan;
mod rebuild;
#[cfg(test)]
mod tests;
mod wal_version;

use crate::config::{NodeConfig, NodeSection};
pub use error::StoreError;
use error::at;
use evenkeel_driver::create_dir;
use evenkeel_driver::diagnostics::{Fault, Finding};
use evenkeel_keys::Keyring;
pub use keyring::read_keys;
use label::{Label, Layout, shard_directory};
use plan::{Desired, Plan, REPLACED};
pub use rebuild::unfinished_rebuild;
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
pub use wal_version::outdated_wal_version;

/// The file that a running shard keeps locked.
const LOCK: &str = "LOCK";

/// A node's formatted drives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// Chosen at random when the node is formatted. The catalogue rejects a node whose id changes.
    pub id: u128,
    /// Whether it was just formatted, so the node has made no promises.
    pub is_fresh: bool,
    /// The shards, by number.
    pub shards: Vec<ShardStore>,
}

/// Where a shard keeps its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStore {
    pub directory: PathBuf,
    /// See [`evenkeel_partition::CoreConfig::epoch`].
    pub epoch: u8,
    /// The device number of its file system.
    pub device: u64,
    /// How many of the node's shards share its file system, including itself.
    pub sharing_count: u64,
}

impl Store {
    /// Opens a node's drives, and adapts their layout to the configuration. Also returns the keyring of an encrypted node.
    pub fn open(config: &NodeConfig) -> Result<(Store, Option<Keyring>), StoreError> {
        if let Some(notice) = config.shards_notice() {
            tracing::info!("the node {notice}");
        }
        check_key_location(config)?;
        open(&Desired::of(config))
    }
}

/// Keeps a new node from encrypting its disk with a key that lies on it. A node with data starts regardless, because
/// stopping it would protect nothing.
pub fn check_key_location(config: &NodeConfig) -> Result<(), StoreError> {
    // Beside Vault, a key file protects no new data.
    let uses_vault = config.encryption.as_ref().is_some_and(|section| section.vault_address.is_some());
    let has_data = |path: &PathBuf| !label::shards_in(path).is_ok_and(|shards| shards.is_empty());
    match crate::hazards::key_on_data_disk(config) {
        Some((key, data)) if !uses_vault && !config.node.data.iter().any(has_data) => {
            Err(StoreError::KeyOnDataDisk { key: key.to_owned(), data: data.to_owned() })
        }
        _ => Ok(()),
    }
}

/// The node's shard count according to its drives, including lost shards. `None` for a new node.
pub fn stored_shards(node: &NodeSection) -> Option<u16> {
    let labels = node.data.iter().filter_map(|path| Label::read(path).ok().flatten());
    let count = labels.map(|label| label.layout.shards.len()).max()?;
    u16::try_from(count).ok().filter(|&count| count > 0)
}

/// The node's id according to its drives. Release 564a2dec did not record it.
pub fn stored_id(data: &[PathBuf]) -> Option<u32> {
    let owner = data.iter().find_map(|path| Label::read(path).ok()??.layout.owner)?;
    owner.split(' ').nth(1)?.parse().ok()
}

/// Checks that a node whose id is unknown has no data, before it requests a new id.
pub fn check_empty(data: &[PathBuf]) -> Result<(), StoreError> {
    for path in data {
        if Label::read(path)?.is_some() || !label::shards_in(path)?.is_empty() {
            let reason = "it has data, but does not say of which node; set node.id".to_owned();
            return Err(StoreError::Malformed { path: path.clone(), reason });
        }
    }
    Ok(())
}

/// Whether a process has one of the shards in this data directory open.
pub fn is_in_use(data: &Path) -> bool {
    let is_locked =
        |shard| matches!(lock(&shard_directory(data, shard).join(LOCK)), Err(StoreError::InUse { .. }));
    label::shards_in(data).is_ok_and(|shards| shards.into_iter().any(is_locked))
}

/// The drives that hold other shards of the same nodes as these directories, each described by its node and last path.
pub fn omitted_drives(paths: &[PathBuf]) -> BTreeSet<String> {
    let labels: Vec<Label> = paths.iter().filter_map(|path| Label::read(path).ok().flatten()).collect();
    let mut omitted = BTreeSet::new();
    for Label { store, layout, .. } in &labels {
        for drive in &layout.drives {
            let is_given = labels.iter().any(|label| (label.store, label.drive) == (*store, drive.id));
            let shards = layout.shards_on(drive.id);
            if let Some(owner) = layout.owner.as_ref().filter(|_| !is_given && !shards.is_empty()) {
                omitted.insert(format!("{owner} also had shards {shards:?} in {}", drive.path));
            }
        }
    }
    omitted
}

/// Checks whether the node can start with its drives, and reports what a start would change. Writes nothing.
pub fn check_drives(config: &NodeConfig) -> Vec<Finding> {
    let finding = |measured, fault| Finding { subject: "drives", measured, fault };
    let wanted = Desired::of(config);
    let plan = check_key_location(config).and_then(|()| Plan::new(&wanted));
    match plan.and_then(|plan| plan.keyring(&wanted).map(|_| plan)) {
        Ok(plan) => {
            let notices = config.shards_notice().into_iter().chain(plan.notices);
            notices.map(|notice| finding(notice, None)).collect()
        }
        Err(error) => {
            let consequence = "The node does not start";
            let fault = Fault { is_fatal: true, consequence, remedy: error.to_string() };
            vec![finding(config.node.data.to_string(), Some(fault))]
        }
    }
}

fn open(wanted: &Desired<'_>) -> Result<(Store, Option<Keyring>), StoreError> {
    let mut plan = Plan::new(wanted)?;
    let mut keyring = plan.keyring(wanted)?;
    if plan.has_work() {
        wanted.paths.iter().try_for_each(|path| create_dir(path).map_err(at(path)))?;
        plan::check_distinct(wanted.paths)?;
        let _drives = wanted.paths.iter().map(|path| lock(path)).collect::<Result<Vec<_>, _>>()?;
        // Another process may have changed them before they were locked.
        plan = Plan::new(wanted)?;
        keyring = plan.keyring(wanted)?;
        // A running node locks only its shards.
        let shards = plan.drives.iter().flat_map(|drive| drive.shard_directories());
        let files = shards.map(|shard| shard.join(LOCK)).filter(|file| file.exists());
        let _shards = files.map(|file| lock(&file)).collect::<Result<Vec<_>, _>>()?;
        for notice in plan.notices.iter() {
            tracing::warn!("{notice}");
        }
        if plan.current.shards.is_empty() {
            // Before the labels, or a crash in between would leave a node that does not know that it is empty.
            rebuild::mark(wanted.paths)?;
        }
        plan.commit(&plan.current)?;
        keyring.iter().try_for_each(|keyring| keyring.save(wanted.paths)).map_err(StoreError::SaveKeyring)?;
        plan.create_shards()?;
        plan.commit(&plan.next)?;
        for marker in
            plan.drives.iter().filter(|drive| drive.is_replaced).map(|drive| drive.path.join(REPLACED))
        {
            fs::remove_file(&marker).map_err(at(&marker))?;
        }
    }
    Ok((plan.store()?, keyring))
}

/// Unlocks explicitly, because a child process that is being spawned briefly shares the descriptor.
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

fn lock(path: &Path) -> Result<Lock, StoreError> {
    let file = File::open(path).map_err(at(path))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: path.to_owned() }),
        // Network file systems cannot lock a directory. Shards still lock their own files.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Lock(file)),
    }
}

impl Plan {
    /// Labels all drives with a layout, and then deletes the shard directories that it does not list.
    fn commit(&self, layout: &Layout) -> Result<(), StoreError> {
        // New drives come last. One that alone had the layout could be removed unnoticed, and later return with stale
        // copies that would replace the originals.
        let (listed, new): (Vec<_>, Vec<_>) =
            self.drives.iter().partition(|drive| self.current.has(drive.id));
        for drive in listed.into_iter().chain(new) {
            Label { store: self.store, drive: drive.id, layout: layout.clone() }.write(&drive.path)?;
        }
        for drive in &self.drives {
            for directory in drive.leftovers(layout).map(|shard| shard_directory(&drive.path, shard)) {
                if directory.exists() {
                    fs::remove_dir_all(&directory).map_err(at(&directory))?;
                    sync(&drive.path)?;
                }
            }
        }
        Ok(())
    }

    fn create_shards(&self) -> Result<(), StoreError> {
        for (shard, next) in self.next.shards.iter().enumerate() {
            let directory = self.directory(next.drive, shard);
            match self.current.shards.get(shard).filter(|current| current.epoch == next.epoch) {
                Some(current) if current.drive == next.drive => {}
                Some(current) => copy(&self.directory(current.drive, shard), &directory)?,
                None => create_dir(&directory).map_err(at(&directory))?,
            }
        }
        Ok(())
    }

    fn store(&self) -> Result<Store, StoreError> {
        let mut shards = Vec::new();
        let mut devices = Vec::new();
        for (shard, entry) in self.next.shards.iter().enumerate() {
            let directory = self.directory(entry.drive, shard);
            let device = fs::metadata(&directory).map_err(at(&directory))?.dev();
            devices.push(device);
            shards.push(ShardStore { directory, epoch: entry.epoch, device, sharing_count: 0 });
        }
        for (shard, device) in shards.iter_mut().zip(&devices) {
            shard.sharing_count = devices.iter().filter(|other| *other == device).count() as u64;
        }
        Ok(Store { id: self.store, is_fresh: self.current.shards.is_empty(), shards })
    }
}

/// Copies a shard's directory; durable on return.
fn copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    create_dir(to).map_err(at(to))?;
    for entry in fs::read_dir(from).map_err(at(from))? {
        let name = entry.map_err(at(from))?.file_name();
        let from = from.join(&name);
        let to = to.join(&name);
        if from.is_dir() {
            copy(&from, &to)?;
        } else if name != LOCK {
            copy_file(&from, &to).map_err(|source| StoreError::Copy { from, to, source })?;
        }
    }
    sync(to)
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    // Waits for the in-flight writes of a killed process.
    let original = Lock(File::open(from)?);
    original.0.lock()?;
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

fn sync(directory: &Path) -> Result<(), StoreError> {
    File::open(directory).and_then(|opened| opened.sync_all()).map_err(at(directory))
}
