//! Little-endian encoding primitives for entry metadata and replica state.

use evenkeel_storage::MetadataBytes;

/// A byte buffer that stays inline while small.
#[derive(Default)]
pub(crate) struct Writer {
    pub bytes: MetadataBytes,
}

impl Writer {
    pub fn u8(&mut self, value: u8) {
        self.bytes.push(value);
    }

    pub fn u16(&mut self, value: u16) {
        self.raw(&value.to_le_bytes());
    }

    pub fn u32(&mut self, value: u32) {
        self.raw(&value.to_le_bytes());
    }

    pub fn u64(&mut self, value: u64) {
        self.raw(&value.to_le_bytes());
    }

    pub fn u128(&mut self, value: u128) {
        self.raw(&value.to_le_bytes());
    }

    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes length-prefixed bytes.
    pub fn prefixed(&mut self, bytes: &[u8]) {
        self.u32(u32::try_from(bytes.len()).expect("notes are smaller than 4 GiB"));
        self.raw(bytes);
    }

    /// Writes a presence byte and an optional number.
    pub fn number(&mut self, value: Option<u64>) {
        self.u8(value.is_some().into());
        self.u64(value.unwrap_or_default());
    }

    /// Writes optional bytes, prefixed with their length plus one.
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        let length = bytes.map_or(0, |bytes| bytes.len() + 1);
        self.u32(u32::try_from(length).expect("items are smaller than 4 GiB"));
        self.raw(bytes.unwrap_or_default());
    }
}

/// A decoder that returns `None` on truncated input.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { bytes }
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.bytes.split_first_chunk()?;
        self.bytes = rest;
        Some(*head)
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    pub fn number(&mut self) -> Option<Option<u64>> {
        match (self.u8()?, self.u64()?) {
            (0, _) => Some(None),
            (1, value) => Some(Some(value)),
            _ => None,
        }
    }

    pub fn prefixed(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(length)
    }

    pub fn optional(&mut self) -> Option<Option<&'a [u8]>> {
        let Some(length) = self.u32()?.checked_sub(1) else { return Some(None) };
        self.take(length).map(Some)
    }

    fn take(&mut self, length: u32) -> Option<&'a [u8]> {
        let (head, rest) = self.bytes.split_at_checked(length as usize)?;
        self.bytes = rest;
        Some(head)
    }

    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}
