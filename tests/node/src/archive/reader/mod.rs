//! Checks archive reads against a model of partition contents.

mod checks;
mod descendants;
mod gc;
mod history;
mod memory;
mod rebuild;
mod retention;
mod transactions;
