//! Writes of single items.

use super::Items;
use super::condition::Condition;
use super::key::ItemKey;
use super::update::{Changes, UpdateItem};
use crate::api::attributes::{encode_checked, item_key};
use crate::api::encoded::Terms;
use crate::api::named_table::with_table;
use crate::api::table_lookup::KeyHint;
use evenkeel_caller::{Change, Error, ItemFault, Written};
use evenkeel_model::item::Wanted;
use evenkeel_model::{Attributes, KeySchema, encode_item};

/// Puts or deletes an item.
#[must_use = "nothing is written until this is awaited"]
pub struct WriteItem {
    pub(super) items: Items,
    pub(super) deed: Result<Deed, ItemFault>,
    pub(super) demands: Demands,
}

/// The kind of write.
pub(super) enum Deed {
    Put(Attributes),
    Delete(ItemKey),
    Update(ItemKey, Changes),
}

/// A write's condition and return values.
#[derive(Default)]
pub(super) struct Demands {
    pub(super) condition: Option<Condition>,
    pub(super) return_old: bool,
    pub(super) return_new: bool,
}

macro_rules! on_terms {
    ($($write:ident)*) => {$(
        impl $write {
            /// Writes only if the stored item meets this condition; otherwise the write fails as
            /// [`Error::ConditionFailed`]. Of several conditions all must hold.
            pub fn when(mut self, condition: Condition) -> $write {
                self.demands.condition = Condition::join_all(self.demands.condition, condition);
                self
            }

            /// Returns the old item in [`Written::old`], or in [`Error::ConditionFailed`] if the condition fails.
            pub fn returning_old(mut self) -> $write {
                self.demands.return_old = true;
                self
            }
        }
    )*};
}

on_terms! { WriteItem UpdateItem }

impl WriteItem {
    pub(super) async fn carry_out(self) -> Result<Written, Error> {
        self.items.write(&self.deed?, &self.demands).await
    }
}

impl UpdateItem {
    pub(super) async fn carry_out(self) -> Result<Written, Error> {
        self.items.write(&Deed::Update(self.key, self.changes), &self.demands).await
    }
}

impl Deed {
    pub(super) fn hint(&self) -> KeyHint {
        match self {
            Deed::Put(item) => KeyHint::among(item),
            Deed::Delete(key) | Deed::Update(key, _) => key.hint(),
        }
    }

    /// The encoded key, and what the change holds: the new item, or the key attributes for an update.
    pub(super) fn encode(&self, schema: &KeySchema) -> Result<(Vec<u8>, Vec<u8>), Error> {
        Ok(match self {
            Deed::Put(item) => (item_key(schema, item)?, encode_checked(item)?),
            Deed::Delete(key) => (key.encode(schema)?, Vec::new()),
            Deed::Update(key, _) => (key.encode(schema)?, encode_item(&key.attributes(schema))),
        })
    }

    /// Adds the candidate attributes to an update error, since the node does not name them.
    fn explain(&self, error: Error) -> Error {
        match (self, error) {
            (Deed::Update(_, changes), Error::Invalid { message }) => {
                Error::invalid(format!("{message}{}", changes.told()))
            }
            (_, error) => error,
        }
    }
}

impl Items {
    pub(super) async fn write(&self, deed: &Deed, demands: &Demands) -> Result<Written, Error> {
        let Items { client, table } = self;
        let condition = demands.condition.as_ref().map(Condition::encode).transpose()?;
        let terms = Terms {
            return_old: Wanted::from(demands.return_old),
            return_new: Wanted::from(demands.return_new),
            return_old_on_failure: demands.return_old,
            condition: condition.as_deref(),
            ..Terms::default()
        };
        with_table!(client, table, || deed.hint(), |client, table| {
            let (key, item) = deed.encode(&table.schema)?;
            let program;
            let change = match deed {
                Deed::Put(_) => Change::Put(&item),
                Deed::Delete(_) => Change::Delete,
                Deed::Update(_, changes) => {
                    program = changes.encode(&table.schema)?;
                    Change::Update { program: &program, key_item: &item }
                }
            };
            client.write_encoded(&table, &key, change, terms).await.map_err(|error| deed.explain(error))
        })
    }
}
