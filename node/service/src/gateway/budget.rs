//! Bounds the requests in flight at a gateway, per region and class. A slow region cannot starve another one, nor can
//! items starve control messages.

use super::call::{Call, MESSAGE_BYTES_MAX};
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::{RegionError, TrafficClass};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Charged per request, for its task and bookkeeping.
const OVERHEAD_BYTES: usize = 4096;

const _: () = assert!(MESSAGE_BYTES_MAX + OVERHEAD_BYTES <= RegionBuffers::MIN.gateway_bytes);

/// A shard's memory for each other region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegionBuffers {
    /// Batches that its leaders are sending or comparing.
    pub sender_bytes: usize,
    /// Requests in flight at a gateway, per direction and class.
    pub gateway_bytes: usize,
}

impl RegionBuffers {
    /// A few full batches, and the largest message.
    pub const MIN: RegionBuffers = RegionBuffers { sender_bytes: 4 << 20, gateway_bytes: 10 << 20 };
    /// A gateway then carries 400 MB per second at a round trip of 80 ms.
    pub const MAX: RegionBuffers =
        RegionBuffers { sender_bytes: evenkeel_regions::SENDER_BYTES_MAX, gateway_bytes: 32 << 20 };
}

type UsedBytes = Rc<Cell<usize>>;

/// The bytes in flight in one direction.
#[derive(Default)]
pub(super) struct Budget(RefCell<SortedMap<(String, TrafficClass), UsedBytes>>);

/// Returns its bytes when dropped.
pub(super) struct Reservation {
    used: UsedBytes,
    bytes: usize,
}

impl Budget {
    pub fn reserve(
        &self,
        region: &str,
        call: &Call,
        limits: RegionBuffers,
    ) -> Result<Reservation, RegionError> {
        let used = self.0.borrow_mut().entry((region.to_owned(), call.class)).or_default().clone();
        let bytes = call.request.len() + OVERHEAD_BYTES;
        if used.get() + bytes > limits.gateway_bytes {
            return Err(RegionError::Busy(format!(
                "too many requests to region {} are in flight",
                call.region
            )));
        }
        used.update(|used| used + bytes);
        Ok(Reservation { used, bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.update(|used| used - self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_budget_affects_only_its_region_and_class() {
        let budget = Budget::default();
        let control = Call::ping("eu");
        let bulk = Call { class: TrafficClass::Bulk, ..control.clone() };
        let reserve = |region, call| budget.reserve(region, call, RegionBuffers::MIN);
        let mut held: Vec<_> = (0..10_000).map_while(|_| reserve("eu", &bulk).ok()).collect();
        assert!(held.len() * OVERHEAD_BYTES <= RegionBuffers::MIN.gateway_bytes);
        assert!(matches!(reserve("eu", &bulk), Err(RegionError::Busy(_))));
        assert!(reserve("eu", &control).is_ok() && reserve("ap", &bulk).is_ok());
        held.pop();
        assert!(reserve("eu", &bulk).is_ok());
    }
}
