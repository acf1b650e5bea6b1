//! The frames of the replication link between two cores.
//!
//! Accepts, votes and commit notices of all groups are [records](record) in shared frames, which a [`Batcher`] fills
//! and releases. Every other [`message`] has its own frame. A [`Scheduler`] decides what goes first when the link
//! is the bottleneck.
//!
//! This crate knows no sockets or clocks. Nodes run it over QUIC, and the simulator over its lossy network.

mod batcher;
pub mod chunks;
mod codec;
#[cfg(test)]
mod codec_tests;
mod inspection;
pub mod membership;
pub mod message;
pub mod record;
mod scheduler;

pub use batcher::Batcher;
pub use codec::{
    CodecError, decode_frame, encode_disk_space, encode_group, encode_slow_drive, encode_support,
    encode_wal_report,
};
pub use scheduler::{Offer, Part, Scheduler};
