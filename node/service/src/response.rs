//! Responses to requests that were not executed: errors and redirects.

use crate::session::Session;
use bytes::Bytes;
use evenkeel_control::ControlError;
use evenkeel_expression::ProgramError;
use evenkeel_link::membership::encode_members;
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, outline};
use evenkeel_partition::{CreateError, Outcome, ReadError, RecoverError, WriteError, WriteOptions};
use evenkeel_storage::{PartitionError, Refused, SharedResource};
use evenkeel_wire::frame::SIZES_SINCE_VERSION;
use evenkeel_wire::message::{ConditionFailed, LookupResponse, Redirect, Written};
use evenkeel_wire::{DecodeError, FrameHeader, Message, Refusal, RefusalCode, encode};

/// Why a request was not executed.
pub enum Rejection {
    /// An error.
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
    /// A refusal of this code.
    pub fn new(code: RefusalCode, message: impl Into<String>) -> Rejection {
        Rejection::Refusal(Refusal::new(code, message))
    }

    /// Whether the request had no effect and belongs elsewhere.
    pub fn is_elsewhere(&self) -> bool {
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

/// Where a write's response carries an item's size, if it is known, because the item was not requested. A missing item
/// has size 0.
#[derive(Clone, Copy)]
pub(crate) struct SizesWanted {
    old: bool,
    new: bool,
    on_failure: bool,
}

impl SizesWanted {
    #[inline]
    pub fn new(session: &Session, options: &WriteOptions<'_>) -> SizesWanted {
        let is_supported = session.version.get() >= SIZES_SINCE_VERSION;
        SizesWanted {
            old: is_supported && options.return_old == ReturnContent::Nothing,
            new: is_supported && options.return_new == ReturnContent::Nothing,
            on_failure: is_supported && !options.return_old_on_failure,
        }
    }

    /// Passes the response to a durable write to `send`.
    #[inline]
    pub fn with_response<T>(
        self,
        done: &evenkeel_partition::Written,
        send: impl FnOnce(&Written<'_>) -> T,
    ) -> T {
        let (old, new) = (size_only(self.old, done.sizes.old), size_only(self.new, done.sizes.new));
        send(&Written {
            slot: done.slot,
            old: done.old.as_deref().or(old.as_ref().map(|size| &size[..])),
            new: done.new.as_deref().or(new.as_ref().map(|size| &size[..])),
        })
    }

    /// Encodes a write's response.
    pub fn reply(self, header: &FrameHeader, outcome: &Outcome) -> Bytes {
        match outcome {
            Outcome::Written(done) => self.with_response(done, |written| reply(header, written)),
            Outcome::ConditionFailed { old, sizes } => {
                let size = size_only(self.on_failure, sizes.old);
                reply(
                    header,
                    &ConditionFailed { old: old.as_deref().or(size.as_ref().map(|size| &size[..])) },
                )
            }
        }
    }
}

#[inline]
fn size_only(is_wanted: bool, bytes: Option<u64>) -> Option<[u8; HEADER_BYTES]> {
    bytes.filter(|_| is_wanted).map(|bytes| outline(u32::try_from(bytes).unwrap_or(u32::MAX)))
}

/// The sender's program is malformed.
pub fn bad_program(error: ProgramError) -> Rejection {
    Rejection::new(RefusalCode::Invalid, error.to_string())
}

/// The sender's message is malformed.
pub fn malformed(error: DecodeError) -> Rejection {
    Rejection::new(RefusalCode::Invalid, error.to_string())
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
            ReadError::TooMuch(_) => RefusalCode::Invalid,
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
            WriteError::LacksCopy { .. } => RefusalCode::LogFull,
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

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Slot;
    use evenkeel_model::item::stored_item_bytes;
    use evenkeel_partition::Sizes;
    use evenkeel_wire::{decode, frame};
    use std::rc::Rc;

    const HEADER: FrameHeader =
        FrameHeader { kind: 0, request_id: 5, timeout_us: 0, body_bytes: 0, checksum: 0 };

    /// The old and new item sizes in a response. Full items in this test have one byte.
    fn told(outcome: &Outcome, terms: &WriteOptions<'_>, tells_sizes: bool) -> [Option<u64>; 2] {
        let session = Session::new(Default::default());
        session.version.set(SIZES_SINCE_VERSION - u16::from(!tells_sizes));
        let frame = frame::open(SizesWanted::new(&session, terms).reply(&HEADER, outcome)).unwrap();
        match decode::<Written>(&frame) {
            Ok(written) => {
                [&written.old, &written.new].map(|item| item.as_ref().map(|item| stored_item_bytes(item)))
            }
            Err(_) => {
                let failed = decode::<ConditionFailed>(&frame).unwrap();
                [failed.old.as_ref().map(|item| stored_item_bytes(item)), None]
            }
        }
    }

    #[test]
    fn sizes_stand_where_no_item_was_asked_for_if_the_client_knows_them() {
        let sizes = Sizes { old: Some(0), new: Some(700) };
        let written = |old: Option<&[u8]>| {
            let done =
                evenkeel_partition::Written { slot: Slot(3), old: old.map(Rc::from), new: None, sizes };
            Outcome::Written(done)
        };
        let plain = WriteOptions::default();
        assert_eq!(told(&written(None), &plain, true), [Some(0), Some(700)]);
        assert_eq!(told(&written(None), &plain, false), [None, None], "it would take them for items");
        let asks = WriteOptions { return_old: ReturnContent::Item, ..WriteOptions::default() };
        assert_eq!(told(&written(Some(b"x")), &asks, true), [Some(1), Some(700)]);
        assert_eq!(told(&written(None), &asks, true), [None, Some(700)], "there was none");

        let failed = Outcome::ConditionFailed { old: None, sizes: Sizes { old: Some(9), new: None } };
        assert_eq!(told(&failed, &plain, true), [Some(9), None]);
        let asks = WriteOptions { return_old_on_failure: true, ..WriteOptions::default() };
        assert_eq!(told(&failed, &asks, true), [None, None]);
    }
}
