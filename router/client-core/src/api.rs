//! Operations on items for applications: typed, as attributes, and encoded.

// Rustdoc lists the methods of `Client` in the order of their modules, so those for applications come first.
pub(crate) mod items;

pub(crate) mod attributes;
pub(crate) mod changes;
mod cursor;
pub(crate) mod definition;
mod index_wait;
mod vectors;

pub(crate) mod encoded;
pub(crate) mod indexes;
pub(crate) mod lanes;
pub(crate) mod named_table;
pub(crate) mod page;
pub(crate) mod range;
pub(crate) mod streams;
pub(crate) mod table_lookup;
mod token;
pub(crate) mod transactions;
