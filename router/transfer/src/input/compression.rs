//! Decompression, detected by magic bytes regardless of the file name.
//!
//! Concatenated members form one stream, as in the standard tools. Unsupported formats are rejected by name.

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::{self, BufRead, BufReader, Cursor, Read};

const BUFFER_BYTES: usize = 256 * 1024;
/// The length of the longest magic number.
const MAGIC_BYTES: usize = 6;

/// The file has an unsupported compression or archive format.
#[derive(Debug, thiserror::Error)]
#[error("this is {what}; {remedy}")]
struct UnsupportedArchive {
    what: &'static str,
    remedy: &'static str,
}

/// Returns a decompressing reader.
///
/// # Errors
/// An I/O error or an unsupported format.
pub fn decompress(raw: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    // Erased, so that the decoders are compiled once.
    decompress_any(Box::new(raw))
}

fn decompress_any(raw: Box<dyn Read + Send>) -> io::Result<Box<dyn Read + Send>> {
    let mut raw = BufReader::with_capacity(BUFFER_BYTES, raw);
    let mut magic = Vec::with_capacity(MAGIC_BYTES);
    raw.by_ref().take(MAGIC_BYTES as u64).read_to_end(&mut magic)?;
    let whole = Cursor::new(magic.clone()).chain(raw);
    let packed =
        |what, remedy| Err(io::Error::new(io::ErrorKind::InvalidData, UnsupportedArchive { what, remedy }));
    match magic[..] {
        [0x1F, 0x8B, ..] => Ok(Box::new(MultiGzDecoder::new(whole))),
        [b'B', b'Z', b'h', b'1'..=b'9', ..] => Ok(Box::new(bzip2::bufread::MultiBzDecoder::new(whole))),
        [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => {
            Ok(Box::new(Zstandard { source: whole, frame: FrameDecoder::new() }))
        }
        [b'P', b'K', 3, 4, ..] => {
            packed("a zip archive or a workbook", "unpack it, or save the sheet as CSV UTF-8")
        }
        [0xFD, b'7', b'z', b'X', b'Z', 0] => packed("compressed by xz", "decompress it with `xz -d` first"),
        _ => Ok(Box::new(whole)),
    }
}

/// Decodes concatenated Zstandard frames and verifies their checksums.
struct Zstandard<R> {
    source: R,
    frame: FrameDecoder,
}

fn damaged(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl<R: BufRead> Zstandard<R> {
    /// Advances to the next frame, ignoring skippable ones. Returns false at the end.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.frame.reset(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(damaged(error)),
            }
        }
        Ok(false)
    }

    fn check_frame(&self) -> io::Result<()> {
        match self.frame.get_checksum_from_data() {
            Some(expected) if self.frame.get_calculated_checksum() != Some(expected) => {
                Err(damaged("a zstd frame does not match its checksum"))
            }
            _ => Ok(()),
        }
    }
}

impl<R: BufRead> Read for Zstandard<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if self.frame.is_finished() {
                self.check_frame()?;
                if !self.next_frame()? {
                    return Ok(0);
                }
            }
            let one = BlockDecodingStrategy::UptoBlocks(1);
            self.frame.decode_blocks(&mut self.source, one).map_err(damaged)?;
        }
        self.frame.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).and_then(|()| encoder.finish()).unwrap()
    }

    fn bzip2(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        encoder.write_all(bytes).and_then(|()| encoder.finish()).unwrap()
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest)
    }

    fn read(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        decompress(Cursor::new(bytes))?.read_to_end(&mut text)?;
        Ok(text)
    }

    #[test]
    fn concatenated_members_form_one_stream() {
        let first = b"first half, ".repeat(40_000);
        let second = b"second half".to_vec();
        let whole = [&first[..], &second].concat();
        for (name, compress) in [("gz", gzip as fn(&[u8]) -> Vec<u8>), ("bz2", bzip2), ("zst", zstd)] {
            let members = [compress(&first), compress(b""), compress(&second)].concat();
            assert!(read(members).unwrap() == whole, "{name}");
            assert!(read(compress(b"")).unwrap().is_empty(), "{name}, empty");
        }
        assert_eq!(read(second.clone()).unwrap(), second);
        assert_eq!(read(b"PK".to_vec()).unwrap(), b"PK", "shorter than any mark");
    }

    #[test]
    fn skippable_frames_are_ignored() {
        let note = [&[0x50, 0x2A, 0x4D, 0x18, 3, 0, 0, 0][..], b"any"].concat();
        assert_eq!(read([&note[..], &zstd(b"text"), &note].concat()).unwrap(), b"text");
    }

    #[test]
    fn truncated_or_corrupt_input_is_an_error() {
        let text: Vec<u8> =
            (0..20_000u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        for (name, compress) in [("gz", gzip as fn(&[u8]) -> Vec<u8>), ("bz2", bzip2), ("zst", zstd)] {
            let whole = compress(&text);
            assert!(read(whole[..whole.len() - 4].to_vec()).is_err(), "{name}, cut");
            let mut flipped = whole;
            let middle = flipped.len() / 2;
            flipped[middle] ^= 1;
            assert!(read(flipped).is_err(), "{name}, a bit flipped");
        }
    }

    #[test]
    fn unsupported_formats_are_rejected_by_name() {
        let message = |bytes: &[u8]| read(bytes.to_vec()).unwrap_err().to_string();
        assert!(message(b"PK\x03\x04\x14\0").contains("save the sheet as CSV"));
        assert!(message(b"\xFD7zXZ\0\0").contains("xz -d"));
    }
}
