//! Error responses. The code identifies which side is at fault, and the [`Cause`] says what happened.
//!
//! The cause travels in a [hint](crate::hint) of little-endian numbers. A reader ignores any further bytes.
//!
//! | bytes | content |
//! |---:|---|
//! | 2 | the cause's number |
//! | 4 + 4 | optional, with [`Cause::InProgress`]: the [`RestoreProgress`] |

use crate::{Cause, DecodeError, Frame, decode};
use rkyv::rancor::Fallible;
use rkyv::ser::Writer;
use rkyv::with::{ArchiveWith, SerializeWith};
use rkyv::{Archive, Place, Serialize};
use std::fmt;

numbered! {
    /// Why a request was rejected. Unless a code says otherwise, it had no effect.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    #[warn(missing_docs)]
    pub enum RefusalCode {
        /// The partition is not here, or has another generation by now, or no longer owns the key: look it up again.
        WrongPartition = 1,
        /// Too many requests are in flight; retry shortly.
        Overloaded = 2,
        /// The memtables are full; retry later. Deletes are still accepted.
        TableFull = 3,
        /// The WAL is full; retry later.
        LogFull = 4,
        /// The request is malformed or over a limit; retrying is useless.
        Invalid = 5,
        /// The kind of message is not known here.
        Unsupported = 6,
        /// The sender's certificate does not carry the role that this request needs.
        Forbidden = 7,
        /// The request timed out before processing began.
        Expired = 8,
        /// The WAL has failed: the write may or may not be durable, and this core accepts no more.
        Failed = 9,
        /// A table of this name exists.
        TableExists = 10,
        /// There is no table of this name.
        TableNotFound = 11,
        /// The table is being created or deleted, or is protected against it.
        TableInUse = 12,
        /// The sender belongs to another cluster or speaks no common protocol version.
        Mismatch = 13,
        /// Deletion protection is on for this table.
        Protected = 14,
        /// A user of this name exists.
        UserExists = 15,
        /// There is no user of this name.
        UserNotFound = 16,
        /// Leadership was lost during the write, so its outcome is unknown. Retrying with its token is safe.
        Unknown = 17,
        /// The requested data is on a damaged page of the disk; nothing was done. Requests for other data are answered.
        Damaged = 18,
        /// The write may have been applied, but its outcome is no longer known. It will not be applied again, so
        /// retrying is useless.
        Forgotten = 19,
        /// There is no node of this number.
        NodeNotFound = 20,
        /// The node is still needed.
        NodeInUse = 21,
        /// The node was removed from the cluster for good, or another one has replaced it.
        NodeRemoved = 22,
        /// The partition's throughput limit is exceeded.
        KeyRangeThroughput = 23,
        /// The table's provisioned throughput is used up.
        TableThroughput = 24,
        /// The table's on-demand throughput limit is exceeded.
        OnDemandThroughput = 25,
        /// A transaction is in progress on the item.
        Conflict = 26,
        /// The item collection would exceed the size limit of tables with local indexes.
        CollectionFull = 27,
        /// The item is invalid for one of the table's indexes; the message is for the caller.
        IndexKey = 28,
    }
}

#[warn(missing_docs)]
impl RefusalCode {
    /// Whether this attempt certainly had no effect and a retry may succeed.
    pub fn is_retryable(self) -> bool {
        use RefusalCode as Code;
        matches!(self, Code::WrongPartition | Code::Overloaded | Code::TableFull | Code::LogFull)
    }
}

/// An error response. Its format is the same in every protocol version, because it may reject a handshake.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Refusal {
    /// The first field, so that it is written before the message's bytes.
    #[rkyv(with = AsHint)]
    pub detail: Option<Detail>,
    /// A [`RefusalCode`] as a number, so that later versions may add codes.
    pub code: u16,
    /// A human-readable message: what was wrong, where, and what to do.
    pub message: String,
}

impl Refusal {
    pub fn new(cause: Cause, message: impl Into<String>) -> Refusal {
        let detail = Detail { cause, progress: None };
        Refusal { detail: Some(detail), code: cause.code() as u16, message: message.into() }
    }

