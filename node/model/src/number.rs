//! Numbers as DynamoDB has them: 38 significant decimal digits, 1E-130 to 9.99…E+125, and zero.
//!
//! A number is kept normalised (no trailing zero in the coefficient), so equal numbers are equal bytes.
//! The key encoding is order-preserving: comparing two encodings as bytes compares the numbers.
//!
//! | byte | meaning |
//! |---|---|
//! | 0 | 1 negative, 2 zero (and the end), 3 positive |
//! | 1 | decimal exponent of the first digit, plus 130 |
//! | 2… | pairs of digits, `10 a + b + 1` |
//! | last | 0 |
//!
//! All bytes after the first are complemented for negative numbers.
//!
//! This module reads, prints, compares and encodes; sums are made by `arithmetic`.

mod arithmetic;

use rkyv::{Archive, Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// Maximum number of significant digits.
pub const DIGITS_MAX: usize = 38;
/// Exponent of the first digit of the smallest magnitude.
pub const EXPONENT_MIN: i32 = -130;
/// Exponent of the first digit of the greatest magnitude.
pub const EXPONENT_MAX: i32 = 125;

/// A number's maximum contribution to item size.
const SIZE_BYTES_MAX: usize = 21;

static POWERS_OF_TEN: [u128; DIGITS_MAX + 1] = {
    let mut powers = [1; DIGITS_MAX + 1];
    let mut exponent = 1;
    while exponent <= DIGITS_MAX {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

const _: () =
    assert!(EXPONENT_MAX - EXPONENT_MIN == u8::MAX as i32, "the exponent fits one byte of the encoding");

/// A decimal number, `±coefficient × 10^exponent`, normalised.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Number {
    coefficient: u128,
    exponent: i16,
    negative: bool,
}

/// Why a text is not a [`Number`]. The messages are DynamoDB's own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NumberError {
    /// Not a decimal number.
    #[error("The parameter cannot be converted to a numeric value: {0}")]
    Syntax(String),
    /// More than 38 significant digits.
    #[error("Attempting to store more than 38 significant digits in a Number")]
    Digits,
    /// Above 9.99…E+125.
    #[error("Number overflow. Attempting to store a number with magnitude larger than supported range")]
    Overflow,
    /// Below 1E-130 and not zero.
    #[error("Number underflow. Attempting to store a number with magnitude smaller than supported range")]
    Underflow,
}

impl Number {
    /// Zero.
    pub const ZERO: Number = Number { coefficient: 0, exponent: 0, negative: false };

    /// Reads `[+-]digits[.digits][(e|E)[+-]digits]`; at least one digit is needed on either side of the point.
    pub fn parse(text: &str) -> Result<Number, NumberError> {
        let syntax = || NumberError::Syntax(text.chars().take(64).collect());
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent_text) = match unsigned.find(['e', 'E']) {
            Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
            None => (unsigned, None),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all_digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
        if whole.len() + fraction.len() == 0 || !all_digits(whole) || !all_digits(fraction) {
            return Err(syntax());
        }
        let exponent = exponent_text.map_or(Ok(0), |part| parse_exponent(part).ok_or_else(syntax))?;
        let digits = || whole.bytes().chain(fraction.bytes()).map(|b| u128::from(b - b'0'));
        let total = whole.len() + fraction.len();
        let Some(first) = digits().position(|d| d != 0) else {
            // DynamoDB checks the exponent of a zero too.
            return Number::checked(false, 0, exponent, 0).map(|_| Number::ZERO);
        };
        let last = total - 1 - trailing_zeros(whole, fraction);
        if last + 1 - first > DIGITS_MAX {
            return Err(NumberError::Digits);
        }
        let coefficient = digits().skip(first).take(last + 1 - first).fold(0, |sum, d| sum * 10 + d);
        let exponent_of_last = exponent + whole.len() as i64 - 1 - last as i64;
        Number::checked(text.starts_with('-'), coefficient, exponent_of_last, last - first)
    }

    /// A number from its normalised parts; `digits_after_first` is one less than the coefficient's digits.
    fn checked(
        negative: bool,
        coefficient: u128,
        exponent: i64,
        digits_after_first: usize,
    ) -> Result<Number, NumberError> {
        let magnitude = exponent + digits_after_first as i64;
        if magnitude > i64::from(EXPONENT_MAX) {
            return Err(NumberError::Overflow);
        }
        if magnitude < i64::from(EXPONENT_MIN) {
            return Err(NumberError::Underflow);
        }
        let exponent = i16::try_from(exponent).expect("between -167 and 125 by the checks above");
        Ok(Number { coefficient, exponent, negative })
    }

    /// Decodes and validates a number: untrusted input may hold any bits.
    #[doc(hidden)]
    pub fn from_archived(archived: &ArchivedNumber) -> Option<Number> {
        Number::from_parts(archived.negative, archived.coefficient.into(), archived.exponent.into())
    }

    /// `None` unless the parts are normalised and in range.
    #[inline]
    pub(crate) fn from_parts(negative: bool, coefficient: u128, exponent: i16) -> Option<Number> {
        Some(Number { coefficient, exponent, negative }).filter(Number::is_normal)
    }

    /// The sign, the coefficient and the exponent.
    #[inline]
    pub(crate) fn parts(&self) -> (bool, u128, i16) {
        (self.negative, self.coefficient, self.exponent)
    }

    /// Appends the bytes of an [`ArchivedNumber`].
    pub(crate) fn write_archived(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.coefficient.to_le_bytes());
        out.extend_from_slice(&self.exponent.to_le_bytes());
        out.push(self.negative.into());
    }

    #[inline]
    fn is_normal(&self) -> bool {
        if self.coefficient == 0 {
            return *self == Number::ZERO;
        }
        let digits = self.digit_count();
        let magnitude = i32::from(self.exponent) + digits as i32 - 1;
        let ends_with_zero = match u64::try_from(self.coefficient) {
            Ok(short) => short.is_multiple_of(10),
            Err(_) => self.coefficient.is_multiple_of(10),
        };
        !ends_with_zero && digits <= DIGITS_MAX && (EXPONENT_MIN..=EXPONENT_MAX).contains(&magnitude)
    }

    #[inline]
    fn digit_count(&self) -> usize {
        // 1233 / 4096 approximates log10(2), so the number of bits gives the digits or one less, without a division.
        let estimate = ((u128::BITS - self.coefficient.leading_zeros()) as usize * 1233) >> 12;
        estimate + usize::from(self.coefficient >= POWERS_OF_TEN[estimate])
    }

    /// DynamoDB's size of a number: a byte for the exponent, one for each pair of digits, and one for a
    /// minus. Pairs are counted from the decimal point (`1.5` and `120` have two, `15` and `1200` one), and
    /// those of zeros at either end count nothing.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        let digits = self.digit_count() as i32;
        if digits == 0 {
            return 1;
        }
        let last = i32::from(self.exponent);
        let pairs = ((last + digits - 1) >> 1) - (last >> 1) + 1;
        (1 + pairs as usize + usize::from(self.negative)).min(SIZE_BYTES_MAX)
    }

    /// Appends the order-preserving encoding (see the module's table).
    #[doc(hidden)]
    pub fn encode_key(&self, out: &mut Vec<u8>) {
        let digits = self.digit_count();
        if digits == 0 {
            out.push(2);
            return;
        }
        out.push(if self.negative { 1 } else { 3 });
        let start = out.len();
        let magnitude = i32::from(self.exponent) + digits as i32 - 1;
        out.push(u8::try_from(magnitude - EXPONENT_MIN).expect("a normal number's exponent fits"));
        let padded = self.coefficient * if digits % 2 == 1 { 10 } else { 1 };
        for pair in (0..digits.div_ceil(2) as u32).rev() {
            let two = (padded / 100u128.pow(pair)) % 100;
            out.push(two as u8 + 1);
        }
        out.push(0);
        if self.negative {
            for byte in &mut out[start..] {
                *byte = !*byte;
            }
        }
    }

    /// Decodes a number from the front of `bytes` and returns it with the rest; `None` if invalid.
    #[doc(hidden)]
    pub fn decode_key(bytes: &[u8]) -> Option<(Number, &[u8])> {
        let (&sign, rest) = bytes.split_first()?;
        let mask = match sign {
            2 => return Some((Number::ZERO, rest)),
            1 => 0xFF,
            3 => 0,
            _ => return None,
        };
        let (&exponent, rest) = rest.split_first()?;
        let pairs = rest.iter().take(DIGITS_MAX / 2 + 1).position(|&byte| byte ^ mask == 0)?;
        let mut coefficient = 0u128;
        for &byte in &rest[..pairs] {
            let two = (byte ^ mask) - 1;
            if two > 99 {
                return None;
            }
            coefficient = coefficient * 100 + u128::from(two);
        }
        let magnitude = i32::from(exponent ^ mask) + EXPONENT_MIN;
        let mut last = magnitude - (2 * pairs as i32 - 1);
        if coefficient != 0 && coefficient.is_multiple_of(10) {
            coefficient /= 10;
            last += 1;
        }
        let number = Number { coefficient, exponent: i16::try_from(last).ok()?, negative: sign == 1 };
        (coefficient != 0 && number.is_normal()).then_some((number, &rest[pairs + 1..]))
    }
}

