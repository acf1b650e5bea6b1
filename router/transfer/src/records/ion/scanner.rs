//! Finds where a value of text Ion ends, and whether it is safe to parse. Allocates nothing.

use crate::records::record::Unreadable;
use evenkeel_model::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};

/// The containers in an item, the three around it, and a set.
pub const DEPTH_MAX: usize = NESTING_LEVELS_READ_MAX + 4;
/// The size of an item, with a margin for what surrounds it.
const SIZE_MAX: usize = ITEM_BYTES_MAX + 4096;
/// What a list or map adds to the size of an item.
const CONTAINER_BYTES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scan {
    /// It ends at this offset.
    Value(usize),
    /// It ends at this offset, and must not be parsed.
    Rejected(usize, Unreadable),
    /// It has no recognisable end.
    Broken(Unreadable),
    /// The text ends first.
    Partial,
}

/// The length of the blank or comment that starts a text; `None` if the text ends within it.
pub fn one_blank(text: &[u8], is_last: bool) -> Option<usize> {
    match text {
        [b' ' | b'\t'..=b'\r', ..] => Some(1),
        [b'/', b'/', ..] => {
            text.iter().position(|byte| b"\r\n".contains(byte)).or(is_last.then_some(text.len()))
        }
        [b'/', b'*', rest @ ..] => rest.windows(2).position(|pair| pair == b"*/").map(|at| at + 4),
        [b'/'] if !is_last => None,
        _ => Some(0),
    }
}

/// The same for all leading blanks and comments.
pub fn blank_bytes(text: &[u8], is_last: bool) -> Option<usize> {
    let mut at = 0;
    loop {
        match one_blank(&text[at..], is_last)? {
            0 => return Some(at),
            length => at += length,
        }
    }
}

/// Scans the value that starts a text. `is_last` means that the file ends with the text.
pub fn scan(text: &[u8], is_last: bool) -> Scan {
    let mut at = 0;
    let mut depth = 0;
    let mut rejection = None;
    // A lower bound of the item's size, which grows with every value that the parser would allocate.
    let mut size = 0;
    let mut size_max = SIZE_MAX;
    let mut previous: &[u8] = b"";
    let mut in_set: bool = false;
    loop {
        let Some(blank) = blank_bytes(&text[at..], is_last) else { return Scan::Partial };
        let starts_line = text[at..at + blank].contains(&b'\n');
        at += blank;
        let token = match token_bytes(&text[at..], is_last) {
            Ok(length) => &text[at..at + length],
            Err(scan) => return scan,
        };
        at += token.len();
        let expects_value = matches!(previous, b":" | b"::" | b"," | b"[");
        match token {
            b"$ion_1_0" if previous.is_empty() => return Scan::Value(at),
            b"$ion_symbol_table" | b"'$ion_symbol_table'" | b"$3" if previous.is_empty() => {}
            b"::" if !previous.is_empty() => {}
            _ if depth == 0 && token != b"{" => return Scan::Broken(Unreadable::Ion("expected {Item:{…}}")),
            // The next record begins, so this one was cut short.
            b"{" if starts_line && !expects_value => return Scan::Broken(Unreadable::ION_UNCLOSED),
            b"{" | b"[" | b"(" => {
                depth += 1;
                in_set = token == b"[" && previous == b"::" && !in_set;
                size += if in_set { 0 } else { CONTAINER_BYTES };
                if token == b"(" {
                    rejection = Some(Unreadable::Ion("DynamoDB has no type for an S-expression"));
                } else if depth > DEPTH_MAX {
                    rejection = Some(Unreadable::TooDeep);
                }
                if starts_line && depth > 4 * DEPTH_MAX {
                    return Scan::Broken(Unreadable::TooDeep);
                }
            }
            b"}" | b"]" | b")" if depth == 1 => {
                let rejection = rejection.or((size > size_max).then_some(Unreadable::TooManyValues));
                return rejection.map_or(Scan::Value(at), |reason| Scan::Rejected(at, reason));
            }
            b"}" | b"]" | b")" => (depth, in_set) = (depth - 1, false),
            // A change of an incremental export has two images.
            b"OldImage" if depth == 2 => size_max = 2 * SIZE_MAX,
            [b':' | b'$' | b'"' | b'\'' | b'{', ..] => {}
            _ => size += 1,
        }
        previous = token;
    }
}

pub fn token_bytes(text: &[u8], is_last: bool) -> Result<usize, Scan> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || b"$_.+-".contains(byte);
    match text {
        [] => Err(Scan::Partial),
        [b'{' | b':'] | b"''" if !is_last => Err(Scan::Partial),
        [b':', b':', ..] => Ok(2),
        [b'"' | b'\'', ..] => quoted_bytes(text),
        [b'{', b'{', ..] => lob_bytes(text),
        [first, ..] if is_word(first) => {
            text.iter().position(|byte| !is_word(byte)).or(is_last.then_some(text.len())).ok_or(Scan::Partial)
        }
        _ => Ok(1),
    }
}

fn quoted_bytes(text: &[u8]) -> Result<usize, Scan> {
    let quote = &text[..if text.starts_with(b"'''") { 3 } else { 1 }];
    let mut at = quote.len();
    loop {
        at += match &text[at..] {
            [] => return Err(Scan::Partial),
            [b'\\', b'\r', b'\n', ..] => 3,
            [b'\\', _, ..] => 2,
            [b'\n', ..] if quote.len() == 1 => {
                return Err(Scan::Broken(Unreadable::Ion("a quote is not closed")));
            }
            rest @ [b'"' | b'\'', ..] if rest.starts_with(quote) => return Ok(at + quote.len()),
            _ => 1,
        };
    }
}

/// The length of a blob or clob. Neither has comments: `//` is base64.
fn lob_bytes(text: &[u8]) -> Result<usize, Scan> {
    let mut at = 2;
    loop {
        at += match &text[at..] {
            [] | [b'}'] => return Err(Scan::Partial),
            [b'}', b'}', ..] => return Ok(at + 2),
            [b'{' | b'}', ..] => return Err(Scan::Broken(Unreadable::Ion("a blob is not closed"))),
            rest @ [b'"' | b'\'', ..] => quoted_bytes(rest)?,
            _ => 1,
        };
    }
}
