//! Output that never blocks a server.
//!
//! When a log collector hangs, its pipe fills, and every thread that logs would sleep. So a server's lines go into a
//! bounded queue, which a thread of its own writes out. A line that does not fit is dropped and counted. Other commands
//! write directly, because none of their output may be lost.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long an exit waits for each stream.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a line for standard output waits for the errors before it.
const ORDER_TIMEOUT: Duration = Duration::from_millis(50);

/// Global, like the streams.
static STDOUT: OnceLock<Arc<Queue>> = OnceLock::new();
static STDERR: OnceLock<Arc<Queue>> = OnceLock::new();

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    has_changed: Condvar,
    dropped_count: AtomicU64,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// These include the line that is being written.
    bytes: usize,
}

/// Standard error. Each write must be whole lines, and succeeds.
pub struct Stderr;

/// Flushes the queues when it is dropped.
pub struct QueueGuard(());

/// Queues all further output.
///
/// # Errors
/// A thread cannot be started.
pub fn start_queues() -> io::Result<QueueGuard> {
    let _ = STDOUT.set(Queue::start(io::stdout())?);
    let _ = STDERR.set(Queue::start(io::stderr())?);
    Ok(QueueGuard(()))
}

/// Writes whole lines to standard output, ignoring errors.
pub fn write_stdout(lines: &[u8]) {
    let Some((stdout, stderr)) = STDOUT.get().zip(STDERR.get()) else {
        return drop(io::stdout().write_all(lines));
    };
    stderr.flush(ORDER_TIMEOUT);
    stdout.push(lines);
}

/// Waits for the queued lines, but not for a reader that hangs.
pub fn flush() {
    [&STDERR, &STDOUT].into_iter().filter_map(OnceLock::get).for_each(|queue| queue.flush(EXIT_TIMEOUT));
}

pub(crate) fn dropped_count() -> u64 {
    [&STDERR, &STDOUT].into_iter().filter_map(OnceLock::get).map(|queue| queue.dropped_count()).sum()
}

impl Write for Stderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match STDERR.get() {
            Some(queue) => queue.push(lines),
            None => drop(io::stderr().write_all(lines)),
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        flush();
    }
}

impl Queue {
    fn start(stream: impl Write + Send + 'static) -> io::Result<Arc<Queue>> {
        let queue = Arc::<Queue>::default();
        let own = Arc::clone(&queue);
        evenkeel_tasks::spawn_thread("output", move || own.write_all_to(stream))?;
        Ok(queue)
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.bytes >= QUEUE_BYTES_MAX {
            self.dropped_count.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.has_changed.notify_all();
    }

    fn flush(&self, timeout: Duration) {
        drop(self.has_changed.wait_timeout_while(self.lock(), timeout, |state| state.bytes > 0));
    }

    fn write_all_to(&self, mut stream: impl Write) {
        let mut reported_count = 0;
        loop {
            let waited = self.has_changed.wait_while(self.lock(), |state| state.lines.is_empty());
            let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default();
            // A closed pipe or a full disk must not stop the server.
            let _ = stream.write_all(&line).and_then(|()| stream.flush());
            let dropped_count = self.dropped_count();
            if dropped_count > reported_count && self.lock().lines.is_empty() {
                tracing::warn!(
                    lines = dropped_count - reported_count,
                    "output was dropped, because its reader was too slow"
                );
                reported_count = dropped_count;
            }
            self.lock().bytes -= line.len();
            self.has_changed.notify_all();
        }
    }

    fn dropped_count(&self) -> u64 {
        self.dropped_count.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn a_full_pipe_blocks_nothing_and_each_line_is_written_or_counted() {
        const LINES: usize = 4000;
        let (reader, writer) = io::pipe().unwrap();
        let queue = Queue::start(writer).unwrap();
        for number in 0..LINES {
            queue.push(format!("{number:1000}\n").as_bytes());
        }
        queue.flush(Duration::from_millis(1));
        let kept = LINES - queue.dropped_count() as usize;
        assert!((QUEUE_BYTES_MAX / 1001..LINES).contains(&kept), "{kept}");
        let lines = BufReader::new(reader).lines().take(kept);
        let numbers: Vec<usize> = lines.map(|line| line.unwrap().trim().parse().unwrap()).collect();
        assert!(numbers.len() == kept && numbers.is_sorted());
        queue.flush(Duration::from_secs(60));
        assert_eq!(queue.lock().bytes, 0);
    }
}
