//! Runs the peer engines of the engine benchmark, one step per process.
//!
//! `evenkeel-bench-peers REQUEST` takes a JSON request from `evenkeel bench engine` and prints the outcome as one JSON
//! line. Requests, outcomes and items come from `evenkeel_load`, so all engines store the same bytes and are measured
//! the same way.

mod fjall_engine;
mod lmdb_engine;
mod redb_engine;
mod rocksdb_engine;
mod rocksdb_ffi;
mod work;

use evenkeel_load::steady::{self, Background};
use evenkeel_load::steps::{self, Outcome, Request, Step};
use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

pub type Fault = Box<dyn Error + Send + Sync>;

/// Items that are loaded together.
pub type Batch = [([u8; steps::KEY_BYTES], Vec<u8>)];

/// An engine under test. Called concurrently from many threads.
pub trait Peer: Send + Sync {
    /// Puts an item; it is durable on return.
    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Fault>;

    /// Puts items with one sync; they are durable on return.
    fn put_batch(&self, _batch: &Batch) -> Result<(), Fault> {
        Err("its driver has no durable batches".into())
    }

    /// Its flushes and compactions since it was opened, if it counts them.
    fn background(&self) -> Background {
        Background::new()
    }

    /// Passes the key's value, or `None`, to `take`.
    fn get(&self, key: &[u8], take: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), Fault>;

    /// Passes all items to `take`, in key order.
    fn scan(&self, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Fault>;

    /// Puts many items, which need not be durable yet.
    fn load(&self, batch: &Batch) -> Result<(), Fault>;

    /// Makes what was loaded durable, and waits for the end of background work.
    fn settle(&self) -> Result<(), Fault>;

    /// Waits for the compactions that are due, without flushing.
    fn finish_compactions(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Runs a full compaction. Returns false if the engine has none.
    fn merge(&self) -> Result<bool, Fault>;

    /// Notes for the report.
    fn notes(&self) -> Vec<String>;
}

fn main() -> ExitCode {
    let performed = std::env::args().nth(1).ok_or_else(|| "give a request".into()).and_then(perform);
    let code = match performed {
        Ok(line) => {
            println!("{line}");
            0
        }
        Err(fault) => {
            eprintln!("{fault}");
            1
        }
    };
    // There is nowhere to report a write error.
    let _ = std::io::stdout().flush();
    // Exit without cleanup, like a crash.
    // SAFETY: `_exit` takes any number and does not return.
    unsafe { libc::_exit(code) }
}

fn perform(request: String) -> Result<String, Fault> {
    let request: Request = serde_json::from_str(&request)?;
    steps::enter_group(&request)?;
    std::fs::create_dir_all(&request.directory)?;
    drop_cached(&request.directory)?;
    let began = Instant::now();
    let peer = open(&request)?;
    peer.get(&steps::key(0), &mut |_| ())?;
    let mut outcome = Outcome { open_ms: began.elapsed().as_secs_f64() * 1000.0, ..Outcome::default() };
    work::perform(&*peer, &request, &mut outcome)?;
    outcome.notes = peer.notes();
    outcome.record_usage(&request.directory);
    Ok(serde_json::to_string(&outcome)?)
}

fn open(request: &Request) -> Result<Box<dyn Peer>, Fault> {
    let is_load = matches!(request.step, Step::Load);
    Ok(match request.engine.as_str() {
        "rocksdb" => Box::new(rocksdb_engine::RocksDb::open(&request.directory, request.memory_bytes)?),
        "lmdb" => Box::new(lmdb_engine::Lmdb::open(&request.directory, is_load)?),
        "redb" => Box::new(redb_engine::Redb::open(&request.directory, request.memory_bytes)?),
        "fjall" => Box::new(fjall_engine::Fjall::open(&request.directory, request.memory_bytes)?),
        other => return Err(format!("there is no engine {other} here").into()),
    })
}

/// Syncs the files and evicts them from the page cache.
fn drop_cached(directory: &Path) -> Result<(), Fault> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            drop_cached(&entry.path())?;
            continue;
        }
        let file = File::open(entry.path())?;
        file.sync_all()?;
        // SAFETY: the descriptor is open; the call changes nothing but the kernel's cache.
        let code = unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        if code != 0 {
            return Err(std::io::Error::from_raw_os_error(code).into());
        }
    }
    Ok(())
}
