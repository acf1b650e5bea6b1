//! Varints: seven bits per byte, least significant first (LEB128).

pub(crate) fn write(to: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        to.push(value as u8 | 0x80);
        value >>= 7;
    }
    to.push(value as u8);
}

/// Takes an integer from the front of bytes that [`write`] has made.
#[inline]
pub(crate) fn read(from: &mut &[u8]) -> u64 {
    let mut value = 0;
    let mut shift = 0;
    loop {
        let (&byte, rest) = from.split_first().expect("an integer ends with a byte below 0x80");
        *from = rest;
        value |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return value;
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn integers_are_read_as_they_were_written(value: u64, shift in 0u32..64) {
            let value = value >> shift;
            let mut bytes = Vec::new();
            write(&mut bytes, value);
            write(&mut bytes, 5);
            let mut left = bytes.as_slice();
            prop_assert_eq!((read(&mut left), left.len(), read(&mut left)), (value, 1, 5));
        }
    }
}
