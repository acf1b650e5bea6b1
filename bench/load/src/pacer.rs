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
const IN_A_ROW_MAX: u32 = 16;
/// A deadline closer than this to the previous one has often passed by wake-up, and needs no timer.
const AHEAD_MIN: Duration = Duration::from_micros(200);

/// The timers of this thread.
#[derive(Debug)]
pub struct Pacer {
    present: Timer,
    /// Armed for the next deadline while the thread waits for the current one.
    ahead: Timer,
    /// Consecutive deadlines that had already passed.
    in_a_row: u32,
}

#[derive(Debug)]
struct Timer {
    watched: AsyncFd<OwnedFd>,
    /// The deadline, until its expiry is consumed.
    set_for: Option<Instant>,
}

impl Pacer {
    /// Creates the timers. Must be called in a runtime.
    pub fn new() -> io::Result<Pacer> {
        Ok(Pacer { present: Timer::new()?, ahead: Timer::new()?, in_a_row: 0 })
    }

    /// Waits until `moment`, with no system call if it has passed. `next` is the likely next deadline, if known.
    pub async fn until(&mut self, moment: Instant, next: Option<Instant>) -> io::Result<()> {
        if self.ahead.set_for == Some(moment) {
            mem::swap(&mut self.present, &mut self.ahead);
        }
        let mut has_waited = false;
        while Instant::now() < moment {
            has_waited = true;
            self.present.set(moment)?;
            if let Some(next) = next.filter(|next| *next >= moment + AHEAD_MIN) {
                self.ahead.set(next)?;
            }
            self.present.run_out().await?;
        }
        self.in_a_row = if has_waited { 0 } else { self.in_a_row + 1 };
        if self.in_a_row >= IN_A_ROW_MAX {
            self.in_a_row = 0;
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
        Ok(Timer { watched: AsyncFd::with_interest(timer, Interest::READABLE)?, set_for: None })
    }

    fn set(&mut self, moment: Instant) -> io::Result<()> {
        if self.set_for == Some(moment) {
            return Ok(());
        }
        // Clear an unconsumed expiry in the runtime. Rearming clears it in the kernel.
        let _ = self.watched.try_io(Interest::READABLE, |_| Err::<(), _>(ErrorKind::WouldBlock.into()));
        // A zero duration would disarm the timer.
        let left = moment.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
        let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(self.watched.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        self.set_for = Some(moment);
        Ok(())
    }

    async fn run_out(&mut self) -> io::Result<()> {
        self.watched.readable().await?.clear_ready();
        self.set_for = None;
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
    async fn no_wait_ends_before_its_moment() {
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
    async fn the_timer_of_the_next_moment_is_set_beforehand_and_then_waited_for() {
        let (began, mut pacer) = (Instant::now(), Pacer::new().unwrap());
        let at = |hours: u64| Some(began + Duration::from_secs(3_600 * hours));
        let mut begin = |due, next| {
            let context = &mut Context::from_waker(Waker::noop());
            assert!(pin!(pacer.until(at(due).unwrap(), at(next))).poll(context).is_pending());
            (pacer.ahead.watched.as_raw_fd(), [pacer.present.set_for, pacer.ahead.set_for])
        };
        let (first, second) = (begin(1, 2), begin(2, 3));
        assert_eq!([first.1, second.1], [[at(1), at(2)], [at(2), at(3)]]);
        assert_ne!(first.0, second.0, "the timers take turns");
    }

    #[tokio::test]
    async fn a_timer_that_is_set_for_a_past_moment_runs_out() {
        let mut timer = Timer::new().unwrap();
        timer.set(Instant::now()).unwrap();
        tokio::time::timeout(Duration::from_secs(60), timer.run_out()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_wait_that_was_given_up_does_not_end_the_next_one() {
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
    async fn others_get_their_turn_although_each_moment_has_come_already() {
        let (began, mut pacer) = (Instant::now(), Pacer::new().unwrap());
        let other = tokio::spawn(async {});
        for _ in 0..IN_A_ROW_MAX {
            assert!(!other.is_finished());
            pacer.until(began, None).await.unwrap();
        }
        assert!(other.is_finished());
    }
}
