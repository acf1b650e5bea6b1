//! The audit log. Events travel as lines of JSON, so a release can add fields without a new message.

use rkyv::{Archive, Serialize};

/// A router's management request for one of its users. The response is that of the inner request.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct OnBehalf {
    /// The event to record if the request succeeds.
    pub event: String,
    /// The request's complete frame.
    pub frame: Vec<u8>,
}

/// Asks the catalogue's leader to store events.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct AppendAudit {
    pub events: Vec<String>,
}

/// The response to [`AppendAudit`]: the events are durable.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AuditAck {
    /// Above 0, the sender should slow down and merge events.
    pub backlog_ms: u64,
}

/// Reads a trail through the catalogue's leader.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ReadAudit {
    /// The trail's number.
    pub trail: u8,
    pub part: AuditPart,
}

/// What a [`ReadAudit`] reads. Object names are relative to the trail's folder.
#[derive(Archive, Serialize, Clone, Debug)]
pub enum AuditPart {
    /// The trail's state.
    Head,
    /// Events in the catalogue, from the first row that has one after this number.
    Events(u64),
    /// The names of the archive's objects after this one, a line each.
    Names(String),
    /// An object of the archive.
    Object(String),
}

/// The response to [`ReadAudit`].
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct AuditPage {
    /// What was requested; empty at the end.
    pub text: String,
    /// For [`AuditPart::Events`], the number of the first event.
    pub first: u64,
    /// For [`AuditPart::Events`], the number of the last event.
    pub last: u64,
    /// Whether the cluster writes an archive.
    pub has_archive: bool,
}
