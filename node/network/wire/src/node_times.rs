//! What a node reports in the header of a response: where a slow request spent its time, and whether the data is stale.
//!
//! A response has no timeout, so its frame carries these times in that field. They cost no bytes, and earlier releases
//! ignore them. Each takes 12 bits, as microseconds with a 7-bit mantissa, so it is up to 2 % too low.
//!
//! | bits | 0 to 11 | 12 to 23 | 24 to 35 | 36 to 47 | 48 to 59 | 60 to 62 | 63 |
//! |---|---|---|---|---|---|---|---|
//! | field | pacing | page read | WAL | quorum | other | shortage | stale |
//!
//! A shortage's number is 2 more than its position in [`Shortage::ALL`]. That needs a fourth bit, so its lowest replaces
//! the lowest of the pacing time.

use crate::frame::{self, FrameHeader, HEADER_BYTES};
use bytes::{Bytes, BytesMut};
use evenkeel_model::Shortage;

const FIELD_BITS: u32 = 12;
const MANTISSA_BITS: u32 = 7;
const EXPONENT_MAX: u32 = (1 << (FIELD_BITS - MANTISSA_BITS)) - 1;
const STALE_BIT: u64 = 1 << 63;
const SHORTAGE_SHIFT: u32 = 60;
const FIRST_SHORTAGE: u64 = 2;

const _: () = assert!(FIRST_SHORTAGE + Shortage::ALL.len() as u64 <= 16);

/// The header field of a response that may be stale, before any times are added.
#[inline]
pub fn stale_bits(is_stale: bool) -> u64 {
    if is_stale { STALE_BIT } else { 0 }
}

/// Whether the sender of a response cannot show that its data is recent.
#[inline]
pub fn is_stale(response: &FrameHeader) -> bool {
    response.timeout_us & STALE_BIT != 0
}

/// The parts of a request's time on a node, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeTimes {
    /// Waiting for throughput, or for room in the memtables or the WAL.
    pub pacing_ns: u64,
    /// Waiting for pages from the drive.
    pub page_read_ns: u64,
    /// Waiting for the leader's own WAL.
    pub wal_ns: u64,
    /// Waiting for other replicas after that, or for a leader or its lease.
    pub quorum_ns: u64,
    /// Computing, and waiting for locks.
    pub other_ns: u64,
    /// What a write last waited for at the gate.
    pub shortage: Option<Shortage>,
}

impl NodeTimes {
    /// Faster requests report nothing.
    pub const TOTAL_NS_MIN: u64 = 1_000_000;

    /// Reads the field of a response's header. All times are 0 if the node has reported none.
    pub fn from_bits(bits: u64) -> NodeTimes {
        let [pacing_ns, page_read_ns, wal_ns, quorum_ns, other_ns] = [0, 1, 2, 3, 4].map(|index| {
            let field = bits >> (index * FIELD_BITS) & ((1 << FIELD_BITS) - 1);
            ((field & ((1 << MANTISSA_BITS) - 1)) << (field >> MANTISSA_BITS)) * 1000
        });
        let number = ((bits & !STALE_BIT) >> SHORTAGE_SHIFT) << 1 | bits & 1;
        let shortage = number.checked_sub(FIRST_SHORTAGE).and_then(|index| Shortage::ALL.get(index as usize));
        NodeTimes { pacing_ns, page_read_ns, wal_ns, quorum_ns, other_ns, shortage: shortage.copied() }
    }

    /// The value of the header's field.
    pub fn to_bits(self) -> u64 {
        let all = [self.other_ns, self.quorum_ns, self.wal_ns, self.page_read_ns, self.pacing_ns];
        let bits = all.into_iter().fold(0, |bits, time_ns| {
            let time_us = (time_ns / 1000).min(((1 << MANTISSA_BITS) - 1) << EXPONENT_MAX);
            let exponent = (u64::BITS - time_us.leading_zeros()).saturating_sub(MANTISSA_BITS);
            bits << FIELD_BITS | u64::from(exponent) << MANTISSA_BITS | time_us >> exponent
        });
        let Some(shortage) = self.shortage else { return bits };
        let number = FIRST_SHORTAGE + shortage as u64;
        (number >> 1) << SHORTAGE_SHIFT | bits & !1 | number & 1
    }

    /// Writes the times into an encoded response.
    pub fn stamp(self, response: Bytes) -> Bytes {
        let header = response.first_chunk::<HEADER_BYTES>().and_then(|head| frame::parse_header(head).ok());
        let Some(header) = header else { return response };
        let mut response = BytesMut::from(response);
        frame::seal(
            &mut response,
            header.kind,
            header.request_id,
            self.to_bits() | stale_bits(is_stale(&header)),
        );
        response.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Done;
    use crate::{decode, encode};

    #[test]
    fn times_arrive_to_two_percent_and_leave_the_response_unchanged() {
        let sent = NodeTimes {
            pacing_ns: 2_000_000_000,
            page_read_ns: 127_000,
            wal_ns: 0,
            quorum_ns: 599_999_999,
            other_ns: u64::MAX,
            shortage: None,
        };
        let plain = encode(&Done {}, 7, 0);
        assert_eq!(NodeTimes::from_bits(0), NodeTimes::default());
        let frame = frame::open(sent.stamp(plain)).unwrap();
        assert!(decode::<Done>(&frame).is_ok() && frame.header.request_id == 7);
        let read = NodeTimes::from_bits(frame.header.timeout_us);
        assert_eq!((read.page_read_ns, read.wal_ns), (127_000, 0));
        for (read, sent) in [(read.pacing_ns, sent.pacing_ns), (read.quorum_ns, sent.quorum_ns)] {
            assert!((sent / 50 * 49..=sent).contains(&read), "{read} for {sent}");
        }
        assert!(read.other_ns > 86_400_000_000_000, "a longer time saturates");
    }

    #[test]
    fn every_shortage_arrives_beside_its_time() {
        for shortage in Shortage::ALL.map(Some).into_iter().chain([None]) {
            for pacing_ns in [100_000, 101_000] {
                let sent = NodeTimes { pacing_ns, shortage, ..NodeTimes::default() };
                let read = NodeTimes::from_bits(sent.to_bits() | STALE_BIT);
                assert!(read.shortage == shortage && read.pacing_ns.abs_diff(pacing_ns) <= 1000, "{read:?}");
            }
        }
    }

    #[test]
    fn times_and_the_stale_flag_do_not_affect_each_other() {
        let sent = NodeTimes::from_bits(u64::MAX);
        for flag in [false, true] {
            let frame = frame::open(sent.stamp(encode(&Done {}, 7, stale_bits(flag)))).unwrap();
            assert_eq!(is_stale(&frame.header), flag);
            assert_eq!(NodeTimes::from_bits(frame.header.timeout_us), sent);
        }
    }
}
