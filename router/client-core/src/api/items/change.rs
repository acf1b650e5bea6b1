//! Writes of single items.

use super::Items;
use super::condition::Condition;
use super::key::ItemKey;
use super::update::{Changes, UpdateItem};
use crate::api::attributes::{encode_checked, item_key};
use crate::api::encoded::WriteOptions;
use crate::api::named_table::with_table;
use crate::api::table_lookup::KeyHint;
use evenkeel_caller::{Change, Error, ItemFault, Written};
use evenkeel_model::compact;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{Attributes, KeySchema};

/// Puts or deletes an item.
#[must_use = "nothing is written until this is awaited"]
pub struct WriteItem {
    pub(super) items: Items,
    pub(super) action: Result<WriteAction, ItemFault>,
    pub(super) requires: WriteRequirements,
}

pub(super) enum WriteAction {
    Put(Attributes),
    Delete(ItemKey),
    Update(ItemKey, Changes),
}

/// A write's condition and return values.
#[derive(Default)]
pub(super) struct WriteRequirements {
    pub(super) condition: Option<Condition>,
    pub(super) return_old: bool,
    pub(super) return_new: bool,
}

macro_rules! write_options {
    ($($write:ident)*) => {$(
        impl $write {
            /// Writes only if the stored item meets this condition; otherwise the write fails as
            /// [`Error::ConditionFailed`]. Of several conditions all must hold.
            pub fn when(mut self, condition: Condition) -> $write {
                self.requires.condition = Condition::join_all(self.requires.condition, condition);
                self
            }

            /// Returns the old item in [`Written::old`], or in [`Error::ConditionFailed`] if the condition fails.
            pub fn returning_old(mut self) -> $write {
                self.requires.return_old = true;
                self
            }
        }
    )*};
}

write_options! { WriteItem UpdateItem }

impl WriteItem {
    pub(super) async fn execute(self) -> Result<Written, Error> {
        self.items.write(&self.action?, &self.requires).await
    }
}

impl UpdateItem {
    pub(super) async fn execute(self) -> Result<Written, Error> {
        self.items.write(&WriteAction::Update(self.key, self.changes), &self.requires).await
    }
}

impl WriteAction {
    pub(super) fn hint(&self) -> KeyHint {
        match self {
            WriteAction::Put(item) => KeyHint::among(item),
            WriteAction::Delete(key) | WriteAction::Update(key, _) => key.hint(),
        }
    }

    /// The encoded key.
    pub(super) fn key(&self, schema: &KeySchema) -> Result<Vec<u8>, Error> {
        match self {
            WriteAction::Put(item) => item_key(schema, item),
            WriteAction::Delete(key) | WriteAction::Update(key, _) => key.encode(schema),
        }
    }

    /// The encoded key, and what the change holds: the new item, or the key attributes for an update.
    pub(super) fn encode(&self, schema: &KeySchema) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let key = self.key(schema)?;
        let held = match self {
            WriteAction::Put(item) => encode_checked(item)?,
            WriteAction::Delete(_) => Vec::new(),
            WriteAction::Update(key, _) => compact::encode(&key.attributes(schema)),
        };
        Ok((key, held))
    }

    /// Adds the candidate attributes to an update error, since the node does not name them.
    fn explain(&self, error: Error) -> Error {
        match (self, error) {
            (WriteAction::Update(_, changes), Error::Invalid { message, .. }) => {
                Error::invalid(format!("{message}{}", changes.describe()))
            }
            (_, error) => error,
        }
    }
}

impl Items {
    pub(super) async fn write(
        &self,
        action: &WriteAction,
        requires: &WriteRequirements,
    ) -> Result<Written, Error> {
        let Items { client, table } = self;
        let condition = requires.condition.as_ref().map(Condition::encode).transpose()?;
        let options = WriteOptions {
            return_old: ReturnContent::from(requires.return_old),
            return_new: ReturnContent::from(requires.return_new),
            return_old_on_failure: requires.return_old,
            condition: condition.as_deref(),
            ..WriteOptions::default()
        };
        with_table!(client, table, || action.hint(), |client, table| {
            let (key, item) = action.encode(&table.schema)?;
            let program;
            let change = match action {
                WriteAction::Put(_) => Change::Put(&item),
                WriteAction::Delete(_) => Change::Delete,
                WriteAction::Update(_, changes) => {
                    program = changes.encode(&table.schema)?;
                    Change::Update { program: &program, key_item: &item }
                }
            };
            client.write_encoded(&table, &key, change, options).await.map_err(|error| action.explain(error))
        })
    }
}
