//! The executor: one thread that runs tasks in the order in which they become ready, on virtual time.

use super::{MemoryDisk, Random};
use crate::runtime::{Mutant, Runtime, Urgency, yield_now};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

/// Number of polls after which a pending future counts as stuck.
const POLLS_MAX: usize = 10_000_000;
/// Unless work takes virtual time, a time slice ends at every Nth check.
const CHECKS_PER_SLICE: u64 = 4;
/// Time of the wall clock when a runtime is created, in nanoseconds since the Unix epoch.
const WALL_START_NS: u64 = 1_700_000_000_000_000_000;

/// A task, and whether its incarnation has ended.
struct Task {
    future: RefCell<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
    is_over: Rc<Cell<bool>>,
}

type Ready = Arc<Mutex<VecDeque<u64>>>;

struct Executor {
    tasks: RefCell<BTreeMap<u64, Rc<Task>>>,
    ready: Ready,
    /// Ordered by time, then by the order in which they were set.
    timers: RefCell<BTreeMap<(u64, u64), Waker>>,
    now_ns: Cell<u64>,
    /// Time that the clock has missed.
    lost_ns: Cell<u64>,
    wall_ahead_ns: Cell<i64>,
    next_id: Cell<u64>,
    slice_checks: Cell<u64>,
    slice_cost_ns: Cell<u64>,
    random: RefCell<Random>,
    mutants: Cell<&'static [Mutant]>,
}

/// A deterministic executor, scoped to one incarnation of a core. Clones share both.
///
/// Incarnations are not a separate type, to avoid another instantiation of generic code.
#[derive(Clone)]
pub struct TestRuntime {
    executor: Rc<Executor>,
    is_over: Rc<Cell<bool>>,
}

struct TaskWaker {
    id: u64,
    ready: Ready,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock().expect("no holder of this lock can panic");
        if !ready.contains(&self.id) {
            ready.push_back(self.id);
        }
    }
}

impl TestRuntime {
    /// An executor at time zero, whose random numbers come from `seed`.
    pub fn new(seed: u64) -> Self {
        TestRuntime {
            executor: Rc::new(Executor {
                tasks: RefCell::default(),
                ready: Ready::default(),
                timers: RefCell::default(),
                now_ns: Cell::new(0),
                lost_ns: Cell::new(0),
                wall_ahead_ns: Cell::new(0),
                next_id: Cell::new(0),
                slice_checks: Cell::new(0),
                slice_cost_ns: Cell::new(0),
                random: RefCell::new(Random(seed)),
                mutants: Cell::default(),
            }),
            is_over: Rc::default(),
        }
    }

    /// Returns a handle to the same executor for a new incarnation, whose tasks are cancelled together, as in a crash.
    pub fn begin_incarnation(&self) -> Self {
        TestRuntime { executor: Rc::clone(&self.executor), is_over: Rc::default() }
    }

    /// Ends this incarnation. Each of its tasks is dropped when next scheduled.
    pub fn end_incarnation(&self) {
        self.is_over.set(true);
    }

    /// Enables exactly these mutants.
    pub fn set_mutants(&self, mutants: &'static [Mutant]) {
        self.executor.mutants.set(mutants);
    }

    /// Models the CPU time of background work: every check of the time slice advances the clock by `cost`, and ends the
    /// slice. No other task runs during that time, so all cores on this executor share one CPU. Zero turns the model off.
    pub fn set_slice_cost(&self, cost: Duration) {
        self.executor.slice_cost_ns.set(cost.as_nanos() as u64);
    }

    /// Whether a task is ready, for example because another executor's task has woken it.
    pub fn has_ready(&self) -> bool {
        !self.executor.ready.lock().expect("no holder of this lock can panic").is_empty()
    }

    /// Runs tasks until none is ready. Neither time nor the disk moves on.
    pub fn run_ready(&self) {
        loop {
            let next = self.executor.ready.lock().expect("no holder of this lock can panic").pop_front();
            let Some(id) = next else { return };
            let Some(task) = self.executor.tasks.borrow().get(&id).cloned() else { continue };
            // A task that runs the executor does not poll itself.
            let Ok(mut future) = task.future.try_borrow_mut() else { continue };
            if task.is_over.get() || future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready() {
                self.executor.tasks.borrow_mut().remove(&id);
            }
        }
    }

    /// Moves time to the next timer and fires it; returns whether there was one.
    pub fn next_timer(&self) -> bool {
        let Some(((at_ns, _), waker)) = self.executor.timers.borrow_mut().pop_first() else { return false };
        self.executor.now_ns.set(at_ns.max(self.executor.now_ns.get()));
        waker.wake();
        true
    }

