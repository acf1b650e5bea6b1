//! Tasks and threads for code that is off the request path.
//!
//! tokio and the standard library compile their whole task or thread machinery again for each future or closure that they
//! are given: 10 to 25 KB of unoptimised machine code per call. These functions behave like their namesakes, but box the
//! work and its result, so that the machinery is compiled once. A task per request should not pay for those boxes.

use std::any::Any;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, io, thread};
use tokio::runtime::Runtime;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet, LocalSet};

type AnyOutput = Box<dyn Any + Send>;
type AnyFuture = Pin<Box<dyn Future<Output = AnyOutput> + Send>>;
type AnyLocalFuture = Pin<Box<dyn Future<Output = AnyOutput>>>;

/// Boxes the output of a future.
struct BoxOutput<F>(Pin<Box<F>>);

impl<F: Future<Output: Send + 'static>> Future for BoxOutput<F> {
    type Output = AnyOutput;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput> {
        let output = std::task::ready!(self.0.as_mut().poll(context));
        Poll::Ready(Box::new(output))
    }
}

fn erase<F>(future: F) -> Pin<Box<BoxOutput<F>>> {
    Box::pin(BoxOutput(Box::pin(future)))
}

fn downcast<T: 'static>(output: AnyOutput) -> T {
    *output.downcast().expect("a handle has the type of its task's output")
}

/// Like [`JoinHandle`]. Dropping it detaches the task.
pub struct Task<T>(JoinHandle<AnyOutput>, PhantomData<fn() -> T>);

impl<T> Task<T> {
    /// Cancels the task.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// A handle that can cancel the task, but not await it.
    pub fn abort_handle(&self) -> AbortHandle {
        self.0.abort_handle()
    }
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_ok(downcast)
    }
}

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    fn erased(future: AnyFuture) -> JoinHandle<AnyOutput> {
        tokio::spawn(future)
    }
    Task(erased(erase(future)), PhantomData)
}

/// Like [`tokio::task::spawn_local`].
pub fn spawn_local<T: Send + 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    fn erased(future: AnyLocalFuture) -> JoinHandle<AnyOutput> {
        tokio::task::spawn_local(future)
    }
    Task(erased(erase(future)), PhantomData)
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    fn erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
        tokio::task::spawn_blocking(work)
    }
    Task(erased(Box::new(|| Box::new(work()))), PhantomData)
}

/// Like [`JoinSet`]. Dropping it cancels its tasks.
pub struct TaskSet<T>(AnyTasks, PhantomData<fn() -> T>);

#[derive(Default)]
struct AnyTasks(JoinSet<AnyOutput>);

impl AnyTasks {
    fn spawn(&mut self, future: AnyFuture) {
        self.0.spawn(future);
    }

    fn spawn_local(&mut self, future: AnyLocalFuture) {
        self.0.spawn_local(future);
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<AnyOutput, JoinError>>> {
        self.0.poll_join_next(context)
    }
}

impl<T> Default for TaskSet<T> {
    fn default() -> Self {
        TaskSet(AnyTasks::default(), PhantomData)
    }
}

impl<T: Send + 'static> TaskSet<T> {
    /// The tasks that have not been joined.
    pub fn len(&self) -> usize {
        self.0.0.len()
    }

    /// Whether all tasks have been joined.
    pub fn is_empty(&self) -> bool {
        self.0.0.is_empty()
    }

