//! Compares a node's drives with its configuration, and computes the next layout. Writes nothing.
//!
//! An unmounted drive looks like a replaced one, and a bad mount may hit all nodes at once. So shards are given up only
//! if the operator has removed their drive from the configuration, or marked its replacement.

use super::error::StoreError;
use super::label::{DriveEntry, DriveId, Label, Layout, ShardEntry, shard_directory, shards_in};
use crate::config::NodeConfig;
use evenkeel_keys::RootKey;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_process::system::random;
use evenkeel_wire::message::encrypted_store_id;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The file by which an operator confirms that a directory's former content is lost.
pub const REPLACED: &str = "replaced";

/// What the configuration requests.
pub struct Desired<'a> {
    pub paths: &'a [PathBuf],
    pub shard_count: usize,
    pub owner: String,
    pub root: Option<RootKey>,
}

impl Desired<'_> {
    pub fn of(config: &NodeConfig) -> Desired<'_> {
        let owner = format!("node {} of cluster {}", config.node.id, config.cluster.id.to_lowercase());
        Desired {
            paths: &config.node.data,
            shard_count: config.own().shards.into(),
            owner,
            root: config.root_key(),
        }
    }
}

/// A configured directory as it was found.
pub struct Drive {
    pub path: PathBuf,
    pub id: DriveId,
    /// Whether it has the [`REPLACED`] marker.
    pub is_replaced: bool,
    label: Option<Label>,
    shards: BTreeSet<usize>,
}

impl Drive {
    fn read(path: &Path) -> Result<Drive, StoreError> {
        let label = Label::read(path)?;
        let shards = shards_in(path)?;
        if label.is_none() && !shards.is_empty() {
            return Err(StoreError::Unnamed { data: path.to_owned() });
        }
        let id = label.as_ref().map_or_else(|| (random() >> 32) as u32, |label| label.drive);
        Ok(Drive { path: path.to_owned(), id, is_replaced: path.join(REPLACED).is_file(), label, shards })
    }

    pub fn shard_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.shards.iter().map(|&shard| shard_directory(&self.path, shard))
    }

    /// The shards that have a directory here, although the layout does not place them here.
    pub fn leftovers(&self, layout: &Layout) -> impl Iterator<Item = usize> {
        self.shards
            .iter()
            .copied()
            .filter(|&shard| layout.shards.get(shard).is_none_or(|entry| entry.drive != self.id))
    }

    /// Whether a shard's directory exists. With the marker, an empty one may be from an interrupted attempt to recreate it.
    fn holds(&self, shard: usize) -> bool {
        self.shards.contains(&shard) && !(self.is_replaced && self.is_empty(shard))
    }

    fn is_empty(&self, shard: usize) -> bool {
        fs::read_dir(shard_directory(&self.path, shard)).is_ok_and(|mut entries| entries.next().is_none())
    }
}

/// The drives, and their layout before and after this start.
pub struct Plan {
    pub store: u128,
    pub drives: Vec<Drive>,
    pub current: Layout,
    pub next: Layout,
    /// The changes, described for the operator.
    pub notices: Vec<String>,
}

