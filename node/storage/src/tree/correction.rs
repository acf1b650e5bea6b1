//! Corrects a page in which one bit or one byte has changed, by trying each change against the page's checksum.
//!
//! The checksum has 64 bits and a search tries at most 2^22 changes, so fewer than one search in 10^12 accepts a wrong
//! one. It covers the stored bytes, so this works for compressed and encrypted pages too.

use super::page::PAGE_MAGIC;
use crate::space::checksum;

/// The work grows with the square of the page size. These limits keep a search within a few seconds.
const BIT_SEARCH_BYTES_MAX: usize = 64 << 10;
const BYTE_SEARCH_BYTES_MAX: usize = 16 << 10;
/// A byte search takes 31 times as long as a bit search, which a device with many bad pages would make hours.
const BYTE_SEARCHES_MAX: u32 = 32;

/// Corrects the pages of one device.
#[derive(Debug, Default)]
pub struct PageCorrector {
    byte_searches: u32,
}

impl PageCorrector {
    /// Changes the stored bytes of a tree's page so that they have the expected checksum. Returns whether it could.
    pub fn correct(&mut self, page: &mut [u8], expected: u64) -> bool {
        // A page that was erased or overwritten needs no search.
        let foreign = page.iter().zip(PAGE_MAGIC.to_le_bytes()).filter(|(found, magic)| **found != *magic);
        if foreign.count() > 1 || page.len() > BIT_SEARCH_BYTES_MAX {
            return false;
        }
        let (bits, bytes): (Vec<u8>, Vec<u8>) = (1..=u8::MAX).partition(|mask| mask.is_power_of_two());
        if search(page, &bits, expected) {
            return true;
        }
        if page.len() > BYTE_SEARCH_BYTES_MAX || self.byte_searches == BYTE_SEARCHES_MAX {
            return false;
        }
        self.byte_searches += 1;
        search(page, &bytes, expected)
    }
}

fn search(page: &mut [u8], masks: &[u8], expected: u64) -> bool {
    for at in 0..page.len() {
        for mask in masks {
            page[at] ^= mask;
            if checksum(page) == expected {
                return true;
            }
            page[at] ^= mask;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_changed_byte_is_corrected_and_two_are_not() {
        let intact: Vec<u8> = PAGE_MAGIC.to_le_bytes().into_iter().chain(0..=251).collect();
        for (changes, is_corrected) in [
            (&[(0, 1)][..], true),
            (&[(255, 0x80)], true),
            (&[(77, 0xFF)], true),
            (&[(77, 1), (78, 1)], false),
            (&[(0, 1), (1, 1)], false),
        ] {
            let mut damaged = intact.clone();
            changes.iter().for_each(|&(at, mask): &(usize, u8)| damaged[at] ^= mask);
            let mut page = damaged.clone();
            assert_eq!(PageCorrector::default().correct(&mut page, checksum(&intact)), is_corrected);
            assert_eq!(&page, if is_corrected { &intact } else { &damaged }, "{changes:?}");
        }
    }
}
