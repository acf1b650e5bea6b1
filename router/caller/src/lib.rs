//! The request logic of a client: routing, retries, hedging and transaction coordination.
//!
//! [`Caller`] runs requests over a [`Transport`], which supplies connections, time and randomness. The native client
//! implements it with QUIC and tokio, the simulator with virtual time and a seed, so both run the same code.
//!
//! The decisions are plain state machines: [`RouteCache`] locates partitions, [`Call`] decides what follows a failed
//! attempt, [`RetryBudget`] limits the retries of all requests together, and [`Transaction`] orders two-phase commit.

mod attempt;
mod budget;
mod cache;
mod call;
mod clock_cache;
mod coordinator;
mod credit;
mod error;
mod hedge;
mod isolation;
mod item;
mod join;
pub mod mutants;
mod operations;
mod pacing;
mod read_plan;
mod replicas;
mod request;
mod resolver;
mod retry;
mod route;
mod spans;
mod stages;
mod stale_reads;
mod statistics;
mod streams;
mod tokens;
mod transaction;
mod transport;
mod vectors;
mod write_batch;

pub use attempt::refusal;
pub use budget::{BudgetPolicy, RetryBudget};
pub use cache::{LookupOutcome, RouteCache};
pub use call::{Call, Decision, Effect, GiveUpReason, Outcome, RetryPolicy};
pub use coordinator::{
    HashedAction, SpareRows, TRANSACTION_BACKOFF, Transact, TransactCall, TransactGetOutcome, TransactKind,
    TransactName, TransactOutcome, TransactReason, TransactionHost, check_actions, check_items,
    delete_ledger_row, open_spare_row, transact,
};
pub use credit::{Credit, CreditPermit};
pub use error::{Blame, Error, Quota, SeedFailure};
pub use evenkeel_wire::Cause;
pub use hedge::{HedgePolicy, Hedging};
pub use isolation::Isolation;
pub use item::{ItemFault, NUMBER, StoredItem, stored, stored_number};
pub use join::{InOrder, join_all};
pub use operations::{Change, Consistency, GetItem, WriteItem, Written};
pub use read_plan::ReadPlan;
pub use replicas::{Replicas, Target};
pub use request::{Destination, LaneChoice, Options, Request, RequestWriter};
pub use resolver::PrefetchedRoute;
pub use retry::{Caller, CallerState};
pub use route::Route;
pub use stages::{Stage, StageTimes, TimedCall};
pub use statistics::{ClientStatistics, Counters};
pub use streams::{DescribeFeed, DiscardRecords, FeedPage, FeedShard};
pub use tokens::Tokens;
pub use transaction::{Step, StepOutcome, Transaction, Verdict};
pub use transport::{Deadline, Failure, Hint, LookupMode, Transport};
pub use vectors::{VectorMatch, VectorMatches, VectorSearch};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The target of request spans and events. Applications filter by the crate that they depend on.
pub const TRACING_TARGET: &str = "evenkeel_client";

/// Locks a mutex whose content stays consistent if a holder panics.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
