//! `evenkeel migrate` and `evenkeel stream`: their runtime, signals and output.

use crate::output;
use crate::signals::{StopSignals, waiting_runtime};
use evenkeel_migrate::migration::{self, MigrateArguments};
use evenkeel_migrate::stream::{self, StreamArguments};
use std::error::Error;

/// Stream commands log which stream they read.
pub const STREAM_FILTER: &str = "warn,evenkeel_migrate=info";

/// Runs `evenkeel migrate`.
pub fn run(arguments: &MigrateArguments) -> Result<(), Box<dyn Error>> {
    waiting_runtime()?.block_on(async {
        let mut signals = StopSignals::catch()?;
        Ok(migration::run(arguments, |line| output::announce(line), signals.received()).await?)
    })
}

/// Runs `evenkeel stream`.
pub fn run_stream(arguments: &StreamArguments) -> Result<(), Box<dyn Error>> {
    waiting_runtime()?.block_on(async {
        let mut signals = StopSignals::catch()?;
        let print = |text: &str| output::print_part(text).map_err(std::io::Error::other);
        Ok(stream::run(arguments, print, signals.received()).await?)
    })
}
