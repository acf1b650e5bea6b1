//! Responses to requests that were not executed: errors and redirects.

use bytes::Bytes;
use evenkeel_control::ControlError;
use evenkeel_expression::ProgramError;
use evenkeel_link::membership::encode_members;
use evenkeel_model::PartitionId;
use evenkeel_partition::{BrokenReplica, CreateError, ReadError, RecoverError, WriteError};
use evenkeel_storage::{PartitionError, Refused, SharedResource};
use evenkeel_wire::message::{LookupResponse, Redirect};
use evenkeel_wire::{DecodeError, FrameHeader, Message, Refusal, RefusalCode, encode};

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
    pub fn new(code: RefusalCode, message: impl Into<String>) -> Rejection {
        Rejection::Refusal(Refusal::new(code, message))
    }

    /// Whether the request had no effect and belongs elsewhere.
    pub fn is_redirect(&self) -> bool {
        match self {
            Rejection::Refusal(refusal) => refusal.code == RefusalCode::WrongPartition as u16,
            Rejection::Elsewhere(_) | Rejection::Owner(_) => true,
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

/// Converts a redirect to wire form.
pub fn redirect_of(redirect: &evenkeel_partition::Redirect) -> Redirect {
    Redirect { leader: redirect.leader.map(|leader| leader.0), members: encode_members(&redirect.members) }
}

/// The sender's program is malformed.
pub fn bad_program(error: ProgramError) -> Rejection {
    Rejection::new(RefusalCode::Invalid, error.to_string())
}

impl From<DecodeError> for Rejection {
    fn from(error: DecodeError) -> Rejection {
        let code = match error {
            DecodeError::UnknownField(_) => RefusalCode::Unsupported,
            DecodeError::Kind { .. } | DecodeError::Malformed(_) => RefusalCode::Invalid,
        };
        Rejection::new(code, error.to_string())
    }
}

/// Converts an engine rejection, with its retry delay.
fn refusal_of(refused: &Refused) -> Refusal {
    let message = match refused.retry_after() {
        Some(after) => format!("{refused}; try again after {} ms", after.as_millis()),
        None => refused.to_string(),
    };
    Refusal::new(refused_code(refused), message)
}

fn refused_code(refused: &Refused) -> RefusalCode {
    match refused {
        Refused::MemtableFull { .. } | Refused::AboveShare { of: SharedResource::Memtables, .. } => {
            RefusalCode::TableFull
        }
        Refused::LogFull { .. } | Refused::DiskFull | Refused::AboveShare { of: SharedResource::Log, .. } => {
            RefusalCode::LogFull
        }
        Refused::Busy => RefusalCode::Overloaded,
        Refused::TooLarge { .. } => RefusalCode::Invalid,
    }
}

impl From<ReadError> for Rejection {
    fn from(error: ReadError) -> Rejection {
        let code = match error {
            ReadError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ReadError::NotOwned(_) | ReadError::Engine(evenkeel_storage::ReadError::Unknown { .. }) => {
                RefusalCode::WrongPartition
            }
            ReadError::Item(_) => RefusalCode::Failed,
            ReadError::Engine(evenkeel_storage::ReadError::Tree(_)) => RefusalCode::Damaged,
            ReadError::Conflict => RefusalCode::Conflict,
            ReadError::NotCaughtUp | ReadError::NotServing => RefusalCode::Overloaded,
            ReadError::TooLarge(_) => RefusalCode::Invalid,
        };
        Rejection::new(code, error.to_string())
    }
}

impl From<WriteError> for Rejection {
    fn from(error: WriteError) -> Rejection {
        let code = match &error {
            WriteError::NotLeader(redirect) => return Rejection::Elsewhere(redirect.clone()),
            WriteError::NotOwned(_) | WriteError::Read(evenkeel_storage::ReadError::Unknown { .. }) => {
                RefusalCode::WrongPartition
            }
            WriteError::KeyBytes(_) | WriteError::Item(_) | WriteError::Update(_) | WriteError::Stale => {
                RefusalCode::Invalid
            }
            WriteError::Unchosen | WriteError::CatchingUp => RefusalCode::Overloaded,
            WriteError::Conflict => RefusalCode::Conflict,
            WriteError::CollectionFull => RefusalCode::CollectionFull,
            WriteError::IndexKey(_) => RefusalCode::IndexKey,
            WriteError::Behind(_) => RefusalCode::TableThroughput,
            WriteError::NotServing | WriteError::Fenced => RefusalCode::Overloaded,
            WriteError::NotForClients => RefusalCode::Invalid,
            WriteError::Refused(refused) => return refusal_of(refused).into(),
            WriteError::LacksReplica { .. } => RefusalCode::LogFull,
            WriteError::Unknown => RefusalCode::Unknown,
            WriteError::Forgotten => RefusalCode::Forgotten,
            WriteError::Log(_) => RefusalCode::Failed,
            WriteError::Read(evenkeel_storage::ReadError::Tree(_)) => RefusalCode::Damaged,
        };
        Rejection::new(code, error.to_string())
    }
}

impl From<CreateError> for Rejection {
    fn from(error: CreateError) -> Rejection {
        let code = match &error {
            CreateError::Row { .. }
            | CreateError::Generation { .. }
            | CreateError::Quarantined { .. }
            | CreateError::Forgotten { .. }
            | CreateError::NeedsContent { .. } => RefusalCode::Invalid,
            CreateError::Present { .. } => RefusalCode::Overloaded,
            CreateError::Engine(PartitionError::Refused(refused)) => refused_code(refused),
            CreateError::Engine(PartitionError::Log(_)) | CreateError::Load(_) => RefusalCode::Failed,
            CreateError::Engine(PartitionError::Exists { .. } | PartitionError::Unknown { .. }) => {
                RefusalCode::WrongPartition
            }
        };
        Rejection::new(code, error.to_string())
    }
}

impl From<RecoverError> for Rejection {
    fn from(error: RecoverError) -> Rejection {
        let code = match error {
            RecoverError::Whole(_) => RefusalCode::WrongPartition,
            RecoverError::HasOthers(_)
            | RecoverError::Incomplete(_)
            | RecoverError::Quarantined(_)
            | RecoverError::Unknown(_) => RefusalCode::Invalid,
            RecoverError::Row(error) => return error.into(),
            RecoverError::Checkpoint(_) => RefusalCode::Failed,
        };
        Rejection::new(code, error.to_string())
    }
}

impl From<ControlError> for Rejection {
    fn from(error: ControlError) -> Rejection {
        let code = match &error {
            ControlError::Invalid(_) => RefusalCode::Invalid,
            ControlError::Exists(_) => RefusalCode::TableExists,
            ControlError::NotFound(_) => RefusalCode::TableNotFound,
            ControlError::InUse { .. } | ControlError::IndexInProgress(_) | ControlError::Busy(_) => {
                RefusalCode::TableInUse
            }
            ControlError::Protected(_) => RefusalCode::Protected,
            ControlError::UserExists(_) => RefusalCode::UserExists,
            ControlError::UserNotFound(_) => RefusalCode::UserNotFound,
            ControlError::OtherDisk(_) | ControlError::PlaintextNode(_) => RefusalCode::Forbidden,
            ControlError::Removed(_) | ControlError::Replaced { .. } => RefusalCode::NodeRemoved,
            ControlError::NodeNotFound(_) => RefusalCode::NodeNotFound,
            ControlError::NodeInUse { .. } => RefusalCode::NodeInUse,
            ControlError::Write(error) => return error.clone().into(),
            ControlError::Read(error) => return error.clone().into(),
            ControlError::Malformed { .. } => RefusalCode::Failed,
            ControlError::Unsupported(_) => RefusalCode::Unsupported,
            ControlError::InProgress(_) => RefusalCode::Overloaded,
        };
        Rejection::new(code, error.to_string())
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