    /// The response to a restore command while the replica is loading its data.
    pub fn restoring(progress: RestoreProgress) -> Refusal {
        let detail = Detail { cause: Cause::InProgress, progress: Some(progress) };
        Refusal { detail: Some(detail), code: detail.cause.code() as u16, message: progress.to_string() }
    }

    /// A refusal with only a code, for tests.
    pub fn without_cause(code: RefusalCode, message: impl Into<String>) -> Refusal {
        Refusal { detail: None, code: code as u16, message: message.into() }
    }

    /// Reads a refusal of any release. Encoding the result passes it on with its cause.
    ///
    /// # Errors
    /// The frame is not a valid refusal.
    pub fn read(frame: &Frame) -> Result<Refusal, DecodeError> {
        let archived = decode::<Refusal>(frame)?;
        let code = u16::from(archived.code);
        let message = archived.message.as_str();
        let detail = RefusalCode::from_number(code).map(|code| Detail::read(archived.hint(frame), code));
        Ok(Refusal { detail, code, message: message.to_owned() })
    }

    /// Whether a frame is a refusal that names no cause, as those of releases up to 0.3.0.
    pub fn lacks_cause(frame: &Frame) -> bool {
        decode::<Refusal>(frame).is_ok_and(|archived| archived.hint(frame).is_empty())
    }

    /// The cause. After [`read`](Refusal::read), it is `None` only for a code that this release does not know.
    pub fn cause(&self) -> Option<Cause> {
        self.detail.map(|detail| detail.cause)
    }

    pub fn restore_progress(&self) -> Option<RestoreProgress> {
        self.detail?.progress
    }
}

/// What a refusal's hint says.
#[derive(Clone, Copy, Debug)]
pub struct Detail {
    cause: Cause,
    progress: Option<RestoreProgress>,
}

impl Detail {
    fn read(hint: &[u8], code: RefusalCode) -> Detail {
        let Some((number, rest)) = hint.split_first_chunk() else {
            return Detail { cause: code.into(), progress: None };
        };
        // Every release acts on the code, so a cause that contradicts it is ignored.
        let known = Cause::from_number(u16::from_le_bytes(*number)).filter(|cause| cause.code() == code);
        let cause = known.unwrap_or(code.into());
        let progress = if cause == Cause::InProgress { RestoreProgress::read(rest) } else { None };
        Detail { cause, progress }
    }
}

/// Writes a [`Detail`] before the archive, in which it takes no space.
pub struct AsHint;

impl ArchiveWith<Option<Detail>> for AsHint {
    type Archived = ();
    type Resolver = ();

    fn resolve_with(_: &Option<Detail>, (): (), _: Place<()>) {}
}

impl<S: Fallible + Writer + ?Sized> SerializeWith<Option<Detail>, S> for AsHint {
    fn serialize_with(detail: &Option<Detail>, writer: &mut S) -> Result<(), S::Error> {
        let Some(detail) = detail else { return Ok(()) };
        writer.write(&(detail.cause as u16).to_le_bytes())?;
        if let Some(progress) = detail.progress {
            writer.write(&progress.done_mb.to_le_bytes())?;
            writer.write(&progress.total_mb.to_le_bytes())?;
        }
        Ok(())
    }
}

/// How much of its data a restored replica has loaded, in units of 1,000,000 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreProgress {
    pub done_mb: u32,
    pub total_mb: u32,
}

impl RestoreProgress {
    const MB: u64 = 1_000_000;

    pub fn from_bytes(done: u64, total: u64) -> RestoreProgress {
        let megabytes = |bytes: u64| u32::try_from(bytes / Self::MB).unwrap_or(u32::MAX);
        RestoreProgress { done_mb: megabytes(done), total_mb: megabytes(total) }
    }

    pub fn done_bytes(self) -> u64 {
        u64::from(self.done_mb) * Self::MB
    }

    pub fn total_bytes(self) -> u64 {
        u64::from(self.total_mb) * Self::MB
    }

