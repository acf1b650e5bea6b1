//! Counts the outcomes of an import's records, and decides how it ends.

use crate::response::error_text;
use crate::transfers::export::failure;
use evenkeel_client_core::Error;
use evenkeel_dynamodb::reply::{Failure, ImportState};
use evenkeel_transfer::{Origin, check_complete};

/// Errors of one import that are logged. All are counted.
const LOGGED_MAX: u64 = 10_000;

pub enum Event {
    /// A record is durable.
    Written,
    Bad(Origin, String),
    /// Data is missing, although no record is bad.
    Incomplete(Origin, String),
    /// A file is damaged or contradicts its manifest. The message names it.
    BadFile(Origin, String),
    /// The reader has reached the end of input, after so many records.
    EndOfInput(u64),
    Stopped(Failure),
}

impl From<(Origin, Result<(), Error>)> for Event {
    fn from((origin, written): (Origin, Result<(), Error>)) -> Event {
        match written {
            Ok(()) => Event::Written,
            Err(Error::Invalid { message, .. } | Error::IndexKey { message }) => Event::Bad(origin, message),
            Err(error) => Event::Stopped(failure("WriteFailed", error_text(&error))),
        }
    }
}

#[derive(Default)]
pub struct Tally {
    table: String,
    files: Vec<String>,
    written: u64,
    rejected: u64,
    errors: u64,
    /// The error that is first in the input. Events arrive in any order.
    first: Option<(Origin, String)>,
    read: Option<u64>,
    stop: Option<Failure>,
}

impl Tally {
    /// No events yet, for a table and files of these names.
    pub fn new(table: String, files: Vec<String>) -> Tally {
        Tally { table, files, ..Tally::default() }
    }

    pub fn add(&mut self, event: Event) {
        match event {
            Event::Written => self.written += 1,
            Event::Bad(origin, reason) => {
                self.rejected += 1;
                self.add(Event::Incomplete(origin, reason));
            }
            Event::Incomplete(origin, reason) => {
                self.add_error(origin, format!("{}:{}: {reason}", self.files[origin.source], origin.line));
            }
            Event::BadFile(origin, message) => self.add_error(origin, message),
            Event::EndOfInput(records) => self.read = Some(records),
            Event::Stopped(failure) => _ = self.stop.get_or_insert(failure),
        }
    }

    fn add_error(&mut self, origin: Origin, message: String) {
        self.errors += 1;
        if self.errors <= LOGGED_MAX {
            tracing::warn!(table = self.table, "import error: {message}");
        }
        if self.first.as_ref().is_none_or(|(first, _)| origin < *first) {
            self.first = Some((origin, message));
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    pub fn describe(&self, state: &mut ImportState) {
        state.imported_item_count = self.written;
        state.processed_item_count = self.written + self.rejected;
        state.error_count = self.errors;
    }

    /// The result, once no more events arrive.
    ///
    /// # Errors
    /// Why not every record was imported.
    pub fn finish(self) -> Result<(), Failure> {
        if let Some(stop) = self.stop {
            return Err(stop);
        }
        check_complete(self.read, self.written + self.rejected)
            .map_err(|died| failure("InternalError", died))?;
        let Some((_, first)) = self.first else { return Ok(()) };
        let text =
            format!("Some of the items failed validation checks and were not imported. First error: {first}");
        Err(failure("ItemValidationError", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finish(events: impl IntoIterator<Item = Event>) -> Result<(), Failure> {
        let mut tally = Tally::new("ships".to_owned(), vec!["a.csv".to_owned()]);
        for event in events {
            tally.add(event);
        }
        tally.finish()
    }

    #[test]
    fn a_dead_reader_or_lane_is_not_the_end_of_input() {
        assert!(finish([Event::EndOfInput(1), Event::Written]).is_ok());
        assert_eq!(finish([Event::Written]).unwrap_err().failure_code, "InternalError");
        assert_eq!(finish([Event::Written, Event::EndOfInput(2)]).unwrap_err().failure_code, "InternalError");
    }

    #[test]
    fn the_reported_error_is_the_first_in_the_input() {
        let bad = |line| Event::Bad(Origin { source: 0, line }, "wrong".to_owned());
        let failure = finish([bad(5), bad(2), bad(9), Event::EndOfInput(3)]).unwrap_err();
        assert!(failure.failure_message.ends_with("a.csv:2: wrong"), "{failure:?}");
    }
}
