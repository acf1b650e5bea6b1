//! The sender of a request, and the policy variables that describe it.

use crate::role::{ROLE_PREFIX, WebIdentity, provider};

const TAG_PREFIX: &str = "aws:principaltag/";

/// A user, or a session of a role.
#[derive(Clone, Copy, Debug, Default)]
pub struct Principal<'a> {
    /// The user's name, or `role/NAME`.
    pub name: &'a str,
    /// Who has assumed the role.
    pub identity: Option<&'a WebIdentity>,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Principal<'a> {
    fn from(name: &'a T) -> Principal<'a> {
        Principal { name: name.as_ref(), identity: None }
    }
}

/// A policy variable, which is also a condition key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Variable {
    Username,
    /// A tag, by its lower-case key.
    Tag(Box<str>),
    /// The subject of a token from this provider.
    Subject(Box<str>),
    /// Its audience.
    Audience(Box<str>),
}

impl Variable {
    pub const NAMES: &str = "aws:username, aws:PrincipalTag/KEY, ISSUER:sub and ISSUER:aud";

    pub fn parse(name: &str) -> Option<Variable> {
        let name = name.to_lowercase();
        if let Some(key) = name.strip_prefix(TAG_PREFIX) {
            // A comma would begin a default value.
            return (!key.is_empty() && !key.contains(',')).then(|| Variable::Tag(key.into()));
        }
        match name.rsplit_once(':')? {
            ("aws", "username") => Some(Variable::Username),
            ("" | "aws" | "dynamodb" | "saml" | "sts", _) => None,
            (issuer, "sub") => Some(Variable::Subject(provider(issuer).into())),
            (issuer, "aud") => Some(Variable::Audience(provider(issuer).into())),
            _ => None,
        }
    }
}

impl<'a> Principal<'a> {
    /// The last field of the user's or role's ARN.
    pub fn path(self) -> String {
        if self.is_role() { self.name.to_owned() } else { format!("user/{}", self.name) }
    }

    fn is_role(self) -> bool {
        self.name.starts_with(ROLE_PREFIX)
    }

    pub(crate) fn value(self, variable: &Variable) -> Option<&'a str> {
        let from = |issuer: &str| {
            self.identity.filter(|identity| provider(&identity.issuer).eq_ignore_ascii_case(issuer))
        };
        match variable {
            Variable::Username => (!self.is_role()).then_some(self.name),
            Variable::Tag(key) => Some(self.identity?.tags.get(&**key)?),
            Variable::Subject(issuer) => Some(&from(issuer)?.subject),
            Variable::Audience(issuer) => Some(&from(issuer)?.audience),
        }
    }
}
