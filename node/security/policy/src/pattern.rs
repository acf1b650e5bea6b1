//! Text with wildcards and policy variables.

use crate::principal::{Principal, Variable};

/// A compiled pattern. Matching does not allocate, and takes at most pattern length times text length steps.
#[derive(Debug)]
pub(crate) struct Pattern(Vec<Token>, Vec<Variable>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
    /// The variable with this index. Its value is literal text; without one, it matches nothing.
    Variable(u32),
}

fn tokens(text: &str, has_wildcards: bool) -> impl Iterator<Item = Token> {
    text.chars().map(move |one| match one {
        '*' if has_wildcards => Token::Any,
        '?' if has_wildcards => Token::One,
        one => Token::Literal(one),
    })
}

impl Pattern {
    /// Compiles text with wildcards but no variables.
    pub fn wildcards(text: &str) -> Pattern {
        Pattern(tokens(text, true).collect(), Vec::new())
    }

    /// Compiles text with variables.
    pub fn parse(text: &str, has_wildcards: bool) -> Result<Pattern, String> {
        let mut compiled = Vec::new();
        let mut variables = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            compiled.extend(tokens(before, has_wildcards));
            let (name, after) =
                after.split_once('}').ok_or_else(|| format!("unclosed variable in {text:?}"))?;
            match name {
                "*" | "?" | "$" => compiled.extend(tokens(name, false)),
                _ => {
                    let unsupported =
                        || format!("unsupported variable {name:?}: the variables are {}", Variable::NAMES);
                    compiled.push(Token::Variable(variables.len() as u32));
                    variables.push(Variable::parse(name).ok_or_else(unsupported)?);
                }
            }
            rest = after;
        }
        compiled.extend(tokens(rest, has_wildcards));
        Ok(Pattern(compiled, variables))
    }

    /// Whether the whole text matches, for this user.
    pub fn matches<'a>(
        &self,
        text: impl Iterator<Item = char> + Clone,
        user: impl Into<Principal<'a>>,
    ) -> bool {
        let user = user.into();
        self.matches_with(text, |variable| user.value(variable))
    }

    /// Whether the whole text matches, with these values of variables.
    pub fn matches_with<V: AsRef<str>>(
        &self,
        mut text: impl Iterator<Item = char> + Clone,
        value: impl Fn(&Variable) -> Option<V>,
    ) -> bool {
        // The position after the last `*`, and the text that it has not consumed.
        let mut index = 0;
        let mut retry = None;
        loop {
            let is_match = match self.0.get(index) {
                None if text.next().is_none() => return true,
                None => false,
                Some(Token::Any) if index + 1 == self.0.len() => return true,
                Some(Token::Any) => {
                    retry = Some((index + 1, text.clone()));
                    true
                }
                Some(Token::One) => text.next().is_some(),
                Some(Token::Literal(one)) => text.next() == Some(*one),
                Some(&Token::Variable(variable)) => value(&self.1[variable as usize])
                    .is_some_and(|value| value.as_ref().chars().all(|one| text.next() == Some(one))),
            };
            index += 1;
            if !is_match {
                let Some((after_any, rest)) = &mut retry else { return false };
                if rest.next().is_none() {
                    return false;
                }
                (index, text) = (*after_any, rest.clone());
            }
        }
    }

    /// Whether some text with this prefix may match, for some user.
    pub fn may_start_with(&self, prefix: &str) -> bool {
        let mut tokens = self.0.iter();
        for one in prefix.chars() {
            match tokens.next() {
                Some(Token::Any | Token::Variable(_)) => return true,
                Some(&token) if token == Token::One || token == Token::Literal(one) => {}
                _ => return false,
            }
        }
        true
    }

    /// Whether it is like `table/orders`, which matches none of the table's parts.
    pub fn is_one_table(&self) -> bool {
        !self.0.contains(&Token::Any) && self.parent().is_none()
    }

    /// For a pattern such as `table/orders/index/by-date`, the pattern of the table.
    pub fn parent(&self) -> Option<Pattern> {
        let mut slashes = self.0.iter().enumerate().filter(|(_, token)| **token == Token::Literal('/'));
        slashes.nth(1).map(|(end, _)| Pattern(self.0[..end].to_vec(), self.1.clone()))
    }
}
