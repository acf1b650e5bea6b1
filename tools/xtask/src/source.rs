//! What the checks need to know about a Rust file, read from its tokens.
//!
//! Patterns of tokens suffice, and unlike a parser they also look inside macros.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use proc_macro2::TokenTree::{self, Group, Ident, Literal, Punct};
use proc_macro2::{Delimiter, LexError, TokenStream};

/// The parts of a file. Lines count from 1.
#[derive(Default)]
pub struct Outline {
    /// The name of each function with a body, and its lines from `fn` to the closing brace.
    pub functions: Vec<(String, RangeInclusive<usize>)>,
    /// The lines of each item under `#[cfg(test)]`.
    pub tests: Vec<RangeInclusive<usize>>,
    /// Code that must not be committed, with its line.
    pub leftovers: Vec<(usize, &'static str)>,
    /// The line of each `#[path]` and `include!`, and its file if that is a plain string.
    pub includes: Vec<(usize, Option<String>)>,
    /// The lines that name one of serde_json's parsers.
    pub json_parsers: Vec<usize>,
    /// The line of each statement of the form `let (a, b) = (x, y);`.
    pub tuple_bindings: Vec<usize>,
    /// The names at the head of a path or of a `use`.
    pub roots: BTreeSet<String>,
}

impl Outline {
    pub fn of(source: &str) -> Result<Outline, LexError> {
        // The lexer would otherwise keep the text of every file.
        proc_macro2::extra::invalidate_current_thread_spans();
        let mut outline = Outline::default();
        outline.add(source.parse()?);
        Ok(outline)
    }

    fn add(&mut self, stream: TokenStream) {
        let tokens = Vec::from_iter(stream);
        for at in 0..tokens.len() {
            match &tokens[at..] {
                [Punct(hash), Group(attribute), item @ ..] if hash.as_char() == '#' => {
                    self.add_attribute(&Vec::from_iter(attribute.stream()), item);
                }
                [Ident(word), Ident(name), rest @ ..] if word == "use" || word == "fn" => {
                    if word == "use" {
                        self.roots.insert(name.to_string());
                    } else if let Some(Group(body)) = item_end(rest) {
                        self.functions.push((name.to_string(), line(&tokens[at])..=body.span().end().line));
                    }
                }
                [Ident(word), rest @ ..] if word == "let" && binds_tuple_literal(rest) => {
                    self.tuple_bindings.push(line(&tokens[at]));
                }
                [Ident(name), bang, Group(arguments), ..] if is(bang, '!') => {
                    if name == "dbg" {
                        self.leftovers.push((line(bang), "dbg!"));
                    } else if name == "include" {
                        self.includes
                            .push((line(bang), arguments.stream().into_iter().next().and_then(string)));
                    }
                }
                [Ident(name), rest @ ..]
                    if starts_with_colons(rest) && !starts_with_colons(&tokens[at.saturating_sub(2)..at]) =>
                {
                    self.roots.insert(name.to_string());
                    if name == "serde_json" && rest.get(2).is_some_and(names_json_parser) {
                        self.json_parsers.push(line(&tokens[at]));
                    }
                }
                [Group(group), ..] => self.add(group.stream()),
                _ => {}
            }
        }
    }

