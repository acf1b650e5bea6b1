//! A core: one thread, one executor, one reactor.
//!
//! [`run_core`] starts the thread and passes a [`Core`] to its main future. When that future completes, the thread
//! exits and the other tasks are dropped. Buffers of in-flight operations are freed only after those complete. If a
//! system setting prevents startup, the error names it.

use crate::backend::{IoBackend, io_uring_unavailable};
use crate::diagnostics::Restrictions;
use crate::disk::{CoreDisk, DiskConfig};
use crate::files::OpenError;
use crate::limits::{EXECUTOR_MEMORY_BYTES, EXECUTOR_RING_ENTRIES, MEMLOCK_BYTES_MIN};
use crate::mailbox::Mailbox;
use crate::reactor::Reactor;
use crate::runtime::{CoreRuntime, TaskQueue};
use crate::stall::Stall;
use crate::system::Limits;
use crate::tasks::{Priority, TrackedFuture};
use crate::udp::UdpSocket;
use crate::wake::Alarm;
use crate::{diagnostics, executor, machine, system, tasks, timer};
use evenkeel_host::{Runtime, runtime::yield_now};
use glommio::{GlommioError, LocalExecutor, LocalExecutorBuilder};
use std::{
    any::Any,
    future::Future,
    io,
    marker::PhantomData,
    net::SocketAddr,
    path::Path,
    pin::Pin,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

/// Delay before the single retry of a start that ran out of memory. The kernel frees the locked memory of closed rings
/// asynchronously.
const MEMORY_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// glommio's preemption timer, effectively disabled. If it fires between glommio polling its rings and running the
/// first task, glommio considers a core with ready tasks idle and puts it to sleep. Being descheduled for one timer
/// period is enough to trigger this. [`Core::yield_now`] provides fairness instead.
const PREEMPT_NEVER: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Any CPU.
    Unbound,
    /// Pinned to this CPU.
    Fixed(usize),
}

#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The thread's name; the kernel shows its first 15 bytes.
    pub name: String,
    pub placement: Placement,
    pub backend: IoBackend,
}

impl CoreConfig {
    /// An unpinned core on the fastest backend available.
    pub fn new(name: &str) -> CoreConfig {
        CoreConfig { name: name.to_owned(), placement: Placement::Unbound, backend: IoBackend::Auto }
    }
}

/// Why a core could not be started, or ended with an error.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// Ring creation failed: io_uring is disabled or blocked, or a limit was reached.
    #[error("{}", diagnostics::io_uring(Some(source), *guards, *limits))]
    Ring {
        /// Settings that may block io_uring.
        guards: Restrictions,
        limits: Limits,
        source: io::Error,
    },
    #[error("{}", diagnostics::locked_memory(*soft_bytes, false, 1))]
    Memlock { soft_bytes: u64 },
    #[error("core {name} could not be started: {reason}")]
    Start { name: String, reason: String },
    #[error("core {name} panicked: {message}")]
    Panicked { name: String, message: String },
}

/// Access to the kernel for everything that runs on a core's thread.
#[derive(Clone, Debug)]
pub struct Core {
    reactor: Rc<Reactor>,
    backend: IoBackend,
    queue: TaskQueue,
    origin_ns: u64,
}

impl Core {
    /// The executor for tasks that handle requests.
    pub fn runtime(&self) -> CoreRuntime {
        CoreRuntime::new(self.queue, Priority::Foreground, self.origin_ns)
    }

    /// The origin of this core's [clock](evenkeel_host::Runtime::now_ns), on a clock that all cores share.
    pub fn origin_ns(&self) -> u64 {
        self.origin_ns
    }

    /// The executor for background tasks, which get a small share of the core while there are requests.
    pub fn background(&self) -> CoreRuntime {
        CoreRuntime::new(self.queue, Priority::Background, self.origin_ns)
    }