    fn read(hint: &[u8]) -> Option<RestoreProgress> {
        let (done, rest) = hint.split_first_chunk()?;
        let total = rest.first_chunk()?;
        Some(RestoreProgress { done_mb: u32::from_le_bytes(*done), total_mb: u32::from_le_bytes(*total) })
    }
}

impl fmt::Display for RestoreProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} MB", self.done_mb, self.total_mb)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Message, encode, encode_with, encode_with_hint, frame};

    /// The struct of releases up to 0.3.0, which must be able to print why their handshake is rejected.
    #[derive(Archive, Serialize)]
    struct Released {
        code: u16,
        message: String,
    }

    impl Message for Released {
        const KIND: Kind = Kind::Refusal;
    }

    /// Up to 8 bytes are stored inside the struct.
    const MESSAGES: [&str; 4] = ["", "8 bytes.", "9 bytes..", "the replica of partition 7 is quarantined"];

    fn sent(message: &impl Message) -> Frame {
        frame::open(encode(message, 1, 0)).unwrap()
    }

    #[test]
    fn every_cause_arrives_and_is_passed_on() {
        for cause in (0..=u16::MAX).filter_map(Cause::from_number) {
            for message in MESSAGES {
                let first = Refusal::read(&sent(&Refusal::new(cause, message))).unwrap();
                let second = Refusal::read(&sent(&first)).unwrap();
                assert_eq!((second.cause(), &*second.message), (Some(cause), message));
                assert_eq!(second.restore_progress(), None);
            }
        }
    }

    #[test]
    fn release_0_3_0_reads_the_same_code_and_message() {
        for message in MESSAGES {
            let current = sent(&Refusal::new(Cause::DiskFull, message));
            let read = decode::<Released>(&current).unwrap();
            assert_eq!((u16::from(read.code), read.message.as_str()), (4, message));
            let released = sent(&Released { code: 4, message: message.to_owned() });
            assert_eq!(current.body, [&[109, 0], &released.body[..]].concat());
            assert_eq!(Refusal::read(&released).unwrap().cause(), Some(Cause::StorageFull));
            assert!(Refusal::lacks_cause(&released) && !Refusal::lacks_cause(&current));
        }
    }

    #[test]
    fn the_code_stands_in_for_a_missing_or_unknown_cause() {
        let refusal = Refusal::without_cause(RefusalCode::WrongPartition, "it is quarantined");
        let cause = |hint: &[u8]| {
            let bytes = encode_with(&|buffer| encode_with_hint(buffer, hint, &refusal, 1, 0));
            Refusal::read(&frame::open(bytes).unwrap()).unwrap().cause()
        };
        assert_eq!(cause(&[]), Some(Cause::WrongPartition));
        assert_eq!(cause(&[102, 0]), Some(Cause::ReplicaQuarantined));
        assert_eq!(cause(&[0xFF, 0xFF, 7]), Some(Cause::WrongPartition), "a cause of a later release");
        assert_eq!(cause(&[109, 0]), Some(Cause::WrongPartition), "a cause of another code");
    }

    #[test]
    fn an_unknown_code_has_no_cause() {
        let later = Released { code: 999, message: String::new() };
        assert_eq!(Refusal::read(&sent(&later)).unwrap().cause(), None);
    }

    #[test]
    fn restore_progress_travels_in_the_hint() {
        let progress = RestoreProgress::from_bytes(40_999_999, 100_000_000);
        let current = Refusal::restoring(progress);
        assert_eq!((current.code, &*current.message), (2, "40 of 100 MB"));
        let reworded = Refusal { message: String::new(), ..current };
        assert_eq!(Refusal::read(&sent(&reworded)).unwrap().restore_progress(), Some(progress));
    }

    #[test]
    fn every_code_is_found_by_its_number() {
        let codes = (0..=u16::MAX).filter_map(|number| Some((number, RefusalCode::from_number(number)?)));
        let numbers: Vec<u16> = codes
            .inspect(|(number, code)| assert_eq!(*code as u16, *number))
            .map(|(number, _)| number)
            .collect();
        assert_eq!(numbers, Vec::from_iter(1..=28));
    }
}