fn trailing_zeros(whole: &str, fraction: &str) -> usize {
    whole.bytes().chain(fraction.bytes()).rev().take_while(|&b| b == b'0').count()
}

/// The exponent part of a number; saturates far outside the range, which the caller refuses.
fn parse_exponent(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let value = digits.bytes().fold(0i64, |sum, b| (sum * 10 + i64::from(b - b'0')).min(1_000_000_000));
    Some(if text.starts_with('-') { -value } else { value })
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let signum = |n: &Number| {
            if n.coefficient == 0 {
                0
            } else if n.negative {
                -1
            } else {
                1
            }
        };
        signum(self).cmp(&signum(other)).then_with(|| {
            let magnitude = compare_magnitude(self, other);
            if self.negative { magnitude.reverse() } else { magnitude }
        })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn compare_magnitude(a: &Number, b: &Number) -> Ordering {
    // Zero has no first digit. Its exponent of 0 would rank it above 0.01.
    let first = |n: &Number| (n.coefficient != 0).then(|| i32::from(n.exponent) + n.digit_count() as i32);
    let aligned = |n: &Number| n.coefficient * POWERS_OF_TEN[DIGITS_MAX - n.digit_count()];
    first(a).cmp(&first(b)).then_with(|| aligned(a).cmp(&aligned(b)))
}

impl fmt::Display for Number {
    /// Plain notation without an exponent, as DynamoDB prints numbers.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.negative {
            f.write_str("-")?;
        }
        let coefficient = self.coefficient;
        let places = usize::from(self.exponent.unsigned_abs());
        if self.exponent >= 0 {
            return write!(f, "{coefficient}{:0<places$}", "");
        }
        let scale = 10u128.checked_pow(places as u32);
        let (whole, fraction) =
            scale.map_or((0, coefficient), |scale| (coefficient / scale, coefficient % scale));
        write!(f, "{whole}.{fraction:0places$}")
    }
}

