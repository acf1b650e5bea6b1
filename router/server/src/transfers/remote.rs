//! An object in a bucket, read as if it were a file.

use bytes::{Buf, Bytes};
use evenkeel_host::ObjectError;
use evenkeel_objects::Store;
use std::io::{self, Read};
use std::time::Duration;
use tokio::runtime::Handle;

const CHUNK_BYTES: u64 = 8 * 1024 * 1024;
/// Retry delays in seconds while the store is unavailable.
const BACKOFF_S: [u64; 5] = [1, 2, 4, 8, 15];

/// An object that is being read. Not to be read on a thread of the runtime.
#[derive(Clone)]
pub struct Remote {
    store: Store,
    runtime: Handle,
    name: String,
    bytes: u64,
    received: u64,
    buffer: Bytes,
}

impl Remote {
    pub fn new(store: Store, runtime: Handle, name: String, bytes: u64) -> Remote {
        Remote { store, runtime, name, bytes, received: 0, buffer: Bytes::new() }
    }

    /// The next bytes; none at the end.
    fn fetch(&mut self) -> Result<Bytes, ObjectError> {
        let range = self.received..self.bytes.min(self.received + CHUNK_BYTES);
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let mut pauses = BACKOFF_S.into_iter();
        loop {
            let read = self.runtime.block_on(self.store.get_range(&self.name, range.clone()));
            let pause_s = pauses.next().filter(|_| matches!(read, Err(ObjectError::Transient(_))));
            let Some(pause_s) = pause_s else { return read };
            std::thread::sleep(Duration::from_secs(pause_s));
        }
    }
}

impl Read for Remote {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() {
            self.buffer = self.fetch().map_err(io::Error::other)?;
            self.received += self.buffer.len() as u64;
            if self.buffer.is_empty() && self.received < self.bytes {
                return Err(io::Error::other("the object became shorter while it was read"));
            }
        }
        let count = buffer.len().min(self.buffer.len());
        self.buffer.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::Objects;

    #[tokio::test]
    async fn an_object_is_read_piece_by_piece() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::directory(directory.path()).unwrap();
        let content: Vec<u8> = (0..CHUNK_BYTES + 3).map(|at| (at % 251) as u8).collect();
        store.put("a/b", content.clone().into()).await.unwrap();
        let bytes = content.len() as u64;
        let runtime = Handle::current();
        let reading = std::thread::spawn(move || {
            let read = |name: &str, bytes| {
                let mut read = Vec::new();
                let mut object = Remote::new(store.clone(), runtime.clone(), name.to_owned(), bytes);
                object.read_to_end(&mut read).map(|_| read)
            };
            (read("a/b", bytes).unwrap(), read("a/c", 1).unwrap_err().to_string())
        });
        while !reading.is_finished() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let (read, absent) = reading.join().unwrap();
        assert!(read == content);
        assert_eq!(absent, "there is no object a/c");
    }
}
