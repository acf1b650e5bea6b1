//! The import pipeline: one reader thread, many write lanes, one event stream.

use evenkeel_client_core::{Client, Error, LaneTimeouts, Lanes};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact;
use evenkeel_transfer::convert::Change;
use evenkeel_transfer::{Feed, Origin, READER_STACK_BYTES, ReadFault, Sink, WorkerDied};
use indicatif::ProgressBar;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;

const EVENTS_MAX: usize = 1024;
/// If this many records are all bad, the input is not meant for the table, or needs other options.
const BAD_START_MAX: u64 = 10_000;

/// An event about one record or the entire import.
#[derive(Debug)]
pub enum Event {
    /// The write is durable.
    Acknowledged {
        origin: Origin,
        /// The item's size by DynamoDB's rules; `None` for a deletion.
        item_bytes: Option<u64>,
    },
    /// The record is invalid and was not written.
    Bad {
        origin: Origin,
        reason: String,
    },
    /// The input is incomplete or contradictory, although no record is invalid.
    Fault {
        origin: Origin,
        reason: String,
    },
    /// Something that the user should know about a source.
    Warning(String),
    /// End of input, with the number of records read.
    EndOfInput(u64),
    Stopped(Stop),
}

#[derive(Debug, thiserror::Error)]
pub enum Stop {
    #[error(transparent)]
    Read(#[from] ReadFault),
    #[error("{0}")]
    Put(#[from] Error),
    /// The reader or a lane has died.
    #[error(transparent)]
    Worker(#[from] WorkerDied),
    #[error(
        "the first {BAD_START_MAX} records are all bad, so the rest was not read; check the format and the table's keys"
    )]
    AllBad,
    #[error("cannot write the list of {what} lines: {source}")]
    List { what: &'static str, source: io::Error },
}

/// An in-flight record's origin and item size.
type PendingRecord = (Origin, Option<u64>);

impl From<(PendingRecord, Result<(), Error>)> for Event {
    fn from(((origin, item_bytes), written): (PendingRecord, Result<(), Error>)) -> Event {
        match written {
            Ok(()) => Event::Acknowledged { origin, item_bytes },
            Err(Error::Invalid { message, .. } | Error::IndexKey { message }) => {
                Event::Bad { origin, reason: message }
            }
            Err(error) => Event::Stopped(Stop::Put(error)),
        }
    }
}

/// Starts the reader and the lanes; the events end when all of them have ended.
///
/// # Errors
/// The thread cannot be started.
pub fn start(
    client: Client,
    feed: Feed,
    table: TableRow,
    lanes: u16,
    bar: ProgressBar,
) -> io::Result<mpsc::Receiver<Event>> {
    let (events, received) = mpsc::channel(EVENTS_MAX);
    let lanes: Lanes<PendingRecord> =
        Lanes::start(client, Arc::new(table), lanes, LaneTimeouts::ATTENDED, events.clone());
    let mut dispatcher = Dispatcher { lanes, events, records: 0, has_good_record: false };
    let read = move || {
        let last = match feed.read(move |bytes| bar.inc(bytes), &mut dispatcher) {
            Ok(ControlFlow::Continue(())) => Event::EndOfInput(dispatcher.records),
            Ok(ControlFlow::Break(())) => return,
            Err(fault) => Event::Stopped(fault.into()),
        };
        dispatcher.send(last);
    };
    // A thread of its own and never joined: it may wait on standard input when all else has ended.
    std::thread::Builder::new().name("import".to_owned()).stack_size(READER_STACK_BYTES).spawn(read)?;
    Ok(received)
}

/// Hands good records to the lanes, and reports bad ones.
struct Dispatcher {
    lanes: Lanes<PendingRecord>,
    events: mpsc::Sender<Event>,
    records: u64,
    has_good_record: bool,
}

impl Dispatcher {
    /// Returns false if the import has been stopped.
    fn send(&self, event: Event) -> bool {
        self.events.blocking_send(event).is_ok()
    }
}

impl Sink for Dispatcher {
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        if self.records == BAD_START_MAX && !self.has_good_record {
            self.send(Event::Stopped(Stop::AllBad));
            return ControlFlow::Break(());
        }
        self.records += 1;
        self.has_good_record |= change.is_ok();
        let is_taken = match change {
            Ok(Change { key, item, .. }) => {
                let item_bytes = item.as_ref().map(|item| item.size_bytes() as u64);
                self.lanes.deal((origin, item_bytes), key, item.as_ref().map(compact::encode)).is_ok()
            }
            Err(reason) => self.send(Event::Bad { origin, reason }),
        };
        if is_taken { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn fault(&mut self, origin: Origin, reason: String) -> ControlFlow<()> {
        if self.send(Event::Fault { origin, reason }) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn warning(&mut self, name: &str, text: &str) {
        self.send(Event::Warning(format!("{name}: {text}")));
    }
}
