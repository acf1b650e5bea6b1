//! Client counters: plain atomics, incremented on the request path and readable from any thread.

use crate::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),*; $($(#[$hedge_doc:meta])* $hedge_name:ident),* $(,)?) => {
        /// A client's counters since it connected.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[warn(missing_docs)]
        #[non_exhaustive]
        pub struct ClientStatistics {
            $($(#[$doc])* pub $name: u64,)*
            $($(#[$hedge_doc])* pub $hedge_name: u64,)*
        }

        #[warn(missing_docs)]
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
            pub fn snapshot(&self) -> ClientStatistics {
                ClientStatistics {
                    $($name: self.$name.get(),)*
                    $($hedge_name: self.$hedge_name.get(),)*
                }
            }
        }
    };
}

// `by_name` omits the counters after the semicolon: routers export the others as metrics, and never hedge.
counters!(
    /// Requests started, excluding retries. A range read counts once per page per partition; catalogue reads are
    /// counted separately.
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
    /// Responses that arrived after the caller stopped waiting.
    late_answers,
    /// Catalogue reads.
    catalogue_reads,
    /// Look-ups of tables and partitions, one for each request for items.
    lookups,
    /// Requests that had to wait for their look-up.
    lookup_misses,
    /// Requests that were redirected to the right node.
    routes_mended,
    /// Requests that failed because the cluster was too busy or full.
    errors_overloaded,
    /// Requests that timed out.
    errors_expired,
    /// Writes whose outcome is unknown.
    errors_outcome_unknown,
    /// Requests that failed because the cluster could not be reached.
    errors_unavailable,
    /// Requests rejected with a client error.
    errors_refused,
    /// Requests that failed with an internal error.
    errors_internal;
    /// Gets hedged to a second replica.
    hedges,
    /// Hedged gets that the second replica won.
    hedges_won,
);

/// A monotonic counter.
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
            Error::Damaged { .. } | Error::Unsupported { .. } | Error::Internal { .. } => {
                &self.errors_internal
            }
            _ => &self.errors_refused,
        };
        counter.add(1);
    }
}
