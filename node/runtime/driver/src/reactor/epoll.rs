//! Socket readiness of the portable backend: one-shot polls like io_uring's, on epoll.
#![expect(unsafe_code, reason = "the standard library lacks epoll")]

use crate::system;
use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
    time::Duration,
};

/// Events fetched per call. A core has only a few descriptors.
const EVENTS_MAX: usize = 16;
/// Events that complete every poll of a descriptor.
const FAILED: u32 = (libc::EPOLLERR | libc::EPOLLHUP) as u32;

const _: () = assert!(libc::POLLIN as i32 == libc::EPOLLIN && libc::POLLOUT as i32 == libc::EPOLLOUT);

struct PendingPoll {
    index: u32,
    fd: RawFd,
    events: u32,
}

/// The pending polls of a core. A descriptor may have several.
pub struct Epoll {
    fd: OwnedFd,
    pending: Vec<PendingPoll>,
    results: Vec<(u32, i32)>,
}

impl Epoll {
    /// Creates an instance whose [sleep](Self::sleep) also ends at each write to the eventfd `wake`.
    pub fn new(wake: &impl AsRawFd) -> io::Result<Epoll> {
        // SAFETY: the call takes no pointers.
        let fd = system::retry_interrupted(|| unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) } as isize)?;
        // SAFETY: the descriptor was just created and has no other owner.
        let fd = unsafe { OwnedFd::from_raw_fd(fd as RawFd) };
        let epoll = Epoll { fd, pending: Vec::new(), results: Vec::new() };
        // Edge-triggered, so the eventfd need never be read.
        epoll.control(libc::EPOLL_CTL_ADD, wake.as_raw_fd(), (libc::EPOLLIN | libc::EPOLLET) as u32)?;
        Ok(epoll)
    }

    /// Starts a poll for `events` of `poll(2)`.
    pub fn submit(&mut self, index: u32, fd: RawFd, events: u32) {
        self.pending.push(PendingPoll { index, fd, events });
        self.arm(fd);
    }

    /// Ends a poll, if `index` is one. Its descriptor may be closed, after which it would never complete.
    pub fn cancel(&mut self, index: u32) {
        self.complete(|poll| poll.index == index, -libc::ECANCELED);
    }

    /// Fetches events without blocking.
    pub fn fetch(&mut self) {
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX];
        let count = system::retry_interrupted(|| {
            // SAFETY: the pointer is to a live array of the length given.
            unsafe {
                libc::epoll_wait(self.fd.as_raw_fd(), events.as_mut_ptr(), EVENTS_MAX as i32, 0) as isize
            }
        });
        for event in &events[..count.expect("epoll_wait fails only on invalid arguments")] {
            let fd = event.u64 as RawFd;
            let ready = event.events;
            self.complete(|poll| poll.fd == fd && ready & (poll.events | FAILED) != 0, ready.cast_signed());
            self.arm(fd);
        }
    }

    /// Takes the results so far: the ready events, or a negated error code.
    pub fn results(&mut self) -> impl Iterator<Item = (u32, i32)> {
        self.results.drain(..)
    }

    /// Blocks until there is an event, a signal or the timeout. `epoll_wait` would round the timeout to milliseconds,
    /// and old kernels and seccomp profiles lack `epoll_pwait2`.
    pub fn sleep(&self, timeout: Duration) {
        if !self.results.is_empty() {
            return;
        }
        let mut poll = libc::pollfd { fd: self.fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let timeout = libc::timespec {
            tv_sec: timeout.as_secs().cast_signed(),
            tv_nsec: timeout.subsec_nanos().into(),
        };
        // SAFETY: both pointers are to live structures, and the signal mask is optional.
        unsafe { libc::ppoll(&raw mut poll, 1, &raw const timeout, std::ptr::null()) };
    }

    /// Registers the events of all polls of `fd`, until the first occurs.
    fn arm(&mut self, fd: RawFd) {
        let polls = self.pending.iter().filter(|poll| poll.fd == fd);
        let Some(events) = polls.map(|poll| poll.events).reduce(|all, events| all | events) else { return };
        let control = |operation| self.control(operation, fd, events | libc::EPOLLONESHOT as u32);
        if let Err(error) = control(libc::EPOLL_CTL_MOD).or_else(|_| control(libc::EPOLL_CTL_ADD)) {
            self.complete(|poll| poll.fd == fd, super::error_result(&error));
        }
    }

    fn complete(&mut self, selects: impl FnMut(&mut PendingPoll) -> bool, result: i32) {
        self.results.extend(self.pending.extract_if(.., selects).map(|poll| (poll.index, result)));
    }

    fn control(&self, operation: i32, fd: RawFd, events: u32) -> io::Result<usize> {
        let mut event = libc::epoll_event { events, u64: fd as u64 };
        system::retry_interrupted(|| {
            // SAFETY: the pointer is to a live structure of the right type.
            unsafe { libc::epoll_ctl(self.fd.as_raw_fd(), operation, fd, &raw mut event) as isize }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Write, os::unix::net::UnixStream};

    #[test]
    fn polls_of_one_descriptor_complete_separately_and_once() {
        let wake = system::event().unwrap();
        let (socket, mut peer) = UnixStream::pair().unwrap();
        let mut epoll = Epoll::new(&wake).unwrap();
        for (index, events) in [(1, libc::POLLIN), (2, libc::POLLOUT), (3, libc::POLLIN)] {
            epoll.submit(index, socket.as_raw_fd(), events as u32);
        }
        epoll.cancel(3);
        let mut results = || {
            epoll.fetch();
            epoll.results().collect::<Vec<_>>()
        };
        assert_eq!(results(), [(3, -libc::ECANCELED), (2, libc::EPOLLOUT)]);
        peer.write_all(b"x").unwrap();
        assert_eq!(results(), [(1, libc::EPOLLIN)]);
        assert_eq!(results(), []);
    }
}
