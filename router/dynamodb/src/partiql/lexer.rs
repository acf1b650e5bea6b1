//! The tokens of a statement.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A name, a keyword or a function.
    Word,
    /// `"name"`
    Name,
    /// `'text'`
    Text,
    /// A number without its sign.
    Number,
    Symbol,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    /// Its byte offset.
    pub start: usize,
}

impl Token<'_> {
    /// Whether it is this word, ignoring case.
    pub fn is_word(&self, word: &str) -> bool {
        self.kind == Kind::Word && self.text.eq_ignore_ascii_case(word)
    }

    /// The text between its quotes, with doubled quotes unescaped.
    pub fn unquoted(&self) -> String {
        let (quote, rest) = self.text.split_at(1);
        rest[..rest.len() - 1].replace(&quote.repeat(2), quote)
    }
}

/// Tokenizes a statement. Returns `None` on a lexical error, such as an unterminated string.
pub fn tokens(source: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut rest = skip_blanks(source)?;
    while !rest.is_empty() {
        let (kind, length) = measure(rest)?;
        tokens.push(Token { kind, text: &rest[..length], start: source.len() - rest.len() });
        rest = skip_blanks(&rest[length..])?;
    }
    Some(tokens)
}

fn skip_blanks(mut rest: &str) -> Option<&str> {
    loop {
        rest = rest.trim_start();
        if let Some(comment) = rest.strip_prefix("--") {
            rest = comment.find('\n').map_or("", |end| &comment[end..]);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = &comment[comment.find("*/")? + 2..];
        } else {
            return Some(rest);
        }
    }
}

/// The kind and the length of the first token.
fn measure(rest: &str) -> Option<(Kind, usize)> {
    const PAIRS: [&str; 7] = ["<<", ">>", "<=", ">=", "<>", "!=", "||"];
    let is_digit = |at: usize| rest.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    Some(match rest.chars().next()? {
        '\'' => (Kind::Text, quoted(rest)?),
        '"' => (Kind::Name, quoted(rest)?),
        'a'..='z' | 'A'..='Z' | '_' | '$' => {
            let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte);
            (Kind::Word, rest.bytes().take_while(is_part).count())
        }
        '0'..='9' => (Kind::Number, number(rest)?),
        '.' if is_digit(1) => (Kind::Number, number(rest)?),
        _ if PAIRS.iter().any(|pair| rest.starts_with(pair)) => (Kind::Symbol, 2),
        symbol if "=<>()[]{},.:;?*+-/%".contains(symbol) => (Kind::Symbol, 1),
        _ => return None,
    })
}

/// The length of a text with both of its quotes.
fn quoted(rest: &str) -> Option<usize> {
    let bytes = rest.as_bytes();
    let mut end = 1;
    loop {
        end += bytes[end..].iter().position(|byte| *byte == bytes[0])? + 1;
        if bytes.get(end) != Some(&bytes[0]) {
            return Some(end);
        }
        end += 1;
    }
}

/// The length of `digits [ . digits ] [ e [ + | - ] digits ]`.
fn number(rest: &str) -> Option<usize> {
    let digits = |from: usize| rest[from..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = digits(0);
    let mut decimals = 0;
    if rest[end..].starts_with('.') {
        decimals = digits(end + 1);
        end += 1 + decimals;
    }
    if rest[end..].starts_with(['e', 'E']) {
        let sign = end + 1;
        end = sign + usize::from(rest[sign..].starts_with(['+', '-']));
        end += digits(end);
        // DynamoDB limits the exponent and the scale (decimals minus exponent) to 32 bits.
        let exponent: i32 = rest[sign..end].parse().ok()?;
        i32::try_from(decimals).ok()?.checked_sub(exponent)?;
    }
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_keep_their_text_and_kind() {
        let source = "SELECT \"a\"\"b\" -- all\n, x_1 /* of\n it */ = 'it''s' << .5e-3 >>";
        let found: Vec<_> = tokens(source).unwrap().iter().map(|token| (token.kind, token.text)).collect();
        let expected = [
            (Kind::Word, "SELECT"),
            (Kind::Name, "\"a\"\"b\""),
            (Kind::Symbol, ","),
            (Kind::Word, "x_1"),
            (Kind::Symbol, "="),
            (Kind::Text, "'it''s'"),
            (Kind::Symbol, "<<"),
            (Kind::Number, ".5e-3"),
            (Kind::Symbol, ">>"),
        ];
        assert_eq!(found, expected);
        let unquoted = |at: usize| tokens(source).unwrap()[at].unquoted();
        assert_eq!([unquoted(1), unquoted(5)], ["a\"b", "it's"]);
    }

    #[test]
    fn invalid_tokens_stop_the_lexer() {
        for source in ["'open", "\"open", "/* open", "a # b", "1e+", "5.e", "é", "a ~ b", "'"] {
            assert_eq!(tokens(source), None, "{source}");
        }
        assert_eq!(tokens(" -- nothing"), Some(Vec::new()));
    }

    #[test]
    fn an_exponent_has_32_bits() {
        let is_number = |source: &str| tokens(source).is_some();
        assert!(is_number("1e2147483647") && is_number("1.5e-2147483646"));
        assert!(!is_number("1e2147483648") && !is_number("1.5e-2147483647"));
    }
}