    /// `item` is everything after the attribute.
    fn add_attribute(&mut self, attribute: &[TokenTree], item: &[TokenTree]) {
        match attribute {
            [Ident(name), ..] if name == "ignore" => self.leftovers.push((line(&attribute[0]), "#[ignore]")),
            [Ident(name), _, file] if name == "path" => {
                self.includes.push((line(file), string(file.clone())))
            }
            [Ident(name), Group(arguments)] if name == "cfg_attr" => {
                let arguments = Vec::from_iter(arguments.stream());
                arguments
                    .split(|token| is(token, ','))
                    .skip(1)
                    .for_each(|inner| self.add_attribute(inner, item));
            }
            [Ident(name), Group(condition)] if name == "cfg" => {
                let condition = condition.to_string().replace(' ', "");
                if (condition == "(test)" || condition.starts_with("(all(test"))
                    && let Some(end) = item_end(item)
                {
                    self.tests.push(line(&attribute[0])..=end.span().end().line);
                }
            }
            _ => {}
        }
    }
}

/// The body or the semicolon that ends the first item.
fn item_end(tokens: &[TokenTree]) -> Option<&TokenTree> {
    let is_end = |(at, token): &(usize, &TokenTree)| match token {
        // In `Frame<{ LIMIT }>`, the braces are part of a type.
        Group(group) => {
            group.delimiter() == Delimiter::Brace
                && !tokens[..*at].last().is_some_and(|before| is(before, '<'))
        }
        _ => is(token, ';'),
    };
    tokens.iter().enumerate().find(is_end).map(|(_, token)| token)
}

/// Whether what follows `let` takes apart a tuple that it has just built. A `let … else` tests several values at once.
fn binds_tuple_literal(tokens: &[TokenTree]) -> bool {
    let (pattern, value) = match tokens {
        [pattern, equals, value, end, ..] if is(equals, '=') && is(end, ';') => (pattern, value),
        [pattern, colon, _, equals, value, end, ..] if is(colon, ':') && is(equals, '=') && is(end, ';') => {
            (pattern, value)
        }
        _ => return false,
    };
    is_tuple(pattern) && is_tuple(value)
}

fn is_tuple(token: &TokenTree) -> bool {
    let Group(group) = token else { return false };
    group.delimiter() == Delimiter::Parenthesis && group.stream().into_iter().any(|token| is(&token, ','))
}

/// Whether what follows `serde_json::` is a parser, or may import one.
fn names_json_parser(token: &TokenTree) -> bool {
    const PARSERS: [&str; 6] =
        ["from_str", "from_slice", "from_reader", "Deserializer", "StreamDeserializer", "de"];
    match token {
        Ident(name) => PARSERS.iter().any(|parser| name == parser),
        Group(names) => names.stream().into_iter().any(|name| names_json_parser(&name)),
        _ => is(token, '*'),
    }
}

fn is(token: &TokenTree, character: char) -> bool {
    matches!(token, Punct(punct) if punct.as_char() == character)
}

fn starts_with_colons(tokens: &[TokenTree]) -> bool {
    matches!(tokens, [first, second, ..] if is(first, ':') && is(second, ':'))
}

fn line(token: &TokenTree) -> usize {
    token.span().start().line
}

fn string(token: TokenTree) -> Option<String> {
    let Literal(literal) = token else { return None };
    Some(literal.to_string().strip_prefix('"')?.strip_suffix('"')?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_lengths_are_counted_from_the_keyword_to_the_closing_brace() {
        let source = "
pub const fn first(a: [u8; 4]) -> Frame<{ LIMIT }>
where
    A: Copy,
{
    if a { '}' } else { \"}\" }
    fn inner() {}
}
trait T { fn declared(&self) -> [u8; { 4 }]; fn given(&self) {} }
type Pointer = fn(u8) -> u8;
macro_rules! m { ($name:ident) => { fn $name() {} } }
";
        let expected = [("first", 2..=8), ("inner", 7..=7), ("given", 9..=9)];
        assert_eq!(
            Outline::of(source).unwrap().functions,
            expected.map(|(name, lines)| (name.to_owned(), lines))
        );
    }

    #[test]
    fn test_items_are_located_whatever_item_carries_the_attribute() {
        let source = "
fn a() {}
#[cfg(test)]
mod tests;
#[cfg(test)]
mod inline {
    #[cfg(not(test))]
    fn nested() {}
}
#[cfg(all(test, unix))]
use a::{b, c};
fn d() {}
";
        assert_eq!(Outline::of(source).unwrap().tests, [3..=4, 5..=9, 10..=11]);
    }

    #[test]
    fn a_crate_is_named_by_a_path_or_a_use_and_by_nothing_else() {
        for (code, expected) in [
            ("use quinn;", true),
            ("use quinn as _;", true),
            ("use quinn::Endpoint;", true),
            ("pub use quinn::{A, B};", true),
            ("fn f(e: &quinn::Endpoint) {}", true),
            ("fn f(e: quinn::Endpoint) {}", true),
            ("#[derive(Clone, quinn::Archive)]", true),
            ("use quinn_proto::Endpoint;", false),
            ("let quinn = 1;", false),
            ("use crate::quinn::A;", false),
            ("// use quinn::Endpoint;", false),
            ("let text = \"quinn::Endpoint\";", false),
        ] {
            assert_eq!(Outline::of(code).unwrap().roots.contains("quinn"), expected, "{code}");
        }
    }
}
