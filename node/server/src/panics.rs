//! Ends the process when a core panics, and records which partition the core was working for.
//!
//! Each shard directory has a text file with one line per partition: id, number of panics, Unix time of the last one,
//! `keep` or `rebuild`, and the message. The file is padded and overwritten in place, so recording works on a full disk.
//! No data depends on it: if a line is lost, the replica runs again and is quarantined again.

use evenkeel_model::PartitionId;
use evenkeel_storage::Attribution;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::SystemTime;

const FILE: &str = "panics";
/// Padding for new lines.
const SPARE_BYTES: usize = 4096;
const MESSAGE_CHARS_MAX: usize = 200;
/// A replica is quarantined after this many panics.
const QUARANTINE_PANICS: u32 = 2;
/// Panics that are further apart do not add up.
const WINDOW_SECONDS: u64 = 24 * 3600;

/// The directories of the shards in this process. Global, because a panic hook takes no context.
static SHARDS: Mutex<Vec<Weak<Path>>> = Mutex::new(Vec::new());

thread_local! {
    /// The directory of the shard that this thread runs.
    static SHARD: RefCell<Option<Arc<Path>>> = const { RefCell::new(None) };
    static IS_ENCRYPTED: Cell<bool> = const { Cell::new(false) };
}

/// The panics attributed to one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Panics {
    count: u32,
    last_seconds: u64,
    /// An operator wants the replica replaced.
    pub rebuild: bool,
    /// Location and message of the last panic.
    pub message: String,
}

impl Panics {
    /// Whether the replica is quarantined at a start.
    pub fn is_quarantined(&self) -> bool {
        self.count >= QUARANTINE_PANICS
    }

    /// Whether it has panicked repeatedly even in quarantine, where it only saves its state.
    pub fn is_unsavable(&self) -> bool {
        self.count >= 2 * QUARANTINE_PANICS
    }

    fn parse(line: &str) -> Option<(PartitionId, Panics)> {
        let mut fields = line.splitn(5, ' ');
        let id = PartitionId(fields.next()?.parse().ok()?);
        let (count, last_seconds) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let (rebuild, message) = (fields.next()? == "rebuild", fields.next()?.to_owned());
        (id != PartitionId::CATALOGUE).then_some((id, Panics { count, last_seconds, rebuild, message }))
    }
}

/// Makes the process exit with status 1 as soon as a core panics, so that its supervisor restarts it. Nothing is unwound
/// or closed: the core's state cannot be trusted, and everything acknowledged is durable.
pub fn exit_on_core_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !evenkeel_driver::is_core_thread() {
            return print(panic);
        }
        // Held until the exit, so that cores which panic together count as one crash.
        let shards = SHARDS.lock().unwrap_or_else(PoisonError::into_inner);
        print(panic);
        let (partition, own) = (Attribution::current(), SHARD.try_with(RefCell::take).ok().flatten());
        if let Some((id, own)) = partition.zip(own) {
            let message = match panic.location().filter(|_| IS_ENCRYPTED.get()) {
                Some(location) => format!("panicked at {location}"),
                None => panic.to_string(),
            };
            // With several nodes in one process, the partition has crashed all of them.
            let is_affected = |shard: &Arc<Path>| *shard == own || shard.parent() != own.parent();
            for shard in shards.iter().filter_map(Weak::upgrade).filter(is_affected) {
                if let Err(error) = record(&shard, id, &message, now_seconds()) {
                    tracing::error!("cannot record the panic in {}: {error}", shard.display());
                }
            }
        }
        tracing::error!(partition = partition.map(|id| id.0), "a core panicked: the process exits");
        std::process::exit(1);
    }));
}

/// Records only the location of this thread's panics: a message may quote an item, and the file is not encrypted.
pub fn omit_messages() {
    IS_ENCRYPTED.set(true);
}

/// Records this thread's panics in a shard directory from now on. Returns the earlier ones of the replicas that are present.
///
/// # Errors
/// The file cannot be read or written.
pub fn register(
    shard: &Path,
    is_present: impl Fn(PartitionId) -> bool,
) -> io::Result<BTreeMap<PartitionId, Panics>> {
    let own = Arc::<Path>::from(shard);
    {
        let mut shards = SHARDS.lock().unwrap_or_else(PoisonError::into_inner);
        shards.retain(|shard| shard.strong_count() > 0);
        shards.push(Arc::downgrade(&own));
    }
    SHARD.set(Some(own));
    update(shard, |all| {
        all.retain(|&id, _| is_present(id));
        all.clone()
    })
}

