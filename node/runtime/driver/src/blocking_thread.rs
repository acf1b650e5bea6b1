//! A thread that runs a core's blocking calls sequentially.

use futures_channel::oneshot;
use std::{io, sync::mpsc, thread};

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
        let (sender, result) = oneshot::channel();
        // If either send fails, the result sender is dropped.
        drop(self.0.send(Box::new(move || drop(sender.send(function())))));
        result.await.expect("a blocking call does not panic")
    }
}
