//! The shared expression parser: tokens, paths, placeholders and error reporting.
//!
//! Syntax errors take precedence. A semantic error (an undefined placeholder, a wrong operand type) is recorded with
//! its [`Rank`], and reported at the end if the syntax is valid.

use super::lexer::{Kind, Lexed, Token};
use super::operators::Faults;
use super::placeholders::Placeholders;
use super::reserved::is_reserved;
use crate::error::ApiError;
use evenkeel_expression::{OPERATORS_MAX, Path, Step};
use evenkeel_model::AttributeValue;
use evenkeel_model::limits::{EXPRESSION_BYTES_MAX, NESTING_LEVELS_READ_MAX};

/// An error message, without the prefix that names the expression.
pub type Fault = String;

/// The priority of a semantic error; the lowest rank is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// Redundant parentheses.
    Brackets,
    /// A function that does not exist.
    UnknownFunction,
    /// A function that is not allowed in this context.
    MisusedFunction,
    /// A name that needs a placeholder.
    Reserved,
    /// An error in the clause with this index.
    Clause(u16, InClause),
}

/// Error ranks within a clause: one test of a condition, or any other whole expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InClause {
    /// A placeholder that is not defined.
    Placeholder,
    /// Too few or too many operands, or operands that a section of an update does not take.
    Operands,
    /// Operands that must differ but are the same.
    Distinct,
    Other,
}

/// Maximum bracket depth. Each non-redundant pair contains an operator, so deeper nesting is never valid.
const OPEN_BRACKETS_MAX: usize = OPERATORS_MAX + 2;

pub struct Parser<'a> {
    lexed: Lexed<'a>,
    at: usize,
    placeholders: &'a Placeholders,
    operators: usize,
    open_brackets: usize,
    clause: u16,
    deferred: Option<(Rank, Fault)>,
    /// Whether the operand was the folded size of a constant.
    pub size_of_constant: bool,
}

/// Parses an expression of a parameter, such as `ConditionExpression`.
pub fn parse<T>(
    parameter: &str,
    source: &str,
    placeholders: &Placeholders,
    body: impl FnOnce(&mut Parser<'_>) -> Result<T, Fault>,
) -> Result<T, ApiError> {
    let parsed = parse_all(source, placeholders, body);
    parsed.map_err(|fault| ApiError::validation(format!("Invalid {parameter}: {fault}")))
}

fn parse_all<T>(
    source: &str,
    placeholders: &Placeholders,
    body: impl FnOnce(&mut Parser<'_>) -> Result<T, Fault>,
) -> Result<T, Fault> {
    if source.is_empty() {
        return Err("The expression can not be empty;".to_owned());
    }
    if source.len() > EXPRESSION_BYTES_MAX {
        return Err("Expression size has exceeded the maximum allowed size;".to_owned());
    }
    let mut parser = Parser {
        lexed: Lexed::new(source),
        at: 0,
        placeholders,
        operators: 0,
        open_brackets: 0,
        clause: 0,
        deferred: None,
        size_of_constant: false,
    };
    let parsed = body(&mut parser)?;
    if parser.peek().is_some() {
        return Err(parser.unexpected());
    }
    match parser.deferred {
        Some((_, fault)) => Err(fault),
        None => Ok(parsed),
    }
}

impl<'a> Parser<'a> {
    pub fn peek(&self) -> Option<Token<'a>> {
        self.lexed.tokens.get(self.at).copied()
    }

    pub fn peek_second(&self) -> Option<Token<'a>> {
        self.lexed.tokens.get(self.at + 1).copied()
    }

    pub fn advance(&mut self) {
        self.at += 1;
    }

    pub fn unexpected(&self) -> Fault {
        self.lexed.syntax_error(self.at)
    }

    /// Defers a semantic error, unless one with precedence is already recorded.
    pub fn defer(&mut self, rank: Rank, fault: impl Into<Fault>) {
        if self.deferred.as_ref().is_none_or(|(before, _)| rank < *before) {
            self.deferred = Some((rank, fault.into()));
        }
    }

    pub fn defer_in_clause(&mut self, kind: InClause, fault: impl Into<Fault>) {
        self.defer(Rank::Clause(self.clause, kind), fault);
    }

    /// Starts a new clause, whose errors rank after earlier ones.
    pub fn end_clause(&mut self) {
        self.clause = self.clause.saturating_add(1);
    }

    pub fn is_symbol(&self, symbol: &str) -> bool {
        self.peek().is_some_and(|token| token.kind == Kind::Symbol && token.text == symbol)
    }

    pub fn accept(&mut self, symbol: &str) -> bool {
        let found = self.is_symbol(symbol);
        self.at += usize::from(found);
        found
    }

    pub fn expect(&mut self, symbol: &str) -> Result<(), Fault> {
        if self.accept(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// The token after the brackets that open here or after the next token, if they are closed.
    pub fn after_brackets(&self) -> Option<Token<'a>> {
        let at = self.at + usize::from(!self.is_symbol("("));
        self.lexed.after_brackets(at).copied()
    }

    /// Consumes an opening bracket and any redundant ones, which are an error. Returns how many [`Parser::close`] must
    /// consume.
    pub fn open(&mut self) -> Result<usize, Fault> {
        let mut count = 1;
        while self.lexed.are_redundant(self.at) {
            self.defer(Rank::Brackets, "The expression has redundant parentheses;");
            self.advance();
            count += 1;
        }
        self.advance();
        self.open_brackets += 1;
        if self.open_brackets > OPEN_BRACKETS_MAX {
            return Err(self.lexed.syntax_error(self.lexed.tokens.len()));
        }
        Ok(count)
    }

    /// Consumes the brackets that close what [`Parser::open`] opened.
    pub fn close(&mut self, count: usize) -> Result<(), Fault> {
        self.open_brackets -= 1;
        (0..count).try_for_each(|_| self.expect(")"))
    }

    pub fn is_keyword(&self, keyword: &str) -> bool {
        self.peek().is_some_and(|token| token.is_keyword(keyword))
    }

    pub fn accept_keyword(&mut self, keyword: &str) -> bool {
        let found = self.is_keyword(keyword);
        self.at += usize::from(found);
        found
    }

    /// The function that is called here, if one is; nothing is consumed.
    pub fn peek_call(&self) -> Option<&'a str> {
        let word = self.peek()?;
        let open = self.peek_second()?;
        (word.kind == Kind::Word && open.text == "(" && !is_logic_keyword(word.text)).then_some(word.text)
    }

    pub fn operator(&mut self) -> Result<(), Fault> {
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            return Err(format!(
                "The expression contains too many operators; operator count: {}",
                self.operators
            ));
        }
        Ok(())
    }

    /// `name ( '.' name | '[' number ']' )*`
    pub fn path(&mut self) -> Result<Path, Fault> {
        let mut path = Path::attribute(self.name()?);
        loop {
            if self.accept(".") {
                path = path.then(Step::Name(self.name()?));
            } else if self.accept("[") {
                let token = self.peek().filter(|token| token.kind == Kind::Number);
                let number = token.ok_or_else(|| self.unexpected())?.text;
                self.advance();
                self.expect("]")?;
                let index = number.parse().map_err(|_| {
                    format!("List index is not within the allowable range; index: [{number}]")
                })?;
                path = path.then(Step::Index(index));
            } else {
                break;
            }
        }
        if path.steps().len() > NESTING_LEVELS_READ_MAX {
            let count = path.steps().len();
            let fault = format!("The document path has too many nesting elements; nesting elements: {count}");
            self.defer_in_clause(InClause::Other, fault);
        }
        Ok(path)
    }

    fn name(&mut self) -> Result<String, Fault> {
        let token = self.peek().ok_or_else(|| self.unexpected())?;
        let name = match token.kind {
            Kind::Word if !is_grammar_keyword(token.text) => {
                if is_reserved(token.text) {
                    let fault =
                        format!("Attribute name is a reserved keyword; reserved keyword: {}", token.text);
                    self.defer(Rank::Reserved, fault);
                }
                token.text.to_owned()
            }
            Kind::Name => match self.placeholders.name(token.text) {
                Ok(name) => name.to_owned(),
                Err(fault) => {
                    self.defer_in_clause(InClause::Placeholder, fault);
                    String::new()
                }
            },
            _ => return Err(self.unexpected()),
        };
        self.advance();
        Ok(name)
    }

    pub fn is_value(&self) -> bool {
        self.peek().is_some_and(|token| token.kind == Kind::Value)
    }

    /// `:value`
    pub fn value(&mut self) -> Result<AttributeValue, Fault> {
        let token = self.peek().filter(|token| token.kind == Kind::Value);
        let token = token.ok_or_else(|| self.unexpected())?;
        self.advance();
        match self.placeholders.value(token.text) {
            Ok(value) => Ok(value.clone()),
            Err(fault) => {
                self.defer_in_clause(InClause::Placeholder, fault);
                Ok(AttributeValue::Null)
            }
        }
    }
}