/// Forgets the panics of a replica that is gone.
///
/// # Errors
/// The file cannot be read or written.
pub fn forget(shard: &Path, id: PartitionId) -> io::Result<()> {
    update(shard, |all| drop(all.remove(&id)))
}

/// Ends the quarantine of a replica at the shard's next start; one more panic quarantines it again. With `rebuild`, the
/// replica is replaced from the others instead. Returns whether it was quarantined. The node may be running.
///
/// # Errors
/// The file cannot be read or written.
pub fn release_quarantine(shard: &Path, id: PartitionId, rebuild: bool) -> io::Result<bool> {
    if !file_of(shard).try_exists()? {
        return Ok(false);
    }
    update(shard, |all| {
        let Some(panics) = all.get_mut(&id).filter(|panics| panics.is_quarantined()) else { return false };
        panics.rebuild = rebuild;
        if !rebuild {
            (panics.count, panics.last_seconds) = (QUARANTINE_PANICS - 1, now_seconds());
        }
        true
    })
}

fn record(shard: &Path, id: PartitionId, message: &str, now_seconds: u64) -> io::Result<()> {
    update(shard, |all| {
        let panics = all.entry(id).or_default();
        let adds_up =
            panics.is_quarantined() || now_seconds.saturating_sub(panics.last_seconds) <= WINDOW_SECONDS;
        panics.count = if adds_up { panics.count.saturating_add(1) } else { 1 };
        panics.last_seconds = now_seconds;
        panics.message = message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect();
    })
}

/// Changes the file under a lock, durably.
fn update<T>(shard: &Path, change: impl FnOnce(&mut BTreeMap<PartitionId, Panics>) -> T) -> io::Result<T> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(file_of(shard))?;
    file.lock()?;
    let mut before = Vec::new();
    file.read_to_end(&mut before)?;
    let mut all = String::from_utf8_lossy(&before).lines().filter_map(Panics::parse).collect();
    let result = change(&mut all);
    let mut after = Vec::new();
    for (id, Panics { count, last_seconds, rebuild, message }) in all {
        let action = if rebuild { "rebuild" } else { "keep" };
        after.extend(format!("{id} {count} {last_seconds} {action} {message}\n").bytes());
    }
    let padded_bytes = after.len() + SPARE_BYTES;
    after.resize(after.len().max(before.len()), b' ');
    if after != before {
        file.write_all_at(&after, 0)?;
        file.sync_data()?;
    }
    // On a full disk the existing padding has to do.
    let _ = file.write_all_at(&b" ".repeat(padded_bytes.saturating_sub(after.len())), after.len() as u64);
    Ok(result)
}

fn file_of(shard: &Path) -> PathBuf {
    shard.join(FILE)
}

fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: PartitionId = PartitionId(7);

    fn quarantined(shard: &Path) -> Vec<PartitionId> {
        let all = register(shard, |_| true).unwrap();
        all.into_iter().filter(|(_, panics)| panics.is_quarantined()).map(|(id, _)| id).collect()
    }

    #[test]
    fn only_repeated_recent_panics_quarantine_and_never_the_catalogue() {
        let directory = tempfile::tempdir().unwrap();
        let shard = directory.path();
        std::fs::write(file_of(shard), b"torn \xff\n9 2\n").unwrap();
        for (id, seconds) in [(0, 1), (0, 2), (0, 3), (8, 4), (7, 5), (7, WINDOW_SECONDS + 6)] {
            record(shard, PartitionId(id), "two lines\n9 9 9 keep x", seconds).unwrap();
            assert_eq!(quarantined(shard), []);
        }
        record(shard, ID, "", WINDOW_SECONDS + 7).unwrap();
        assert_eq!(quarantined(shard), [ID]);
        register(shard, |id| id != ID).unwrap();
        assert_eq!(quarantined(shard), [], "a later replica starts without a record");
    }

    #[test]
    fn one_panic_after_a_release_quarantines_again() {
        let directory = tempfile::tempdir().unwrap();
        let shard = directory.path();
        for seconds in [1, 2] {
            assert!(!release_quarantine(shard, ID, false).unwrap());
            record(shard, ID, "failed", seconds).unwrap();
        }
        assert!(release_quarantine(shard, ID, false).unwrap());
        assert_eq!(quarantined(shard), []);
        record(shard, ID, "failed", now_seconds()).unwrap();
        assert_eq!(quarantined(shard), [ID]);
    }
}
