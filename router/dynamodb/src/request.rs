//! The requests, one type for each operation: decoded from JSON and checked. They hold only what
//! can be acted on.

mod absent_features;
mod backups;
mod batch;
mod indexes;
mod item;
mod policies;
mod reads;
mod replicas;
mod resources;
mod restores;
mod search;
mod settings;
mod simple;
mod streams;
mod table_access;
mod tables;
mod transactions;
mod transfers;
mod ttl;
mod update_table;
mod writes;

use crate::constraint::Constraints;
use crate::error::ApiError;

pub use absent_features::InsightsScope;
pub use backups::{BackupRequest, CreateBackup, ListBackups, UpdateContinuousBackups};
pub use batch::{BatchGetItem, BatchKeys, BatchWrite, BatchWriteItem, RequestedProjection};
pub use indexes::*;
pub use item::RequestItem;
pub use policies::PolicyRequest;
pub use reads::{GetItem, Query, ReadPage, Scan, Segment};
pub use replicas::{ReplicaAction, ReplicaUpdate};
pub use resources::{DescribeFeature, ListTagsOfResource, TagResource, UntagResource, too_many_tags};
pub use restores::{Overrides, RestoreTableFromBackup, RestoreTableToPointInTime, RestoredTable};
pub use search::SearchVectors;
pub use settings::{OnDemandThroughput, SseSpecification, WarmThroughput};
pub use simple::{SimpleParser, SimpleRequest};
pub use streams::*;
pub use table_access::TableAccess;
pub use tables::{CreateTable, DeleteTable, DescribeTable, ListTables};
pub use transactions::*;
pub use transfers::*;
pub use ttl::*;
pub use update_table::UpdateTable;
pub use writes::{DeleteItem, PutItem, ReturnValues, UpdateItem, WriteRequest};

type Outcome<T> = Result<T, ApiError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capacity {
    None,
    Total,
    /// In total, and for the table and each index by itself.
    Indexes,
}

impl Capacity {
    pub(crate) fn parse(constraints: &mut Constraints, text: Option<&str>) -> Capacity {
        constraints.one_of("returnConsumedCapacity", text, &["INDEXES", "TOTAL", "NONE"]);
        text.and_then(Capacity::from_name).unwrap_or(Capacity::None)
    }

    fn from_name(name: &str) -> Option<Capacity> {
        match name {
            "NONE" => Some(Capacity::None),
            "TOTAL" => Some(Capacity::Total),
            "INDEXES" => Some(Capacity::Indexes),
            _ => None,
        }
    }
}
