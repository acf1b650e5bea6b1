//! Recovers transactions abandoned by their coordinators: decides them in the ledger and finishes them on all
//! participants.
//!
//! | ledger row | meaning | action |
//! |---|---|---|
//! | pending | the coordinator has not decided | set it to cancelled |
//! | committed | participants apply their prepared writes | notify them, then delete the row |
//! | cancelled | participants discard them | notify them; keep the row until it expires, for late decisions |
//! | absent | cancelled, or all have finished | discard anything still prepared |

use crate::mutants;
use crate::routes::Routes;
use crate::shared::Counts;
use crate::transport::{TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_expression::{Condition, Update as Program};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::features::ledger::{self, LedgerRow, State, decided_in};
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{Timestamp, encode_item};
use evenkeel_partition::{Job, Partition};
use evenkeel_wire::message::{Delete, Finish, PartitionLocation, Update, WriteOptions};
use std::time::Duration;

/// A prepared participant consults the ledger after this timeout, which is longer than a coordinator needs.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// Maximum transactions resolved concurrently per partition, and groups notified concurrently per transaction.
const CONCURRENCY: usize = 16;
/// Minimum delay between rounds in a partition, in milliseconds. Up to as much jitter is added, because all
/// participants time out together and one is enough.
const PAUSE_MS: u64 = 250;

const TABLE: TableRef<'static> = TableRef { name: LEDGER, id: None };

/// Why a transaction is not resolved yet. It is retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot resolve transaction {transaction:032x}: {reason}")]
pub struct ResolveError {
    pub transaction: u128,
    /// What was unreachable or missing.
    pub reason: String,
}

/// Resolves a partition's abandoned transactions until the tenure ends.
pub async fn recover<D: Disk, R: Runtime, W: Transport>(
    partition: &Partition<D, R>,
    tenure: u64,
    routes: &Routes<W>,
    runtime: &R,
    counts: &Counts,
) {
    let retry = partition.health().retry(Job::Transaction, partition.row().id);
    let abandoned = || {
        let open = partition.transactions().open_transactions().into_iter();
        open.filter(|(_, known_ns)| u128::from(*known_ns) >= ABANDONED_AFTER.as_nanos())
    };
    while partition.tenure() == Some(tenure) {
        let read = partition.transactions().until_abandoned(ABANDONED_AFTER).await;
        partition.health().record(Job::Transaction, partition.row().id, &read);
        runtime.sleep(Duration::from_millis(PAUSE_MS + runtime.random() % PAUSE_MS)).await;
        let settling = abandoned().map(|(transaction, _)| async move {
            let resolved = resolve_local(partition, transaction, routes, runtime).await;
            resolved.inspect(|()| counts.recovered.set(counts.recovered.get() + 1))
        });
        let resolved: Result<(), String> = at_most(CONCURRENCY, settling).await.into_iter().collect();
        // Another participant that has not finished retries, and reports, by itself.
        retry.record(&if abandoned().next().is_some() { resolved } else { Ok(()) });
    }
}

async fn resolve_local<D: Disk, R: Runtime, W: Transport>(
    partition: &Partition<D, R>,
    transaction: u128,
    routes: &Routes<W>,
    runtime: &R,
) -> Result<(), String> {
    let commits = settle(routes, transaction, runtime).await.map_err(|unsettled| unsettled.to_string())?;
    if !commits {
        // The ledger may have no row that lists this partition.
        partition
            .transactions()
            .finish(transaction, false, Timestamp(0))
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Decides a transaction and finishes it on all participants. Returns whether it committed. A committed transaction's
/// row is deleted once all have finished.
pub async fn settle<W: Transport>(
    routes: &Routes<W>,
    transaction: u128,
    runtime: &impl Runtime,
) -> Result<bool, ResolveError> {
    if runtime.mutant_enabled(mutants::CANCELLED_WITHOUT_LEDGER) {
        return Ok(false);
    }
    let unsettled = |reason: String| ResolveError { transaction, reason };
    let Some((row, decided)) = decide(routes, transaction).await.map_err(unsettled)? else {
        return Ok(false);
    };
    let commits = row.state == State::Committed;
    // If the participants are unknown, the transaction is cancelled, and each of them finds that out by itself.
    let finishing = row
        .groups
        .iter()
        .flatten()
        .map(|(table, key)| finish(routes, table, transaction, commits, decided, key));
    let results = at_most(CONCURRENCY, finishing).await;
    if commits && let Some(reason) = results.into_iter().find_map(Result::err) {
        return Err(unsettled(reason));
    }
    // Keep the row of a cancelled transaction: a missing row tells its coordinator nothing, and one of release 0.5.0
    // would take it for a commit.
    if commits || runtime.mutant_enabled(mutants::CANCELLED_ROW_DELETED) {
        delete_row(routes, transaction).await;
    }
    Ok(commits)
}

/// Ensures that the ledger row holds an outcome. Returns the row and its commit time, or `None` if there is no row.
async fn decide<W: Transport>(
    routes: &Routes<W>,
    transaction: u128,
) -> Result<Option<(LedgerRow, u64)>, String> {
    let key = ledger::key(transaction);
    // In version 1, which every node reads.
    let key_item = encode_item(&ledger::key_attributes(transaction));
    let is_pending = Condition::equals(ledger::STATE, State::Pending.value()).encode();
    let program = Program::set(ledger::STATE, State::Cancelled.value()).encode();
    let options = WriteOptions {
        return_old: ReturnContent::Item,
        return_old_on_failure: true,
        condition: Some(&is_pending),
        ..WriteOptions::default()
    };
    let cancel = |at: &PartitionLocation| {
        let partition = at.word.partition;
        let generation = at.word.generation;
        WorkerRequest::Update(Update {
            partition,
            generation,
            options,
            key: &key,
            key_item: &key_item,
            program: &program,
        })
    };
    let (old, is_cancelled) = match routes.ask(TABLE, &key, cancel).await {
        WorkerReply::Written { old } => (old, true),
        WorkerReply::ConditionFailed { old } => (old, false),
        WorkerReply::NoTable => (None, false),
        reply => return Err(format!("the ledger {}", reply.failure())),
    };
    let Some(old) = old else { return Ok(None) };
    let attributes = Item::check(&old).map_err(|error| error.to_string())?.to_attributes();
    let mut row = LedgerRow::from_attributes(&attributes).map_err(|error| error.to_string())?;
    if is_cancelled {
        row.state = State::Cancelled;
    }
    Ok(Some((row, decided_in(&attributes))))
}

/// Sends the decision to the partition that owns a key.
async fn finish<W: Transport>(
    routes: &Routes<W>,
    table: &str,
    transaction: u128,
    commits: bool,
    decided: u64,
    key: &[u8],
) -> Result<(), String> {
    let ask = |at: &PartitionLocation| {
        let partition = at.word.partition;
        let generation = at.word.generation;
        WorkerRequest::Finish(Finish { partition, generation, transaction, commits, decided, key })
    };
    // Deleting a table also deletes its prepared writes.
    match routes.ask(TableRef { name: table, id: None }, key, ask).await {
        WorkerReply::Done | WorkerReply::NoTable => Ok(()),
        reply => Err(format!("a partition of table {table} {}", reply.failure())),
    }
}

/// Deletes the row of a transaction. If that fails, it expires.
async fn delete_row<W: Transport>(routes: &Routes<W>, transaction: u128) {
    let key = ledger::key(transaction);
    let delete = |at: &PartitionLocation| {
        let partition = at.word.partition;
        let generation = at.word.generation;
        WorkerRequest::Delete(Delete { partition, generation, options: WriteOptions::default(), key: &key })
    };
    routes.ask(TABLE, &key, delete).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Owner, Reply};
    use evenkeel_expression::{ConditionView, UpdateView};
    use evenkeel_host::memory::TestRuntime;
    use evenkeel_model::{
        Attribute, AttributeValue, Attributes, Ballot, Generation, NodeId, PartitionId, ShardAddr, ShardId,
        TableId,
    };
    use evenkeel_wire::message::RouteVersion;
    use std::cell::{Cell, RefCell};
    use std::pin::pin;
    use std::rc::Rc;
    use std::task::{Context, Poll, Waker};

    const NUMBER: u128 = 5 << 100;
    const DECIDED: u64 = 1 << 60;

    /// A ledger with one row or none, and partitions that finish at once.
    #[derive(Default)]
    struct Cluster {
        row: RefCell<Option<Vec<u8>>>,
        /// The key of an unreachable group.
        unreachable: Cell<Option<u8>>,
        /// The decision sent to each group.
        finished: RefCell<Vec<(u8, bool, u64)>>,
    }

    impl Transport for Cluster {
        fn find<'a>(&'a self, table: TableRef<'a>, _key: &'a [u8]) -> Reply<'a, Owner> {
            let word = RouteVersion {
                partition: PartitionId(7),
                generation: Generation(1),
                version: 0,
                ballot: Ballot::default(),
            };
            let place = ShardAddr { node: NodeId(1), shard: ShardId(0) };
            let lower = Vec::new();
            let upper = None;
            let copies = vec![place];
            let logs = Vec::new();
            let at = PartitionLocation { table: TableId(3), lower, upper, word, copies, logs };
            let is_gone = table.name == "gone";
            Box::pin(async move { if is_gone { Owner::NoTable } else { Owner::At(Rc::new(at)) } })
        }

        fn ask<'a>(&'a self, _at: ShardAddr, request: WorkerRequest<'a>) -> Reply<'a, WorkerReply> {
            let reply = match request {
                WorkerRequest::Finish(Finish { key, .. }) if self.unreachable.get() == Some(key[0]) => {
                    WorkerReply::Silent
                }
                WorkerRequest::Finish(request) => {
                    self.finished.borrow_mut().push((request.key[0], request.commits, request.decided));
                    WorkerReply::Done
                }
                WorkerRequest::Update(request) => self.update(&request),
                WorkerRequest::Delete(_) => WorkerReply::Written { old: self.row.take() },
                request => panic!("unexpected request: {request:?}"),
            };
            Box::pin(async move { reply })
        }
    }

    impl Cluster {
        fn with(state: State) -> Cluster {
            let groups =
                vec![("orders".to_owned(), vec![1]), ("gone".to_owned(), vec![2]), ("stock".into(), vec![3])];
            let row = LedgerRow { id: NUMBER, state, groups: Some(groups), time: 7, gone_at: 9 };
            let mut attributes = row.to_attributes().into_vec();
            if state == State::Committed {
                let value = AttributeValue::N(DECIDED.into());
                attributes.push(Attribute { name: ledger::DECIDED.to_owned(), value });
            }
            let row = evenkeel_model::compact::encode(&Attributes::new(attributes));
            Cluster { row: RefCell::new(Some(row)), ..Cluster::default() }
        }

        /// Evaluates an update as a partition would.
        fn update(&self, request: &Update<'_>) -> WorkerReply {
            let old = self.row.borrow().clone();
            let item = old.as_deref().map(|old| Item::check(old).unwrap());
            if !ConditionView::check(request.options.condition.unwrap()).unwrap().matches(item.as_ref()) {
                return WorkerReply::ConditionFailed { old };
            }
            let key = Item::check(request.key_item).unwrap();
            let new = UpdateView::check(request.program).unwrap().updated(item.as_ref(), &key).unwrap();
            self.row.replace(new);
            WorkerReply::Written { old }
        }

        fn state(&self) -> Option<State> {
            let row = self.row.borrow();
            let row = Item::check(row.as_deref()?).unwrap().to_attributes();
            Some(LedgerRow::from_attributes(&row).unwrap().state)
        }
    }

    /// The decision sent to each group.
    type Finished = Vec<(u8, bool, u64)>;

    /// Resolves the transaction. Returns the result and the decisions sent.
    fn resolved(cluster: &Rc<Cluster>) -> (Result<bool, ResolveError>, Finished) {
        let routes = Routes::new(Rc::clone(cluster));
        let runtime = TestRuntime::new(1);
        let settling = pin!(settle(&routes, NUMBER, &runtime));
        let Poll::Ready(resolved) = settling.poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("all responses are immediate");
        };
        (resolved, cluster.finished.take())
    }

    #[test]
    fn an_undecided_transaction_is_cancelled_and_leaves_its_row() {
        let cluster = Rc::new(Cluster::with(State::Pending));
        for _ in 0..2 {
            assert_eq!(resolved(&cluster), (Ok(false), vec![(1, false, 0), (3, false, 0)]));
            assert_eq!(cluster.state(), Some(State::Cancelled));
        }
        cluster.unreachable.set(Some(1));
        assert_eq!(resolved(&cluster), (Ok(false), vec![(3, false, 0)]), "the other one will ask itself");
    }

    #[test]
    fn a_commit_reaches_all_participants_before_its_row_is_deleted() {
        let cluster = Rc::new(Cluster::with(State::Committed));
        cluster.unreachable.set(Some(3));
        let (unsettled, reply) = resolved(&cluster);
        assert!(unsettled.unwrap_err().to_string().contains("table stock"));
        assert_eq!((reply, cluster.state()), (vec![(1, true, DECIDED)], Some(State::Committed)));
        cluster.unreachable.set(None);
        assert_eq!(resolved(&cluster), (Ok(true), vec![(1, true, DECIDED), (3, true, DECIDED)]));
        assert_eq!(cluster.state(), None);
    }

    #[test]
    fn a_transaction_without_a_row_was_cancelled() {
        assert_eq!(resolved(&Rc::default()), (Ok(false), Vec::new()));
    }
}
