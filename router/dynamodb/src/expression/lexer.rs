//! The expression lexer and its syntax errors.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A name, keyword or function.
    Word,
    /// `#name`.
    Name,
    /// `:value`.
    Value,
    /// The index in brackets.
    Number,
    Symbol,
    Unreadable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    start: u32,
    /// For an opening bracket, the number of the token that closes it, if there is one.
    closed_by: Option<u32>,
}

impl Token<'_> {
    /// Whether it is this keyword, ignoring case.
    pub fn is_keyword(&self, keyword: &str) -> bool {
        self.kind == Kind::Word && self.text.eq_ignore_ascii_case(keyword)
    }

    fn start(&self) -> usize {
        self.start as usize
    }

    fn end(&self) -> usize {
        self.start() + self.text.len()
    }
}

#[derive(Debug)]
pub struct Lexed<'a> {
    source: &'a str,
    pub tokens: Vec<Token<'a>>,
}

impl<'a> Lexed<'a> {
    /// Tokenizes a source of less than 4 GB.
    pub fn new(source: &'a str) -> Lexed<'a> {
        let mut tokens: Vec<Token<'a>> = Vec::new();
        let mut open = Vec::new();
        let mut start = 0;
        loop {
            let rest = &source[start..];
            let blank = rest.find(|c: char| !c.is_ascii_whitespace()).unwrap_or(rest.len());
            start += blank;
            let rest = &source[start..];
            let Some(first) = rest.chars().next() else { return Lexed { source, tokens } };
            let in_brackets = tokens.last().is_some_and(|token| token.text == "[");
            let (kind, length) = measure(rest, first, in_brackets);
            match first {
                '(' => open.push(tokens.len()),
                ')' => {
                    if let Some(open) = open.pop() {
                        tokens[open].closed_by = Some(tokens.len() as u32);
                    }
                }
                _ => {}
            }
            tokens.push(Token { kind, text: &rest[..length], start: start as u32, closed_by: None });
            start += length;
        }
    }

    /// The error for an unexpected token at this index. `near` spans the previous to the next token.
    pub fn syntax_error(&self, at: usize) -> String {
        let Some(token) = self.tokens.get(at) else {
            let near = self.tokens.last().map_or(self.source, |last| last.text);
            return format!("Syntax error; token: \"<EOF>\", near: \"{near}\"");
        };
        let start = at.checked_sub(1).map_or(token.start(), |before| self.tokens[before].start());
        let end = self.tokens.get(at + 1).map_or(token.end(), Token::end);
        format!("Syntax error; token: \"{}\", near: \"{}\"", token.text, &self.source[start..end])
    }

    /// The token after the brackets that open at this index, if they are closed.
    pub fn after_brackets(&self, at: usize) -> Option<&Token<'a>> {
        self.tokens.get(self.tokens.get(at)?.closed_by? as usize + 1)
    }

    /// Whether the brackets that open at this number hold nothing but another pair.
    pub fn are_redundant(&self, at: usize) -> bool {
        let closed_by = |at: usize| self.tokens.get(at).and_then(|token| token.closed_by);
        closed_by(at).zip(closed_by(at + 1)).is_some_and(|(outer, inner)| outer == inner + 1)
    }
}

fn measure(rest: &str, first: char, in_brackets: bool) -> (Kind, usize) {
    let second = rest.as_bytes().get(1);
    let word =
        |text: &str| text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
    match first {
        '<' if matches!(second, Some(b'>' | b'=')) => (Kind::Symbol, 2),
        '>' if second == Some(&b'=') => (Kind::Symbol, 2),
        '=' | '<' | '>' | '(' | ')' | ',' | '.' | '[' | ']' | '+' | '-' => (Kind::Symbol, 1),
        '#' | ':' if word(&rest[1..]) > 0 => {
            (if first == '#' { Kind::Name } else { Kind::Value }, 1 + word(&rest[1..]))
        }
        // A name may hold underscores, but not begin with one.
        'a'..='z' | 'A'..='Z' => (Kind::Word, word(rest)),
        // If a number begins with 0, the token is this 0 alone.
        '0' if in_brackets => (Kind::Number, 1),
        '1'..='9' if in_brackets => (Kind::Number, rest.bytes().take_while(u8::is_ascii_digit).count()),
        _ => (Kind::Unreadable, first.len_utf8()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_keep_their_text_and_kind() {
        let found: Vec<_> =
            Lexed::new("#a.b[10]<>:v AND x_1").tokens.iter().map(|t| (t.kind, t.text)).collect();
        let expected = [
            (Kind::Name, "#a"),
            (Kind::Symbol, "."),
            (Kind::Word, "b"),
            (Kind::Symbol, "["),
            (Kind::Number, "10"),
            (Kind::Symbol, "]"),
            (Kind::Symbol, "<>"),
            (Kind::Value, ":v"),
            (Kind::Word, "AND"),
            (Kind::Word, "x_1"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn an_error_shows_the_neighbours_of_its_token() {
        let cases = [
            ("a = :v b c", 3, "Syntax error; token: \"b\", near: \":v b c\""),
            ("a =", 2, "Syntax error; token: \"<EOF>\", near: \"=\""),
            ("   ", 0, "Syntax error; token: \"<EOF>\", near: \"   \""),
            ("! a", 0, "Syntax error; token: \"!\", near: \"! a\""),
            ("a é b", 1, "Syntax error; token: \"é\", near: \"a é b\""),
            ("size(_x) = :v", 2, "Syntax error; token: \"_\", near: \"(_x\""),
        ];
        for (source, at, expected) in cases {
            assert_eq!(Lexed::new(source).syntax_error(at), expected, "{source}");
        }
    }

    #[test]
    fn brackets_around_brackets_alone_are_redundant() {
        let cases = [
            ("(a)", false),
            ("((a))", true),
            ("((a) AND (b))", false),
            ("((a)) AND (b)", true),
            ("((a)", false),
        ];
        for (source, expected) in cases {
            assert_eq!(Lexed::new(source).are_redundant(0), expected, "{source}");
        }
    }

    #[test]
    fn token_after_brackets_is_found() {
        let cases = [("((a) b) c", Some("c")), ("(a)", None), ("(a c", None)];
        for (source, expected) in cases {
            let lexed = Lexed::new(source);
            assert_eq!(lexed.after_brackets(0).map(|token| token.text), expected, "{source}");
        }
    }
}
