//! `evenkeel put` and `delete`. JSON output has the old item, so that scripts can restore it.

use super::argument_or_input;
use super::display::json;
use super::keys::ItemKey;
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, print};
use clap::Args;
use evenkeel_client_core::StoredItem;
use evenkeel_model::compact;
use evenkeel_transfer::convert::{self, Change, Format};

#[derive(Args, Clone, Debug)]
pub struct PutArguments {
    /// Table name.
    table: String,
    /// The item in JSON, plain or with DynamoDB's types; `-` reads it from standard input.
    item: String,
    #[command(flatten)]
    cluster: ClusterArguments,
}

#[derive(Args, Clone, Debug)]
pub struct DeleteArguments {
    /// Table name.
    table: String,
    #[command(flatten)]
    key: ItemKey,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// Puts an item.
///
/// # Errors
/// Nothing was written, unless the cluster's error says that this is not known.
pub fn put(arguments: &PutArguments) -> Result<(), CommandError> {
    let text = argument_or_input(&arguments.item)?;
    arguments.cluster.ask(async |client| {
        let table = client.table(&arguments.table).await?;
        let format = convert::detect(&text, &table.schema.partition.name).unwrap_or(Format::Plain);
        let change = convert::change(&text, format, &table.schema)
            .and_then(|change| change.validate().map(|()| change));
        let Change { key, item, .. } =
            change.map_err(|reason| failure!("invalid item for table {}: {reason}", table.name))?;
        let item = compact::encode(&item.ok_or_else(|| {
            failure!(
                "the input is a deletion record, not an item; use `evenkeel delete` or `evenkeel import`"
            )
        })?);
        let old = client.put_encoded(&table, &key, &item, true).await?;
        print_old(arguments.cluster.output, old.as_ref(), ["created a new item", "replaced an existing item"])
    })
}

/// Deletes an item.
///
/// # Errors
/// As of [`put`].
pub fn delete(arguments: &DeleteArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| {
        let table = client.table(&arguments.table).await?;
        let old = client.delete_encoded(&table, &arguments.key.encoded(&table)?, true).await?;
        print_old(arguments.cluster.output, old.as_ref(), ["there was no such item", "deleted"])
    })
}

/// Prints the previous item's status. `words` are the text messages for absent and present.
fn print_old(output: Output, old: Option<&StoredItem>, words: [&str; 2]) -> Result<(), CommandError> {
    let text = match (output, old) {
        (Output::Table, old) => format!("{}\n", words[usize::from(old.is_some())]),
        (Output::Json, None) => "{\"old\":null}\n".to_owned(),
        (Output::Json, Some(old)) => format!("{{\"old\":{}}}\n", json(old.received())?),
    };
    Ok(print(&text)?)
}
