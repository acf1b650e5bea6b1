//! The records of an Ion stream, text or binary: its top-level values, or the elements of top-level lists.
//!
//! `ion-rs` limits neither memory nor recursion, and cannot continue after an error. So this module finds where each
//! value ends, rejects it if it is too large or too deep, and only then has it [parsed](crate::convert::ion) by itself.

mod binary;
mod scanner;
mod text;
mod workarounds;

pub use binary::BinaryStream;
pub use text::TextStream;

use super::{Records, SEARCHED_BYTES_MAX};
use crate::convert::ion::BINARY_MARKER;
use crate::input::Text;
use std::io;

/// Enough of the start of a text, without blanks, to recognise Ion.
const START_BYTES: usize = "[{'Record'".len();

/// Whether a text begins as Ion that is not JSON. Consumes nothing.
pub fn begins_ion(text: &mut Text) -> io::Result<bool> {
    loop {
        let buffered = text.buffered();
        let mut start = Vec::new();
        let mut at = 0;
        while at < buffered.len() && start.len() < START_BYTES {
            let blank = scanner::blank_bytes(&buffered[at..], false).unwrap_or(buffered.len());
            start.extend(buffered.get(at + blank));
            at += blank + 1;
        }
        if start.len() == START_BYTES || buffered.len() > SEARCHED_BYTES_MAX || !text.read_more()? {
            let start = start.strip_prefix(b"[").unwrap_or(&start);
            let signs: [&[u8]; 6] =
                [&BINARY_MARKER, b"$ion_", b"{Item:", b"{Record:", b"{'Item'", b"{'Record'"];
            return Ok(signs.iter().any(|sign| start.starts_with(sign)));
        }
    }
}

pub fn open(mut text: Text) -> io::Result<Records> {
    Ok(if text.fill(BINARY_MARKER.len())?.starts_with(&BINARY_MARKER) {
        Records::BinaryIon(BinaryStream::new(text))
    } else {
        Records::Ion(TextStream::new(text))
    })
}

#[cfg(test)]
mod tests;
