//! The mutants that the simulator must detect, one at a time.

use crate::client::OLDER_ANSWER_TAKEN;
use crate::focus::Focus;
use crate::scenario::Scenario;
use crate::world::IDENTITY_REUSED;
use crate::{Plan, Violation};
use evenkeel_archive::mutants as archive;
use evenkeel_caller::mutants as caller;
use evenkeel_changes::mutants as changes;
use evenkeel_control::mutants as control;
use evenkeel_host::Mutant;
use evenkeel_node_service::mutants as service;
use evenkeel_partition::mutants as partition;
use evenkeel_storage::mutants as storage;

/// A mutant, the kind of run that detects it, and the violation that it must cause there.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The number of its trap in the design; 0 for none.
    pub trap: u8,
    pub mutant: [Mutant; 1],
    /// The start of the violation's message, in which `*` stands for any text.
    pub violation: &'static str,
    /// Whether random runs need more than 20 seeds. A script in `tests/node`, or the storage model, then detects it.
    pub is_rare: bool,
    /// All that a run enables, if the mutant does no harm alone.
    combination: Option<&'static [Mutant]>,
    scenario: Scenario,
    focus: Option<Focus>,
    needs_archive: bool,
    needs_disaster: bool,
}

impl Row {
    /// A run with this mutant.
    pub fn plan(&'static self, seed: u64) -> Plan {
        Plan {
            mutants: self.combination.unwrap_or(&self.mutant),
            has_features: self.focus.is_some(),
            focus: self.focus,
            scenario: Some(self.scenario),
            archives: self.needs_archive,
            disaster: self.needs_disaster,
            omits_extras: true,
            ..Plan::of(seed)
        }
    }

    /// Whether this is the violation that the mutant must cause.
    pub fn expects(&self, violation: &Violation) -> bool {
        let (message, mut parts) = (violation.to_string(), self.violation.split('*'));
        let rest = parts.next().and_then(|start| message.strip_prefix(start));
        rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
    }

    const fn trap(self, trap: u8) -> Row {
        Row { trap, ..self }
    }

    /// Enables table features.
    const fn focus(self, focus: Focus) -> Row {
        Row { focus: Some(focus), ..self }
    }

    const fn combination(self, mutants: &'static [Mutant]) -> Row {
        Row { combination: Some(mutants), ..self }
    }

    const fn rare(self) -> Row {
        Row { is_rare: true, ..self }
    }

    const fn archive(self) -> Row {
        Row { needs_archive: true, ..self }
    }

    const fn disaster(self) -> Row {
        Row { needs_disaster: true, ..self }
    }
}

const fn row(mutant: Mutant, scenario: Scenario, violation: &'static str) -> Row {
    Row {
        trap: 0,
        mutant: [mutant],
        violation,
        combination: None,
        scenario,
        is_rare: false,
        focus: None,
        needs_archive: false,
        needs_disaster: false,
    }
}

