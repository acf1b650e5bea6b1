//! The live view: the last minutes of a cluster, from the samples that its nodes keep.
//!
//! Each node is read by its own task, and a response uses whatever has arrived. An unreachable node or catalogue
//! therefore delays the page by at most [`REFRESH_WAIT`].

mod history;
mod series;
mod tables;

use evenkeel_client_core::health::{ReadSamples, SampleReader};
use evenkeel_client_core::{Client, ClientConfig, Error, NodeAddress, NodeId};
use evenkeel_model::cold::SortedMap;
use history::History;
pub use history::MINUTES_MAX;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tables::Catalogue;
use tokio::sync::OnceCell;
use tokio::task::AbortHandle;
use tokio::time::timeout;
/// How long a response waits for the tasks that it started.
const REFRESH_WAIT: Duration = Duration::from_millis(400);

/// A background refresh. At most one of each runs at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Discovery,
    Catalogue,
    Node(NodeId),
}

impl Task {
    fn interval(self) -> Duration {
        Duration::from_millis(match self {
            Task::Discovery => 10_000,
            Task::Catalogue => 4000,
            Task::Node(_) => 500,
        })
    }
}

pub struct Live {
    config: ClientConfig,
    reader: OnceCell<Arc<SampleReader>>,
    tasks: Mutex<SortedMap<Task, (Instant, AbortHandle)>>,
    collected: Arc<Mutex<Collected>>,
    catalogue: Arc<Mutex<Catalogue>>,
    /// The origin of the history's times.
    started: Instant,
}

#[derive(Default)]
struct Collected {
    history: History,
    cursors: SortedMap<NodeId, ReadSamples>,
    /// Why the last read of a node failed.
    errors: SortedMap<u32, String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn elapsed_ms(since: Instant) -> i64 {
    since.elapsed().as_millis() as i64
}

impl Live {
    pub fn new(config: ClientConfig) -> Live {
        let (reader, tasks, collected, catalogue) = Default::default();
        Live { config, reader, tasks, collected, catalogue, started: Instant::now() }
    }

    /// The charts of the last `minutes`, and the current figures of nodes and routers.
    pub async fn overview(&self, minutes: u32) -> Result<Value, Error> {
        self.refresh(None).await?;
        let collected = lock(&self.collected);
        let mut overview = series::overview(&collected.history, minutes, elapsed_ms(self.started));
        overview["errors"] = json!(collected.errors);
        Ok(overview)
    }

    /// The current rates and sizes of tables, and the running jobs.
    pub async fn tables(&self, client: Option<&Client>) -> Result<Value, Error> {
        let refresh = |client: &Client| {
            self.start(Task::Catalogue, tables::refresh(client.clone(), self.catalogue.clone()))
        };
        self.refresh(client.and_then(refresh)).await?;
        let activity = lock(&self.collected).history.activity(elapsed_ms(self.started));
        Ok(lock(&self.catalogue).view(activity))
    }

    /// Starts the reads that are due, and briefly waits for them and for `other`.
    async fn refresh(&self, other: Option<evenkeel_tasks::Task<()>>) -> Result<(), Error> {
        let reader =
            self.reader.get_or_try_init(|| async { SampleReader::new(&self.config).map(Arc::new) }).await?;
        let discoverer = reader.clone();
        if let Some(discovery) = self.start(Task::Discovery, async move { discoverer.discover().await })
            && reader.nodes().is_empty()
        {
            let _ = timeout(REFRESH_WAIT, discovery).await;
        }
        let start = |node: NodeAddress| {
            self.start(Task::Node(node.id), read(reader.clone(), node, self.collected.clone(), self.started))
        };
        let nodes = reader.nodes();
        lock(&self.collected).errors.retain(|id, _| nodes.iter().any(|node| node.id.0 == *id));
        let tasks: Vec<_> = nodes.into_iter().filter_map(start).chain(other).collect();
        let all = async {
            for task in tasks {
                let _ = task.await;
            }
        };
        // Slower tasks continue, and a later response includes their results.
        let _ = timeout(REFRESH_WAIT, all).await;
        lock(&self.collected).history.expire(elapsed_ms(self.started));
        Ok(())
    }

    fn start(
        &self,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Option<evenkeel_tasks::Task<()>> {
        let mut tasks = lock(&self.tasks);
        if tasks.get(&task).is_some_and(|(at, last)| at.elapsed() < task.interval() || !last.is_finished()) {
            return None;
        }
        let handle = evenkeel_tasks::spawn(work);
        tasks.insert(task, (Instant::now(), handle.abort_handle()));
        Some(handle)
    }
}

async fn read(
    reader: Arc<SampleReader>,
    node: NodeAddress,
    collected: Arc<Mutex<Collected>>,
    started: Instant,
) {
    loop {
        let cursor = lock(&collected).cursors.get(&node.id).copied().unwrap_or_default();
        let result = reader.read(&node, cursor).await;
        let mut collected = lock(&collected);
        let page = match result {
            Ok(page) => page,
            Err(error) => return drop(collected.errors.insert(node.id.0, error)),
        };
        collected.errors.remove(&node.id.0);
        collected.cursors.insert(node.id, page.next);
        collected.history.add(&page.summaries, &page.details, elapsed_ms(started));
        if !page.has_more {
            return;
        }
    }
}
