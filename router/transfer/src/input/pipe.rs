//! Makes the start of a pipe readable twice, so that an import can look ahead in it as in a file.

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

/// How much of a pipe is kept, before decompression.
const KEPT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Opens the pipe. That waits for its writer, so it is put off until the first read.
type Open = Box<dyn Fn() -> io::Result<Box<dyn Read + Send>> + Send>;

/// A source that can be read only once.
#[derive(Clone)]
pub struct Pipe(Arc<Mutex<State>>);

struct State {
    open: Open,
    reader: Option<Box<dyn Read + Send>>,
    /// All bytes read so far, until they reach [`KEPT_BYTES_MAX`].
    kept: Vec<u8>,
    has_ended: bool,
}

pub struct PipeReader {
    pipe: Pipe,
    /// The offset in the kept bytes.
    offset: usize,
    is_look_ahead: bool,
}

impl Pipe {
    pub fn new(open: impl Fn() -> io::Result<Box<dyn Read + Send>> + Send + 'static) -> Pipe {
        let state = State { open: Box::new(open), reader: None, kept: Vec::new(), has_ended: false };
        Pipe(Arc::new(Mutex::new(state)))
    }

    /// A look-ahead fails where the kept bytes end. There must be only one other reader.
    pub fn reader(&self, is_look_ahead: bool) -> PipeReader {
        PipeReader { pipe: self.clone(), offset: 0, is_look_ahead }
    }
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let state = &mut *self.pipe.0.lock().unwrap_or_else(PoisonError::into_inner);
        if self.offset < state.kept.len() {
            let bytes = (&state.kept[self.offset..]).read(buffer)?;
            self.offset += bytes;
            return Ok(bytes);
        }
        let is_full = state.kept.len() >= KEPT_BYTES_MAX;
        if is_full && self.is_look_ahead {
            return Err(io::Error::other("it is a pipe of more than 8 MiB; save it as a file"));
        }
        if state.has_ended || buffer.is_empty() {
            return Ok(0);
        }
        let reader = match &mut state.reader {
            Some(reader) => reader,
            unopened => unopened.insert((state.open)()?),
        };
        let bytes = reader.read(buffer)?;
        state.has_ended = bytes == 0;
        if !is_full {
            state.kept.extend_from_slice(&buffer[..bytes]);
            self.offset += bytes;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_ahead_is_bounded_and_takes_nothing_away() {
        for (length, fits) in [(100, true), (2 * KEPT_BYTES_MAX, false)] {
            let bytes = b"0123456".repeat(length / 7);
            let piped = bytes.clone();
            let pipe = Pipe::new(move || Ok(Box::new(io::Cursor::new(piped.clone()))));
            let mut reader = pipe.reader(false);
            let mut read = vec![0; 10];
            reader.read_exact(&mut read).unwrap();
            let ahead = io::copy(&mut pipe.reader(true), &mut io::sink());
            assert_eq!(ahead.ok(), fits.then_some(bytes.len() as u64));
            reader.read_to_end(&mut read).unwrap();
            assert!(read == bytes);
        }
    }
}