impl Faults for Parser<'_> {
    fn defer_error(&mut self, kind: InClause, fault: Fault) {
        self.defer_in_clause(kind, fault);
    }
}

/// Whether a word is a grammar keyword. Used as a name, it gives a syntax error instead of a reserved-word error.
fn is_grammar_keyword(word: &str) -> bool {
    ["SET", "REMOVE", "ADD", "DELETE"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
        || is_logic_keyword(word)
}

fn is_logic_keyword(word: &str) -> bool {
    ["AND", "OR", "NOT", "BETWEEN", "IN"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

/// Up to this number of paths, each is compared with every other.
const FEW_PATHS: usize = 16;

/// The error for overlapping or conflicting paths, if any.
pub fn overlap(paths: &[&Path]) -> Option<Fault> {
    if paths.len() > FEW_PATHS {
        // In sorted order, a path that clashes with any other also clashes with its neighbour.
        let mut sorted = paths.to_vec();
        sorted.sort_unstable();
        if sorted.windows(2).all(|pair| clash(pair[0], pair[1]).is_none()) {
            return None;
        }
    }
    let pairs =
        paths.iter().enumerate().flat_map(|(at, one)| paths[at + 1..].iter().map(move |two| (one, two)));
    let (one, two, how) = pairs.filter_map(|(one, two)| Some((one, two, clash(one, two)?))).next()?;
    Some(format!(
        "Two document paths {how} with each other; must remove or rewrite one of these paths; path one: {one}, path two: {two}"
    ))
}

/// How two paths clash: one is a prefix of the other, or one expects a list where the other expects a map.
fn clash(one: &Path, two: &Path) -> Option<&'static str> {
    let one = one.steps();
    let two = two.steps();
    let common = one.iter().zip(two).take_while(|(a, b)| a == b).count();
    match (one.get(common), two.get(common)) {
        (None, _) | (_, None) => Some("overlap"),
        (Some(Step::Name(_)), Some(Step::Index(_))) | (Some(Step::Index(_)), Some(Step::Name(_))) => {
            Some("conflict")
        }
        _ => None,
    }
}
