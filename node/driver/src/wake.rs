//! Measures how long a sleeping core takes to react to a socket.
//!
//! Every request to an idle core begins with such a wake-up, and its duration differs between kernels by a
//! factor of a thousand. So a starting node measures a few ([`self_test`]), and the benchmark shows them.

use crate::{
    limits::{WAKE_UP_TEST_TIME_MS, WAKE_UP_TESTS},
    ring::Ring,
};
use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

/// Time that the other thread waits before it sends, so that the core is asleep by then.
const UNTIL_ASLEEP: Duration = Duration::from_micros(300);

/// A thread that wakes a sleeping core through a socket. It ends when this is dropped.
#[derive(Debug)]
pub struct Alarm {
    ring: Rc<Ring>,
    socket: UnixStream,
    origin: Instant,
}

impl Alarm {
    pub(crate) fn new(ring: &Rc<Ring>) -> io::Result<Alarm> {
        let (socket, mut other) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let origin = Instant::now();
        thread::Builder::new().name("alarm".to_owned()).spawn(move || {
            let mut asked = [0];
            while other.read_exact(&mut asked).is_ok() {
                thread::sleep(UNTIL_ASLEEP);
                let sent_ns = u64::try_from(origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
                if other.write_all(&sent_ns.to_ne_bytes()).is_err() {
                    return;
                }
            }
        })?;
        Ok(Alarm { ring: Rc::clone(ring), socket, origin })
    }

    /// Lets the calling task sleep until the other thread has sent something; returns the time of sending.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn ring(&mut self) -> io::Result<Instant> {
        self.socket.write_all(&[0])?;
        self.ring.poll(&self.socket, libc::POLLIN).await;
        let mut sent_ns = [0; 8];
        self.socket.read_exact(&mut sent_ns)?;
        Ok(self.origin + Duration::from_nanos(u64::from_ne_bytes(sent_ns)))
    }
}

/// The median time of a few wake-ups.
pub async fn self_test(ring: &Rc<Ring>) -> io::Result<Duration> {
    let start = Instant::now();
    let mut alarm = Alarm::new(ring)?;
    // On a busy machine the first sample may use up the time limit.
    let mut times = vec![alarm.ring().await?.elapsed()];
    while times.len() < WAKE_UP_TESTS && start.elapsed() < Duration::from_millis(WAKE_UP_TEST_TIME_MS) {
        times.push(alarm.ring().await?.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        core::{CoreConfig, Placement, run_core},
        files,
        ring::WriteMode,
    };

    const WAKE_UPS: usize = 100;
    /// The only time limit in all tests. It is far above what a busy machine needs, and far below the delay
    /// of a kernel that wakes late.
    const MEDIAN_MAX: Duration = Duration::from_millis(2);

    fn median(times: Vec<Duration>) -> Duration {
        let mut times = times;
        times.sort_unstable();
        times[times.len() / 2]
    }

    /// Runs on a core that is woken only by what it waits for.
    fn on_quiet_core<T: Send + 'static, Run: Future<Output = T> + 'static>(
        test: impl FnOnce(crate::core::Core) -> Run + Send + 'static,
    ) -> T {
        let config = CoreConfig { name: "quiet".to_owned(), placement: Placement::Unbound };
        run_core(config, test).unwrap().join().unwrap()
    }

    #[test]
    fn a_sleeping_core_hears_of_a_packet_at_once() {
        let times = on_quiet_core(|core| async move {
            let mut alarm = core.alarm().unwrap();
            let mut times = Vec::new();
            for _ in 0..WAKE_UPS {
                times.push(alarm.ring().await.unwrap().elapsed());
            }
            times
        });
        assert_eq!(times.len(), WAKE_UPS);
        let median = median(times);
        assert!(median < MEDIAN_MAX, "half of all wake-ups took longer than {median:?}");
    }

    #[test]
    fn a_sleeping_core_hears_at_once_of_a_write_that_a_packet_asked_for() {
        // Uses the disk with the build, because the default directory may be in memory, where writes
        // complete at once.
        let build = std::env::current_exe().unwrap();
        let directory = tempfile::tempdir_in(build.parent().unwrap()).unwrap();
        let path = directory.path().join("scratch");
        let times = on_quiet_core(move |core| async move {
            let ring = core.ring();
            let file = ring.file(files::create_scratch(&path, 4096).unwrap().into());
            let mut buffer = ring.pool().buffer(4096);
            let mut alarm = core.alarm().unwrap();
            let mut times = Vec::new();
            for _ in 0..WAKE_UPS {
                let sent = alarm.ring().await.unwrap();
                let (written, back) = ring.write(&file, 0, buffer, 4096, WriteMode::Plain).await;
                written.unwrap();
                buffer = back;
                times.push(sent.elapsed());
            }
            times
        });
        let median = median(times);
        assert!(median < MEDIAN_MAX, "half of all packets and their writes took longer than {median:?}");
    }
}
