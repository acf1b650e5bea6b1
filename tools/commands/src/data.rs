//! Table and item commands: `table`, `get`, `put`, `delete`, `query`, `scan`, `search` and `export`.
//!
//! They use the native client with `client.toml`, and have full permissions.

mod discard_stream;
pub mod display;
mod export;
mod features;
mod hot;
mod keys;
mod quota;
mod read;
mod recovery;
pub mod table;
mod vectors;
mod write;

use crate::error::{CommandError, Context};
use clap::Subcommand;
use std::io;

#[derive(Subcommand, Clone, Debug)]
pub enum DataCommand {
    /// Create, list, describe and delete tables, and find hot keys.
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Get one item.
    ///
    /// Give only the key values; their types come from the table: `evenkeel get voyages Evenkeel 1`.
    Get(read::GetArguments),
    /// Put one item, replacing any item with the same key. For bulk loads use `evenkeel import`.
    Put(write::PutArguments),
    /// Delete one item. `evenkeel table delete` deletes tables.
    Delete(write::DeleteArguments),
    /// List the items with one partition key, in sort key order.
    Query(read::QueryArguments),
    /// Show the items of a table.
    Scan(read::ScanArguments),
    /// Find the items that are nearest to a vector, with a vector index.
    Search(vectors::SearchArguments),
    /// Export a table to a file that `evenkeel import` and DynamoDB can import.
    ///
    /// Each line is one item in DynamoDB JSON. The export is not a snapshot: it may or may not include concurrent
    /// writes.
    Export(export::ExportArguments),
}

pub fn run(command: &DataCommand) -> Result<(), CommandError> {
    match command {
        DataCommand::Table(command) => table::run(command),
        DataCommand::Get(arguments) => read::get(arguments),
        DataCommand::Put(arguments) => write::put(arguments),
        DataCommand::Delete(arguments) => write::delete(arguments),
        DataCommand::Query(arguments) => read::query(arguments),
        DataCommand::Scan(arguments) => read::scan(arguments),
        DataCommand::Search(arguments) => vectors::search(arguments),
        DataCommand::Export(arguments) => export::run(arguments),
    }
}

/// An argument, or standard input if it is `-`.
fn argument_or_input(argument: &str) -> Result<String, CommandError> {
    match argument {
        "-" => io::read_to_string(io::stdin().lock()).context("standard input"),
        text => Ok(text.to_owned()),
    }
}
