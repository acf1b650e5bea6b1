//! The router's checks of the index keys that a write sets.
//!
//! An index may be newer than an attempt that was applied. So a retry skips these checks and leaves them to the leader,
//! which looks up the token first. BatchWriteItem has its own rule, because one invalid item fails all others.

use super::Call;
use evenkeel_client_core::expression::Update;
use evenkeel_dynamodb::ApiError;
use evenkeel_dynamodb::key::{check_index_keys, check_updated_types, check_updated_values};
use evenkeel_model::catalogue::TableRow;

#[derive(Clone, Copy)]
pub(super) struct IndexChecks {
    is_retry: bool,
}

impl Call<'_> {
    pub(super) fn index_checks(&self) -> IndexChecks {
        IndexChecks { is_retry: self.is_retry() }
    }
}

impl IndexChecks {
    pub(super) fn item(self, table: &TableRow, item: &[u8]) -> Result<(), ApiError> {
        self.run(|| check_index_keys(table, item))
    }

    pub(super) fn updated_types(self, table: &TableRow, update: &Update) -> Result<(), ApiError> {
        self.run(|| check_updated_types(table, update))
    }

    pub(super) fn updated_values(self, table: &TableRow, update: &Update) -> Result<(), ApiError> {
        self.run(|| check_updated_values(table, update))
    }

    fn run(self, check: impl FnOnce() -> Result<(), ApiError>) -> Result<(), ApiError> {
        if self.is_retry { Ok(()) } else { check() }
    }
}
