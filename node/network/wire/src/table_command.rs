//! The one form of all requests that create, restore or update a table.
//!
//! Released clients send nine kinds for these three actions. Authorization, the audit log and the control plane all
//! read this form instead. A new option is a [tagged field](crate::tagged), not another kind.

use crate::kinds::{Class, CommandKind};
use crate::message::{
    self, ArchivedCreateFullTable, ArchivedCreateTable, ArchivedCreateTableWithPolicy, ArchivedRestoreTable,
    ArchivedTableRequest, ArchivedUpdateFullTable, ArchivedUpdateTable, ArchivedWithIndexSettings, Billing,
};
use crate::tagged::{Fields, Tag, decode_tagged};
use crate::{DecodeError, Frame, Kind, decode};
use evenkeel_model::catalogue::SettingsChange;
use rkyv::Archived;

const TAGS: [Tag; 3] = [Tag::VectorIndexes, Tag::Import, Tag::ImportComplete];

/// A request to create, restore or update a table, borrowed from its frame.
#[non_exhaustive]
pub struct TableCommand<'a> {
    /// The part that differs between actions.
    pub action: TableAction<'a>,
    /// The table's initial or changed settings.
    pub settings: SettingsChange,
    /// Billing modes of global indexes, by name.
    pub billings: &'a [Archived<(String, Billing)>],
    /// On-demand limits and warm throughput by index name, if the request's kind can carry them.
    pub index_settings: Option<&'a [Archived<(String, message::SettingsChange)>]>,
    /// A new table's encoded resource policy; empty for none.
    pub policy: &'a [u8],
    /// The value of a new table's [`SSE_ROW`](message::SSE_ROW).
    pub sse_key: Option<&'a str>,
    /// Options that the released structs have no room for.
    pub fields: Fields<'a>,
}

/// What a [`TableCommand`] does. It is exhaustive, so that a new action must be authorized and audited.
#[derive(Clone, Copy)]
pub enum TableAction<'a> {
    /// Creates a table, optionally with encoded features.
    Create(&'a ArchivedCreateTable, Option<&'a [u8]>),
    /// Creates a table from archived content.
    Restore(&'a ArchivedRestoreTable),
    /// Updates a table, and optionally its features.
    Update(&'a ArchivedUpdateTable, Option<&'a ArchivedUpdateFullTable>),
}

impl<'a> TableCommand<'a> {
    /// Converts a request. Returns `None` if its kind is not a table command.
    ///
    /// # Errors
    /// The request is malformed, or has an unknown field.
    pub fn decode(frame: &'a Frame) -> Result<Option<Self>, DecodeError> {
        macro_rules! tagged {
            ($message:ident, $convert:ident) => {{
                let (request, fields) = decode_tagged::<message::$message>(frame, &TAGS)?;
                Self { fields, ..Self::$convert(request) }
            }};
        }
        let Some(Class::Command(kind)) = Kind::from_number(frame.header.kind).and_then(Kind::class) else {
            return Ok(None);
        };
        let defaults = SettingsChange::default();
        Ok(Some(match kind {
            CommandKind::CreateTable => {
                Self::new(TableAction::Create(decode::<message::CreateTable>(frame)?, None), defaults)
            }
            CommandKind::CreateTableWith => {
                let request = decode::<message::CreateTableWith>(frame)?;
                Self::new(TableAction::Create(&request.table, None), (&request.settings).into())
            }
            CommandKind::UpdateTable => {
                Self::new(TableAction::Update(decode::<message::UpdateTable>(frame)?, None), defaults)
            }
            CommandKind::UpdateTableWith => {
                let request = decode::<message::UpdateTableWith>(frame)?;
                Self::new(TableAction::Update(&request.change, None), (&request.settings).into())
            }
            CommandKind::CreateFullTable => tagged!(CreateFullTable, create),
            CommandKind::CreateTableWithPolicy => tagged!(CreateTableWithPolicy, create_with_policy),
            CommandKind::UpdateFullTable => tagged!(UpdateFullTable, update),
            CommandKind::RestoreTable => tagged!(RestoreTable, restore),
            CommandKind::WithIndexSettings => tagged!(WithIndexSettings, with_index_settings),
        }))
    }

    /// Whether it begins or completes an import.
    pub fn is_import(&self) -> bool {
        [Tag::Import, Tag::ImportComplete].into_iter().any(|tag| self.fields.values(tag).next().is_some())
    }

    fn new(action: TableAction<'a>, settings: SettingsChange) -> Self {
        let fields = Fields::default();
        Self { action, settings, billings: &[], index_settings: None, policy: &[], sse_key: None, fields }
    }

    fn create(request: &'a ArchivedCreateFullTable<'_>) -> Self {
        let action = TableAction::Create(&request.table, Some(&request.features));
        Self { billings: &request.billings, ..Self::new(action, (&request.settings).into()) }
    }

    fn create_with_policy(request: &'a ArchivedCreateTableWithPolicy<'_>) -> Self {
        Self { policy: &request.policy, sse_key: request.sse_key.as_deref(), ..Self::create(&request.table) }
    }

    fn update(request: &'a ArchivedUpdateFullTable) -> Self {
        let action = TableAction::Update(&request.change, Some(request));
        Self { billings: &request.billings, ..Self::new(action, (&request.settings).into()) }
    }

    fn restore(request: &'a ArchivedRestoreTable) -> Self {
        Self::new(TableAction::Restore(request), (&request.settings).into())
    }

    fn with_index_settings(message: &'a ArchivedWithIndexSettings<'_>) -> Self {
        let command = match &message.request {
            ArchivedTableRequest::Create(request) => Self::create_with_policy(request),
            ArchivedTableRequest::Update(request) => Self::update(request),
            ArchivedTableRequest::Restore(request, billings) => Self { billings, ..Self::restore(request) },
        };
        Self { index_settings: Some(&message.settings), ..command }
    }
}

#[cfg(test)]
mod tests;
