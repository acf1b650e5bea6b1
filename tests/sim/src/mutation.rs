//! The mutants that the simulator must detect, one at a time.

use crate::Plan;
use crate::client::OLDER_ANSWER_TAKEN;
use crate::focus::Focus;
use crate::scenario::Scenario;
use crate::world::IDENTITY_REUSED;
use evenkeel_archive::mutants as archive;
use evenkeel_caller::mutants as caller;
use evenkeel_changes::mutants as changes;
use evenkeel_control::mutants as control;
use evenkeel_host::Mutant;
use evenkeel_node_service::mutants as service;
use evenkeel_partition::mutants as partition;
use evenkeel_storage::mutants as storage;

/// A mutant, its trap number in the design, and a seed that detects it. That seed runs first, to keep the test short.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The trap's number; 0 if it is none of these.
    pub trap: u8,
    /// The mutant.
    pub mutant: [Mutant; 1],
    /// A seed that shows it.
    pub seed: u64,
    /// The required focus, if it needs table features.
    pub focus: Option<Focus>,
    /// The scenario in which it shows most often, if ordinary seeds seldom show it.
    pub scenario: Option<Scenario>,
    /// Whether it shows only if an archive is kept.
    pub needs_archive: bool,
    /// Whether it shows only when the cluster is lost.
    pub needs_disaster: bool,
}

impl Row {
    /// A run with this mutant.
    pub fn plan(&'static self, seed: u64) -> Plan {
        Plan {
            mutants: &self.mutant,
            has_features: self.focus.is_some(),
            focus: self.focus,
            scenario: self.scenario,
            archives: self.needs_archive,
            disaster: self.needs_disaster,
            is_plaintext: true,
            ..Plan::of(seed)
        }
    }
}

const fn row(trap: u8, mutant: Mutant, seed: u64) -> Row {
    Row {
        trap,
        mutant: [mutant],
        seed,
        focus: None,
        scenario: None,
        needs_archive: false,
        needs_disaster: false,
    }
}

const fn rare(trap: u8, mutant: Mutant, scenario: Scenario, seed: u64) -> Row {
    Row { scenario: Some(scenario), ..row(trap, mutant, seed) }
}

const fn feature_row(mutant: Mutant, focus: Focus, seed: u64) -> Row {
    Row { focus: Some(focus), ..row(0, mutant, seed) }
}

const fn rare_feature(mutant: Mutant, focus: Focus, scenario: Scenario, seed: u64) -> Row {
    Row { scenario: Some(scenario), ..feature_row(mutant, focus, seed) }
}

const fn disaster(mutant: Mutant, seed: u64) -> Row {
    Row { needs_disaster: true, ..row(0, mutant, seed) }
}

const fn archived(mutant: Mutant, seed: u64) -> Row {
    Row { needs_archive: true, ..row(0, mutant, seed) }
}

