//! Operations on items for applications: typed, as attributes, and encoded.

pub(crate) mod attributes;
pub(crate) mod encoded;
mod index_wait;
pub(crate) mod indexes;
pub(crate) mod items;
pub(crate) mod lanes;
pub(crate) mod named_table;
pub(crate) mod page;
pub(crate) mod streams;
pub(crate) mod table_lookup;
pub(crate) mod transactions;
