//! Checks archive reads against a model of partition contents.

mod checks;
mod heirs;
mod history;
mod memory;
mod rebuilding;
mod retention;
mod tidying;
mod transactions;