impl From<u64> for Number {
    fn from(value: u64) -> Self {
        let mut coefficient = u128::from(value);
        let mut exponent = 0;
        while coefficient != 0 && coefficient.is_multiple_of(10) {
            coefficient /= 10;
            exponent += 1;
        }
        Number { coefficient, exponent, negative: false }
    }
}

impl FromStr for Number {
    type Err = NumberError;

    fn from_str(text: &str) -> Result<Number, NumberError> {
        Number::parse(text)
    }
}

impl TryFrom<&Number> for u64 {
    type Error = NumberError;

    fn try_from(number: &Number) -> Result<u64, NumberError> {
        let refuse = || NumberError::Syntax(number.to_string());
        let power = u32::try_from(number.exponent).map_err(|_| refuse())?;
        let value = 10u128.checked_pow(power).and_then(|scale| number.coefficient.checked_mul(scale));
        let value = value.and_then(|value| u64::try_from(value).ok()).ok_or_else(refuse)?;
        if number.negative { Err(refuse()) } else { Ok(value) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn number(text: &str) -> Number {
        Number::parse(text).unwrap()
    }

    fn encoded(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        number(text).encode_key(&mut out);
        out
    }

    #[test]
    fn numbers_print_in_plain_notation() {
        let cases = [
            ("0", "0"),
            ("-0", "0"),
            ("0e125", "0"),
            ("0e-130", "0"),
            ("007.500", "7.5"),
            (".5", "0.5"),
            ("5.", "5"),
            ("1e3", "1000"),
            ("+1.25E1", "12.5"),
            ("-12e-3", "-0.012"),
            ("123456789012345678901234567890.12345678", "123456789012345678901234567890.12345678"),
        ];
        for (text, printed) in cases {
            assert_eq!(number(text).to_string(), printed, "{text}");
        }
        assert_eq!(number("1e125").to_string().len(), 126);
        assert_eq!("-12e-3".parse(), Ok(number("-0.012")));
        assert_eq!(number("1e-130").to_string().len(), 132);
    }

    #[test]
    fn invalid_numbers_are_rejected_with_a_reason() {
        for text in ["", "-", ".", "e5", "1e", "1e+", "0x10", " 1", "1 ", "NaN", "Infinity", "1_000", "١"] {
            assert!(matches!(Number::parse(text), Err(NumberError::Syntax(_))), "{text:?}");
        }
        assert_eq!(Number::parse("123456789012345678901234567890123456789"), Err(NumberError::Digits));
        assert_eq!(Number::parse("0e126"), Err(NumberError::Overflow));
        assert_eq!(Number::parse("0e-131"), Err(NumberError::Underflow));
        assert_eq!(Number::parse("1e126"), Err(NumberError::Overflow));
        assert_eq!(Number::parse("-1e99999999999999999999"), Err(NumberError::Overflow));
        assert_eq!(Number::parse("9.9e-131"), Err(NumberError::Underflow));
        assert!(Number::parse(&format!("{}e125", "9.".to_owned() + &"9".repeat(37))).is_ok());
        assert!(Number::parse(&format!("{}1", "0.".to_owned() + &"0".repeat(129))).is_ok());
    }

    #[test]
    fn a_number_counts_a_byte_for_each_pair_of_digits_from_the_decimal_point() {
        let digits = "12345678901234567890123456789012345678";
        let shifted = format!("1.{}", &digits[1..]);
        let cases = [
            ("0", 1),
            ("-0.00", 1),
            ("1", 2),
            ("12", 2),
            ("123", 3),
            ("1234", 3),
            ("123456", 4),
            ("0042", 2),
            ("10", 2),
            ("100", 2),
            ("120", 3),
            ("1200", 2),
            ("1010", 3),
            ("1.5", 3),
            ("1.200", 3),
            ("1.234", 4),
            ("3.14159", 5),
            ("100.5", 4),
            ("0.15", 2),
            ("0.015", 3),
            ("0.0000001", 2),
            ("1E125", 2),
            ("11E124", 2),
            ("1E-100", 2),
            ("1E-130", 2),
            ("-42", 3),
            ("-1.5", 4),
            (digits, 20),
            (&shifted, 21),
            (&format!("-{digits}"), 21),
            (&format!("-{shifted}"), 21),
        ];
        for (text, bytes) in cases {
            assert_eq!(number(text).size_bytes(), bytes, "{text}");
        }
    }

    #[test]
    fn the_key_encoding_of_version_1_is_frozen() {
        assert_eq!(encoded("0"), [2]);
        assert_eq!(encoded("1"), [3, 130, 11, 0]);
        assert_eq!(encoded("-1"), [1, !130, !11, 0xFF]);
        assert_eq!(encoded("1234.5"), [3, 133, 13, 35, 51, 0]);
    }

    #[test]
    fn the_key_encoding_sorts_as_the_numbers_do() {
        let ordered = [
            "-9e125",
            "-1e125",
            "-12.5",
            "-12.49",
            "-12",
            "-1",
            "-0.5",
            "-1e-130",
            "0",
            "1e-130",
            "0.5",
            "1",
            "1.01",
            "1.1",
            "9",
            "10",
            "10.000000000000000000000000000000000001",
            "11",
            "99",
            "100",
            "1e125",
        ];
        for pair in ordered.windows(2) {
            assert!(encoded(pair[0]) < encoded(pair[1]), "{pair:?}");
            assert!(number(pair[0]) < number(pair[1]), "{pair:?}");
        }
    }

    #[test]
    fn digits_are_counted_exactly_at_every_power_of_two_and_ten() {
        let powers = POWERS_OF_TEN.into_iter().chain((0..128).map(|bits| 1 << bits)).chain([u128::MAX]);
        for coefficient in powers.flat_map(|power| [power - 1, power]) {
            let expected = coefficient.checked_ilog10().map_or(0, |log| log as usize + 1);
            assert_eq!(Number { coefficient, ..Number::ZERO }.digit_count(), expected, "{coefficient}");
        }
    }

    #[test]
    fn integers_convert_both_ways() {
        for value in [0, 7, 10, 1_000_000, u64::MAX] {
            assert_eq!(u64::try_from(&Number::from(value)), Ok(value));
        }
        assert!(u64::try_from(&number("-1")).is_err());
        assert!(u64::try_from(&number("1.5")).is_err());
        assert!(u64::try_from(&number("1e30")).is_err());
    }

    fn any_number() -> impl Strategy<Value = Number> {
        (any::<bool>(), 1..10u128.pow(38), -130i32..=88).prop_map(|(negative, digits, exponent)| {
            let sign = if negative { "-" } else { "" };
            Number::parse(&format!("{sign}{digits}e{exponent}")).unwrap_or(Number::ZERO)
        })
    }

    proptest! {
        #[test]
        fn printing_and_encoding_round_trip(a in any_number()) {
            prop_assert_eq!(Number::parse(&a.to_string()), Ok(a));
            let mut bytes = Vec::new();
            a.encode_key(&mut bytes);
            bytes.push(77);
            prop_assert_eq!(Number::decode_key(&bytes), Some((a, &[77u8][..])));
        }

        #[test]
        fn bytes_compare_as_numbers(a in any_number(), b in any_number()) {
            let mut x = Vec::new();
            let mut y = Vec::new();
            a.encode_key(&mut x);
            b.encode_key(&mut y);
            prop_assert_eq!(x.cmp(&y), a.cmp(&b));
        }

        #[test]
        fn decoding_any_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = Number::decode_key(&bytes);
        }
    }
}
