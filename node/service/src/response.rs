//! Responses to requests that were not executed: errors and redirects.

use bytes::Bytes;
use evenkeel_control::ControlError;
use evenkeel_expression::ProgramError;
use evenkeel_host::containment::Panicked;
use evenkeel_link::membership::encode_members;
use evenkeel_model::{PartitionId, Shortage};
use evenkeel_partition::{BrokenReplica, CreateError, NotReady, ReadError, RecoverError, WriteError};
use evenkeel_storage::{PartitionError, Refused, SharedResource};
use evenkeel_wire::message::{LookupResponse, Redirect};
use evenkeel_wire::{Cause, DecodeError, FrameHeader, Message, Refusal, RefusalCode, encode};

/// An encoded response, or a rejection.
pub type Response = Result<Bytes, Rejection>;

/// Why a request was not executed.
pub enum Rejection {
    Refusal(Refusal),
    /// A redirect to another member.
    Elsewhere(Box<evenkeel_partition::Redirect>),
    /// A redirect with the full route, for clients that support it.
    Owner(Box<LookupResponse<'static>>),
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Rejection {
        Rejection::Refusal(refusal)
    }
}

impl Rejection {
    pub fn new(cause: Cause, message: impl Into<String>) -> Rejection {
        Rejection::Refusal(Refusal::new(cause, message))
    }

    /// Whether the request had no effect and belongs elsewhere.
    pub fn is_redirect(&self) -> bool {
        match self {
            Rejection::Refusal(refusal) => refusal.code == RefusalCode::WrongPartition as u16,
            Rejection::Elsewhere(_) | Rejection::Owner(_) => true,
        }
    }

    /// Whether the cluster is at fault. It is not for a redirect to a leader, for throttling, or for the request's errors.
    pub(crate) fn is_failure(&self) -> bool {
        use RefusalCode::{Damaged, Expired, Failed, LogFull, Overloaded, TableFull, Unknown};
        match self {
            Rejection::Refusal(refusal) => matches!(
                RefusalCode::from_number(refusal.code),
                Some(Overloaded | TableFull | LogFull | Expired | Failed | Unknown | Damaged)
            ),
            Rejection::Elsewhere(redirect) => redirect.leader.is_none(),
            Rejection::Owner(_) => false,
        }
    }

