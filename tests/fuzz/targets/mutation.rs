//! What the targets `items` and `programs` share: input as mutations of valid bytes.

/// Valid bytes with changes: each is a place and what is mixed into the byte there.
pub fn changed(mut valid: Vec<u8>, changes: &[u8]) -> Vec<u8> {
    for change in changes.chunks_exact(3) {
        let at = usize::from(u16::from_le_bytes([change[0], change[1]])) % valid.len();
        valid[at] ^= change[2];
    }
    valid
}
