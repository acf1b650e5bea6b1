//! A sliding window over a source's text, which buffers only what the current record needs.

use std::io::{self, Read};

const CHUNK_BYTES: usize = 256 * 1024;

/// Text that has been read but not consumed.
pub struct Text {
    reader: Box<dyn Read + Send>,
    bytes: Vec<u8>,
    /// Bytes before this offset are consumed.
    start: usize,
    /// Free space starts here.
    end: usize,
    offset: u64,
    ended: bool,
    line: u64,
    column: usize,
}

impl Text {
    /// The text of a reader, of which nothing is read yet.
    pub fn new(reader: Box<dyn Read + Send>) -> Text {
        Text {
            reader,
            bytes: vec![0; CHUNK_BYTES],
            start: 0,
            end: 0,
            offset: 0,
            ended: false,
            line: 1,
            column: 0,
        }
    }

    pub fn buffered(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// The line on which that begins, from 1.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Bytes of that line before it.
    pub fn column(&self) -> usize {
        self.column
    }

    /// Reads more input. Returns false at the end.
    pub fn read_more(&mut self) -> io::Result<bool> {
        if self.ended {
            return Ok(false);
        }
        self.bytes.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        let free = self.end..self.end + CHUNK_BYTES;
        self.bytes.resize(self.bytes.len().max(free.end), 0);
        let read = loop {
            match self.reader.read(&mut self.bytes[free.clone()]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        self.end += read;
        self.ended = read == 0;
        Ok(!self.ended)
    }

    /// Buffers at least `bytes`, unless the text ends first, and returns the buffer.
    pub fn fill(&mut self, bytes: usize) -> io::Result<&[u8]> {
        while self.buffered().len() < bytes && self.read_more()? {}
        Ok(self.buffered())
    }

    /// Like [`Text::read_more`], for callers that then scan all that is held again: a large window grows by half, which
    /// keeps their work linear.
    pub fn grow(&mut self) -> io::Result<bool> {
        let before = self.buffered().len();
        let more = if before > 2 * CHUNK_BYTES { before / 2 } else { 1 };
        Ok(self.fill(before + more)?.len() > before)
    }

    /// Discards so many bytes without holding them all; false if the text ends first.
    pub fn skip(&mut self, mut bytes: usize) -> io::Result<bool> {
        while bytes > 0 && !self.fill(1)?.is_empty() {
            bytes -= self.take(bytes.min(self.buffered().len())).len();
        }
        Ok(bytes == 0)
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Consumes and returns `count` buffered bytes.
    pub fn take(&mut self, count: usize) -> &[u8] {
        let taken = &self.bytes[self.start..self.start + count];
        match taken.iter().rposition(|&byte| byte == b'\n') {
            Some(last) => {
                self.line += taken.iter().filter(|&&byte| byte == b'\n').count() as u64;
                self.column = count - last - 1;
            }
            None => self.column += count,
        }
        self.start += count;
        self.offset += count as u64;
        taken
    }

    /// Skips a byte order mark, as found between concatenated files. Returns whether there was one.
    pub fn skip_bom(&mut self) -> io::Result<bool> {
        let mark = "\u{feff}".as_bytes();
        let is_there = self.fill(mark.len())?.starts_with(mark);
        if is_there {
            // The mark is invisible, so it does not advance the column.
            self.start += mark.len();
            self.offset += mark.len() as u64;
        }
        Ok(is_there)
    }

    /// Skips bytes that match `passed`, and returns the next one; `None` at the end.
    pub fn skip_while(&mut self, passed: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        loop {
            let end = self.buffered().iter().position(|&byte| !passed(byte));
            self.take(end.unwrap_or(self.buffered().len()));
            if end.is_some() {
                return Ok(self.buffered().first().copied());
            }
            if !self.read_more()? {
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
impl Text {
    /// A text that comes a few bytes at a time, as through a slow pipe.
    pub fn in_chunks(text: impl AsRef<[u8]>) -> Text {
        struct Pieces(io::Cursor<Vec<u8>>);
        impl Read for Pieces {
            fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
                let end = buffer.len().min(3);
                self.0.read(&mut buffer[..end])
            }
        }
        Text::new(Box::new(Pieces(io::Cursor::new(text.as_ref().into()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_tracks_position_and_keeps_unconsumed_bytes() {
        let long = format!("one\ntwo {}\n  end", "x".repeat(2 * CHUNK_BYTES));
        let mut text = Text::new(Box::new(io::Cursor::new(long.clone())));
        while text.read_more().unwrap() {}
        assert!(!text.read_more().unwrap() && text.buffered() == long.as_bytes());
        assert_eq!(text.take(6), b"one\ntw");
        assert_eq!((text.line(), text.column(), text.buffered()[0]), (2, 2, b'o'));
        assert_eq!(text.skip_while(|byte| byte != b'\n').unwrap(), Some(b'\n'));
        assert_eq!(text.skip_while(|byte| byte.is_ascii_whitespace()).unwrap(), Some(b'e'));
        assert_eq!((text.line(), text.column()), (3, 2));
        assert_eq!(text.skip_while(|_| true).unwrap(), None);
    }
}
