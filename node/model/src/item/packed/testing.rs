//! Builds packed rows as releases up to 0.4.0 did, for the tests of their readers.

use super::{
    BINARY, BOOL, FIELD_BYTES, FLAG_PACKED, HAS_EXPONENT, HEADER_BYTES, LIST, MAP, NEGATIVE, NULL, NUMBER,
    NUMBER_BYTES, NUMBER_SET, STRING, STRING_SET, VERSION, member_bytes, step_back, unpacked,
};

/// The packed row, if it is smaller. Only archives that [`encode_item`](crate::encode_item) would produce shrink.
pub fn pack(row: &[u8]) -> Option<Vec<u8>> {
    if !row.starts_with(&VERSION.to_le_bytes()) {
        return None;
    }
    let mut packer = Packer { row, end: row.len(), out: row.get(..HEADER_BYTES)?.to_vec() };
    packer.out[2] |= FLAG_PACKED;
    packer.length(row.len());
    packer.archive()?;
    // In a change record, the old item ends where the header of the new one begins.
    let mut with_old = packer.clone();
    let has_old = with_old.bytes(HEADER_BYTES).and_then(|()| with_old.archive());
    has_old.and_then(|()| with_old.finish()).or_else(|| packer.finish())
}

/// Has packed the row from `end` on. Its methods take the offset of a field.
#[derive(Clone)]
struct Packer<'a> {
    row: &'a [u8],
    end: usize,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn archive(&mut self) -> Option<()> {
        let root = step_back(&mut self.end, FIELD_BYTES)?;
        self.container(MAP, root, 0)
    }

    /// Pointers and padding were not checked, so the result is.
    fn finish(mut self) -> Option<Vec<u8>> {
        self.bytes(self.end.checked_sub(HEADER_BYTES)?)?;
        (self.out.len() < self.row.len() && unpacked(&self.out) == self.row).then_some(self.out)
    }

    fn container(&mut self, variant: u8, at: usize, level: usize) -> Option<()> {
        let count = self.word(at + 4);
        let member_bytes = member_bytes(variant, level)?;
        let mut member = self.end;
        let first = step_back(&mut self.end, count * member_bytes)?;
        self.length(count);
        while member > first {
            member -= member_bytes;
            match variant {
                MAP => self.value(member + FIELD_BYTES, level).and_then(|()| self.string(member))?,
                LIST => self.value(member, level)?,
                STRING_SET => self.string(member)?,
                NUMBER_SET => self.number(member)?,
                _ => self.bytes(self.word(member + 4))?,
            }
        }
        Some(())
    }

    fn value(&mut self, at: usize, level: usize) -> Option<()> {
        let variant = self.row[at];
        let at = at + 1;
        self.out.push(variant);
        match variant {
            STRING => self.string(at)?,
            NUMBER => step_back(&mut self.end, NUMBER_BYTES).and_then(|start| self.number(start))?,
            BINARY => self.bytes(self.word(at + 4))?,
            BOOL => self.out.push(self.row[at]),
            NULL => {}
            _ => self.container(variant, at, level + 1)?,
        }
        Some(())
    }

    fn string(&mut self, at: usize) -> Option<()> {
        let field = u64::from_le_bytes(*self.row[at..].first_chunk()?);
        if field & 0xC0 == 0x80 {
            return self.bytes(self.word(at) & 0x3F | self.word(at) >> 2 & !0x3F);
        }
        let length = FIELD_BYTES - field.leading_ones() as usize / 8;
        self.out.push(length as u8);
        self.out.extend_from_slice(&self.row[at..at + length]);
        Some(())
    }

    fn number(&mut self, at: usize) -> Option<()> {
        let [coefficient @ .., low, high, sign] = *self.row[at..].first_chunk::<NUMBER_BYTES>()?;
        let length = coefficient.len() - u128::from_le_bytes(coefficient).leading_zeros() as usize / 8;
        let has_exponent = low | high != 0;
        self.out.push(length as u8 + NEGATIVE * u8::from(sign != 0) + HAS_EXPONENT * u8::from(has_exponent));
        self.out.extend_from_slice(&coefficient[..length]);
        if has_exponent {
            self.out.extend_from_slice(&[low, high]);
        }
        Some(())
    }

    fn bytes(&mut self, length: usize) -> Option<()> {
        let start = step_back(&mut self.end, length)?;
        self.length(length);
        self.out.extend_from_slice(&self.row[start..start + length]);
        Some(())
    }

    fn length(&mut self, mut length: usize) {
        while length >= 0x80 {
            self.out.push(length as u8 | 0x80);
            length >>= 7;
        }
        self.out.push(length as u8);
    }

    fn word(&self, at: usize) -> usize {
        u32::from_le_bytes(*self.row[at..].first_chunk().expect("fields are inside the row")) as usize
    }
}
