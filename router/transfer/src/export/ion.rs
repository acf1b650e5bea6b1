//! Writes attributes as Amazon Ion, byte for byte like DynamoDB's exports.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_model::Number;
use evenkeel_model::compact::{Decoded, Map, Value};
use std::io::Write;

/// A number with more zeros than this after the decimal point uses an exponent.
const ZEROS_MAX: usize = 5;
/// Keywords that must be quoted as names.
const WORDS: [&str; 4] = ["null", "true", "false", "nan"];

pub fn write_struct(out: &mut Vec<u8>, attributes: Map<'_>) {
    write_list(out, *b"{}", attributes.iter(), |out, (name, value)| {
        write_name(out, &String::from_utf8_lossy(name));
        out.push(b':');
        write_value(out, value);
    });
}

fn write_list<T>(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    members: impl Iterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    out.push(open);
    for (at, member) in members.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write(out, member);
    }
    out.push(close);
}

fn write_value(out: &mut Vec<u8>, value: Value<'_>) {
    match value.decode() {
        Decoded::S(text) => write_quoted(out, &String::from_utf8_lossy(text), '"'),
        Decoded::N(number) => write_decimal(out, number),
        Decoded::B(bytes) => write_binary(out, bytes),
        Decoded::Bool(flag) => push(out, format_args!("{flag}")),
        Decoded::Null => out.extend_from_slice(b"null"),
        Decoded::M(entries) => write_struct(out, entries),
        Decoded::L(elements) => write_list(out, *b"[]", elements.iter(), write_value),
        Decoded::Ss(texts) => {
            out.extend_from_slice(b"$dynamodb_SS::");
            write_list(out, *b"[]", texts.iter(), write_value);
        }
        Decoded::Ns(numbers) => {
            out.extend_from_slice(b"$dynamodb_NS::");
            write_list(out, *b"[]", numbers.iter(), write_value);
        }
        Decoded::Bs(blobs) => {
            out.extend_from_slice(b"$dynamodb_BS::");
            write_list(out, *b"[]", blobs.iter(), write_value);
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
    if is_plain && !is_number && !WORDS.contains(&name) {
        out.extend_from_slice(name.as_bytes());
    } else {
        write_quoted(out, name, '\'');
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

fn write_decimal(out: &mut Vec<u8>, number: Number) {
    let number = number.to_string();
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
            if whole == "0" && fraction.len() - digits.len() > ZEROS_MAX {
                push(out, format_args!("{sign}{digits}d-{}", fraction.len()));
            } else {
                push(out, format_args!("{sign}{text}"));
            }
        }
    }
}
