//! What one request holds and has used: its memory, its turns on the thread pool, and its measured cost.
//!
//! A ticket belongs to the request's task, so every costly step is counted without any handler naming it. Handlers that
//! run [embedded](crate::embedded) have no ticket, and their steps start at once.
//!
//! A request that waits here is dropped when its deadline passes or its client leaves, unless it may have had an effect.

use crate::account::Account;
use crate::admission::{TIMEOUT, overloaded, refused};
use crate::cost::Cost;
use crate::lag::CHECK_INTERVAL;
use crate::memory::{MemoryBudget, MemoryPermit, NO_CONNECTION};
use crate::offload::{INLINE_BYTES_MAX, THREADS};
use crate::response::ApiResponse;
use evenkeel_client_core::in_router_queue;
use evenkeel_dynamodb::ApiError;
use evenkeel_model::Units;
use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::{timeout, timeout_at};

/// A step holds its input, and an output buffer that may just have doubled.
const MEMORY_PER_WORK_BYTE: usize = 3;
/// One step waits inside the pool, so that its threads do not idle until the worker sends the next.
const STEPS_MAX: usize = THREADS + 1;
const LANES: u64 = 64;
/// After this time, a client that has closed its connection has given up. Earlier it may have closed only its own side.
const ABANDONED_AFTER: Duration = Duration::from_millis(500);
/// A read that was taken for cheap holds items that nothing has counted, so it waits only this long for memory.
const UNRESERVED_WAIT_MAX: Duration = Duration::from_millis(250);
/// Its response waits for this long, in which the lagging responses of other connections yield.
const UNRESERVED_RESPONSE_WAIT_MAX: Duration = Duration::from_millis(1500);

tokio::task_local! {
    static CURRENT: Ticket;
}

/// What the requests of a worker share.
pub struct Resources {
    pub memory: MemoryBudget,
    threads: Arc<Semaphore>,
    /// Only a few steps of a table get from its lane to `threads`, so tables take turns there.
    lanes: Vec<Arc<Semaphore>>,
}

pub struct Ticket {
    resources: Rc<Resources>,
    account: Option<Rc<Account>>,
    received: Instant,
    /// How long its body has waited for memory.
    body_wait: Duration,
    deadline: Cell<Instant>,
    stage: Cell<Stage>,
    class: Cell<u64>,
    /// How many parts of the request wait for memory or a thread.
    waiting: Cell<u32>,
    /// How many of its steps wait or run.
    steps: Cell<u32>,
    units: Cell<Units>,
    work_bytes: Cell<usize>,
    work_memory: OnceCell<Arc<MemoryPermit>>,
    response_memory: Cell<Option<MemoryPermit>>,
    is_admitted: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its steps use only the memory of its body. Holding more while it waits for credit could deadlock.
    Arrived,
    Reading,
    /// It may write, but has not got beyond parsing.
    Parsing,
    Writing,
}

/// A turn on the pool. It goes with the work, which outlives a cancelled request.
pub struct StepPermit {
    _lane: OwnedSemaphorePermit,
    _thread: OwnedSemaphorePermit,
    _memory: Option<Arc<MemoryPermit>>,
}

impl Resources {
    pub fn new(memory: MemoryBudget) -> Resources {
        let semaphore = || Arc::new(Semaphore::new(STEPS_MAX));
        Resources { memory, threads: semaphore(), lanes: (0..LANES).map(|_| semaphore()).collect() }
    }
}

impl Ticket {
    pub fn new(resources: &Rc<Resources>, received: Instant) -> Ticket {
        Ticket {
            resources: resources.clone(),
            account: None,
            received,
            body_wait: Duration::ZERO,
            deadline: Cell::new(received + TIMEOUT),
            stage: Cell::new(Stage::Arrived),
            class: Cell::new(0),
            waiting: Cell::new(0),
            steps: Cell::new(0),
            units: Cell::new(Units::ZERO),
            work_bytes: Cell::new(0),
            work_memory: OnceCell::new(),
            response_memory: Cell::new(None),
            is_admitted: Cell::new(false),
        }
    }

