//! What a core's replication workers share.

use crate::remote::{Environment, RegionLimits};
use crate::{Counts, Settings};
use evenkeel_model::cold::SortedMap;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// What all partitions of a core share.
pub(crate) struct Core<R> {
    pub runtime: R,
    pub environment: Box<dyn Environment>,
    pub counts: Counts,
    pub(crate) regions: RefCell<SortedMap<String, Weak<RegionLimits>>>,
}

impl<R> Core<R> {
    pub fn settings(&self) -> Settings {
        self.environment.settings()
    }

    /// The limits toward a region, which exist while a follower uses them.
    pub fn limits(&self, region: &str) -> Rc<RegionLimits> {
        let mut regions = self.regions.borrow_mut();
        regions.retain(|_, limits| limits.strong_count() > 0);
        regions.get(region).and_then(Weak::upgrade).unwrap_or_else(|| {
            let limits = Rc::new(RegionLimits::new(self.environment.sender_bytes()));
            regions.insert(region.to_owned(), Rc::downgrade(&limits));
            limits
        })
    }
}
