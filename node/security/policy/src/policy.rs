//! A policy document.

use crate::condition::{Context, Key};
use crate::home::{Foreign, Home};
use crate::json::{Object, list};
use crate::premises::{Premises, Routers};
use crate::principal::Principal;
use crate::resource::Resource;
use crate::statement::{Decision, Scope, Statement};

/// Maximum size of a document, including whitespace.
pub const DOCUMENT_BYTES_MAX: usize = 20 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// It has this many bytes.
    #[error("its {0} bytes exceed the maximum policy size of {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge(usize),
    /// Its syntax or top level is invalid.
    #[error("{0}")]
    Document(String),
    /// The statement with this number, counted from 1, is invalid or unsupported.
    #[error("statement {0}: {1}")]
    Statement(usize, String),
    /// The Allow with this number names this ARN, whose account may or may not be meant to be the cluster's.
    #[error(
        "statement {0}: {1} names another account, which gets no access here; use account 000000000000, or make that \
         account this cluster's with `evenkeel policy enforce-arns --account ID`"
    )]
    UnknownAccount(usize, String),
    /// The statement with this number grants access by an ARN whose region may or may not be meant to be the cluster's.
    #[error(
        "statement {number}: {arn} is not in {served}, the routers' http.region, but applies to the local tables while \
         this cluster has no region name; set one with `evenkeel policy enforce-arns --region NAME`"
    )]
    UnknownRegion { number: usize, arn: String, served: String },
    /// The statement with this number tests an address that may be a load balancer's.
    #[error(
        "statement {0}: aws:SourceIp may be the address of a load balancer, because the routers have not declared \
         their proxies; set http.trusted_proxies on every router, to [] if there are none, or pass --trusted-proxy to \
         `evenkeel dev`"
    )]
    UndeclaredProxies(usize),
}

impl PolicyError {
    /// Whether a policy with this unmet premise may be stored once more, unchanged. It is in force anyway, and a deployment
    /// that declares it must keep working after an upgrade.
    fn spares_stored(&self) -> bool {
        matches!(self, PolicyError::UnknownRegion { .. } | PolicyError::UndeclaredProxies(_))
    }
}

/// Fails with the first of a document's unmet premises that prevents storing it. `is_stored` if it would change nothing.
///
/// # Errors
/// That premise.
pub fn require_premises(unmet: Vec<PolicyError>, is_stored: bool) -> Result<(), PolicyError> {
    unmet.into_iter().find(|premise| !(is_stored && premise.spares_stored())).map_or(Ok(()), Err)
}

/// A compiled policy.
#[derive(Debug)]
pub struct Policy {
    statements: Vec<Statement>,
}

impl Policy {
    /// Compiles a document without a cluster, to validate it. Regions and accounts are ignored.
    ///
    /// # Errors
    /// The first element that is invalid or cannot be enforced.
    pub fn parse(document: &str, scope: Scope<'_>) -> Result<Policy, PolicyError> {
        Policy::parse_at(document, scope, None)
    }

    pub(crate) fn parse_at(
        document: &str,
        scope: Scope<'_>,
        home: Option<&Home>,
    ) -> Result<Policy, PolicyError> {
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(PolicyError::TooLarge(document.len()));
        }
        let parse = |(json, number)| {
            Statement::parse(json, scope, home).map_err(|reason| PolicyError::Statement(number, reason))
        };
        let statements = statements(document).map_err(PolicyError::Document)?;
        Ok(Policy { statements: statements.into_iter().zip(1..).map(parse).collect::<Result<_, _>>()? })
    }

    /// The substitute for a stored policy that only a later release understands.
    pub(crate) fn deny_all() -> Policy {
        let document = r#"{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}"#;
        Policy::parse(document, Scope::User).expect("the document is valid")
    }

    /// Evaluates an action. Without a context, a conditional Allow grants nothing and a conditional Deny applies.
    pub fn decide<'a>(
        &self,
        user: impl Into<Principal<'a>>,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        let user = user.into();
        let decisions = self.statements.iter().map(|one| one.decide(user, action, resource, context));
        decisions.max().unwrap_or_default()
    }

    /// Whether it allows a user this action on some resource, under some condition.
    pub fn may_allow(&self, user: &str, action: &str) -> bool {
        self.allows(user).any(|statement| statement.actions.contains(action))
    }

    /// Whether it has an Allow statement for a user.
    pub fn has_allow(&self, user: &str) -> bool {
        self.allows(user).next().is_some()
    }

    /// Where it probably does not do what its author intends.
    pub fn warnings(&self, scope: Scope<'_>) -> Vec<String> {
        let numbered = |(statement, number): (&Statement, usize)| {
            statement.warnings(scope).into_iter().map(move |text| format!("statement {number}: {text}"))
        };
        self.statements.iter().zip(1..).flat_map(numbered).collect()
    }

    /// Why it would not do what it says in the cluster for which it was compiled. A new policy must have no such reason.
    pub fn unmet_premises(&self, home: &Home, routers: &Routers) -> Vec<PolicyError> {
        Premises::unmet(self.statements.iter().map(|statement| &statement.premises), home, routers)
    }

    /// Where it may grant more than in AWS, because the operator has chosen to ignore regions.
    pub fn excess_grants(&self) -> Vec<String> {
        self.describe_foreign(|Foreign { arn, matches, grants }| {
            (*matches && *grants).then(|| {
                format!("the region of {arn} is ignored, so it grants more than in AWS; see `evenkeel policy enforce-arns`")
            })
        })
    }

    /// The ARNs that match nothing, because they name another region or account.
    pub fn unmatched_arns(&self) -> Vec<String> {
        self.describe_foreign(|Foreign { arn, matches, grants }| {
            (!matches).then(|| format!("{arn} {} nothing here", if *grants { "grants" } else { "restricts" }))
        })
    }

    fn describe_foreign(&self, describe: fn(&Foreign) -> Option<String>) -> Vec<String> {
        let numbered = self.statements.iter().zip(1..).flat_map(|(statement, number)| {
            statement
                .foreign
                .iter()
                .filter_map(describe)
                .map(move |text| format!("statement {number}: {text}"))
        });
        numbered.collect()
    }

    pub(crate) fn allows(&self, user: &str) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(move |one| !one.is_deny && !one.actions.is_empty() && one.names(user))
    }

    pub(crate) fn needs_keys(&self) -> bool {
        self.statements.iter().any(|one| one.tests(Key::LeadingKeys) || one.tests(Key::FullTableScan))
    }
}

pub(crate) fn statements(document: &str) -> Result<Vec<&str>, String> {
    let mut object = Object::parse(document.trim_start_matches('\u{FEFF}'))
        .map_err(|reason| format!("invalid JSON: {reason}"))?;
    object.text("Id")?;
    let version = object.text("Version")?;
    let statements = object.take("Statement");
    object.finish()?;
    match version.as_deref() {
        Some("2012-10-17") => {}
        None | Some("2008-10-17") if !document.contains("${") => {}
        // IAM would compare them as plain text.
        None | Some("2008-10-17") => return Err("variables require \"Version\": \"2012-10-17\"".to_owned()),
        Some(other) => return Err(format!("unknown Version {other:?}: use \"2012-10-17\"")),
    }
    list("Statement", statements.ok_or("Statement is required")?)
}