    pub fn with_body_wait(self, body_wait: Duration) -> Ticket {
        Ticket { body_wait, ..self }
    }

    /// Counts its response towards the share of a connection.
    pub fn with_account(self, account: &Rc<Account>) -> Ticket {
        Ticket { account: Some(account.clone()), ..self }
    }

    /// Runs a request with this ticket. `has_closed` says whether its client has disconnected.
    pub async fn scope<T>(
        self,
        has_closed: impl Fn() -> bool,
        mut request: impl Future<Output = Result<T, ApiError>> + Unpin,
    ) -> (Result<T, ApiError>, Ticket) {
        // This runs before the request can use a turn that it was woken for.
        let supervised = poll_fn(|context| {
            if CURRENT.with(|ticket| ticket.is_dead(&has_closed)) {
                return Poll::Ready(Err(overloaded()));
            }
            Pin::new(&mut request).poll(context)
        });
        let mut scoped = pin!(CURRENT.scope(self, supervised));
        let result = scoped.as_mut().await;
        (result, scoped.take_value().expect("the ticket is taken only here"))
    }

    /// Charges a large response until its client has read it. A read without a reservation is rejected if there is no room.
    pub async fn charge_response(&self, response: ApiResponse) -> ApiResponse {
        let bytes = response.body.len();
        if bytes <= INLINE_BYTES_MAX {
            return response;
        }
        let pool = &self.resources.memory.responses;
        let permit = self.response_memory.take().unwrap_or_else(|| pool.permit_for(self.owner(), bytes));
        if self.stage.get() == Stage::Reading && !self.is_admitted.get() && !permit.try_grow_to(bytes) {
            // Meanwhile the ticket's memory for work pays for the response.
            let may_wait = !pool.exceeds_share(self.owner());
            if !may_wait || timeout(UNRESERVED_RESPONSE_WAIT_MAX, permit.grow_to(bytes)).await.is_err() {
                return no_response_memory().into();
            }
        }
        ApiResponse { body: permit.attach(response.body), ..response }
    }

    fn owner(&self) -> u64 {
        self.account.as_ref().map_or(NO_CONNECTION, |account| account.id)
    }

    /// Whether its connection holds more than its share of the responses, and does not read them.
    fn is_behind_unread_responses(&self) -> bool {
        self.account.as_ref().is_some_and(|account| account.lagging_responses.get() > 0)
            && self.resources.memory.responses.exceeds_share(self.owner())
    }

    fn is_dead(&self, has_closed: impl Fn() -> bool) -> bool {
        if self.waiting.get() == 0 || self.stage.get() == Stage::Writing {
            return false;
        }
        let now = Instant::now();
        now >= self.deadline.get() || now > self.received + ABANDONED_AFTER && has_closed()
    }

    fn work_memory(&self, expected_bytes: usize) -> Arc<MemoryPermit> {
        self.work_memory.get_or_init(|| Arc::new(self.resources.memory.work.permit(expected_bytes))).clone()
    }

    /// The permit that must grow for a step, if any.
    fn step_memory(&self, bytes: usize) -> Option<Arc<MemoryPermit>> {
        if self.stage.get() == Stage::Arrived {
            return None;
        }
        let permit = self.work_memory(bytes);
        if self.stage.get() == Stage::Reading && !self.is_admitted.get() && !permit.try_grow_to(bytes) {
            self.deadline.set(self.deadline.get().min(Instant::now() + UNRESERVED_WAIT_MAX));
        }
        Some(permit)
    }
}

fn no_response_memory() -> ApiError {
    refused("Not enough memory for more large responses")
}

fn with<T>(access: impl FnOnce(&Ticket) -> T) -> Option<T> {
    CURRENT.try_with(access).ok()
}

