//! Writes attributes as Amazon Ion, byte for byte like DynamoDB's exports.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_model::number::ArchivedNumber;
use evenkeel_model::{ArchivedAttribute, ArchivedAttributeValue, Number};
use std::io::Write;

/// A number with more zeros than this after the decimal point uses an exponent.
const ZEROS_MAX: usize = 5;
/// Keywords that must be quoted as names.
const WORDS: [&str; 4] = ["null", "true", "false", "nan"];

/// Writes attributes as a struct.
pub fn write_struct(out: &mut Vec<u8>, attributes: &[ArchivedAttribute]) {
    write_list(out, *b"{}", attributes, |out, attribute| {
        write_name(out, &attribute.name);
        out.push(b':');
        write_value(out, &attribute.value);
    });
}

fn write_list<T>(out: &mut Vec<u8>, [open, close]: [u8; 2], members: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    out.push(open);
    for (at, member) in members.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write(out, member);
    }
    out.push(close);
}

fn write_value(out: &mut Vec<u8>, value: &ArchivedAttributeValue) {
    match value {
        ArchivedAttributeValue::S(text) => write_quoted(out, text, '"'),
        ArchivedAttributeValue::N(number) => write_decimal(out, number),
        ArchivedAttributeValue::B(bytes) => write_binary(out, bytes),
        ArchivedAttributeValue::Bool(flag) => push(out, format_args!("{flag}")),
        ArchivedAttributeValue::Null => out.extend_from_slice(b"null"),
        ArchivedAttributeValue::M(entries) => write_struct(out, entries),
        ArchivedAttributeValue::L(elements) => write_list(out, *b"[]", elements, write_value),
        ArchivedAttributeValue::Ss(texts) => {
            out.extend_from_slice(b"$dynamodb_SS::");
            write_list(out, *b"[]", texts, |out, text| write_quoted(out, text, '"'));
        }
        ArchivedAttributeValue::Ns(numbers) => {
            out.extend_from_slice(b"$dynamodb_NS::");
            write_list(out, *b"[]", numbers, write_decimal);
        }
        ArchivedAttributeValue::Bs(blobs) => {
            out.extend_from_slice(b"$dynamodb_BS::");
            write_list(out, *b"[]", blobs, |out, bytes| write_binary(out, bytes));
        }
    }
}

fn push(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to memory does not fail");
}

fn write_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    push(out, format_args!("{{{{{}}}}}", BASE64.encode(bytes)));
}

fn write_name(out: &mut Vec<u8>, name: &str) {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
    let is_plain = !name.is_empty() && name.bytes().all(is_part) && !name.as_bytes()[0].is_ascii_digit();
    let number = name.strip_prefix('$').unwrap_or_default();
    // Unquoted, these would be symbol IDs.
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    match is_plain && !is_number && !WORDS.contains(&name) {
        true => out.extend_from_slice(name.as_bytes()),
        false => write_quoted(out, name, '\''),
    }
}

fn write_quoted(out: &mut Vec<u8>, text: &str, quote: char) {
    push(out, format_args!("{quote}"));
    for character in text.chars() {
        let escape = match character {
            '\0' => '0',
            '\x07' => 'a',
            '\x08' => 'b',
            '\t' => 't',
            '\n' => 'n',
            '\x0B' => 'v',
            '\x0C' => 'f',
            '\r' => 'r',
            '\\' => '\\',
            _ if character == quote => quote,
            _ if character.is_control() => {
                push(out, format_args!("\\x{:02x}", u32::from(character)));
                continue;
            }
            _ => {
                push(out, format_args!("{character}"));
                continue;
            }
        };
        push(out, format_args!("\\{escape}"));
    }
    push(out, format_args!("{quote}"));
}

fn write_decimal(out: &mut Vec<u8>, number: &ArchivedNumber) {
    // Checked when the item was written.
    let number = Number::from_archived(number).unwrap_or(Number::ZERO).to_string();
    let (sign, text) = match number.strip_prefix('-') {
        Some(text) => ("-", text),
        None => ("", number.as_str()),
    };
    match text.split_once('.') {
        None => {
            let digits = text.trim_end_matches('0');
            match text.len() - digits.len() {
                _ if digits.is_empty() => push(out, format_args!("0.")),
                0 => push(out, format_args!("{sign}{text}.")),
                zeros => push(out, format_args!("{sign}{digits}d{zeros}")),
            }
        }
        Some((whole, fraction)) => {
            let digits = fraction.trim_start_matches('0');
            match whole == "0" && fraction.len() - digits.len() > ZEROS_MAX {
                true => push(out, format_args!("{sign}{digits}d-{}", fraction.len())),
                false => push(out, format_args!("{sign}{text}")),
            }
        }
    }
}