    /// Runs a task that handles requests until the task or the core ends.
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.runtime().spawn(task);
    }

    /// Opens a shard's data directory, creating it if needed.
    pub async fn open_disk(&self, directory: &Path, config: DiskConfig) -> Result<CoreDisk, OpenError> {
        CoreDisk::open(Rc::clone(&self.reactor), self.backend, directory, config).await
    }

    /// Binds a UDP socket polled by this core.
    ///
    /// # Errors
    /// The OS error, such as address in use.
    pub fn bind_udp(&self, address: SocketAddr) -> io::Result<UdpSocket> {
        UdpSocket::bind(Rc::clone(&self.reactor), address)
    }

    /// Starts a thread that wakes this core, to measure wake-up latency.
    ///
    /// # Errors
    /// No thread or no socket was available.
    pub fn alarm(&self) -> io::Result<Alarm> {
        Alarm::new(&self.reactor)
    }

    pub(crate) fn reactor(&self) -> Rc<Reactor> {
        Rc::clone(&self.reactor)
    }

    /// Calls `observer` with the time that the core ran tasks between two polls of its I/O and timers. A busy core
    /// polls about five times per millisecond, so a much longer time is a stall. Only the first observer is kept.
    pub fn observe_turns(&self, observer: impl Fn(Duration) + 'static) {
        self.reactor.observe_turns(Box::new(observer));
    }

    /// Calls `observer` after each poll of a task that took at least `threshold`. Replaces any earlier observer.
    pub fn observe_stalls(&self, threshold: Duration, observer: impl Fn(Stall) + 'static) {
        tasks::observe_stalls(threshold, Rc::new(observer));
    }

    /// For tests: uses io_uring as on a kernel before 5.17.
    #[doc(hidden)]
    pub fn disable_completion_skipping(&self) {
        self.reactor.disable_completion_skipping();
    }

    /// For tests: gives each of the next submissions of file operations a fault. Returns the earlier ones that were not used.
    #[doc(hidden)]
    pub fn inject_io_faults(&self, faults: Vec<crate::IoFault>) -> Vec<crate::IoFault> {
        self.reactor.inject_faults(faults)
    }

    /// Makes the core poll instead of sleeping, for `duration` from now. It still counts as idle, so background work runs.
    #[inline]
    pub fn busy_poll(&self, duration: Duration) {
        self.reactor.busy_poll(duration);
    }

    /// Delivers completions and fires due timers; io_uring needs no system call if there are none. For loops that may
    /// not sleep for a long time.
    pub fn poll_completions(&self) -> bool {
        self.reactor.poll_unless_fresh()
    }

    /// Yields to all other ready tasks, and periodically to timers and background tasks. Long-running tasks must call
    /// this or they starve the others.
    pub async fn yield_now(&self) {
        yield_now().await;
    }

    pub async fn sleep(&self, duration: Duration) {
        timer::sleep(duration).await;
    }

    /// Current time on the QUIC clock. Read it once per loop iteration.
    pub fn now(&self) -> Instant {
        timer::now()
    }
}

/// A started core.
#[derive(Debug)]
pub struct CoreHandle<T> {
    name: String,
    thread: thread::JoinHandle<Result<Output, CoreError>>,
    output: PhantomData<fn() -> T>,
}

/// The main future and its output are erased, so that the executors are compiled once.
type Main = Box<dyn FnOnce(Core) -> Pin<Box<dyn Future<Output = Output>>> + Send>;
type Output = Box<dyn Any + Send>;

impl<T: 'static> CoreHandle<T> {
    /// Waits for the core to exit and returns its future's output.
    ///
    /// # Errors
    /// The core failed to start or panicked.
    pub fn join(self) -> Result<T, CoreError> {
        let output = self.thread.join().unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<&str>().map(ToString::to_string);
            let message = text.or_else(|| panic.downcast_ref::<String>().cloned());
            Err(CoreError::Panicked { name: self.name, message: message.unwrap_or_default() })
        })?;
        Ok(*output.downcast().expect("the main future returns this type"))
    }

    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }
}

/// Starts a thread with an executor and a reactor, and runs on it the future that `make` returns.
///
/// # Errors
/// No thread could be created. All other errors come from [`CoreHandle::join`].
pub fn run_core<T, Make, Run>(config: CoreConfig, make: Make) -> Result<CoreHandle<T>, CoreError>
where
    T: Send + 'static,
    Make: FnOnce(Core) -> Run + Send + 'static,
    Run: Future<Output = T> + 'static,
{
    let name = config.name.clone();
    let main: Main = Box::new(|core| {
        let run = Box::pin(make(core));
        Box::pin(async { Box::new(run.await) as Output })
    });
    match spawn_core(config, main) {
        Ok(thread) => Ok(CoreHandle { name, thread, output: PhantomData }),
        Err(error) => Err(CoreError::Start { name, reason: diagnostics::exhausted(&error) }),
    }
}

