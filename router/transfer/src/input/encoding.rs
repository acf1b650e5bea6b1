//! Transcodes to UTF-8, from the encoding given by a byte order mark or the caller.
//!
//! Text assumed to be UTF-8 passes through, and is validated later, line by line.

use crate::convert::ion::BINARY_MARKER;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::io::{self, Cursor, Read};

const BOM_BYTES: usize = 4;
const RAW_BYTES: usize = 64 * 1024;
/// Worst-case output: three bytes per input byte, plus a pending character.
const OUTPUT_BYTES: usize = 3 * RAW_BYTES + 16;

#[derive(Debug, thiserror::Error)]
enum EncodingError {
    #[error("this looks like {0} without a byte order mark; if it is, add --encoding {0}")]
    NoBom(&'static str),
    #[error("this is UTF-32; save the file as UTF-8")]
    Utf32,
    #[error("malformed {encoding} before byte {offset}")]
    Malformed { encoding: &'static str, offset: u64 },
}

fn invalid(error: EncodingError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the text as UTF-8 without a byte order mark. A mark overrides `named`.
///
/// # Errors
/// An I/O error, UTF-32, or UTF-16 that neither a mark nor the caller declares.
pub fn to_utf8(
    mut raw: Box<dyn Read + Send>,
    named: Option<&'static Encoding>,
) -> io::Result<Box<dyn Read + Send>> {
    let mut first = Vec::with_capacity(BOM_BYTES);
    raw.by_ref().take(BOM_BYTES as u64).read_to_end(&mut first)?;
    let (encoding, mark_bytes) = match first[..] {
        [0xFF, 0xFE, 0, 0] | [0, 0, 0xFE, 0xFF] => return Err(invalid(EncodingError::Utf32)),
        _ if first == BINARY_MARKER => (UTF_8, 0),
        _ => Encoding::for_bom(&first).unwrap_or((named.unwrap_or(UTF_8), 0)),
    };
    if mark_bytes == 0 && named.is_none() {
        // JSON and CSV start with two ASCII characters.
        match first[..].iter().map(|&byte| byte == 0).collect::<Vec<_>>()[..] {
            [false, true, false, true] => return Err(invalid(EncodingError::NoBom("utf-16le"))),
            [true, false, true, false] => return Err(invalid(EncodingError::NoBom("utf-16be"))),
            _ => {}
        }
    }
    let text = Cursor::new(first.split_off(mark_bytes)).chain(raw);
    if encoding == UTF_8 {
        return Ok(Box::new(text));
    }
    let decoder = encoding.new_decoder_without_bom_handling();
    Ok(Box::new(Decoded {
        raw: Box::new(text),
        decoder,
        offset: 0,
        text: Vec::new(),
        consumed: 0,
        ended: false,
    }))
}

/// The encoding of this name, as browsers and spreadsheets write it.
///
/// # Errors
/// What to write instead.
pub fn by_name(name: &str) -> Result<&'static Encoding, String> {
    let known = Encoding::for_label_no_replacement(name.as_bytes());
    known.ok_or_else(|| {
        "unknown encoding; examples are utf-8, utf-16le, windows-1252 and shift_jis".to_owned()
    })
}

struct Decoded {
    raw: Box<dyn Read + Send>,
    decoder: Decoder,
    /// Bytes read from `raw`.
    offset: u64,
    text: Vec<u8>,
    /// How much of `text` has been read.
    consumed: usize,
    ended: bool,
}

impl Decoded {
    /// Decodes the next chunk, which is empty at the end.
    fn decode_more(&mut self) -> io::Result<()> {
        self.consumed = 0;
        self.text.clear();
        let mut raw = [0; RAW_BYTES];
        while self.text.is_empty() && !self.ended {
            let bytes = self.raw.read(&mut raw)?;
            self.offset += bytes as u64;
            self.ended = bytes == 0;
            self.text.resize(OUTPUT_BYTES, 0);
            let (result, _, written) =
                self.decoder.decode_to_utf8_without_replacement(&raw[..bytes], &mut self.text, self.ended);
            self.text.truncate(written);
            if result != DecoderResult::InputEmpty {
                let encoding = self.decoder.encoding().name();
                return Err(invalid(EncodingError::Malformed { encoding, offset: self.offset }));
            }
        }
        Ok(())
    }
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.text.len() {
            self.decode_more()?;
        }
        let bytes = (&self.text[self.consumed..]).read(buffer)?;
        self.consumed += bytes;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], named: Option<&str>) -> io::Result<String> {
        let named = named.map(|name| by_name(name).unwrap());
        let mut text = String::new();
        to_utf8(Box::new(Cursor::new(bytes.to_vec())), named)?.read_to_string(&mut text)?;
        Ok(text)
    }

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn bom_selects_the_encoding_and_is_stripped() {
        let text = "{\"name\":\"Ä 船 \u{1F6A2}\"}\n".repeat(20_000);
        let marked = format!("\u{feff}{text}");
        let little = utf16(&marked, u16::to_le_bytes);
        let big = utf16(&marked, u16::to_be_bytes);
        for bytes in [marked.as_bytes(), &little, &big] {
            assert!(read(bytes, None).unwrap() == text, "{:?}", &bytes[..4]);
            assert!(read(bytes, Some("windows-1252")).unwrap() == text, "the mark is believed more");
        }
        assert_eq!(read(b"\xEF\xBB\xBF", None).unwrap(), "");
        assert_eq!(read(b"a", None).unwrap(), "a");
    }

    #[test]
    fn without_a_mark_the_encoding_is_utf_8_or_the_named_one() {
        assert_eq!(read("Ä".as_bytes(), None).unwrap(), "Ä");
        assert_eq!(read(b"K\xE4se \x80", Some("windows-1252")).unwrap(), "Käse €");
        assert_eq!(read(&utf16("ab", u16::to_le_bytes), Some("utf-16le")).unwrap(), "ab");
        assert!(by_name("ebcdic").is_err());
    }

    #[test]
    fn encoding_errors_suggest_a_remedy() {
        let message = |bytes: &[u8]| read(bytes, None).unwrap_err().to_string();
        assert!(message(&utf16("{\"a", u16::to_le_bytes)).contains("--encoding utf-16le"));
        assert!(message(&utf16("{\"a", u16::to_be_bytes)).contains("--encoding utf-16be"));
        assert!(message(b"\xFF\xFE\0\0a\0\0\0").contains("UTF-32"));
        assert!(message(b"\xFF\xFEa\0\x00\xD8").contains("malformed UTF-16LE before byte"));
    }
}
