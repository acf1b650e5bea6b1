//! Archives that are read, held against a model of what partitions held.

mod checks;
mod heirs;
mod history;
mod memory;
mod rebuilding;
mod retention;
mod tidying;
mod transactions;