fn spawn_core(config: CoreConfig, make: Main) -> io::Result<thread::JoinHandle<Result<Output, CoreError>>> {
    thread::Builder::new().name(config.name.clone()).spawn(move || {
        system::disable_huge_pages();
        let (reactor, glommio) = start(&config)?;
        let mailbox = Mailbox::new().map_err(|error| start_error(&config, error))?;
        tasks::begin(&mailbox);
        let main = {
            let reactor = Rc::clone(&reactor);
            let backend = config.backend;
            move |queue| {
                let core = Core { reactor, backend, queue, origin_ns: system::boot_ns() };
                core.spawn(deliver_wake_ups(mailbox, core.reactor()));
                make(core)
            }
        };
        let Some(glommio) = glommio else {
            return Ok(executor::run(&reactor, main(TaskQueue::Portable)));
        };
        Ok(glommio.run(async move {
            let queue = glommio::executor().current_task_queue();
            let scheduler = glommio::spawn_local_into(reactor.run_scheduler(), queue);
            let scheduler = scheduler.expect("the current task queue exists");
            let output =
                TrackedFuture::new("main", Priority::Foreground, main(TaskQueue::Glommio(queue))).await;
            tasks::end();
            scheduler.await;
            output.expect("only the main task ends the core")
        }))
    })
}

/// Delivers wake-ups from other threads.
async fn deliver_wake_ups(mailbox: Mailbox, reactor: Rc<Reactor>) {
    loop {
        for task in mailbox.take(&reactor).await {
            tasks::wake(mailbox.core(), task);
        }
    }
}

/// Creates the core's reactor, and with io_uring its glommio executor.
fn start(config: &CoreConfig) -> Result<(Rc<Reactor>, Option<LocalExecutor>), CoreError> {
    let is_auto = config.backend == IoBackend::Auto;
    // The process reports once that io_uring is unavailable; a core reports only a failure of its own.
    if config.backend == IoBackend::IoUring || is_auto && io_uring_unavailable().is_none() {
        match start_io_uring(config) {
            Ok((reactor, executor)) => return Ok((reactor, Some(executor))),
            Err(error) if is_auto => {
                tracing::warn!(core = config.name, %error, "using the portable I/O backend")
            }
            Err(error) => return Err(error),
        }
    }
    // Before pinning, so that the I/O threads may run on other CPUs.
    let reactor = Reactor::portable().map_err(|error| start_error(config, error))?;
    pin(config)?;
    Ok((reactor, None))
}

fn pin(config: &CoreConfig) -> Result<(), CoreError> {
    match config.placement {
        Placement::Unbound => Ok(()),
        Placement::Fixed(cpu) => system::pin_thread(cpu).map_err(|error| start_error(config, error)),
    }
}

fn start_error(config: &CoreConfig, error: io::Error) -> CoreError {
    CoreError::Start { name: config.name.clone(), reason: diagnostics::exhausted(&error) }
}

fn start_io_uring(config: &CoreConfig) -> Result<(Rc<Reactor>, LocalExecutor), CoreError> {
    let limits = system::limits();
    if limits.memlock_bytes < MEMLOCK_BYTES_MIN {
        return Err(CoreError::Memlock { soft_bytes: limits.memlock_bytes });
    }
    let refused = |source| CoreError::Ring { guards: machine::guards(), limits, source };
    let reactor = with_retry(Reactor::io_uring, is_out_of_memory).map_err(refused)?;
    // glommio's own pinning panics on a topology that it cannot parse, such as the package id -1 of some ARM machines.
    // Pinning comes first, so that the executor's memory is on the CPU's NUMA node.
    pin(config)?;
    let make = || {
        LocalExecutorBuilder::new(glommio::Placement::Unbound)
            .name(&config.name)
            .io_memory(EXECUTOR_MEMORY_BYTES)
            .ring_depth(EXECUTOR_RING_ENTRIES)
            .preempt_timer(PREEMPT_NEVER)
            .make()
    };
    let out_of_memory =
        |error: &GlommioError<()>| matches!(error, GlommioError::IoError(error) if is_out_of_memory(error));
    let executor = with_retry(make, out_of_memory).map_err(|error| match error {
        GlommioError::IoError(source) if is_out_of_memory(&source) || is_out_of_files(&source) => {
            refused(source)
        }
        other => CoreError::Start { name: config.name.clone(), reason: other.to_string() },
    })?;
    Ok((reactor, executor))
}

fn is_out_of_memory(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOMEM)
}

fn is_out_of_files(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EMFILE)
}

fn with_retry<T, E>(make: impl Fn() -> Result<T, E>, out_of_memory: impl Fn(&E) -> bool) -> Result<T, E> {
    match make() {
        Err(error) if out_of_memory(&error) => {
            thread::sleep(MEMORY_RETRY_PAUSE);
            make()
        }
        result => result,
    }
}
