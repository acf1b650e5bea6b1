//! Counters of a client: plain atomics, added to on the path of requests and read by anyone.

use crate::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),*; $($(#[$hedge_doc:meta])* $hedge_name:ident),* $(,)?) => {
        /// What a client has done since it connected.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct ClientStatistics {
            $($(#[$doc])* pub $name: u64,)*
            $($(#[$hedge_doc])* pub $hedge_name: u64,)*
        }

        impl ClientStatistics {
            /// Each counter by its name, always in the same order, without `hedges` and `hedges_won`.
            pub fn by_name(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }
        }

        /// The live counters behind [`ClientStatistics`].
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: Counter,)*
            $($(#[$hedge_doc])* pub $hedge_name: Counter,)*
        }

        impl Counters {
            /// Their current values.
            pub fn snapshot(&self) -> ClientStatistics {
                ClientStatistics {
                    $($name: self.$name.get(),)*
                    $($hedge_name: self.$hedge_name.get(),)*
                }
            }
        }
    };
}

// Behind the semicolon stands what `by_name` leaves out: routers make a metric of each of the others, and never hedge.
counters!(
    /// Requests begun, each counted once whatever its number of attempts. A range counts as one request
    /// for each page of each partition; readings of the catalogue are counted separately.
    requests,
    /// Attempts after the first.
    retries,
    /// Connections made.
    connections,
    /// Connections lost.
    connections_lost,
    /// Connections that could not be made.
    connections_failed,
    /// Frames from nodes that were malformed; each ends its connection.
    malformed_frames,
    /// Answers that arrived when nobody was waiting for them any more.
    late_answers,
    /// Readings of rows of the catalogue.
    catalogue_reads,
    /// Look-ups of tables and partitions, one for each request for items.
    lookups,
    /// Requests that had to wait for their look-up.
    lookup_misses,
    /// Requests that reached the wrong node and were told the right one.
    routes_mended,
    /// Requests that failed because the cluster was too busy or full.
    errors_overloaded,
    /// Requests that failed because their time was up.
    errors_expired,
    /// Writes whose outcome is unknown.
    errors_outcome_unknown,
    /// Requests that failed because the cluster could not be reached.
    errors_unavailable,
    /// Requests that were refused because of what they asked for.
    errors_refused,
    /// Requests that failed by a fault of Evenkeel.
    errors_internal;
    /// Gets that were sent to a second replica, too.
    hedges,
    /// Those that the second replica has answered.
    hedges_won,
);

/// A number that only rises.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Counters {
    pub(crate) fn failed(&self, error: &Error) {
        let counter = match error {
            Error::Overloaded { .. } => &self.errors_overloaded,
            Error::Expired { .. } => &self.errors_expired,
            Error::OutcomeUnknown { .. } => &self.errors_outcome_unknown,
            Error::Unavailable { .. } | Error::Seeds { .. } | Error::Closed => &self.errors_unavailable,
            Error::Damaged { .. } | Error::Internal { .. } => &self.errors_internal,
            _ => &self.errors_refused,
        };
        counter.add(1);
    }
}
