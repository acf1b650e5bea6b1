//! A thread that makes blocking calls for a core, one after the other.

use futures_channel::oneshot;
use std::{io, sync::mpsc, thread};

type Call = Box<dyn FnOnce() + Send>;

/// The thread. It ends when this is dropped and its calls are made.
#[derive(Debug)]
pub struct Helper(mpsc::Sender<Call>);

impl Helper {
    /// Starts the thread, on the processors of the calling one.
    ///
    /// # Errors
    /// No thread could be created.
    pub fn start() -> io::Result<Helper> {
        let (sender, calls) = mpsc::channel::<Call>();
        thread::Builder::new()
            .name("files".to_owned())
            .spawn(move || calls.iter().for_each(|call| call()))?;
        Ok(Helper(sender))
    }

    /// The result of a function that the thread calls.
    ///
    /// # Panics
    /// If this or an earlier function has panicked.
    pub async fn call<R: Send + 'static>(&self, function: impl FnOnce() -> R + Send + 'static) -> R {
        let (sender, result) = oneshot::channel();
        // If either is refused, the sender of the result is dropped.
        drop(self.0.send(Box::new(move || drop(sender.send(function())))));
        result.await.expect("a blocking call does not panic")
    }
}
