//! The shared statement parser: tokens, names, paths, parameters and error reporting.
//!
//! Syntax errors take precedence. The first semantic error is recorded, and reported if the syntax is valid.

use super::lexer::{Kind, Token, tokens};
use crate::expression::InClause;
use crate::expression::operators::{Faults, comparator};
use evenkeel_expression::{OPERATORS_MAX, Path, Step};
use evenkeel_model::AttributeValue;
use evenkeel_model::limits::NESTING_LEVELS_READ_MAX;

/// An error message, worded like DynamoDB's.
pub type Fault = String;

/// Maximum bracket depth in conditions and operands, to bound stack use.
const OPEN_BRACKETS_MAX: usize = 100;

/// Keywords that can continue a statement, and so must be quoted to be names.
const KEYWORDS: &str = "SELECT FROM WHERE ORDER BY ASC DESC GROUP HAVING LIMIT INSERT INTO VALUE UPDATE SET REMOVE \
                        DELETE RETURNING AS NOT TRUE FALSE NULL MISSING";
/// Infix keywords, which must also be quoted.
const INFIX: &str = "AND OR IN IS BETWEEN LIKE";

pub const TRAILING: &str = "Unexpected token after expression";

const PARAMETER_COUNT: &str = "Number of parameters in request and statement don't match.";

pub fn malformed(detail: &str) -> Fault {
    format!("Statement wasn't well formed, can't be processed: {detail}")
}

pub struct Parser<'a> {
    source: &'a str,
    tokens: Vec<Token<'a>>,
    at: usize,
    parameters: &'a [AttributeValue],
    /// The number of parameters bound so far.
    taken: usize,
    operators: usize,
    open_brackets: usize,
    deferred: Option<Fault>,
}

