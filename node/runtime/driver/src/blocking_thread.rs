//! A thread that runs a core's blocking calls sequentially.

use futures_channel::oneshot;
use std::{any::Any, io, sync::mpsc, thread};

type AnyResult = Box<dyn Any + Send>;
type Call = Box<dyn FnOnce() + Send>;

/// Handle to the thread, which exits once this is dropped and its queued calls have run.
#[derive(Debug)]
pub struct BlockingThread(mpsc::Sender<Call>);

impl BlockingThread {
    /// Starts the thread with the caller's CPU affinity.
    ///
    /// # Errors
    /// No thread could be created.
    pub fn start() -> io::Result<BlockingThread> {
        let (sender, calls) = mpsc::channel::<Call>();
        thread::Builder::new()
            .name("files".to_owned())
            .spawn(move || calls.iter().for_each(|call| call()))?;
        Ok(BlockingThread(sender))
    }

    /// Runs a function on the thread and returns its result.
    ///
    /// # Panics
    /// If this or an earlier function has panicked.
    pub async fn call<R: Send + 'static>(&self, function: impl FnOnce() -> R + Send + 'static) -> R {
        let result = self.send(Box::new(|| Box::new(function())));
        *result.await.expect("a blocking call does not panic").downcast().expect("it returns this type")
    }

    /// Erased, so that the channel is compiled once.
    fn send(&self, function: Box<dyn FnOnce() -> AnyResult + Send>) -> oneshot::Receiver<AnyResult> {
        let (sender, result) = oneshot::channel();
        // If either send fails, the result sender is dropped.
        drop(self.0.send(Box::new(move || drop(sender.send(function())))));
        result
    }
}