/// All of them, but for those that need a [scene](crate::scripted) of their own, or are found in tests of the crate that could
/// make them: they take several rare events within a millisecond.
pub static TABLE: [Row; 76] = [
    rare(1, partition::SENT_BEFORE_DURABLE, Scenario::PowerCuts, 0),
    row(8, partition::SWAP_BEFORE_LEARNED, 0),
    rare(9, IDENTITY_REUSED, Scenario::Replacements, 0),
    row(9, partition::NUMBER_REUSED, 7),
    rare(9, partition::OLD_COPY_TAKEN_IN, Scenario::OldDisks, 0),
    rare(9, partition::LOST_RECORDS_IGNORED, Scenario::CorruptWal, 0),
    row(10, partition::LOG_TRIMMED_EARLY, 7),
    row(11, partition::LOG_REPLICA_READ, 3),
    rare(12, partition::PAUSE_UNNOTICED, Scenario::Pauses, 24),
    row(16, partition::EVENTUAL_READ_OF_ACCEPTED, 1),
    row(17, partition::DUPLICATE_APPLIED_TWICE, 1),
    row(17, partition::FORGOTTEN_APPLIED_AGAIN, 5),
    rare(17, partition::PENDING_TOKENS_FORGOTTEN, Scenario::Failovers, 0),
    rare(17, partition::TOKENS_LOST_IN_SNAPSHOT, Scenario::LostResponses, 5),
    rare(17, partition::TOKENS_LOST_IN_CHECKPOINT, Scenario::LostResponses, 0),
    rare(17, partition::TOKENS_LOST_AT_START, Scenario::LostResponses, 1),
    row(2, partition::ANSWERED_BEFORE_CHOSEN, 0),
    row(17, partition::CONDITION_ON_APPLIED, 0),
    row(17, partition::LATCH_NOT_HELD, 3),
    rare(16, partition::UNCHOSEN_REVEALED, Scenario::Isolation, 0),
    rare(18, storage::INSTALLED_UNCOMMITTED, Scenario::PowerCuts, 12),
    rare(19, storage::DURABLE_MARK_IGNORED, Scenario::CorruptWal, 0),
    rare(19, storage::CUT_TAKEN_FOR_DAMAGE, Scenario::PowerCuts, 10),
    rare(21, storage::PAGE_UNCHECKED, Scenario::CorruptPages, 0),
    rare(22, storage::FAILED_APPEND_IGNORED, Scenario::FailedAppends, 0),
    rare(1, storage::ACKNOWLEDGED_UNFLUSHED, Scenario::PowerCuts, 3),
    row(0, storage::MARK_OVERRUN, 0),
    rare(0, partition::LATE_DROP_OBEYED, Scenario::LateDrops, 0),
    row(24, partition::SERVES_AFTER_SPLIT, 1),
    row(24, partition::OUTCOMES_LOST_IN_SPLIT, 7),
    rare(24, partition::CLOCK_LOST_IN_SPLIT, Scenario::ClockSteps, 1),
    rare(24, storage::SPLIT_RECORD_IGNORED, Scenario::Splits, 0),
    rare(0, control::REPORTED_ONCE, Scenario::Metadata, 9),
    row(0, control::HASH_NOT_COMPARED, 0),
    row(0, OLDER_ANSWER_TAKEN, 0),
    row(0, caller::HIT_NOT_ASKED, 0),
    row(17, caller::RESENT_AS_NEW, 2),
    row(17, caller::LOST_WRITE_REPORTED_FAILED, 4),
    feature_row(partition::CHANGE_LEFT_OUT, Focus::Mixed, 0),
    feature_row(partition::CHANGE_DOUBLED, Focus::Mixed, 0),
    rare_feature(partition::FEATURES_AS_APPLIED, Focus::Replays, Scenario::SlowDisks, 8),
    feature_row(partition::UNCHOSEN_CHANGE_READ, Focus::Zones, 13),
    rare_feature(partition::CURSOR_IGNORED, Focus::IndexLag, Scenario::SlowDisks, 0),
    feature_row(partition::CURSORS_READ_EARLY, Focus::Indexes, 8),
    feature_row(partition::CURSORS_LOST_IN_SPLIT, Focus::Splits, 50),
    rare_feature(partition::REFILL_WITHOUT_LATCH, Focus::IndexLag, Scenario::SlowDisks, 1),
    feature_row(partition::LOCKS_FORGOTTEN, Focus::Transactions, 0),
    rare_feature(partition::OLD_PREPARE_TAKEN, Focus::Replays, Scenario::SlowDisks, 0),
    feature_row(partition::NAME_IN_FIRST_GROUP_ONLY, Focus::Transactions, 4),
    feature_row(partition::CURSOR_BEFORE_CHOSEN, Focus::Indexes, 0),
    rare_feature(changes::CHILD_READ_EARLY, Focus::IndexLag, Scenario::SlowSplits, 2),
    rare_feature(changes::REFILL_BESIDE_FEED, Focus::IndexLag, Scenario::SlowDisks, 1),
    feature_row(changes::TRIMMED_EARLY, Focus::Trimming, 0),
    feature_row(changes::CANCELLED_WITHOUT_LEDGER, Focus::Mixed, 0),
    feature_row(changes::LEDGER_ROW_DROPPED, Focus::Mixed, 0),
    feature_row(changes::CANCELLED_ROW_DELETED, Focus::Transactions, 0),
    feature_row(caller::FINISHED_BEFORE_DECIDED, Focus::Mixed, 2),
    archived(archive::ENTRY_LEFT_OUT, 0),
    Row { scenario: Some(Scenario::SlowSplits), ..archived(archive::PARENT_FORGOTTEN, 1) },
    archived(partition::MADE_EMPTY, 0),
    rare(0, service::KEY_NOT_FORWARDED, Scenario::Splits, 0),
    rare(0, service::ABSENT_CHILD_SKIPPED, Scenario::Splits, 2),
    rare(0, service::RANGE_ENDS_AT_SPLIT, Scenario::Splits, 0),
    rare(0, service::WRITE_NOT_CHARGED, Scenario::PartitionLimit, 16),
    rare(0, service::TABLE_QUOTA_IGNORED, Scenario::TableLimit, 6),
    rare(0, service::THROTTLED_WRITE_APPLIED, Scenario::PartitionLimit, 0),
    disaster(partition::LOCAL_CLOCK_TRUSTED, 0),
    disaster(control::CUT_BY_WALL_CLOCK, 0),
    disaster(partition::CLOSED_WHILE_PREPARED, 0),
    disaster(partition::WATERMARK_PASSES_PREPARED, 4),
    disaster(crate::archives::EMPTY_STORE_USED, 0),
    rare(9, partition::LOST_SHARD_TAKEN_FOR_NEW, Scenario::LostDrives, 2),
    rare(9, partition::WAL_EPOCH_IGNORED, Scenario::LostDrives, 0),
    rare(0, control::ADDED_SHARDS_IGNORED, Scenario::AddedShards, 0),
    rare(0, partition::DELTA_KEEPS_DELETED, Scenario::CatchUp, 0),
    rare(0, partition::DELTA_STARTS_LATE, Scenario::CatchUp, 0),
];
