//! Precise waits for scheduled start times.
//!
//! tokio's timers have millisecond resolution. A kernel timer wakes the thread within tens of microseconds, without
//! spinning.
//!
//! Arming a CPU's earliest timer reprograms the hardware, which costs a VM exit. So two timers alternate, and each is
//! armed while the other is pending.

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io::{self, ErrorKind};
use std::mem;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::yield_now;

/// Yield after this many consecutive overdue starts, so that other tasks can run and read responses.
const OVERDUE_MAX: u32 = 16;
/// A deadline closer than this to the previous one has often passed by wake-up, and needs no timer.
const AHEAD_MIN: Duration = Duration::from_micros(200);

/// The timers of this thread.
#[derive(Debug)]
pub struct Pacer {
    current: Timer,
    /// Armed for the next deadline while the thread waits for the current one.
    ahead: Timer,
    /// Consecutive deadlines that had already passed.
    overdue: u32,
}

#[derive(Debug)]
struct Timer {
    fd: AsyncFd<OwnedFd>,
    /// The deadline, until its expiry is consumed.
    deadline: Option<Instant>,
}

impl Pacer {
    /// Creates the timers. Must be called in a runtime.
    pub fn new() -> io::Result<Pacer> {
        Ok(Pacer { current: Timer::new()?, ahead: Timer::new()?, overdue: 0 })
    }

    /// Waits until `moment`, with no system call if it has passed. `next` is the likely next deadline, if known.
    pub async fn until(&mut self, moment: Instant, next: Option<Instant>) -> io::Result<()> {
        if self.ahead.deadline == Some(moment) {
            mem::swap(&mut self.current, &mut self.ahead);
        }
        let mut has_waited = false;
        while Instant::now() < moment {
            has_waited = true;
            self.current.set(moment)?;
            if let Some(next) = next.filter(|next| *next >= moment + AHEAD_MIN) {
                self.ahead.set(next)?;
            }
            self.current.expired().await?;
        }
        self.overdue = if has_waited { 0 } else { self.overdue + 1 };
        if self.overdue >= OVERDUE_MAX {
            self.overdue = 0;
            yield_now().await;
        }
        Ok(())
    }
}

impl Timer {
    #[expect(deprecated, reason = "unsound for types that change their descriptor, which this one does not")]
    fn new() -> io::Result<Timer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Ok(Timer { fd: AsyncFd::with_interest(timer, Interest::READABLE)?, deadline: None })
    }

    fn set(&mut self, moment: Instant) -> io::Result<()> {
        if self.deadline == Some(moment) {
            return Ok(());
        }
        // Clear an unconsumed expiry in the runtime. Rearming clears it in the kernel.
        let _ = self.fd.try_io(Interest::READABLE, |_| Err::<(), _>(ErrorKind::WouldBlock.into()));
        // A zero duration would disarm the timer.
        let left = moment.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
        let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(self.fd.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        self.deadline = Some(moment);
        Ok(())
    }

    async fn expired(&mut self) -> io::Result<()> {
        self.fd.readable().await?.clear_ready();
        self.deadline = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[tokio::test]
    async fn no_wait_ends_early() {
        let (began, mut pacer) = (Instant::now(), Pacer::new().unwrap());
        let at = |us| began + Duration::from_micros(us);
        // The next deadline is at, before or after the hinted one.
        let waits =
            [(0, 0), (0, 300), (300, 2_000), (2_000, 9_000), (2_001, 3_000), (9_000, 9_500), (9_500, 0)];
        for (due, next) in waits {
            pacer.until(at(due), Some(at(next))).await.unwrap();
            assert!(Instant::now() >= at(due), "{due} us came after {:?}", began.elapsed());
        }
    }

    #[tokio::test]
    async fn the_next_timer_is_armed_in_advance() {
        let (began, mut pacer) = (Instant::now(), Pacer::new().unwrap());
        let at = |hours: u64| Some(began + Duration::from_secs(3_600 * hours));
        let mut begin = |due, next| {
            let context = &mut Context::from_waker(Waker::noop());
            assert!(pin!(pacer.until(at(due).unwrap(), at(next))).poll(context).is_pending());
            (pacer.ahead.fd.as_raw_fd(), [pacer.current.deadline, pacer.ahead.deadline])
        };
        let (first, second) = (begin(1, 2), begin(2, 3));
        assert_eq!([first.1, second.1], [[at(1), at(2)], [at(2), at(3)]]);
        assert_ne!(first.0, second.0, "the timers take turns");
    }

    #[tokio::test]
    async fn a_timer_set_in_the_past_expires() {
        let mut timer = Timer::new().unwrap();
        timer.set(Instant::now()).unwrap();
        tokio::time::timeout(Duration::from_secs(60), timer.expired()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_cancelled_wait_does_not_end_the_next() {
        let began = Instant::now();
        let (mut pacer, mut other) = (Pacer::new().unwrap(), Pacer::new().unwrap());
        let at = |ms| began + Duration::from_millis(ms);
        drop(tokio::time::timeout(Duration::ZERO, pacer.until(at(1), None)).await);
        // The first timer has expired by now.
        other.until(at(5), None).await.unwrap();
        pacer.until(at(20), None).await.unwrap();
        assert!(Instant::now() >= at(20));
    }

    #[tokio::test]
    async fn an_overdue_pacer_still_yields() {
        let (began, mut pacer) = (Instant::now(), Pacer::new().unwrap());
        let other = tokio::spawn(async {});
        for _ in 0..OVERDUE_MAX {
            assert!(!other.is_finished());
            pacer.until(began, None).await.unwrap();
        }
        assert!(other.is_finished());
    }
}
