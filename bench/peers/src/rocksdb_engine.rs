//! RocksDB, by its C API. Half of the memory goes to its block cache, half to memtables; tables are read and
//! written by direct IO.
//!
//! What is opened lives as long as the process, so nothing is ever destroyed but slices, batches and iterators.

use crate::rocksdb_ffi::*;
use crate::{Background, Batch, Fault, Peer};
use std::ffi::{CStr, CString, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use std::{ptr, slice};

const MEMTABLES: usize = 4;
const BACKGROUND_JOBS: i32 = 2;
const BLOOM_BITS: f64 = 10.0;
const LZ4: i32 = 4;
const TWO_LEVEL_INDEX: i32 = 2;
const SCAN_READ_AHEAD_BYTES: usize = 2 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Properties that are all zero when background work has ended.
const WORK: [&CStr; 4] = [
    c"rocksdb.num-running-compactions",
    c"rocksdb.num-running-flushes",
    c"rocksdb.compaction-pending",
    c"rocksdb.mem-table-flush-pending",
];

/// The rows of the compaction statistics by thread priority. Flushes have the high one.
const JOBS: [(&str, &str); 2] = [("flushes", "High "), ("compactions", "Low ")];
/// The position of `Comp(cnt)` among the words of such a row.
const JOB_COUNT_INDEX: usize = 16;

pub struct RocksDb {
    db: *mut Db,
    durable: *mut WriteOptions,
    loading: *mut WriteOptions,
    reads: *mut ReadOptions,
    scans: *mut ReadOptions,
    flushes: *mut FlushOptions,
}

// SAFETY: RocksDB's database and the options, which do not change once made, may be used by all threads.
unsafe impl Send for RocksDb {}
// SAFETY: as above.
unsafe impl Sync for RocksDb {}

impl RocksDb {
    pub fn open(directory: &Path, memory_bytes: u64) -> Result<RocksDb, Fault> {
        let half = usize::try_from(memory_bytes / 2)?;
        let name = CString::new(directory.as_os_str().as_bytes())?;
        // SAFETY: the arguments are numbers or pointers from other constructors; `name` is NUL-terminated.
        unsafe {
            let table = rocksdb_block_based_options_create();
            rocksdb_block_based_options_set_block_cache(table, rocksdb_cache_create_lru(half));
            rocksdb_block_based_options_set_filter_policy(
                table,
                rocksdb_filterpolicy_create_bloom(BLOOM_BITS),
            );
            rocksdb_block_based_options_set_cache_index_and_filter_blocks(table, 1);
            rocksdb_block_based_options_set_cache_index_and_filter_blocks_with_high_priority(table, 1);
            // Whole indexes and filters would evict each other when the data is much larger than the cache.
            rocksdb_block_based_options_set_index_type(table, TWO_LEVEL_INDEX);
            rocksdb_block_based_options_set_partition_filters(table, 1);
            let options = rocksdb_options_create();
            rocksdb_options_set_create_if_missing(options, 1);
            rocksdb_options_set_write_buffer_size(options, half / MEMTABLES);
            rocksdb_options_set_max_write_buffer_number(options, i32::try_from(MEMTABLES)?);
            rocksdb_options_set_max_background_jobs(options, BACKGROUND_JOBS);
            rocksdb_options_set_use_direct_reads(options, 1);
            rocksdb_options_set_use_direct_io_for_flush_and_compaction(options, 1);
            rocksdb_options_set_compression(options, LZ4);
            // The defaults suit memtables of 64 MiB. These keep their proportions at any budget.
            rocksdb_options_set_target_file_size_base(options, (half / MEMTABLES) as u64);
            rocksdb_options_set_max_bytes_for_level_base(options, half as u64);
            rocksdb_options_set_level_compaction_dynamic_level_bytes(options, 1);
            rocksdb_options_set_block_based_table_factory(options, table);
            let db = checked(|fault| rocksdb_open(options, name.as_ptr(), fault))?;
            let durable = rocksdb_writeoptions_create();
            rocksdb_writeoptions_set_sync(durable, 1);
            let loading = rocksdb_writeoptions_create();
            rocksdb_writeoptions_disable_WAL(loading, 1);
            let scans = rocksdb_readoptions_create();
            rocksdb_readoptions_set_readahead_size(scans, SCAN_READ_AHEAD_BYTES);
            let (reads, flushes) = (rocksdb_readoptions_create(), rocksdb_flushoptions_create());
            Ok(RocksDb { db, durable, loading, reads, scans, flushes })
        }
    }

    fn write(&self, options: *const WriteOptions, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let (key_at, value_at) = (key.as_ptr().cast(), value.as_ptr().cast());
        // SAFETY: database and options are open; key and value are valid for their lengths, and are copied.
        checked(|fault| unsafe {
            rocksdb_put(self.db, options, key_at, key.len(), value_at, value.len(), fault)
        })
    }
}

impl Peer for RocksDb {
    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        self.write(self.durable, key, value)
    }

    fn put_batch(&self, batch: &Batch) -> Result<(), Fault> {
        // SAFETY: database and options are open; keys and values are valid for their lengths, and are copied; the
        // batch is used until it is destroyed below.
        unsafe {
            let writes = rocksdb_writebatch_create();
            for (key, value) in batch {
                rocksdb_writebatch_put(
                    writes,
                    key.as_ptr().cast(),
                    key.len(),
                    value.as_ptr().cast(),
                    value.len(),
                );
            }
            let written = checked(|fault| rocksdb_write(self.db, self.durable, writes, fault));
            rocksdb_writebatch_destroy(writes);
            written
        }
    }

    fn background(&self) -> Background {
        // The `Statistics` object has these counts too, but would add to the CPU time that is measured.
        // SAFETY: the database is open and the name is NUL-terminated; the result is null or ours to free.
        let text = unsafe { take_text(rocksdb_property_value(self.db, c"rocksdb.cfstats".as_ptr())) };
        let count = |label: &str| {
            let row = text.as_ref()?.lines().find(|line| line.trim_start().starts_with(label))?;
            row.split_whitespace().nth(JOB_COUNT_INDEX)?.parse().ok()
        };
        JOBS.into_iter().map(|(name, label)| (name.to_owned(), count(label).unwrap_or(0))).collect()
    }

    fn get(&self, key: &[u8], take: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), Fault> {
        let key_at = key.as_ptr().cast();
        // SAFETY: database and options are open; the key is valid for its length.
        let found =
            checked(|fault| unsafe { rocksdb_get_pinned(self.db, self.reads, key_at, key.len(), fault) })?;
        if found.is_null() {
            take(None);
            return Ok(());
        }
        let mut bytes = 0;
        // SAFETY: the slice was returned above; its memory lives until it is destroyed below.
        unsafe {
            let value = rocksdb_pinnableslice_value(found, &mut bytes);
            take(Some(memory(value, bytes)));
            rocksdb_pinnableslice_destroy(found);
        }
        Ok(())
    }

    fn scan(&self, take: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Fault> {
        // SAFETY: database and options are open; the iterator is used until it is destroyed below, and key and
        // value only until it moves on.
        unsafe {
            let iter = rocksdb_create_iterator(self.db, self.scans);
            rocksdb_iter_seek_to_first(iter);
            while rocksdb_iter_valid(iter) != 0 {
                let (mut key_bytes, mut value_bytes) = (0, 0);
                let key = rocksdb_iter_key(iter, &mut key_bytes);
                let value = rocksdb_iter_value(iter, &mut value_bytes);
                take(memory(key, key_bytes), memory(value, value_bytes));
                rocksdb_iter_next(iter);
            }
            let ended = checked(|fault| rocksdb_iter_get_error(iter, fault));
            rocksdb_iter_destroy(iter);
            ended
        }
    }

    fn load(&self, batch: &Batch) -> Result<(), Fault> {
        batch.iter().try_for_each(|(key, value)| self.write(self.loading, key, value))
    }

    fn settle(&self) -> Result<(), Fault> {
        // SAFETY: database and options are open.
        checked(|fault| unsafe { rocksdb_flush(self.db, self.flushes, fault) })?;
        self.finish_compactions()
    }

    fn finish_compactions(&self) -> Result<(), Fault> {
        loop {
            let mut works = false;
            for name in WORK {
                let mut value = 0;
                // SAFETY: the database is open, the name is NUL-terminated, and `value` is writable.
                let code = unsafe { rocksdb_property_int(self.db, name.as_ptr(), &mut value) };
                if code != 0 {
                    return Err(format!("it has no property {name:?}").into());
                }
                works |= value > 0;
            }
            if !works {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn merge(&self) -> Result<bool, Fault> {
        // SAFETY: the database is open; null stands for no bound.
        unsafe { rocksdb_compact_range(self.db, ptr::null(), 0, ptr::null(), 0) };
        Ok(true)
    }

    fn notes(&self) -> Vec<String> {
        vec![
            "sync writes; half block cache, half memtables; direct IO, LZ4, partitioned Bloom filters"
                .to_owned(),
        ]
    }
}

/// Calls a function that has an error out-parameter.
fn checked<T>(call: impl FnOnce(*mut *mut c_char) -> T) -> Result<T, Fault> {
    let mut fault: *mut c_char = ptr::null_mut();
    let value = call(&mut fault);
    // SAFETY: an error string is NUL-terminated and ours to free.
    unsafe { take_text(fault) }.map_or(Ok(value), |text| Err(text.into()))
}

/// Copies and frees a string.
///
/// # Safety
/// `at` must be null, or a NUL-terminated string that RocksDB has handed over.
unsafe fn take_text(at: *mut c_char) -> Option<String> {
    if at.is_null() {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    let text = unsafe { CStr::from_ptr(at) }.to_string_lossy().into_owned();
    // SAFETY: likewise.
    unsafe { rocksdb_free(at.cast()) };
    Some(text)
}

/// Borrows memory owned by RocksDB.
///
/// # Safety
/// `at` must be valid for `bytes` bytes while the slice is in use.
unsafe fn memory<'a>(at: *const c_char, bytes: usize) -> &'a [u8] {
    // SAFETY: guaranteed by the caller.
    unsafe { slice::from_raw_parts(at.cast(), bytes) }
}
