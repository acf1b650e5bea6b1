//! The wire protocol: all messages between clients, routers and nodes.
//!
//! A message is an rkyv archive ([`message`]) in a checksummed [`frame`]. [`Kind`] identifies requests and responses;
//! any request may get a [`Refusal`]. Untrusted bytes are validated, then read in place. Replication messages contain
//! consensus types, so the node defines them ([`messages`]), with the same framing.
//!
//! This crate knows nothing of sockets, or of when messages are sent.

#[macro_use]
mod numbered;
mod cause;
pub mod control_token;
pub mod drain;
mod encoder;
pub mod frame;
pub mod frame_decoder;
pub mod hint;
pub mod kinds;
pub mod message;
pub mod node_times;
pub mod phrase;
pub mod refusal;
mod send_buffer;
pub mod table_command;
pub mod tagged;
pub mod write_batch;

pub use cause::Cause;
pub use encoder::{FrameWriter, encode_into, encode_with, encode_with_hint};
pub use frame::{
    BODY_BYTES_MAX, Frame, FrameError, FrameHeader, HEADER_BYTES, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN,
};
pub use frame_decoder::FrameDecoder;
pub use kinds::Rule;
pub use message::{DecodeError, Kind, Message, decode, encode};
pub use refusal::{Refusal, RefusalCode};
pub use send_buffer::SendBuffer;
