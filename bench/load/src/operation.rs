//! Operations, and the traits that a target implements.
//!
//! Items are identified by number. Each target maps numbers to its own keys and values, so all targets get the same
//! workload.

use crate::values::Shape;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::future::Future;
use std::str::FromStr;

pub use evenkeel_availability::{Fault, FaultKind};

/// An operation kind. Statistics are kept per kind. Add new kinds at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A strongly consistent read.
    Get,
    /// An eventually consistent read.
    GetAny,
    /// An unconditional write.
    Put,
    /// Updates one attribute, on condition that the item exists.
    Update,
    /// Reads an item and then writes it.
    ReadModifyWrite,
    /// Reads consecutive items with one partition key.
    Query,
    /// Reads items in the order in which they are stored.
    Scan,
    /// Reads many items in one request.
    BatchGet,
    /// Writes many items in one request.
    BatchPut,
    /// Writes several items atomically.
    Transaction,
}

impl Kind {
    pub const ALL: [Kind; 10] = [
        Kind::Get,
        Kind::GetAny,
        Kind::Put,
        Kind::Update,
        Kind::ReadModifyWrite,
        Kind::Query,
        Kind::Scan,
        Kind::BatchGet,
        Kind::BatchPut,
        Kind::Transaction,
    ];

    /// The name used in commands, files and reports.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Get => "get",
            Kind::GetAny => "get-any",
            Kind::Put => "put",
            Kind::Update => "update",
            Kind::ReadModifyWrite => "read-modify-write",
            Kind::Query => "query",
            Kind::Scan => "scan",
            Kind::BatchGet => "batch-get",
            Kind::BatchPut => "batch-put",
            Kind::Transaction => "transaction",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Kind, String> {
        let found = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        found.ok_or_else(|| {
            let names: Vec<&str> = Kind::ALL.into_iter().map(Kind::name).collect();
            format!("unknown operation {name:?}; available: {}", names.join(", "))
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    Get {
        item: u64,
        /// Whether the read is strongly consistent.
        is_consistent: bool,
    },
    Put {
        item: u64,
        /// Distinguishes this write from others of the item.
        version: u32,
        /// Its size by DynamoDB's rules.
        bytes: u32,
    },
    Update {
        item: u64,
        /// The new version.
        version: u32,
    },
    ReadModifyWrite {
        item: u64,
        /// The new version.
        version: u32,
        /// Its new size.
        bytes: u32,
    },
    Query {
        /// The first item. The others follow it under the same partition key.
        item: u64,
        items_max: u32,
    },
    /// [`Kind::Scan`]: one page.
    Scan {
        /// The exclusive start of the page, in storage order.
        item: u64,
        items_max: u32,
    },
    BatchGet {
        /// Distinct items.
        items: Vec<u64>,
    },
    BatchPut {
        /// Distinct items.
        items: Vec<u64>,
        /// The version of each.
        version: u32,
        /// The size of each.
        bytes: u32,
    },
    Transaction {
        /// Distinct items.
        items: Vec<u64>,
        /// The version of each.
        version: u32,
        /// The size of each.
        bytes: u32,
    },
}

impl Operation {
    pub fn kind(&self) -> Kind {
        match self {
            Operation::Get { is_consistent: true, .. } => Kind::Get,
            Operation::Get { is_consistent: false, .. } => Kind::GetAny,
            Operation::Put { .. } => Kind::Put,
            Operation::Update { .. } => Kind::Update,
            Operation::ReadModifyWrite { .. } => Kind::ReadModifyWrite,
            Operation::Query { .. } => Kind::Query,
            Operation::Scan { .. } => Kind::Scan,
            Operation::BatchGet { .. } => Kind::BatchGet,
            Operation::BatchPut { .. } => Kind::BatchPut,
            Operation::Transaction { .. } => Kind::Transaction,
        }
    }
}

/// The items that a load reads and writes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Dataset {
    /// The table name, or the key prefix on targets without tables.
    pub table: String,
    /// Number of preloaded items, numbered from 0.
    pub items: u64,
    /// How many consecutive items have the same partition key.
    pub group: u32,
    /// Size distribution of items with random values.
    pub bytes: Sizes,
    #[serde(default)]
    pub shape: Shape,
}

impl Dataset {
    /// Items with random values, each under its own partition key.
    pub fn new(table: &str, items: u64, item_bytes: u32) -> Dataset {
        Dataset {
            table: table.to_owned(),
            items,
            group: 1,
            bytes: Sizes::Fixed(item_bytes),
            shape: Shape::Random,
        }
    }

    /// An item's partition key number, and its index within that key.
    pub fn place(&self, item: u64) -> (u64, u64) {
        let group = u64::from(self.group.max(1));
        (item / group, item % group)
    }
}

/// Sizes of items, by DynamoDB's rules.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sizes {
    Fixed(u32),
    /// Uniformly distributed between two bounds.
    Between(u32, u32),
    /// Sizes with their weights.
    Weighted(Vec<(u32, u32)>),
}

/// One thread's share of a load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ThreadIndex {
    /// The 0-based thread index.
    pub thread: u32,
    pub threads: u32,
    /// This thread's in-flight limit.
    pub in_flight_max: u32,
}

/// A system under test.
pub trait Target: Clone + Send + 'static {
    /// A thread's connections.
    type Session: Session;

    /// Creates the table, if the target has tables and it does not exist.
    fn prepare(&self, _dataset: &Dataset) -> impl Future<Output = Result<(), Fault>> {
        async { Ok(()) }
    }

    /// Connects. Each thread of a load does so on its own runtime.
    fn connect(
        &self,
        dataset: &Dataset,
        share: ThreadIndex,
    ) -> impl Future<Output = Result<Self::Session, Fault>>;
}

/// One thread's connections. Operations run concurrently as tasks of that thread.
pub trait Session: 'static {
    /// Executes an operation. Dropping the future discards the response.
    fn execute(&self, operation: &Operation) -> impl Future<Output = Result<(), Fault>>;

    /// Closes the connections gracefully.
    fn close(&self) -> impl Future<Output = ()> {
        async {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_the_same_name_in_commands_and_in_files() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.name());
        }
        assert!("gets".parse::<Kind>().unwrap_err().contains("get, get-any, put"));
    }

    #[test]
    fn final_rejections_serialize_as_rejections() {
        let written = serde_json::to_string(&FaultKind::Final).unwrap();
        assert_eq!(serde_json::from_str::<FaultKind>(&written).unwrap(), FaultKind::Refused);
    }

    #[test]
    fn consecutive_items_share_a_partition_key() {
        let of = |group| Dataset { group, ..Dataset::new("t", 10, 100) };
        assert_eq!([0, 3, 4, 9].map(|item| of(4).place(item)), [(0, 0), (0, 3), (1, 0), (2, 1)]);
        assert_eq!(of(1).place(9), (9, 0));
    }
}
