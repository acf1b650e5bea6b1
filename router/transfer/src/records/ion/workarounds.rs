//! Text that `ion-rs` 1.2 mishandles.
//!
//! It panics on a symbol id that overflows and on an escape that is no character. It also takes the start of a valid name
//! like `$1st` for a symbol id.

use super::scanner::{blank_bytes, token_bytes};
use crate::records::record::Unreadable;
use std::borrow::Cow;

/// A scanned value in a form that the library can parse.
///
/// # Errors
/// It is malformed.
pub fn prepare(value: &[u8]) -> Result<Cow<'_, str>, Unreadable> {
    let text = str::from_utf8(value).map_err(|error| Unreadable::NotUtf8(error.valid_up_to() + 1))?;
    if !value.windows(2).any(|pair| matches!(pair, [b'$', b'0'..=b'9'] | [b'\\', b'u' | b'U'])) {
        return Ok(text.into());
    }
    let mut prepared = String::new();
    let mut copied = 0;
    let mut end = 0;
    while let Some(start) = blank_bytes(&value[end..], true).map(|blank| end + blank)
        && let Ok(length) = token_bytes(&value[start..], true)
    {
        end = start + length;
        match &value[start..end] {
            [b'"' | b'\'', ..] => check_escapes(&text[start..end])
                .ok_or(Unreadable::Ion("an escape is not a valid character"))?,
            [b'$', b'0'..=b'9', rest @ ..] if !rest.iter().all(u8::is_ascii_digit) => {
                prepared.extend([&text[copied..start], " '", &text[start..end], "' "]);
                copied = end;
            }
            [b'$', b'0'..=b'9', ..] if text[start + 1..end].parse::<u32>().is_err() => {
                return Err(Unreadable::Ion("a symbol id is too large"));
            }
            _ => {}
        }
    }
    Ok(if copied == 0 { text.into() } else { (prepared + &text[copied..]).into() })
}

/// `None` unless each Unicode escape is a character or part of a surrogate pair.
fn check_escapes(mut text: &str) -> Option<()> {
    let code = |text: &str, digits| u32::from_str_radix(text.get(..digits)?, 16).ok();
    while let Some((_, rest)) = text.split_once('\\') {
        text = match rest.split_at_checked(1)? {
            ("u", rest) if (0xD800..0xDC00).contains(&code(rest, 4)?) => {
                let low = rest[4..].strip_prefix("\\u")?;
                (0xDC00..0xE000).contains(&code(low, 4)?).then_some(low)?
            }
            ("u", rest) => char::from_u32(code(rest, 4)?).and(Some(rest))?,
            ("U", rest) => char::from_u32(code(rest, 8)?).and(Some(rest))?,
            (_, rest) => rest,
        };
    }
    Some(())
}
