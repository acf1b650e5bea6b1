//! Measures how long a sleeping core takes to react to a socket.
//!
//! Every request to an idle core begins with such a wake-up, and its duration differs between kernels by a
//! factor of a thousand. So a starting node measures a few ([`self_test`]), and the benchmark shows them.

use crate::{
    limits::{WAKE_UP_TEST_TIME_MS, WAKE_UP_TESTS},
    reactor::Reactor,
};
use evenkeel_model::cold::IndirectSort;
use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    rc::Rc,
    thread,
    time::{Duration, Instant},
};

/// Time that the other thread waits before it sends, so that the core is asleep by then.
const SEND_DELAY: Duration = Duration::from_micros(300);

/// A thread that wakes a sleeping core through a socket. It ends when this is dropped.
#[derive(Debug)]
pub struct Alarm {
    reactor: Rc<Reactor>,
    socket: UnixStream,
    origin: Instant,
}

impl Alarm {
    pub(crate) fn new(reactor: &Rc<Reactor>) -> io::Result<Alarm> {
        let (socket, mut other) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let origin = Instant::now();
        thread::Builder::new().name("alarm".to_owned()).spawn(move || {
            let mut request = [0];
            while other.read_exact(&mut request).is_ok() {
                thread::sleep(SEND_DELAY);
                let sent_ns = u64::try_from(origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
                if other.write_all(&sent_ns.to_ne_bytes()).is_err() {
                    return;
                }
            }
        })?;
        Ok(Alarm { reactor: Rc::clone(reactor), socket, origin })
    }

    /// Lets the calling task sleep until the other thread has sent something; returns the time of sending.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn ring(&mut self) -> io::Result<Instant> {
        self.socket.write_all(&[0])?;
        self.reactor.poll(&self.socket, libc::POLLIN).await;
        let mut sent_ns = [0; 8];
        self.socket.read_exact(&mut sent_ns)?;
        Ok(self.origin + Duration::from_nanos(u64::from_ne_bytes(sent_ns)))
    }
}

/// The median time of a few wake-ups.
pub async fn self_test(reactor: &Rc<Reactor>) -> io::Result<Duration> {
    let start = Instant::now();
    let mut alarm = Alarm::new(reactor)?;
    // On a busy machine the first sample may use up the time limit.
    let mut times = vec![alarm.ring().await?.elapsed()];
    while times.len() < WAKE_UP_TESTS && start.elapsed() < Duration::from_millis(WAKE_UP_TEST_TIME_MS) {
        times.push(alarm.ring().await?.elapsed());
    }
    times.sort_indirect();
    Ok(times[times.len() / 2])
}