/// How long the request's body has waited for memory.
pub fn body_wait() -> Duration {
    with(|ticket| ticket.body_wait).unwrap_or_default()
}

/// Selects the lane of the request's steps.
pub fn set_class(class: u64) {
    with(|ticket| ticket.class.set(class));
}

/// Marks the start of the operation itself.
pub fn begin_operation(is_read_only: bool) {
    with(|ticket| ticket.stage.set(if is_read_only { Stage::Reading } else { Stage::Parsing }));
}

/// Counts consumed capacity.
#[inline]
pub fn add_units(units: Units) {
    with(|ticket| ticket.units.set(ticket.units.get() + units));
}

/// Counts work on this many bytes. From then on a write is never dropped.
#[inline]
pub fn add_work(bytes: usize) {
    with(|ticket| {
        match ticket.stage.get() {
            Stage::Arrived => return,
            Stage::Parsing => ticket.stage.set(Stage::Writing),
            Stage::Reading | Stage::Writing => {}
        }
        ticket.work_bytes.set(ticket.work_bytes.get() + bytes);
    });
}

/// What the request has cost so far.
pub fn cost(response_bytes: usize) -> Cost {
    with(|ticket| Cost::measured(ticket.units.get(), ticket.work_bytes.get(), response_bytes))
        .unwrap_or_default()
}

pub fn is_in_step() -> bool {
    with(|ticket| ticket.steps.get() > 0).unwrap_or(false)
}

/// Reserves memory for an admitted request of this parsed size, and for its expected response.
///
/// # Errors
/// It would wait for its own client to read. It holds its table's credit, so other clients would wait too.
pub async fn reserve(request_bytes: usize, response_bytes: usize) -> Result<(), ApiError> {
    let Some(resources) = with(|ticket| ticket.resources.clone()) else { return Ok(()) };
    wait(async {
        if response_bytes > INLINE_BYTES_MAX {
            let permit = resources.memory.responses.permit_for(CURRENT.with(Ticket::owner), response_bytes);
            while !permit.try_grow_to(response_bytes) {
                if CURRENT.with(Ticket::is_behind_unread_responses) {
                    return Err(no_response_memory());
                }
                let _ = timeout(CHECK_INTERVAL, permit.grow_to(response_bytes)).await;
            }
            CURRENT.with(|ticket| ticket.response_memory.set(Some(permit)));
        }
        let bytes = request_bytes + MEMORY_PER_WORK_BYTE * response_bytes;
        CURRENT.with(|ticket| ticket.work_memory(bytes)).grow_to(bytes).await;
        CURRENT.with(|ticket| ticket.is_admitted.set(true));
        Ok(())
    })
    .await
}

/// Waits for a thread, and for the memory of work on this many bytes. [`end_step`] must follow the work.
pub async fn begin_step(work_bytes: usize) -> Option<StepPermit> {
    let bytes = MEMORY_PER_WORK_BYTE * work_bytes;
    let threads = with(|ticket| ticket.resources.threads.clone())?;
    let lane = CURRENT.with(|ticket| ticket.resources.lanes[(ticket.class.get() % LANES) as usize].clone());
    let memory = CURRENT.with(|ticket| ticket.step_memory(bytes));
    CURRENT.with(|ticket| ticket.steps.update(|steps| steps + 1));
    let turn = async {
        if let Some(memory) = &memory {
            memory.grow_to(bytes).await;
        }
        let lane = lane.acquire_owned().await.expect("it is never closed");
        let thread = threads.acquire_owned().await.expect("it is never closed");
        StepPermit { _lane: lane, _thread: thread, _memory: memory.clone() }
    };
    Some(wait(turn).await)
}

pub fn end_step() {
    with(|ticket| ticket.steps.update(|steps| steps - 1));
}