    /// Like [`JoinSet::spawn`].
    pub fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) {
        self.0.spawn(erase(future));
    }

    /// Like [`JoinSet::spawn_local`].
    pub fn spawn_local(&mut self, future: impl Future<Output = T> + 'static) {
        self.0.spawn_local(erase(future));
    }

    /// Waits for the next task to end. Returns `None` if there is none. It is safe to cancel.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        poll_fn(|context| self.poll_join_next(context)).await
    }

    /// Like [`JoinSet::try_join_next`].
    pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
        Some(self.0.0.try_join_next()?.map(downcast))
    }

    /// Like [`JoinSet::detach_all`].
    pub fn detach_all(&mut self) {
        self.0.0.detach_all();
    }

    /// Like [`JoinSet::poll_join_next`].
    pub fn poll_join_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T, JoinError>>> {
        self.0.poll_next(context).map_ok(downcast)
    }

    /// Returns the outputs in the order in which the tasks end.
    ///
    /// # Panics
    /// If a task panics, or its runtime shuts down.
    pub async fn join_all(mut self) -> Vec<T> {
        let mut outputs = Vec::with_capacity(self.len());
        while let Some(ended) = self.join_next().await {
            match ended {
                Ok(output) => outputs.push(output),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        outputs
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> FromIterator<F> for TaskSet<F::Output> {
    fn from_iter<I: IntoIterator<Item = F>>(futures: I) -> Self {
        let mut tasks = TaskSet::default();
        for future in futures {
            tasks.spawn(future);
        }
        tasks
    }
}

type PollFn<'a> = &'a mut dyn FnMut(&mut Context<'_>) -> Poll<()>;

/// Like [`Runtime::block_on`].
pub fn block_on<F: Future>(runtime: &Runtime, future: F) -> F::Output {
    fn drive(runtime: &Runtime, poll: PollFn<'_>) {
        runtime.block_on(poll_fn(poll));
    }
    output_of(runtime, drive, future)
}

/// Like [`LocalSet::block_on`] with a new set: the future may call [`spawn_local`], and those tasks end with it.
pub fn block_on_local<F: Future>(runtime: &Runtime, future: F) -> F::Output {
    fn drive(runtime: &Runtime, poll: PollFn<'_>) {
        let tasks = LocalSet::new();
        // Moved into the runtime, so that the remaining tasks are dropped there.
        runtime.block_on(async move { tasks.run_until(poll_fn(poll)).await });
    }
    output_of(runtime, drive, future)
}

fn output_of<F: Future>(runtime: &Runtime, drive: fn(&Runtime, PollFn<'_>), future: F) -> F::Output {
    let mut future = Box::pin(future);
    let mut output = None;
    drive(runtime, &mut |context| {
        output = Some(std::task::ready!(future.as_mut().poll(context)));
        Poll::Ready(())
    });
    output.expect("the future has ended")
}

/// Starts a named thread.
///
/// # Errors
/// The system cannot create one.
pub fn spawn_thread(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<thread::JoinHandle<()>> {
    fn erased(name: &str, body: Box<dyn FnOnce() + Send>) -> io::Result<thread::JoinHandle<()>> {
        thread::Builder::new().name(name.to_owned()).spawn(body)
    }
    erased(name, Box::new(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;
    use std::sync::Arc;

    fn runtime() -> Runtime {
        tokio::runtime::Builder::new_current_thread().build().unwrap()
    }

    #[test]
    fn every_kind_of_task_returns_its_output() {
        let local = Rc::new(2);
        let outputs = block_on_local(&runtime(), async {
            let sent = spawn(async { "one" });
            let local = spawn_local(async move { *local });
            let blocking = spawn_blocking(|| vec![3]);
            (sent.await.unwrap(), local.await.unwrap(), blocking.await.unwrap())
        });
        assert_eq!(outputs, ("one", 2, vec![3]));
        let named = spawn_thread("named", || assert_eq!(thread::current().name(), Some("named")));
        named.unwrap().join().unwrap();
    }

    #[test]
    fn panics_and_cancellations_are_errors() {
        block_on(&runtime(), async {
            assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
            let endless = spawn(std::future::pending::<()>());
            endless.abort();
            assert!(endless.await.unwrap_err().is_cancelled());
        });
    }

    #[test]
    fn a_set_yields_all_outputs_and_cancels_its_tasks_when_dropped() {
        block_on(&runtime(), async {
            let tasks: TaskSet<u8> = (1..=3).map(|number| async move { number }).collect();
            assert_eq!(tasks.len(), 3);
            assert_eq!(tasks.join_all().await, [1, 2, 3]);

            let held = Arc::new(());
            let mut tasks = TaskSet::default();
            let in_task = Arc::clone(&held);
            tasks.spawn(async move {
                std::future::pending::<()>().await;
                drop(in_task);
            });
            drop(tasks);
            tokio::task::yield_now().await;
            assert_eq!(Arc::strong_count(&held), 1);
        });
    }
}
