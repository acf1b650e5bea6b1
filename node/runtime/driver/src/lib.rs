//! A storage node's kernel interface: threads, io_uring, direct I/O files, UDP, timers.
//!
//! All of a core's access to Linux goes through this crate, the only one that uses unsafe code, `io-uring` or glommio.
//! A core is one thread ([`run_core`]) with an executor and a reactor for WAL writes, reads and socket readiness. In
//! production those are glommio and io_uring; the portable backend ([`IoBackend`]) has a small executor, epoll and a
//! thread pool. The API is safe even if misused: the reactor owns each buffer until its operation completes.
//!
//! Only glommio's tasks and run queue are used. Its timers and IO would never complete,
//! because the core sleeps in its own ring.
//!
//! This crate does not interpret the data it stores or sends.

mod backend;
mod blocking_thread;
mod buffer;
mod busy_poll;
mod caching;
mod core;
mod cycles;
mod device;
pub mod diagnostics;
mod disk;
mod disks;
mod durable;
mod executor;
mod files;
pub mod limits;
mod machine;
mod mailbox;
mod memory;
mod probe;
mod reactor;
mod runtime;
mod self_test;
mod slabs;
mod sparse;
mod stall;
mod system;
mod tasks;
mod timer;
mod topology;
mod udp;
mod wake;

pub use backend::{IoBackend, io_uring_unavailable};
pub use buffer::IoBuffer;
pub use caching::has_direct_io;
pub use core::{Core, CoreConfig, CoreError, CoreHandle, Placement, run_core};
pub use device::DeviceQueue;
pub use disk::{CoreDisk, DiskConfig, SyncStrategy};
pub use disks::share_a_disk;
pub use durable::{create_dir, create_replacement, make_private, write_file};
pub use files::OpenError;
pub use machine::{Requirements, diagnose};
pub use memory::{memory_bytes, memory_share_bytes};
pub use probe::probe_core;
pub use quinn_udp::{EcnCodepoint, Transmit};
pub use reactor::IoFault;
pub use runtime::CoreRuntime;
pub use self_test::SelfTest;
pub use stall::Stall;
pub use system::{
    Limits, create_private_files, detects_pauses, disable_huge_pages, free_bytes, is_memory_backed,
    kernel_release, processors, raise_limits, spare_files,
};
pub use tasks::is_core_thread;
pub use timer::Timer;
pub use topology::Topology;
pub use udp::{Readiness, ReceiveBatch, Received, UdpSocket};
pub use wake::Alarm;
