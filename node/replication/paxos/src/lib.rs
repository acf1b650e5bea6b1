//! Multi-Paxos for one partition's replica group, as a sans-IO state machine.
//!
//! A [`Replica`] consumes messages, log write completions, proposals and ticks, and fills an [`Output`] with messages
//! to send, records to write and newly chosen entries. The calling code (the *shell*) does the IO. There are no clocks,
//! randomness, payloads or addresses here: entries are identified by chained checksums, members by ids that are never
//! reused. The model checker in `tests/` runs these same structs.
//!
//! [`SupportTable`] is a second state machine, one per core, shared by its groups. It exchanges heartbeats with other cores
//! at a constant rate, granting the *support* on which leases rest.

mod acceptor;
mod campaign;
mod catch_up;
mod configuration;
mod election;
mod entry;
mod lag;
mod leader;
mod lease;
mod log;
mod membership;
mod message;
mod output;
mod recovery;
mod replica;
mod retention;
mod seal;
mod settings;
mod succession;
mod support;
mod transfer;

pub use configuration::{Configuration, MEMBERS_MAX, Member, MemberId, MemberKind};
pub use entry::{Anchor, EntryKind, Vote};
pub use lag::Replication;
pub use message::Message;
pub use output::{Action, Output, Record, Span, Token};
pub use recovery::DurableState;
pub use replica::{Input, ProposeError, Replica, ReplicaRole};
#[cfg(feature = "traps")]
pub use settings::Mutation;
pub use settings::{Environment, Grant, ROUND_MAX, Settings, Time};
pub use succession::ElectionCause;
pub use support::{Answer, Support, SupportSettings, SupportTable};