/// All mutants of random runs. Those that need several rare events at once have [scripted](crate::scripted) tests.
pub static TABLE: [Row; 84] = [
    row(partition::SENT_BEFORE_DURABLE, Scenario::PowerCuts, "promise broken").trap(1),
    row(partition::SWAP_BEFORE_LEARNED, Scenario::LogReplicas, "taken in early").trap(8),
    row(IDENTITY_REUSED, Scenario::Replacements, "false alarm: * outdated disk image").trap(9),
    row(partition::NUMBER_REUSED, Scenario::LogReplicas, "wrong: * is made a second time").trap(9),
    row(partition::OLD_COPY_TAKEN_IN, Scenario::OldDisks, "wrong: * older copy of its disk").trap(9),
    row(partition::LOST_RECORDS_IGNORED, Scenario::CorruptWal, "promise broken").trap(9),
    row(partition::LOG_TRIMMED_EARLY, Scenario::LogReplicas, "let go early").trap(10),
    row(partition::LOG_REPLICA_READ, Scenario::LogReplicas, "wrong: * has no content").trap(11),
    row(partition::PAUSE_UNNOTICED, Scenario::Pauses, "lease exclusion").trap(12),
    row(partition::EVENTUAL_READ_OF_ACCEPTED, Scenario::Isolation, "wrong: an eventual read").trap(16),
    row(partition::DUPLICATE_APPLIED_TWICE, Scenario::LostResponses, "read of what was never chosen")
        .trap(17),
    row(partition::FORGOTTEN_APPLIED_AGAIN, Scenario::LostResponses, "not linearizable").trap(17),
    row(partition::PENDING_TOKENS_FORGOTTEN, Scenario::Failovers, "not linearizable").trap(17),
    row(partition::TOKENS_LOST_IN_SNAPSHOT, Scenario::LostResponses, "not linearizable").rare().trap(17),
    row(partition::TOKENS_LOST_IN_CHECKPOINT, Scenario::LostResponses, "not linearizable").trap(17),
    row(partition::TOKENS_LOST_AT_START, Scenario::LostResponses, "not linearizable").trap(17),
    row(partition::ANSWERED_BEFORE_CHOSEN, Scenario::Isolation, "not linearizable").trap(2),
    row(partition::CONDITION_ON_APPLIED, Scenario::Failovers, "not linearizable").trap(17),
    row(partition::LATCH_NOT_HELD, Scenario::Failovers, "not linearizable").trap(17),
    row(partition::UNCHOSEN_REVEALED, Scenario::Isolation, "not linearizable").trap(16),
    row(storage::INSTALLED_UNCOMMITTED, Scenario::TornFrames, "false alarm: * expected a slot")
        .rare()
        .trap(18),
    row(storage::DURABLE_FRAME_IGNORED, Scenario::CorruptWal, "promise broken").trap(19),
    row(storage::TORN_TAIL_TAKEN_FOR_DAMAGE, Scenario::TornFrames, "false alarm: * taken for damage")
        .trap(19),
    row(storage::PAGE_UNCHECKED, Scenario::CorruptPages, "copies differ").trap(21),
    row(storage::FAILED_APPEND_IGNORED, Scenario::FailedAppends, "false alarm: * no intact frame").trap(22),
    row(storage::ACKNOWLEDGED_UNFLUSHED, Scenario::PowerCuts, "promise broken").trap(1),
    row(storage::CONSISTENCY_POINT_OVERRUN, Scenario::SlowDisks, "copies differ"),
    row(partition::LATE_DROP_OBEYED, Scenario::LateDrops, "member gone"),
    row(partition::SERVES_AFTER_SPLIT, Scenario::Splits, "member gone").trap(24),
    row(partition::OUTCOMES_LOST_IN_SPLIT, Scenario::LossySplits, "not linearizable").trap(24),
    row(partition::CLOCK_LOST_IN_SPLIT, Scenario::ClockSteps, "wrong: * earlier timestamps").trap(24),
    row(storage::SPLIT_RECORD_IGNORED, Scenario::Splits, "false alarm: * expected the creation").trap(24),
    row(control::REPORTED_ONCE, Scenario::Metadata, "no recovery: a metadata server is wrong"),
    row(control::HASH_NOT_COMPARED, Scenario::AntiEntropy, "wrong: * there is no table"),
    row(OLDER_ANSWER_TAKEN, Scenario::Splits, "wrong: a client goes to a wrong partition"),
    row(caller::HIT_NOT_ASKED, Scenario::Crashes, "wrong: * 0 look-ups"),
    row(caller::RESENT_AS_NEW, Scenario::MessageLoss, "not linearizable").trap(17),
    row(caller::LOST_WRITE_REPORTED_FAILED, Scenario::MessageLoss, "read of what was never chosen").trap(17),
    row(partition::CHANGE_LEFT_OUT, Scenario::Crashes, "tables differ: index").focus(Focus::Mixed),
    row(partition::CHANGE_DOUBLED, Scenario::Crashes, "tables differ: * does not follow").focus(Focus::Mixed),
    row(partition::FEATURES_AS_APPLIED, Scenario::SlowDisks, "no recovery: * is left in tables")
        .focus(Focus::Replays)
        .rare(),
    row(partition::UNCHOSEN_CHANGE_READ, Scenario::Crashes, "panic: * changes that are not chosen")
        .focus(Focus::Zones),
    row(partition::CURSOR_IGNORED, Scenario::SlowDisks, "wrong: * of an index had feed")
        .focus(Focus::IndexLag),
    row(partition::CURSORS_READ_EARLY, Scenario::Mixed, "wrong: * of an index had feed")
        .focus(Focus::Indexes)
        .rare(),
    row(partition::CURSORS_LOST_IN_SPLIT, Scenario::Mixed, "no recovery: * an index lacks changes")
        .focus(Focus::Splits)
        .rare(),
    row(partition::REFILL_WITHOUT_LATCH, Scenario::SlowDisks, "tables differ: index").focus(Focus::IndexLag),
    row(partition::LOCKS_FORGOTTEN, Scenario::Quiet, "no recovery: * is left in tables")
        .focus(Focus::Transactions),
    row(partition::OLD_PREPARE_TAKEN, Scenario::SlowDisks, "tables differ: transaction * times")
        .focus(Focus::Replays),
    row(partition::NAME_IN_FIRST_GROUP_ONLY, Scenario::Crashes, "not linearizable")
        .focus(Focus::Transactions),
    row(partition::CURSOR_BEFORE_CHOSEN, Scenario::SlowDisks, "wrong: * of an index had feed")
        .focus(Focus::Zones),
    row(changes::CHILD_READ_EARLY, Scenario::SlowSplits, "tables differ: index").focus(Focus::IndexLag),
    row(changes::REFILL_BESIDE_FEED, Scenario::SlowDisks, "tables differ: index").focus(Focus::IndexLag),
    row(changes::TRIMMED_EARLY, Scenario::Crashes, "tables differ: index").focus(Focus::Trimming),
    row(changes::CANCELLED_WITHOUT_LEDGER, Scenario::Crashes, "tables differ: * half of it is written")
        .focus(Focus::Mixed),
    row(changes::LEDGER_ROW_DROPPED, Scenario::Crashes, "tables differ: * half of it is written")
        .focus(Focus::Mixed),
    row(caller::MISSING_ROW_COMMITS, Scenario::Quiet, "not linearizable")
        .combination(&[caller::MISSING_ROW_COMMITS, changes::CANCELLED_ROW_DELETED])
        .focus(Focus::LateDecisions),
    row(caller::FINISHED_BEFORE_DECIDED, Scenario::Quiet, "tables differ: transaction * times")
        .focus(Focus::Transactions),
    row(archive::ENTRY_LEFT_OUT, Scenario::Crashes, "archive lacks: * nothing was wrong").archive(),
    row(archive::PARENT_FORGOTTEN, Scenario::SlowSplits, "archive differs").archive(),
    row(partition::CREATED_EMPTY, Scenario::Crashes, "tables differ: the restored one").archive(),
    row(service::KEY_NOT_FORWARDED, Scenario::Splits, "wrong: * does not reach child"),
    row(service::ABSENT_CHILD_SKIPPED, Scenario::Splits, "wrong: * a scan returns"),
    row(service::RANGE_ENDS_AT_SPLIT, Scenario::Splits, "wrong: * a scan returns"),
    row(service::WRITE_NOT_CHARGED, Scenario::PartitionLimit, "wrong: * at a limit of Partition"),
    row(service::TABLE_QUOTA_IGNORED, Scenario::TableLimit, "wrong: * at a limit of Table"),
    row(service::THROTTLED_WRITE_APPLIED, Scenario::PartitionLimit, "read of what was never chosen"),
    row(partition::LOCAL_CLOCK_TRUSTED, Scenario::Quiet, "archive lacks: * a wrong clock's time").disaster(),
    row(control::CUT_BY_WALL_CLOCK, Scenario::Quiet, "archive lacks: a restore * lacks").disaster(),
    row(partition::CLOSED_WHILE_PREPARED, Scenario::Quiet, "archive lacks: * ends at slot").disaster(),
    row(partition::WATERMARK_PASSES_PREPARED, Scenario::Quiet, "archive lacks: * ends at slot").disaster(),
    row(crate::archives::EMPTY_STORE_USED, Scenario::Quiet, "archive lacks: * lacks the entries").disaster(),
    row(partition::LOST_SHARD_TAKEN_FOR_NEW, Scenario::LostDrives, "promise broken").trap(9),
    row(partition::WAL_EPOCH_IGNORED, Scenario::LostDrives, "false alarm: * outdated disk image").trap(9),
    row(control::ADDED_SHARDS_IGNORED, Scenario::AddedShards, "no recovery: added shards"),
    row(partition::DELTA_KEEPS_DELETED, Scenario::CatchUp, "copies differ"),
    row(partition::DELTA_STARTS_LATE, Scenario::CatchUp, "wrong: an incremental snapshot"),
    row(caller::PARTICIPANTS_NOT_RECORDED, Scenario::Quiet, "tables differ: * half of it is written")
        .focus(Focus::Transactions),
    row(service::STREAM_READ_FORWARDED, Scenario::Splits, "wrong: a stream reader gets").focus(Focus::Splits),
    row(service::BATCH_FORWARDED, Scenario::Splits, "wrong: * an index batch reaches a child"),
    row(partition::CONFLICT_NOT_FINAL, Scenario::LostResponses, "not linearizable").focus(Focus::Retries),
    row(caller::CANCELLATION_NOT_FINAL, Scenario::Quiet, "tables differ: * its retry was cancelled")
        .focus(Focus::Retries),
    row(partition::LEASE_NOT_CONFIRMED, Scenario::HiddenPauses, "not linearizable").trap(12),
    row(partition::MARKER_IGNORED, Scenario::LostResponses, "not linearizable"),
    row(caller::SPARE_ROW_REUSED, Scenario::Quiet, "tables differ: transaction").focus(Focus::Replays),
];