/// Awaits a turn. Meanwhile [`Ticket::scope`] may drop the request.
async fn wait<T>(turn: impl Future<Output = T>) -> T {
    let mut turn = pin!(turn);
    CURRENT.with(|ticket| ticket.waiting.update(|waiting| waiting + 1));
    let deadline = CURRENT.with(|ticket| ticket.deadline.get());
    let waiting = async {
        // Even a free turn must not go to a dead request.
        yield_now().await;
        // The timer only wakes the task.
        match timeout_at(deadline.into(), turn.as_mut()).await {
            Ok(output) => output,
            Err(_) => turn.await,
        }
    };
    let output = in_router_queue(waiting).await;
    CURRENT.with(|ticket| ticket.waiting.update(|waiting| waiting - 1));
    output
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::tests::poll_now;
    use crate::offload::{parsed, sized};
    use bytes::Bytes;

    const LARGE: usize = 1 << 20;

    fn resources() -> Rc<Resources> {
        Rc::new(Resources::new(MemoryBudget::new(0, 4 * LARGE)))
    }

    #[tokio::test]
    async fn a_dead_request_is_dropped_unless_it_may_have_had_an_effect() {
        let resources = resources();
        let body = Bytes::from(vec![b' '; LARGE]);
        let finishes = async |age: Duration, has_closed: bool, is_read_only: bool, is_parsed: bool| {
            let request = Box::pin(async {
                begin_operation(is_read_only);
                if is_parsed { sized(LARGE, || Ok(())).await } else { parsed(&body, |_| Ok(())).await }
            });
            Ticket::new(&resources, Instant::now() - age).scope(|| has_closed, request).await.0.is_ok()
        };
        for (age, has_closed) in [(TIMEOUT, false), (2 * ABANDONED_AFTER, true)] {
            assert!(!finishes(age, has_closed, true, true).await, "a read");
            assert!(!finishes(age, has_closed, false, false).await, "a write that is not parsed yet");
            assert!(finishes(age, has_closed, false, true).await, "any later step of a write");
        }
        assert!(finishes(2 * ABANDONED_AFTER, false, true, true).await);
        assert_eq!(resources.memory.work.used_bytes(), 0);
    }

    #[test]
    fn a_step_waits_for_only_a_few_of_another_table() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _entered = runtime.enter();
        let resources = resources();
        let step = |class| {
            let request = Box::pin(async move {
                set_class(class);
                Ok(begin_step(LARGE).await)
            });
            (class, Box::pin(Ticket::new(&resources, Instant::now()).scope(|| false, request)))
        };
        let mut waiting: Vec<_> = [1; 20].into_iter().chain([2]).map(step).collect();
        let mut started = Vec::new();
        while !waiting.is_empty() {
            let mut running = Vec::new();
            waiting.retain_mut(|(class, step)| {
                let Some((permit, _)) = poll_now(step) else { return true };
                running.push(permit);
                started.push(*class);
                false
            });
            assert!(running.len() <= STEPS_MAX);
        }
        assert!(started[..2 * STEPS_MAX].contains(&2), "{started:?}");
    }

    #[tokio::test]
    async fn only_a_read_without_a_reservation_loses_its_response() {
        let resources = resources();
        let respond = async |stage, is_admitted, bytes| {
            let ticket = Ticket::new(&resources, Instant::now());
            ticket.stage.set(stage);
            ticket.is_admitted.set(is_admitted);
            ticket.charge_response(ApiResponse::done(vec![b'x'; bytes])).await
        };
        let unread = respond(Stage::Reading, false, 5 * LARGE).await;
        assert_eq!(unread.status, 200, "the only one may exceed the limit");
        assert_eq!(respond(Stage::Reading, false, LARGE).await.status, 503);
        assert_eq!(respond(Stage::Reading, false, INLINE_BYTES_MAX).await.status, 200);
        assert_eq!(respond(Stage::Reading, true, LARGE).await.status, 200);
        assert_eq!(respond(Stage::Writing, false, LARGE).await.status, 200);
        drop(unread);
        assert_eq!(respond(Stage::Reading, false, LARGE).await.status, 200);
    }
}
