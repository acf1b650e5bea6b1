//! Text with wildcards and policy variables.

/// A compiled pattern. Matching does not allocate, and takes at most pattern length times text length steps.
#[derive(Debug)]
pub(crate) struct Pattern(Vec<Token>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
    /// `${aws:username}`
    User,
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
        Pattern(tokens(text, true).collect())
    }

    /// Compiles text with variables.
    pub fn parse(text: &str, has_wildcards: bool) -> Result<Pattern, String> {
        let (mut compiled, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            compiled.extend(tokens(before, has_wildcards));
            let (name, after) =
                after.split_once('}').ok_or_else(|| format!("unclosed variable in {text:?}"))?;
            match name {
                "*" | "?" | "$" => compiled.extend(tokens(name, false)),
                _ if name.eq_ignore_ascii_case("aws:username") => compiled.push(Token::User),
                _ => {
                    return Err(format!(
                        "unsupported variable {name:?}: only ${{aws:username}} is available"
                    ));
                }
            }
            rest = after;
        }
        compiled.extend(tokens(rest, has_wildcards));
        Ok(Pattern(compiled))
    }

    /// Whether the whole text matches, for this user.
    pub fn matches(&self, mut text: impl Iterator<Item = char> + Clone, user: &str) -> bool {
        // The position after the last `*`, and the text that it has not consumed.
        let (mut index, mut retry) = (0, None);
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
                Some(Token::User) => user.chars().all(|one| text.next() == Some(one)),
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
                Some(Token::Any | Token::User) => return true,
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
        slashes.nth(1).map(|(end, _)| Pattern(self.0[..end].to_vec()))
    }
}
