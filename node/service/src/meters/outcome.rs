//! What admission control counts.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttled {
    /// Its partition is at the per-partition limit.
    KeyRange,
    /// The provisioned throughput of its table is used up.
    Table,
    /// Its table is at its on-demand limit.
    OnDemand,
    /// The core has no headroom, and the partition has used its allocated capacity.
    NoRoom,
}

impl Throttled {
    pub const ALL: [Throttled; 4] =
        [Throttled::KeyRange, Throttled::Table, Throttled::OnDemand, Throttled::NoRoom];

    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Throttled::KeyRange => "key_range",
            Throttled::Table => "table",
            Throttled::OnDemand => "on_demand",
            Throttled::NoRoom => "no_room",
        }
    }
}

/// Item requests that were served or throttled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestTally {
    /// Reads, then writes.
    pub requests: [u64; 2],
    pub throttled: u64,
}
