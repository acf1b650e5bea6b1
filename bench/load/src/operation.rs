//! What is asked of a system, and the traits by which it is asked.
//!
//! Items are known by their numbers. Each system makes keys and values of them in its own way, so that all of them are
//! asked for the same.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::future::Future;
use std::str::FromStr;

pub use evenkeel_availability::{Fault, FaultKind};

/// A kind of operation. The figures of each kind are kept apart. New kinds are added at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Reads an item as it is now.
    Get,
    /// Reads an item as it was at some moment not long ago.
    GetAny,
    /// Writes an item, whatever is there.
    Put,
    /// Changes an attribute of an item, on the condition that the item is there.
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
    /// Writes some items together: all of them, or none.
    Transaction,
}

impl Kind {
    /// All kinds.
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

    /// As it is called in commands, files and reports.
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

/// One operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// [`Kind::Get`] or [`Kind::GetAny`].
    Get {
        /// The item.
        item: u64,
        /// Whether the answer must be current.
        is_consistent: bool,
    },
    /// [`Kind::Put`].
    Put {
        /// The item.
        item: u64,
        /// Tells this content from others of the item.
        version: u32,
        /// Its size by DynamoDB's rules.
        bytes: u32,
    },
    /// [`Kind::Update`].
    Update {
        /// The item.
        item: u64,
        /// What its version becomes.
        version: u32,
    },
    /// [`Kind::ReadModifyWrite`].
    ReadModifyWrite {
        /// The item.
        item: u64,
        /// What its version becomes.
        version: u32,
        /// Its new size.
        bytes: u32,
    },
    /// [`Kind::Query`].
    Query {
        /// The first item. The others follow it under the same partition key.
        item: u64,
        /// Most items wanted.
        items_max: u32,
    },
    /// [`Kind::Scan`]: one page.
    Scan {
        /// The page begins behind the place where this item is stored.
        item: u64,
        /// Most items wanted.
        items_max: u32,
    },
    /// [`Kind::BatchGet`].
    BatchGet {
        /// The items, each once.
        items: Vec<u64>,
    },
    /// [`Kind::BatchPut`].
    BatchPut {
        /// The items, each once.
        items: Vec<u64>,
        /// The version of each.
        version: u32,
        /// The size of each.
        bytes: u32,
    },
    /// [`Kind::Transaction`].
    Transaction {
        /// The items, each once.
        items: Vec<u64>,
        /// The version of each.
        version: u32,
        /// The size of each.
        bytes: u32,
    },
}

impl Operation {
    /// Its kind.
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
    /// The table, or the beginning of all keys where there are no tables.
    pub table: String,
    /// How many items there are before the load begins. Their numbers begin at 0.
    pub items: u64,
    /// How many consecutive items have the same partition key.
    pub group: u32,
    /// How large items are.
    pub bytes: Sizes,
}

impl Dataset {
    /// The number of an item's partition key, and its place under that key.
    pub fn place(&self, item: u64) -> (u64, u64) {
        let group = u64::from(self.group.max(1));
        (item / group, item % group)
    }
}

/// Sizes of items, by DynamoDB's rules.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sizes {
    /// All have this one.
    Fixed(u32),
    /// Any from the first to the second, equally often.
    Between(u32, u32),
    /// Each of these sizes, as often as its weight says.
    Weighted(Vec<(u32, u32)>),
}

/// Which of the threads of a load asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// Its number, from 0.
    pub thread: u32,
    /// How many there are.
    pub threads: u32,
    /// Most operations that it has in flight.
    pub in_flight_max: u32,
}

/// A system that is measured.
pub trait Target: Clone + Send + 'static {
    /// A thread's connections.
    type Session: Session;

    /// Makes room for the items: a table, where there are tables. Room that is there already is left as it is.
    fn prepare(&self, dataset: &Dataset) -> impl Future<Output = Result<(), Fault>>;

    /// Connects. Each thread of a load does so on its own runtime.
    fn connect(&self, dataset: &Dataset, share: Share) -> impl Future<Output = Result<Self::Session, Fault>>;
}

/// The connections of one thread. Operations on it run side by side, in tasks of that thread.
pub trait Session: 'static {
    /// Carries out an operation; dropping the future gives the answer up.
    fn carry_out(&self, operation: &Operation) -> impl Future<Output = Result<(), Fault>>;

    /// Ends the connections in order.
    fn close(&self) -> impl Future<Output = ()>;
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
    fn a_final_refusal_is_a_refusal_in_files() {
        let written = serde_json::to_string(&FaultKind::Final).unwrap();
        assert_eq!(serde_json::from_str::<FaultKind>(&written).unwrap(), FaultKind::Refused);
    }

    #[test]
    fn consecutive_items_share_a_partition_key() {
        let of = |group| Dataset { table: "t".to_owned(), items: 10, group, bytes: Sizes::Fixed(100) };
        assert_eq!([0, 3, 4, 9].map(|item| of(4).place(item)), [(0, 0), (0, 3), (1, 0), (2, 1)]);
        assert_eq!(of(1).place(9), (9, 0));
    }
}