    /// Encodes the response frame.
    pub fn reply(&self, header: &FrameHeader) -> Bytes {
        match self {
            Rejection::Refusal(refusal) => reply(header, refusal),
            Rejection::Elsewhere(redirect) => reply(header, &redirect_of(redirect)),
            Rejection::Owner(owner) => reply(header, &**owner),
        }
    }
}

/// Encodes a response frame.
pub fn reply<M: Message>(header: &FrameHeader, message: &M) -> Bytes {
    encode(message, header.request_id, 0)
}

/// The same for data that may be stale.
pub(crate) fn reply_to_read<M: Message>(header: &FrameHeader, message: &M, is_stale: bool) -> Bytes {
    encode(message, header.request_id, evenkeel_wire::node_times::stale_bits(is_stale))
}

/// Converts a redirect to wire form.
pub fn redirect_of(redirect: &evenkeel_partition::Redirect) -> Redirect {
    Redirect { leader: redirect.leader.map(|leader| leader.0), members: encode_members(&redirect.members) }
}

/// The sender's program is malformed.
pub fn bad_program(error: ProgramError) -> Rejection {
    Rejection::new(Cause::Invalid, error.to_string())
}

impl From<DecodeError> for Rejection {
    fn from(error: DecodeError) -> Rejection {
        let cause = match error {
            DecodeError::UnknownField(_) => Cause::UnknownField,
            DecodeError::Kind { .. } | DecodeError::Malformed(_) => Cause::Invalid,
        };
        Rejection::new(cause, error.to_string())
    }
}

fn refused_cause(refused: &Refused) -> Cause {
    match refused {
        Refused::MemtableFull { .. } | Refused::AboveShare { of: SharedResource::Memtables, .. } => {
            Cause::MemtablesFull
        }
        Refused::LogFull { .. } | Refused::AboveShare { of: SharedResource::Log, .. } => Cause::WalFull,
        Refused::DiskFull => Cause::DiskFull,
        Refused::StreamFull => Cause::StreamFull,
        Refused::QueueFull => Cause::WalQueueFull,
        Refused::TooManyPending => Cause::AwaitingQuorum,
        Refused::Sealed => Cause::ReplicaNotDurable,
        Refused::SegmentNotReady => Cause::WalSegmentNotReady,
        Refused::TooLarge { .. } => Cause::Invalid,
    }
}

fn shortage_cause(shortage: Shortage) -> Cause {
    match shortage {
        Shortage::WalQueue => Cause::WalQueueFull,
        Shortage::WalSpace => Cause::WalFull,
        Shortage::Flush | Shortage::FollowerMemory => Cause::MemtablesFull,
        Shortage::Quorum | Shortage::FollowerDisk | Shortage::Membership => Cause::AwaitingQuorum,
        Shortage::Link => Cause::LinksSaturated,
        Shortage::CatchUp => Cause::ReplicaCatchingUp,
        Shortage::LogReplica => Cause::ReplicationBacklogFull,
        Shortage::Cpu => Cause::ShardSaturated,
    }
}

fn not_ready_cause(not_ready: NotReady) -> Cause {
    match not_ready {
        NotReady::SplitMustWait => Cause::SplitMustWait,
        NotReady::AwaitingQuorum => Cause::AwaitingQuorum,
        NotReady::LoadingSystemRows => Cause::Starting,
        NotReady::TtlPaused => Cause::TtlPaused,
        NotReady::TooManyLocks => Cause::TooManyTransactions,
        NotReady::AwaitingTransactions | NotReady::ClosedToTransactions => Cause::AwaitingTransactions,
        NotReady::TableChanged
        | NotReady::NotAnIndex
        | NotReady::StreamMissing
        | NotReady::StreamInUse
        | NotReady::NotGlobal
        | NotReady::LinkOutdated => Cause::TableChanging,
        NotReady::CatalogueSplit | NotReady::MergeContended => Cause::Overloaded,
    }
}

fn tree_cause(error: &evenkeel_storage::TreeError) -> Cause {
    if error.is_transient() { Cause::Overloaded } else { Cause::Damaged }
}

impl From<Panicked> for Rejection {
    fn from(panicked: Panicked) -> Rejection {
        Rejection::new(Cause::Panicked, panicked.to_string())
    }
}

impl From<ReadError> for Rejection {
    fn from(error: ReadError) -> Rejection {
        let cause = match error {
            ReadError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ReadError::NotOwned(_) | ReadError::Engine(evenkeel_storage::ReadError::Unknown { .. }) => {
                Cause::WrongPartition
            }
            ReadError::Item(_) => Cause::Failed,
            ReadError::Panicked(_) => Cause::Panicked,
            ReadError::Engine(evenkeel_storage::ReadError::Tree(ref error)) => tree_cause(error),
            ReadError::Conflict => Cause::TransactionConflict,
            ReadError::NotCaughtUp => Cause::Starting,
            ReadError::NotServing => Cause::RegionNotServing,
            ReadError::TooLarge(_) => Cause::Invalid,
        };
        Rejection::new(cause, error.to_string())
    }
}

impl From<WriteError> for Rejection {
    fn from(error: WriteError) -> Rejection {
        let cause = match &error {
            WriteError::NotLeader(redirect) => return Rejection::Elsewhere(redirect.clone()),
            WriteError::NotOwned(_) | WriteError::Read(evenkeel_storage::ReadError::Unknown { .. }) => {
                Cause::WrongPartition
            }
            WriteError::KeyBytes(_) | WriteError::Item(_) | WriteError::Update(_) | WriteError::Stale => {
                Cause::Invalid
            }
            WriteError::Shortage(shortage) => shortage_cause(*shortage),
            WriteError::Conflict => Cause::TransactionConflict,
            WriteError::CollectionFull => Cause::CollectionFull,
            WriteError::OverQuota => Cause::StorageQuota,
            WriteError::IndexKey(_) => Cause::InvalidIndexKey,
            WriteError::Behind(_) => Cause::IndexBehind,
            WriteError::QuorumFull => Cause::QuorumFull,
            WriteError::IndexFull(_) => Cause::IndexFull,
            WriteError::StreamFull { .. } => Cause::StreamFull,
            WriteError::NotServing => Cause::RegionNotServing,
            WriteError::Fenced => Cause::RegionRemoved,
            WriteError::NotForClients => Cause::Invalid,
            WriteError::Refused(refused) => refused_cause(refused),
            WriteError::NotReady(not_ready) => not_ready_cause(*not_ready),
            WriteError::LacksReplica { .. } => Cause::ReplicationBacklogFull,
            WriteError::Unknown => Cause::OutcomeUnknown,
            WriteError::Forgotten => Cause::OutcomeForgotten,
            WriteError::Log(_) => Cause::WalFailed,
            WriteError::Panicked(_) => Cause::Panicked,
            WriteError::HeldBack(_) => Cause::OperationQuarantined,
            WriteError::Read(evenkeel_storage::ReadError::Tree(error)) => tree_cause(error),
        };
        let message = match error.retry_after() {
            // Waiting does not free a disk.
            Some(after) if !error.is_disk_full() => {
                format!("{error}; try again after {} ms", after.as_millis())
            }
            _ => error.to_string(),
        };
        match error.shortage() {
            Some(shortage) => Rejection::new(cause, format!("shortage {shortage}: {message}")),
            None => Rejection::new(cause, message),
        }
    }
}

impl From<CreateError> for Rejection {
    fn from(error: CreateError) -> Rejection {
        let cause = match &error {
            CreateError::Row { .. }
            | CreateError::Generation { .. }
            | CreateError::Forgotten { .. }
            | CreateError::NeedsContent { .. } => Cause::Invalid,
            CreateError::Quarantined { .. } => Cause::QuarantineNotReleased,
            CreateError::Restoring { .. } => Cause::InProgress,
            CreateError::Present { .. } => Cause::Overloaded,
            CreateError::Engine(PartitionError::Refused(refused)) => refused_cause(refused),
            CreateError::Engine(PartitionError::Log(_)) => Cause::WalFailed,
            CreateError::Load(_) => Cause::Failed,
            CreateError::Engine(PartitionError::Exists { .. } | PartitionError::Unknown { .. }) => {
                Cause::WrongPartition
            }
        };
        Rejection::new(cause, error.to_string())
    }
}

impl From<RecoverError> for Rejection {
    fn from(error: RecoverError) -> Rejection {
        let cause = match error {
            RecoverError::Intact(_) => Cause::WrongPartition,
            RecoverError::HasOthers(_) => Cause::HasOtherReplicas,
            RecoverError::Quarantined(_) => Cause::QuarantineNotReleased,
            RecoverError::Incomplete(_) | RecoverError::Unknown(_) => Cause::Invalid,
            RecoverError::Row(error) => return error.into(),
            RecoverError::Checkpoint(_) => Cause::Failed,
        };
        Rejection::new(cause, error.to_string())
    }
}

impl From<ControlError> for Rejection {
    fn from(error: ControlError) -> Rejection {
        let cause = match &error {
            ControlError::Invalid(_) => Cause::Invalid,
            ControlError::UpgradeUnfinished(_) => Cause::UpgradeUnfinished,
            ControlError::ReplicaDenied(_) => Cause::ReplicaDenied,
            ControlError::Exists(_) => Cause::TableExists,
            ControlError::NotFound(_) => Cause::TableNotFound,
            ControlError::IndexInProgress(_) => Cause::IndexInProgress,
            ControlError::InUse { .. } | ControlError::Busy(_) => Cause::TableInUse,
            ControlError::Protected(_) => Cause::DeletionProtected,
            ControlError::UserExists(_) => Cause::UserExists,
            ControlError::UserNotFound(_) => Cause::UserNotFound,
            ControlError::OtherDisk(_) => Cause::OtherDisk,
            ControlError::PlaintextNode(_) => Cause::NodeNotEncrypted,
            ControlError::Removed(_) | ControlError::Replaced { .. } => Cause::NodeRemoved,
            ControlError::NodeNotFound(_) => Cause::NodeNotFound,
            ControlError::NodeInUse { .. } => Cause::NodeInUse,
            ControlError::Write(error) => return error.clone().into(),
            ControlError::Read(error) => return error.clone().into(),
            ControlError::Malformed { .. } => Cause::Failed,
            ControlError::Unsupported(_) => Cause::Unsupported,
            ControlError::NoArchive(_) => Cause::NoArchive,
            ControlError::InProgress(_) => Cause::InProgress,
            ControlError::NoFinalBackup { is_pending: true, .. } => Cause::FinalBackupPending,
            ControlError::NoFinalBackup { is_pending: false, .. } => Cause::FinalBackupFailed,
        };
        Rejection::new(cause, error.to_string())
    }
}

/// Explains why a replica rejects requests, and how it is handled.
pub fn damage_message(copy: &BrokenReplica) -> String {
    let BrokenReplica { id, missing, .. } = copy;
    let continues =
        format!("run `evenkeel partition recover {id} --accept-loss` to continue without the lost data");
    if copy.is_only {
        format!("the only replica of partition {id} has lost {missing}; {continues}")
    } else {
        format!(
            "this replica of partition {id} has lost {missing} and will be rebuilt from the other replicas. \
             If there are none, {continues}"
        )
    }
}

/// The error message for requests to a quarantined replica.
pub fn quarantine_message(id: PartitionId) -> String {
    format!(
        "the replica of partition {id} is quarantined because it crashed its node repeatedly; delete its table, or fix \
         the cause and run `evenkeel partition release {id}` on the node"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(rejection: impl Into<Rejection>) -> Refusal {
        let Rejection::Refusal(refusal) = rejection.into() else { panic!("it is a redirect") };
        refusal
    }

    #[test]
    fn a_missing_archive_is_recognized_by_its_text() {
        assert!(evenkeel_wire::phrase::lacks_archive(&refusal(crate::archive::NoArchive::Never).message));
    }

    #[test]
    fn every_kind_of_full_disk_has_the_released_code_and_gives_advice() {
        let stream_full = |is_global| WriteError::StreamFull { table: "orders".into(), is_global };
        let errors = [
            (Refused::DiskFull.into(), Cause::DiskFull, "only deletes are accepted until space is freed"),
            (WriteError::QuorumFull, Cause::QuorumFull, "delete items"),
            (WriteError::IndexFull("byPort".to_owned()), Cause::IndexFull, "index byPort"),
            (
                stream_full(false),
                Cause::StreamFull,
                "stream orders off`, `evenkeel table discard-stream orders`",
            ),
            (
                stream_full(true),
                Cause::StreamFull,
                "(`evenkeel table discard-stream orders`) and deleting single",
            ),
        ];
        for (error, cause, advice) in errors {
            assert!(error.is_disk_full() && cause.is_disk_full(), "{error}");
            let refusal = refusal(error);
            assert_eq!((refusal.cause(), refusal.code), (Some(cause), 4));
            let message = &refusal.message;
            assert!(message.starts_with("the disk is full") && message.contains(advice), "{message}");
            assert!(!message.contains("try again"), "{message}");
        }
    }

    #[test]
    fn only_a_full_wal_queue_is_reported_as_one() {
        let errors: [(WriteError, Cause); 5] = [
            (Refused::QueueFull.into(), Cause::WalQueueFull),
            (Refused::Sealed.into(), Cause::ReplicaNotDurable),
            (NotReady::TtlPaused.into(), Cause::TtlPaused),
            (NotReady::SplitMustWait.into(), Cause::SplitMustWait),
            (NotReady::TooManyLocks.into(), Cause::TooManyTransactions),
        ];
        for (error, cause) in errors {
            let refusal = refusal(error);
            assert_eq!((refusal.cause(), cause.code()), (Some(cause), RefusalCode::Overloaded));
            assert_eq!(refusal.message.contains("WAL queue"), cause == Cause::WalQueueFull, "{refusal:?}");
            assert!(refusal.message.ends_with("; try again after 5 ms"), "{refusal:?}");
        }
    }
}
