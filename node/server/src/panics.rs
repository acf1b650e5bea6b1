//! The panic hook. A [contained](containment) panic fails one request. Any other one on a core is recorded, and ends the process.

pub mod file;
pub mod records;
pub mod sites;

use crate::stalls::LogLimiter;
use evenkeel_host::containment;
use evenkeel_model::{NodeId, PartitionId, TableId};
use evenkeel_node_service::{NodePanics, WorkKind};
use evenkeel_process::output::{self, Stderr};
use evenkeel_storage::{Attribution, Work};
use evenkeel_wire::Kind;
use records::{Record, now_seconds};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Write;
use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

/// After this long the process exits even if the drive has not taken the record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// The shards in this process. Global, because a panic hook takes no context.
static SHARDS: Mutex<Vec<Weak<RegisteredShard>>> = Mutex::new(Vec::new());

type TableLookup = Box<dyn Fn(PartitionId) -> Option<TableId>>;

thread_local! {
    /// The shard that this thread runs.
    static SHARD: RefCell<Option<Arc<RegisteredShard>>> = const { RefCell::new(None) };
    static TABLE_OF: RefCell<Option<TableLookup>> = const { RefCell::new(None) };
    static LOG_LIMITER: RefCell<LogLimiter> = RefCell::default();
}

pub struct RegisteredShard {
    pub node: NodeId,
    pub directory: PathBuf,
    pub panics: Arc<NodePanics>,
}

/// Makes the process exit with status 1 as soon as a core panics, so that its supervisor restarts it. Nothing is unwound
/// or closed: the core's state cannot be trusted, and everything acknowledged is durable.
pub fn exit_on_core_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if !evenkeel_driver::is_core_thread() {
            return print(panic);
        }
        let record = describe(panic);
        let own = SHARD.try_with(|shard| shard.borrow().clone()).ok().flatten();
        if containment::claim(&record.location) {
            if let Some(own) = &own {
                own.panics.set_last(record.report(false));
            }
            if let Some(suppressed) = LOG_LIMITER.with_borrow_mut(|limiter| limiter.admit(Instant::now())) {
                print(panic);
                tracing::error!(
                    partition = record.partition.0,
                    suppressed,
                    "a request panicked, and fails alone"
                );
            }
            return;
        }
        // Held until the exit, so that cores which panic together count as one crash.
        let shards = SHARDS.lock().unwrap_or_else(PoisonError::into_inner);
        drop(std::thread::Builder::new().spawn(|| {
            std::thread::sleep(RECORD_TIMEOUT);
            std::process::exit(1);
        }));
        if let Some(own) = &own {
            save(&record, own, &shards);
        }
        print(panic);
        tracing::error!(partition = record.partition.0, "a core panicked: the process exits");
        output::flush();
        std::process::exit(1);
    }));
}

/// Records this thread's panics for a shard from now on.
pub fn register(shard: RegisteredShard) {
    let own = Arc::new(shard);
    let mut shards = SHARDS.lock().unwrap_or_else(PoisonError::into_inner);
    shards.retain(|shard| shard.strong_count() > 0);
    shards.push(Arc::downgrade(&own));
    SHARD.set(Some(own));
}

/// Sets how the hook finds the table of this thread's replicas.
pub fn look_up_tables(table_of: impl Fn(PartitionId) -> Option<TableId> + 'static) {
    TABLE_OF.set(Some(Box::new(table_of)));
}

fn describe(panic: &PanicHookInfo<'_>) -> Record {
    let table_of = |id| TABLE_OF.try_with(|table_of| table_of.borrow().as_ref()?(id)).ok().flatten();
    let (partition, table, operation) = match Attribution::current() {
        Some(Work::Replica(id, _)) => (id, table_of(id), None),
        Some(Work::Request { kind, target: Some((table, id)) }) => (id, Some(table), Kind::from_number(kind)),
        Some(Work::Request { kind, target: None }) => (PartitionId::CATALOGUE, None, Kind::from_number(kind)),
        None => (PartitionId::CATALOGUE, None, None),
    };
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    Record {
        partition,
        table,
        operation,
        count: 1,
        last_seconds: now_seconds(),
        location,
        ..Record::default()
    }
}

/// With several nodes in one process, the panic has crashed all of them. A request counts once per node.
fn save(record: &Record, own: &Arc<RegisteredShard>, shards: &[Weak<RegisteredShard>]) {
    let work = match Attribution::current() {
        Some(Work::Replica(_, activity)) => Some(WorkKind::Replica(activity)),
        _ => record.operation.map(WorkKind::Request),
    };
    let mut nodes = BTreeSet::new();
    nodes.insert(own.node);
    let is_affected = |shard: &Arc<RegisteredShard>| {
        shard.node != own.node && (nodes.insert(shard.node) || record.operation.is_none())
    };
    for shard in
        [Arc::clone(own)].into_iter().chain(shards.iter().filter_map(Weak::upgrade).filter(is_affected))
    {
        if let Err(error) = records::add(&shard.directory, record, work) {
            tracing::error!("cannot record the panic in {}: {error}", shard.directory.display());
        }
    }
}

/// The standard hook would block on a full pipe.
fn print(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("stack backtrace:\n{backtrace}");
    }
    let _ = Stderr.write_all(text.as_bytes());
}
