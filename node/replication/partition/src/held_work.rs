//! Keeps log entries from being applied while the node [holds back](Engine::hold_back) their kind of work.
//!
//! A chosen entry can be neither skipped nor left waiting, so the log of a running replica never gets such an entry:
//!
//! - a leader rejects the proposal, and keeps serving everything else;
//! - a follower ignores the message as if it were lost, and falls behind;
//! - a replica that has one in its log at startup is quarantined.

use crate::format::entry_metadata::EntryMetadata;
use crate::format::metadata::Metadata;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Ballot;
use evenkeel_storage::{Activity, Engine, Entry, RecoveredPartition, attributed};

/// The work of applying an entry to a replica with this version of the settings; `None` if it changes nothing but
/// consensus.
fn activity_of(entry: &Entry, settings_version: u64) -> Option<Activity> {
    match EntryMetadata::of(entry).ok()? {
        // An idle partition repeats its settings to close a time.
        Some(EntryMetadata::Settings(next)) => {
            (next.version > settings_version).then_some(Activity::Settings)
        }
        Some(EntryMetadata::Table(_)) => Some(Activity::Settings),
        Some(EntryMetadata::Split(_)) => Some(Activity::Splits),
        Some(EntryMetadata::Members(_)) => None,
        None if entry.operations.is_empty() => None,
        Some(
            EntryMetadata::Token(_)
            | EntryMetadata::TxnState(_)
            | EntryMetadata::Global(_)
            | EntryMetadata::ConsistencyPoint,
        )
        | None => Some(Activity::Writes),
    }
}

/// The work that is held back, and without which a recovered replica cannot run.
pub fn needed_held_work<D: Disk, R: Runtime>(
    engine: &Engine<D, R>,
    found: &RecoveredPartition,
) -> Option<Activity> {
    if !engine.holds_back_work() {
        return None;
    }
    let saved = found.begun.as_deref().and_then(Metadata::decode).map(|(_, meta)| meta.settings);
    let applied = found.lasting.iter().filter_map(EntryMetadata::settings).chain(saved);
    let version = applied.map(|settings| settings.version).max().unwrap_or(0);
    let pending = found.pending.iter().filter_map(|(entry, _)| activity_of(entry, version));
    // Its children have yet to start.
    let has_ended = found.lasting.iter().filter_map(EntryMetadata::split).any(|split| split.ends(found.id));
    let mut needed =
        [Activity::Replication].into_iter().chain(pending).chain(has_ended.then_some(Activity::Splits));
    needed.find(|&activity| engine.is_held_back(found.id, activity))
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    pub fn is_held_back(&self, activity: Activity) -> bool {
        self.engine.is_held_back(self.row.id, activity)
    }

    /// The work that is held back, and that applying one of these entries would be.
    #[inline]
    pub(crate) fn held_work_in(&self, entries: &[Entry], meta: &Metadata) -> Option<Activity> {
        if !self.engine.holds_back_work() {
            return None;
        }
        let mut needed = entries.iter().filter_map(|entry| activity_of(entry, meta.settings.version));
        needed.find(|&activity| self.is_held_back(activity))
    }

    /// Records that everything applied is chosen, which otherwise only the next entry does. An idle replica would
    /// apply its last settings again at every start, and be quarantined if that is held back.
    pub(crate) fn record_applied(&self) {
        let applied = self.engine.applied(self.row.id);
        // The lowest ballot promises nothing. No data depends on the record, so the WAL may reject it.
        drop(self.engine.accepted(self.row.id, Ballot::default(), applied, applied.slot));
    }

    /// Starts a task whose panics are attributed to an activity of this partition, unless that is held back.
    #[track_caller]
    pub(crate) fn spawn_as(&self, activity: Activity, task: impl Future<Output = ()> + 'static) {
        if !self.is_held_back(activity) {
            self.hub.runtime.spawn(attributed(self.row.id, activity, task));
        }
    }
}