pub fn parse<T>(
    source: &str,
    parameters: &[AttributeValue],
    body: impl FnOnce(&mut Parser<'_>) -> Result<T, Fault>,
) -> Result<T, Fault> {
    let mut parser = Parser {
        source,
        tokens: tokens(source).ok_or_else(|| malformed(""))?,
        at: 0,
        parameters,
        taken: 0,
        operators: 0,
        open_brackets: 0,
        deferred: None,
    };
    let parsed = body(&mut parser)?;
    parser.accept(";");
    if parser.peek().is_some() {
        return Err(malformed(TRAILING));
    }
    if parser.taken != parameters.len() {
        parser.defer(PARAMETER_COUNT);
    }
    parser.deferred.map_or(Ok(parsed), Err)
}

impl<'a> Parser<'a> {
    pub fn peek(&self) -> Option<Token<'a>> {
        self.tokens.get(self.at).copied()
    }

    pub fn advance(&mut self) {
        self.at += 1;
    }

    pub fn unexpected(&self) -> Fault {
        malformed(match self.peek() {
            Some(token) if is_one_of(&token, INFIX) || comparator(token.text).is_some() => {
                "Unexpected operator"
            }
            Some(token) if is_one_of(&token, KEYWORDS) => "Unexpected keyword",
            _ => "Unexpected term",
        })
    }

    /// Defers a semantic error, unless one is already recorded.
    pub fn defer(&mut self, fault: impl Into<Fault>) {
        if self.deferred.is_none() {
            self.deferred = Some(fault.into());
        }
    }

    pub fn is(&self, symbol: &str) -> bool {
        self.peek().is_some_and(|token| token.kind == Kind::Symbol && token.text == symbol)
    }

    pub fn accept(&mut self, symbol: &str) -> bool {
        let found = self.is(symbol);
        self.at += usize::from(found);
        found
    }

    pub fn expect(&mut self, symbol: &str) -> Result<(), Fault> {
        if self.accept(symbol) {
            return Ok(());
        }
        Err(malformed(match symbol {
            ")" => "Expected RIGHT_PAREN",
            "]" => "Expected RIGHT_BRACKET",
            "}" => "Expected RIGHT_CURLY",
            ">>" => "Expected RIGHT_DOUBLE_ANGLE_BRACKET",
            _ => return Err(self.unexpected()),
        }))
    }

    pub fn is_words(&self, words: &[&str]) -> bool {
        let found = self.tokens.iter().skip(self.at);
        found.zip(words).filter(|(token, word)| token.is_word(word)).count() == words.len()
    }

    pub fn accept_words(&mut self, words: &[&str]) -> bool {
        let found = self.is_words(words);
        self.at += if found { words.len() } else { 0 };
        found
    }

    pub fn accept_word(&mut self, word: &str) -> bool {
        self.accept_words(&[word])
    }

    /// Parses a comma-separated list up to its closing symbol.
    pub fn list<T>(
        &mut self,
        close: &str,
        mut element: impl FnMut(&mut Self) -> Result<T, Fault>,
    ) -> Result<Vec<T>, Fault> {
        let mut list = Vec::new();
        if self.accept(close) {
            return Ok(list);
        }
        loop {
            list.push(element(self)?);
            if !self.accept(",") {
                return self.expect(close).map(|()| list);
            }
        }
    }

    /// Parses a parenthesized construct, including both parentheses.
    pub fn in_brackets<T>(&mut self, inside: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        self.advance();
        self.open_brackets += 1;
        if self.open_brackets > OPEN_BRACKETS_MAX {
            return Err(format!("The statement has more than {OPEN_BRACKETS_MAX} brackets in each other"));
        }
        let found = inside(self)?;
        self.open_brackets -= 1;
        Ok(found)
    }

    pub fn operator(&mut self) -> Result<(), Fault> {
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            let count = self.operators;
            return Err(format!("The expression contains too many operators; operator count: {count}"));
        }
        Ok(())
    }

    /// Counts an operator that requires a following operand.
    pub fn infix(&mut self) -> Result<(), Fault> {
        match self.peek() {
            Some(_) => self.operator(),
            None => Err(malformed("Missing right-hand side expression of infix operator")),
        }
    }

    /// The function that is called here, if one is; nothing is consumed.
    pub fn peek_call(&self) -> Option<Token<'a>> {
        let is_open = self.tokens.get(self.at + 1).is_some_and(|token| token.text == "(");
        self.peek().filter(|token| is_open && token.kind == Kind::Word && !is_keyword(token))
    }

    pub fn name(&mut self) -> Option<String> {
        let token = self.peek()?;
        let name = match token.kind {
            Kind::Word if !is_keyword(&token) => token.text.to_owned(),
            Kind::Name => token.unquoted(),
            _ => return None,
        };
        self.advance();
        if name.is_empty() {
            self.defer("Path component cannot be an empty string");
        }
        Some(name)
    }

    /// `name { . name | [ number ] | [ name ] }`
    pub fn path(&mut self) -> Result<Path, Fault> {
        let name = self.name().ok_or_else(|| self.unexpected())?;
        let mut path = Path::attribute(name);
        loop {
            if self.accept(".") {
                let name = self.name().ok_or_else(|| malformed("Invalid path dot component"))?;
                path = path.then(Step::Name(name));
            } else if self.accept("[") {
                path = path.then(self.step()?);
                self.expect("]")?;
            } else {
                break;
            }
        }
        if path.steps().len() > NESTING_LEVELS_READ_MAX {
            let count = path.steps().len();
            self.defer(format!("The document path has too many nesting elements; nesting elements: {count}"));
        }
        Ok(path)
    }

    fn step(&mut self) -> Result<Step, Fault> {
        let token = self.peek().ok_or_else(|| self.unexpected())?;
        match token.kind {
            Kind::Number => {
                self.advance();
                let index = token.text.parse().map_err(|_| {
                    format!("List index is not within the allowable range; index: [{}]", token.text)
                })?;
                Ok(Step::Index(index))
            }
            Kind::Text => {
                self.advance();
                Ok(Step::Name(token.unquoted()))
            }
            _ => self.name().map(Step::Name).ok_or_else(|| self.unexpected()),
        }
    }

    /// Binds the next parameter to this question mark.
    pub fn parameter(&mut self) -> AttributeValue {
        self.advance();
        let parameter = self.parameters.get(self.taken).cloned();
        self.taken += 1;
        parameter.unwrap_or_else(|| {
            self.defer(PARAMETER_COUNT);
            AttributeValue::Null
        })
    }

    /// A token's position in DynamoDB's format: line, column and length.
    pub fn position(&self, token: &Token<'_>) -> String {
        let before = &self.source[..token.start];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        format!("{line}:{column}:{}", token.text.chars().count())
    }
}

impl Faults for Parser<'_> {
    fn defer_error(&mut self, _: InClause, fault: Fault) {
        self.defer(fault);
    }
}

fn is_keyword(token: &Token<'_>) -> bool {
    is_one_of(token, KEYWORDS) || is_one_of(token, INFIX)
}

fn is_one_of(token: &Token<'_>, words: &str) -> bool {
    words.split(' ').any(|word| token.is_word(word))
}
