//! Messages of global admission control, which divides table throughput into quotas.

use evenkeel_model::TableId;
use evenkeel_model::catalogue::Rates;
use evenkeel_model::units::Usage;
use rkyv::{Archive, Deserialize, Serialize};

/// Reports table usage to the catalogue's leader and requests the next quotas. Router workers, and cores that serve
/// native clients, send it twice per second regardless of load.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TakeShares {
    /// The caller's random id, chosen at startup.
    pub asker: u64,
    /// The tables that have a limit and were used lately.
    pub tables: Vec<TableUse>,
}

/// One caller's usage of a table.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableUse {
    /// The table.
    pub table: TableId,
    /// The version of its settings from which the limit is taken.
    pub version: u64,
    /// The whole table's limit, per second.
    pub limit: Rates,
    /// Units used since the caller's last request.
    pub used: Usage,
    /// Units throttled since then.
    pub refused: Usage,
    /// Its current quota, per second.
    pub share: Usage,
}

/// The response to [`TakeShares`]. A quota stays valid until the next one arrives.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Shares {
    /// The quotas for the requested tables.
    pub tables: Vec<TableShare>,
}

/// One caller's quota for a table.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableShare {
    /// The table.
    pub table: TableId,
    /// The quota, per second.
    pub share: Usage,
}

evenkeel_model::from_archived!(ArchivedTakeShares as TakeShares, ArchivedShares as Shares);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};
    use evenkeel_model::Units;

    #[test]
    fn share_messages_round_trip() {
        let usage = |reads, writes| Usage { reads: Units(reads), writes: Units::whole(writes) };
        let table = TableId(7);
        let share = usage(1, 2);
        let limit = Rates { read_units: None, write_units: Some(1000) };
        let uses = TableUse { table, version: 9, limit, used: usage(3, 4), refused: usage(5, 6), share };
        let request = TakeShares { asker: 1 << 60, tables: vec![uses] };
        let frame = frame::open(encode(&request, 1, 0)).unwrap();
        assert_eq!(TakeShares::from(decode::<TakeShares>(&frame).unwrap()), request);
        let given = Shares { tables: vec![TableShare { table, share }] };
        let frame = frame::open(encode(&given, 1, 0)).unwrap();
        assert_eq!(Shares::from(decode::<Shares>(&frame).unwrap()), given);
    }
}
