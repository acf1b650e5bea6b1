//! `evenkeel table discard-stream`: frees the disk space of a table's stream records before they expire.

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, confirm, print, print_json};
use clap::Args;
use evenkeel_client_core::{Client, DiscardedRecords, Error};
use serde_json::json;

#[derive(Args, Clone, Debug)]
pub struct DiscardArguments {
    /// Table name.
    name: String,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &DiscardArguments) -> Result<(), CommandError> {
    arguments.cluster.ask(async |client| arguments.discard(client).await)
}

impl DiscardArguments {
    async fn discard(&self, client: &Client) -> Result<(), CommandError> {
        let name = &self.name;
        let table = client.describe_table(name).await?;
        let Some(stream) = table.features.stream else {
            return Err(failure!("table {name} has never had a stream, so there is nothing to discard"));
        };
        let question = format!(
            "The stream records of table {name} will be lost permanently, including those that readers have not read \
             yet. Type yes to discard them:"
        );
        if !self.yes && !confirm(&question).await? {
            return Err("not confirmed, so nothing was changed; --yes skips the question".into());
        }
        let discarded = client.discard_stream_records(&table).await.map_err(|error| explain(&error))?;
        let is_freed = discarded.partitions_pending == 0;
        match self.cluster.output {
            Output::Json => print_json(&json!({
                "table": name,
                "stream_enabled": stream.is_on,
                "partitions": discarded.partitions,
                "partitions_pending": discarded.partitions_pending,
                "needed_by": discarded.needed_by,
            }))?,
            Output::Table if is_freed => {
                let note = if stream.is_on { "; the stream goes on recording changes" } else { "" };
                print(&format!("the stream records of table {name} are discarded{note}\n"))?;
            }
            Output::Table => {}
        }
        if is_freed { Ok(()) } else { Err(still_stored(discarded).into()) }
    }
}

fn explain(error: &Error) -> CommandError {
    failure!("{error}; some records may be discarded already; repeat the command")
}

/// Says why discarded records still take space.
fn still_stored(discarded: DiscardedRecords) -> String {
    let (pending, all) = (discarded.partitions_pending, discarded.partitions);
    let until = if discarded.needed_by.is_empty() {
        "as soon as they can".to_owned()
    } else {
        format!("once the changes have reached {}", Vec::from_iter(discarded.needed_by).join(" and "))
    };
    format!(
        "the records are discarded, but still take space in {pending} of {all} partitions, which delete them {until}; \
         see `evenkeel status`"
    )
}
