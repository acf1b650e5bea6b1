//! Limits the length of error messages, and of the input that they quote.
//!
//! A text loses its middle, because DynamoDB's messages give the reason after the value. Lengths are those in a response,
//! where an escaped character takes up to six bytes.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};

pub const MESSAGE_BYTES_MAX: usize = 4096;
/// For the message of one action or statement. A response can have a hundred of them.
pub(crate) const ENTRY_MESSAGE_BYTES_MAX: usize = 512;
/// A value that just exceeds a limit of 1,024 characters is still quoted in full.
pub(crate) const QUOTE_BYTES_MAX: usize = 1280;

const GAP: &str = "...";
const ESCAPE_BYTES_MAX: usize = "\\u0000".len();

/// The text, or its two ends if it is longer than this.
pub fn abbreviated(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max / ESCAPE_BYTES_MAX || fitting_bytes(text.chars(), bytes_max) == text.len() {
        return text.into();
    }
    let half = (bytes_max - GAP.len()) / 2;
    let head = &text[..fitting_bytes(text.chars(), half)];
    let tail = &text[text.len() - fitting_bytes(text.chars().rev(), half)..];
    [head, GAP, tail].concat().into()
}

/// Like [`abbreviated`], without building the whole text first.
pub(crate) fn formatted(text: impl Display, bytes_max: usize) -> String {
    let mut ends = Ends { text: String::new(), end_bytes: bytes_max };
    write!(ends, "{text}").expect("the writer never fails");
    abbreviated(&ends.text, bytes_max).into_owned()
}

/// Joins the first members of a list, for a quote.
pub(crate) fn listed(members: impl IntoIterator<Item: Display>, separator: &str) -> String {
    let mut text = String::new();
    for (index, member) in members.into_iter().enumerate() {
        if index > 0 {
            text += separator;
        }
        if text.len() > QUOTE_BYTES_MAX {
            return text + GAP;
        }
        text += &formatted(member, QUOTE_BYTES_MAX);
    }
    text
}

/// The unescaped length of the characters that fit into this many bytes of JSON or XML.
fn fitting_bytes(characters: impl Iterator<Item = char>, bytes_max: usize) -> usize {
    let mut total = 0;
    let fits = |character: &char| {
        total += match character {
            '"' | '\\' => 2,
            '\0'..' ' | '&' | '<' | '>' => ESCAPE_BYTES_MAX,
            other => other.len_utf8(),
        };
        total <= bytes_max
    };
    characters.take_while(fits).map(char::len_utf8).sum()
}

/// A writer that drops the middle of a long text. It keeps at least `end_bytes` of each end.
struct Ends {
    text: String,
    end_bytes: usize,
}

impl Ends {
    fn middle(&self, text: &str) -> std::ops::Range<usize> {
        if text.len() <= 3 * self.end_bytes {
            return 0..0;
        }
        text.ceil_char_boundary(self.end_bytes)..text.floor_char_boundary(text.len() - self.end_bytes)
    }
}

impl Write for Ends {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let dropped = self.middle(part);
        self.text.extend([&part[..dropped.start], &part[dropped.end..]]);
        self.text.drain(self.middle(&self.text));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::{Cancellation, cancelled};
    use crate::request::{CreateTable, GetItem, PutItem, Scan};
    use crate::{ApiError, ErrorKind};

    fn response(error: &ApiError) -> String {
        let mut out = Vec::new();
        error.write_json(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_long_text_keeps_both_ends() {
        assert_eq!(abbreviated("0123456789", 10), "0123456789");
        assert_eq!(abbreviated("0123456789a", 10), "012...89a");
        for filler in ["x", "\u{1}", "\"", "🚢"] {
            let long = filler.repeat(10_000);
            let short = formatted(format_args!("head {long}{long} tail"), 100);
            assert_eq!(short, abbreviated(&format!("head {long}{long} tail"), 100));
            assert!(short.starts_with("head ") && short.ends_with(" tail"), "{short}");
            assert!(serde_json::to_string(&short).unwrap().len() <= 102, "{short}");
        }
    }

    #[test]
    fn errors_are_short_and_still_give_their_reason() {
        let long = "\\u0001".repeat(100_000);
        let elements = vec!["{}"; 8000].join(",");
        let set = vec![r#""a""#; 100_000].join(",");
        let parse = |template: &str| template.replace('@', &long).into_bytes();
        let table = format!(r#"{{"TableName":"ships","AttributeDefinitions":[],"KeySchema":[{elements}]}}"#);
        let item = format!(r#"{{"Item":{{"a":{{"SS":[{set}]}}}}}}"#);
        let cases = [
            (CreateTable::parse(table.as_bytes()).unwrap_err(), "16001 validation errors detected: "),
            (PutItem::parse(item.as_bytes()).unwrap_err(), "...] contains duplicates."),
            (GetItem::parse(&parse(r#"{"TableName":"@"}"#)).unwrap_err(), "less than or equal to 255"),
            (Scan::parse(&parse(r#"{"Limit":"@"}"#)).unwrap_err(), "cannot be converted to Integer"),
            (ApiError::new(ErrorKind::BackupNotFound, format!("{long} is unknown")), " is unknown"),
        ];
        for (error, reason) in cases {
            let response = response(&error);
            assert!(response.len() < MESSAGE_BYTES_MAX + 100, "{response:.200}");
            assert!(response.contains(reason), "{reason}: {response}");
        }
        let reasons = cancelled(vec![Cancellation::Invalid(long); 100]).unwrap();
        assert!(response(&reasons).len() < 64 * 1024);
    }
}