impl Plan {
    pub fn new(wanted: &Desired<'_>) -> Result<Plan, StoreError> {
        check_distinct(wanted.paths)?;
        let drives = wanted.paths.iter().map(|path| Drive::read(path)).collect::<Result<Vec<_>, _>>();
        let drives = drives.map_err(|error| match error {
            StoreError::TooNew { .. } => error,
            _ if wanted.paths.len() == 1 => error,
            _ => StoreError::Unreadable(Box::new(error)),
        })?;
        let (store, current) = match newest_label(&drives, &wanted.owner)? {
            Some(label) => (label.store, label.layout.clone()),
            None if wanted.root.is_some() => (encrypted_store_id(random()), Layout::default()),
            None => (u128::from(random()) << 64 | u128::from(random()), Layout::default()),
        };
        if wanted.shard_count < current.shards.len() {
            return Err(StoreError::Shrunk { found: current.shards.len(), configured: wanted.shard_count });
        }
        let mut plan = Plan { store, drives, next: current.clone(), current, notices: Vec::new() };
        plan.check_absent_drives()?;
        plan.check_shard_directories()?;
        plan.assign_shards(wanted.shard_count)?;
        plan.fill_new_drives();
        // The path of a node's only drive is never needed, so moving it changes nothing.
        if plan.next != plan.current || plan.drives.len() > 1 || plan.current.drives.len() > 1 {
            plan.next.drives =
                plan.drives.iter().map(|drive| DriveEntry::new(drive.id, &drive.path)).collect();
            plan.next.drives.sort_indirect_by_key(|entry| entry.id);
        }
        if plan.next != plan.current {
            plan.next.revision = plan.current.revision.saturating_add(1);
            plan.next.owner = Some(wanted.owner.clone());
        }
        Ok(plan)
    }

    /// Whether anything must be written.
    pub fn has_work(&self) -> bool {
        self.drives.iter().any(|drive| {
            drive.label.as_ref().is_none_or(|label| label.layout != self.next)
                || drive.is_replaced
                || drive.leftovers(&self.next).next().is_some()
        })
    }

    pub fn directory(&self, drive: DriveId, shard: usize) -> PathBuf {
        shard_directory(&self.drive(drive).expect("shards are assigned to configured drives").path, shard)
    }

    fn drive(&self, id: DriveId) -> Option<&Drive> {
        self.drives.iter().find(|drive| drive.id == id)
    }

    /// A shard's entry, unless it is new or lost.
    fn surviving(&self, shard: usize) -> Option<ShardEntry> {
        let entry = *self.current.shards.get(shard)?;
        self.drive(entry.drive)?.holds(shard).then_some(entry)
    }

    /// Checks that the operator has given up each drive that is absent.
    fn check_absent_drives(&self) -> Result<(), StoreError> {
        let unconfirmed = self.drives.iter().find(|drive| !self.current.has(drive.id) && !drive.is_replaced);
        for absent in self.current.drives.iter().filter(|entry| self.drive(entry.id).is_none()) {
            let was = PathBuf::from(&absent.path);
            let shards = self.current.shards_on(absent.id);
            let label = Label::read(&was).ok().flatten();
            let is_mounted = label.is_some_and(|label| (label.store, label.drive) == (self.store, absent.id));
            if is_mounted && shards.iter().any(|&shard| shard_directory(&was, shard).exists()) {
                return Err(StoreError::Unlisted { data: was, shards });
            }
            let replaces = |drive: &Drive| {
                drive.is_replaced
                    && !self.current.has(drive.id)
                    && DriveEntry::new(absent.id, &drive.path) == *absent
            };
            if let Some(drive) = unconfirmed.filter(|_| !self.drives.iter().any(replaces)) {
                return Err(StoreError::Missing { was, shards, data: drive.path.clone() });
            }
        }
        Ok(())
    }

    /// Checks that no shard directory is missing, and that surplus ones are safe to delete.
    fn check_shard_directories(&self) -> Result<(), StoreError> {
        for drive in &self.drives {
            let missing = self.current.shards_on(drive.id).into_iter().find(|&shard| !drive.holds(shard));
            if let Some(shard) = missing.filter(|_| !drive.is_replaced) {
                return Err(StoreError::MissingShard { data: drive.path.clone(), shard });
            }
            // An interrupted move leaves a partial copy on the new drive, or the original on the old one.
            let is_copy =
                |entry: ShardEntry| !self.current.has(drive.id) || entry.moved_from == Some(drive.id);
            let is_stray =
                |&shard: &usize| !drive.is_empty(shard) && !self.surviving(shard).is_some_and(is_copy);
            if let Some(shard) = drive.leftovers(&self.current).find(is_stray) {
                return Err(StoreError::Stray { directory: shard_directory(&drive.path, shard) });
            }
        }
        Ok(())
    }

