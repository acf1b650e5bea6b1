//! Graceful shutdown triggers: SIGINT, SIGTERM and, for a supervised process, EOF on stdin.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Handlers for SIGINT and SIGTERM.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// Never fires for an unsupervised process.
    input: Option<tokio::sync::oneshot::Receiver<()>>,
    /// Set once the supervisor has written to stdin.
    pub has_input: Arc<AtomicBool>,
}

impl StopSignals {
    /// Installs both handlers. Call it before starting anything that needs a graceful shutdown.
    pub fn catch() -> io::Result<StopSignals> {
        Ok(StopSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            input: None,
            has_input: Arc::default(),
        })
    }

    /// If `attached`, also stops at EOF on stdin, which means that the supervisor requested a stop or exited.
    #[must_use]
    pub fn and_end_of_input(mut self, attached: bool) -> StopSignals {
        if attached {
            let (end, ended) = tokio::sync::oneshot::channel();
            let has_input = self.has_input.clone();
            // Reading blocks for as long as the process runs, so the thread is never waited for.
            std::thread::spawn(move || {
                let mut rest = [0; 64];
                while matches!(io::stdin().read(&mut rest), Ok(bytes) if bytes > 0) {
                    has_input.store(true, Ordering::Relaxed);
                }
                let _ = end.send(());
            });
            self.input = Some(ended);
        }
        self
    }

    /// Runs a blocking startup while waiting for signals. A signal sets `cancel` to cancel it. Returns the result and
    /// whether it was cancelled.
    ///
    /// # Errors
    /// If its thread fails.
    pub async fn while_starting<T: Send + 'static>(
        &mut self,
        cancel: Arc<AtomicBool>,
        start: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<(T, bool)> {
        let mut starting = evenkeel_tasks::spawn_blocking(start);
        tokio::select! {
            started = &mut starting => return Ok((started?, false)),
            () = self.received() => cancel.store(true, Ordering::Relaxed),
        }
        Ok((starting.await?, true))
    }

    /// Resolves when one of them arrives.
    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(_) = async { Some(self.input.as_mut()?.await) } => {}
        }
    }
}

/// A single-threaded runtime, for commands that mostly wait for requests, timers and signals.
pub fn waiting_runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