    /// When the next timer fires, if there is one.
    pub fn next_timer_ns(&self) -> Option<u64> {
        self.executor.timers.borrow().first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    /// Moves time to `now_ns`, unless it is later already, and fires every timer that is due by then. For
    /// callers that manage the clocks of many executors.
    pub fn advance_to(&self, now_ns: u64) {
        let now_ns = now_ns.max(self.executor.now_ns.get());
        while self.next_timer_ns().is_some_and(|at_ns| at_ns <= now_ns) {
            self.next_timer();
        }
        self.executor.now_ns.set(now_ns);
    }

    /// Sets the wall clock forward or back; the other clock is not affected.
    pub fn jump_wall(&self, by_ns: i64) {
        let ahead = &self.executor.wall_ahead_ns;
        ahead.set(ahead.get().saturating_add(by_ns));
    }

    /// Simulates a machine pause that stops the main clock. Only the secondary clock sees it.
    pub fn lose_time(&self, lost_ns: u64) {
        self.executor.lost_ns.set(self.executor.lost_ns.get() + lost_ns);
    }

    /// Lets `duration` pass, running tasks and completing appends of `disk` on the way.
    pub fn pass(&self, disk: &MemoryDisk, duration: Duration) {
        let timer = self.sleep(duration);
        self.block_on(disk, timer);
    }

    /// Runs `future` to its end, together with all tasks. When there is nothing else to do, it completes
    /// appends of `disk` in order and moves time on.
    pub fn block_on<T>(&self, disk: &MemoryDisk, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let waker =
            Waker::from(Arc::new(TaskWaker { id: u64::MAX, ready: Arc::clone(&self.executor.ready) }));
        let mut context = Context::from_waker(&waker);
        for _ in 0..POLLS_MAX {
            if let Poll::Ready(result) = future.as_mut().poll(&mut context) {
                return result;
            }
            self.run_ready();
            if let Poll::Ready(result) = future.as_mut().poll(&mut context) {
                return result;
            }
            let idle = self.executor.ready.lock().expect("no holder of this lock can panic").is_empty();
            assert!(!idle || self.step(disk), "nothing can move and the future waits");
        }
        panic!("the future was not ready after {POLLS_MAX} turns");
    }

    /// Does one step when no task is ready: one completion of the disk, otherwise the next timer, otherwise
    /// a slow operation.
    pub fn step(&self, disk: &MemoryDisk) -> bool {
        if disk.complete_oldest() {
            return true;
        }
        if self.next_timer() {
            disk.time_passed();
            return true;
        }
        disk.complete_slow()
    }

    /// Ends all tasks, as the end of the process would, including those that are spawned by ending tasks.
    pub fn stop(&self) {
        loop {
            let tasks = std::mem::take(&mut *self.executor.tasks.borrow_mut());
            if tasks.is_empty() {
                break;
            }
            drop(tasks);
        }
        self.executor.timers.borrow_mut().clear();
        self.executor.ready.lock().expect("no holder of this lock can panic").clear();
    }

    fn add_task(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        let id = self.fresh_id();
        let waker = Waker::from(Arc::new(TaskWaker { id, ready: Arc::clone(&self.executor.ready) }));
        let task = Task { future: RefCell::new(future), waker, is_over: Rc::clone(&self.is_over) };
        self.executor.tasks.borrow_mut().insert(id, Rc::new(task));
        self.executor.ready.lock().expect("no holder of this lock can panic").push_back(id);
    }

    fn fresh_id(&self) -> u64 {
        let id = self.executor.next_id.get();
        self.executor.next_id.set(id + 1);
        id
    }
}

impl Runtime for TestRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.add_task(Box::pin(task));
    }

    fn is_slice_over(&self) -> bool {
        let cost_ns = self.executor.slice_cost_ns.get();
        if cost_ns > 0 {
            self.executor.now_ns.update(|now_ns| now_ns + cost_ns);
            return true;
        }
        self.executor.slice_checks.update(|checks| checks + 1);
        self.executor.slice_checks.get().is_multiple_of(CHECKS_PER_SLICE)
    }

    async fn yield_to_requests(&self, _: Urgency) {
        if self.executor.slice_cost_ns.get() == 0 {
            yield_now().await;
        } else {
            // This timer fires after those that fell due during the slice, and only once no task is ready.
            self.sleep(Duration::from_nanos(1)).await;
        }
    }

    fn now_ns(&self) -> u64 {
        self.executor.now_ns.get()
    }

    fn clocks(&self) -> (u64, u64) {
        (self.now_ns(), self.now_ns() + self.executor.lost_ns.get())
    }

    fn wall_ns(&self) -> u64 {
        (WALL_START_NS + self.now_ns()).saturating_add_signed(self.executor.wall_ahead_ns.get())
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let key = (self.now_ns().saturating_add(nanos), self.fresh_id());
        Sleep { executor: Rc::clone(&self.executor), key }
    }

    fn random(&self) -> u64 {
        self.executor.random.borrow_mut().bits()
    }

    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.executor.mutants.get().contains(&mutant)
    }
}

struct Sleep {
    executor: Rc<Executor>,
    key: (u64, u64),
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.executor.now_ns.get() >= self.key.0 {
            return Poll::Ready(());
        }
        let mut timers = self.executor.timers.borrow_mut();
        timers
            .entry(self.key)
            .and_modify(|waker| waker.clone_from(context.waker()))
            .or_insert_with(|| context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.executor.timers.borrow_mut().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_work_with_a_cost_delays_a_timer_until_the_end_of_a_slice() {
        let runtime = TestRuntime::new(1);
        runtime.set_slice_cost(Duration::from_micros(100));
        let core = runtime.clone();
        runtime.spawn(async move {
            for _ in 0..10 {
                core.yield_if_due().await;
            }
        });
        runtime.pass(&MemoryDisk::automatic(), Duration::from_micros(250));
        assert_eq!(runtime.now_ns() / 1000, 300);
        runtime.stop();
    }

    #[test]
    fn tasks_end_with_their_incarnation() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let count = Rc::new(Cell::new(0));
        let handles = [runtime.begin_incarnation(), runtime.begin_incarnation()];
        for handle in &handles {
            let core = handle.clone();
            let count = count.clone();
            handle.spawn(async move {
                while count.get() < 100 {
                    core.sleep(Duration::from_secs(1)).await;
                    count.set(count.get() + 1);
                }
            });
        }
        runtime.pass(&disk, Duration::from_millis(2500));
        assert_eq!(count.get(), 4);
        handles[0].end_incarnation();
        runtime.pass(&disk, Duration::from_secs(2));
        assert_eq!(
            (count.get(), Rc::strong_count(&count)),
            (6, 2),
            "one of them counts, and the other is gone"
        );
    }
}