    /// Puts each new or lost shard on the drive with the fewest.
    fn assign_shards(&mut self, count: usize) -> Result<(), StoreError> {
        let mut shards: Vec<_> = (0..count).map(|shard| self.surviving(shard)).collect();
        for shard in 0..count {
            if shards[shard].is_some() {
                continue;
            }
            let load =
                |drive: &&Drive| shards.iter().flatten().filter(|entry| entry.drive == drive.id).count();
            let drive = self.drives.iter().min_by_key(load).expect("a checked configuration has a directory");
            let path = drive.path.display();
            let epoch = match self.current.shards.get(shard) {
                Some(lost) => {
                    self.notices.push(format!(
                        "shard {shard} is lost, and will be rebuilt in {path} from other nodes"
                    ));
                    lost.epoch.checked_add(1).ok_or(StoreError::Exhausted { shard })?
                }
                None if self.current.shards.is_empty() => 0,
                // Earlier releases did not record the count, so this shard may have existed before.
                None => {
                    self.notices.push(format!("shard {shard} will be added in {path}"));
                    1
                }
            };
            shards[shard] = Some(ShardEntry { drive: drive.id, epoch, moved_from: None });
        }
        self.next.shards = shards.into_iter().flatten().collect();
        Ok(())
    }

    /// Moves a fair share of the shards to each new drive that would otherwise stay empty.
    fn fill_new_drives(&mut self) {
        let share = (self.next.shards.len() / self.drives.len()).max(1);
        for drive in &self.drives {
            if self.current.has(drive.id) || !self.next.shards_on(drive.id).is_empty() {
                continue;
            }
            let path = drive.path.display();
            for _ in 0..share {
                let fullest =
                    self.drives.iter().map(|other| self.next.shards_on(other.id)).max_by_key(Vec::len);
                let Some(&[_, .., shard]) = fullest.as_deref() else {
                    self.notices
                        .push(format!("{path} stays unused, because the node has more drives than shards"));
                    break;
                };
                let entry = &mut self.next.shards[shard];
                (entry.moved_from, entry.drive) = (Some(entry.drive), drive.id);
                self.notices.push(format!("shard {shard} will be moved to {path} before the node starts"));
            }
        }
    }
}

/// Rejects two paths to one directory.
pub fn check_distinct(paths: &[PathBuf]) -> Result<(), StoreError> {
    let mut seen = SortedMap::new();
    for other in paths {
        let Ok(metadata) = fs::metadata(other) else { continue };
        if let Some(one) = seen.insert((metadata.dev(), metadata.ino()), other) {
            return Err(StoreError::Duplicate { one: one.clone(), other: other.clone() });
        }
    }
    Ok(())
}

/// The label with the highest revision. Checks that all others are consistent with it.
fn newest_label<'a>(drives: &'a [Drive], owner: &str) -> Result<Option<&'a Label>, StoreError> {
    let labelled = || drives.iter().filter_map(|drive| Some((&drive.path, drive.label.as_ref()?)));
    for (path, label) in labelled() {
        if let Some(found) = label.layout.owner.clone().filter(|found| found != owner) {
            return Err(StoreError::Foreign { data: path.clone(), found, expected: owner.to_owned() });
        }
    }
    let Some((source, newest)) = labelled().max_by_key(|(_, label)| label.layout.revision) else {
        return Ok(None);
    };
    let mut seen = SortedMap::new();
    for (path, Label { store, drive, layout }) in labelled() {
        let has_diverged = layout.revision == newest.layout.revision && layout.shards != newest.layout.shards;
        if *store != newest.store || has_diverged {
            return Err(StoreError::Mixed { one: source.clone(), other: path.clone() });
        }
        if let Some(one) = seen.insert(drive, path) {
            return Err(StoreError::Duplicate { one: one.clone(), other: path.clone() });
        }
        if layout.has(*drive) && !newest.layout.has(*drive) {
            return Err(StoreError::Retired { data: path.clone() });
        }
    }
    Ok(Some(newest))
}
