//! Bounds the requests in flight at a gateway, per region and class. A slow region cannot starve another one, nor can
//! items starve control messages.

use super::{Call, MESSAGE_BYTES_MAX};
use evenkeel_wire::message::{RegionError, TrafficClass};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Enough for 400 MB per second at a round trip of 80 ms.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Charged per request, for its task and bookkeeping.
const OVERHEAD_BYTES: usize = 4096;

const _: () = assert!(MESSAGE_BYTES_MAX + OVERHEAD_BYTES <= IN_FLIGHT_BYTES_MAX);

type UsedBytes = Rc<Cell<usize>>;

/// The bytes in flight in one direction.
#[derive(Default)]
pub(super) struct Budget(RefCell<BTreeMap<(String, TrafficClass), UsedBytes>>);

/// Returns its bytes when dropped.
pub(super) struct Reservation {
    used: UsedBytes,
    bytes: usize,
}

impl Budget {
    pub fn reserve(&self, region: &str, call: &Call) -> Result<Reservation, RegionError> {
        let used = self.0.borrow_mut().entry((region.to_owned(), call.class)).or_default().clone();
        let bytes = call.request.len() + OVERHEAD_BYTES;
        if used.get() + bytes > IN_FLIGHT_BYTES_MAX {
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
        let (budget, control) = (Budget::default(), Call::ping("eu"));
        let bulk = Call { class: TrafficClass::Bulk, ..control.clone() };
        let mut held: Vec<_> = (0..10_000).map_while(|_| budget.reserve("eu", &bulk).ok()).collect();
        assert!(matches!(budget.reserve("eu", &bulk), Err(RegionError::Busy(_))));
        assert!(budget.reserve("eu", &control).is_ok() && budget.reserve("ap", &bulk).is_ok());
        held.pop();
        assert!(budget.reserve("eu", &bulk).is_ok());
    }
}
