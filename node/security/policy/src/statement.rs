//! One statement of a policy.

use crate::action::{Actions, Exposure, is_unconfined, is_unrelated};
use crate::condition::{Condition, Context, Key, principal_path};
use crate::home::{ArnFilter, Foreign, Home, is_account};
use crate::json::{Object, texts};
use crate::pattern::Pattern;
use crate::premises::Premises;
use crate::principal::Principal;
use crate::resource::{Resource, parse_arn};
use evenkeel_model::catalogue::is_user_name;

#[derive(Debug, Default)]
pub(crate) struct Statement {
    pub is_deny: bool,
    principals: Principals,
    pub actions: Actions,
    resources: Vec<Pattern>,
    is_not_resource: bool,
    conditions: Vec<Condition>,
    pub foreign: Vec<Foreign>,
    pub premises: Premises,
}

/// The value of `Principal` or `NotPrincipal`.
#[derive(Debug, Default)]
struct Principals {
    users: Vec<String>,
    has_everyone: bool,
    has_account: bool,
    is_negated: bool,
}

impl Principals {
    fn parse(json: &str, is_negated: bool, arns: &mut ArnFilter<'_>) -> Result<Principals, String> {
        let unsupported = |name: &str| {
            format!(
                "unsupported principal {name:?}: use \"*\" or {{\"AWS\": \"arn:aws:iam::ACCOUNT:user/NAME\"}}"
            )
        };
        let mut principals = Principals { is_negated, ..Principals::default() };
        if json == "\"*\"" {
            return Ok(Principals { has_everyone: true, ..principals });
        }
        let mut types = Object::parse(json).map_err(|_| unsupported(json))?;
        let names = types.take("AWS");
        let names = names.filter(|_| types.0.is_empty());
        let names = names.ok_or_else(|| unsupported(types.0.keys().next().map_or(json, String::as_str)))?;
        let names = texts("Principal", names)?;
        for name in &names {
            let path = principal_path(name).ok().filter(|path| path != name).unwrap_or_default();
            match path.split_once('/') {
                Some((kind @ ("user" | "role"), user)) if is_user_name(user) => {
                    let user = if kind == "role" { &path } else { user };
                    principals.users.extend(arns.admits(name, &names, is_negated).then(|| user.to_owned()))
                }
                _ if name == "*" => principals.has_everyone = true,
                _ if is_account(name) || path == "root" => {
                    principals.has_account |= arns.admits(name, &names, is_negated)
                }
                _ => return Err(unsupported(name)),
            }
        }
        Ok(principals)
    }
}

impl Statement {
    pub fn parse(json: &str, scope: Scope<'_>, home: Option<&Home>) -> Result<Statement, String> {
        let mut object = Object::parse(json)?;
        object.text("Sid")?;
        let is_deny = object.is_deny();
        let condition = object.take("Condition");
        let principal = object.either("Principal")?;
        let action = object.either("Action")?;
        let resource = object.either("Resource")?;
        object.finish()?;
        let is_deny = is_deny?;
        let mut arns = ArnFilter::new(home, is_deny);
        let principals = match (scope, principal) {
            (Scope::User, None) => Principals { has_everyone: true, ..Principals::default() },
            (Scope::User, Some(_)) => return Err("a user's policy cannot have a Principal".to_owned()),
            (_, None) => return Err("a resource policy requires a Principal".to_owned()),
            (_, Some((_, true))) if !is_deny => return Err("NotPrincipal requires Deny".to_owned()),
            (_, Some((json, is_negated))) => Principals::parse(json, is_negated, &mut arns)?,
        };
        let (action, is_not_action) = action.ok_or("Action is required")?;
        let (resource, is_not_resource) = resource.ok_or("Resource is required")?;
        let actions = Actions::parse(texts("Action", action)?)?;
        // Other services can be ignored only where that grants nothing.
        let restricts =
            |name: &str| is_deny != is_not_action && !name.split(':').next().is_some_and(is_unrelated);
        if let Some(name) = actions.foreign.iter().find(|name| scope != Scope::User || restricts(name)) {
            return Err(format!("action {name:?} cannot be enforced: only dynamodb actions are supported"));
        }
        if let Some(name) = actions.operations.first().filter(|_| is_not_action && !is_deny) {
            return Err(format!("{name} is not an IAM action, so NotAction cannot exclude it: use a Deny"));
        }
        let actions = if is_not_action { actions.complement() } else { actions };
        let mut statement =
            Statement { is_deny, principals, actions, is_not_resource, ..Statement::default() };
        if statement.actions.is_empty() && !is_not_action {
            return Ok(statement);
        }
        statement.add_resources(&texts("Resource", resource)?, scope, &mut arns)?;
        if let Some(json) = condition {
            statement.conditions = Condition::parse_all(json, &mut arns)?;
        }
        Ok(Statement { foreign: arns.foreign, premises: arns.premises, ..statement })
    }

    fn add_resources(
        &mut self,
        list: &[String],
        scope: Scope<'_>,
        arns: &mut ArnFilter<'_>,
    ) -> Result<(), String> {
        let mut admitted = Vec::new();
        for arn in list {
            if let Some(pattern) = parse_arn(arn)? {
                self.resources.push(pattern);
                admitted.push(arns.admits(arn, list, self.is_not_resource));
            } else if self.is_deny != self.is_not_resource && !arn.split(':').nth(2).is_some_and(is_unrelated)
            {
                return Err(format!("resource {arn:?} cannot be enforced: only dynamodb ARNs are supported"));
            }
        }
        // Before the filter, so that a stored document stays valid in every region and account.
        self.misses(scope).filter(|_| self.is_deny).map_or(Ok(()), Err)?;
        let mut admitted = admitted.into_iter();
        self.resources.retain(|_| admitted.next() == Some(true));
        Ok(())
    }

    /// An explanation if a resource policy's statement cannot match its own resource.
    fn misses(&self, scope: Scope<'_>) -> Option<String> {
        let Scope::Resource(own) = scope else { return None };
        let path = own.path();
        let covers = |pattern| {
            own.matches(pattern, Principal::default()) || pattern.may_start_with(&format!("{path}/"))
        };
        let is_covered = self.is_not_resource || self.resources.iter().any(covers);
        (!is_covered).then(|| format!("Resource does not match {path}, to which the policy is attached"))
    }

    pub fn names(&self, user: &str) -> bool {
        let Principals { users, has_everyone, has_account, is_negated } = &self.principals;
        let is_listed = *has_everyone || users.iter().any(|name| name == user);
        // As in IAM, an Allow for the account leaves the decision to its users' own policies.
        if *is_negated { !is_listed } else { is_listed || (*has_account && self.is_deny) }
    }

    fn covers(&self, user: Principal<'_>, resource: Resource<'_>) -> bool {
        self.resources.iter().any(|pattern| resource.matches(pattern, user)) != self.is_not_resource
    }

    /// Whether it covers a table or one of its parts.
    pub fn concerns(&self, user: Principal<'_>, table: &str) -> bool {
        let table = Resource::Table(table);
        let mut parents = self.resources.iter().filter_map(Pattern::parent);
        self.covers(user, table)
            || (!self.is_not_resource && parents.any(|parent| table.matches(&parent, user)))
    }

    pub fn decide(
        &self,
        user: Principal<'_>,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        let operation = context.map_or(action, |context| context.operation);
        let holds = |condition: &Condition| {
            // A search lacks these keys, and `ForAllValues` holds for an absent key. It would show all items to a user who
            // is confined to some.
            if condition.key.is_fine_grained() && is_unconfined(action) {
                return self.is_deny;
            }
            context.map_or_else(
                || condition.holds_natively(user).unwrap_or(self.is_deny),
                |context| condition.holds(user, context),
            )
        };
        let applies = (self.actions.contains(action)
            || (self.is_deny && self.actions.operations.contains(&operation)))
            && self.names(user.name)
            && self.covers(user, resource)
            && self.conditions.iter().all(holds);
        match (applies, self.is_deny) {
            (false, _) => Decision::Unspecified,
            (true, false) => Decision::Allow,
            (true, true) => Decision::Deny,
        }
    }

    pub fn tests(&self, key: Key) -> bool {
        self.conditions.iter().any(|condition| condition.key == key)
    }

    /// Where it probably does not do what its author intends.
    pub fn warnings(&self, scope: Scope<'_>) -> Vec<String> {
        let unmatched = self.foreign.iter().any(|foreign| !foreign.matches);
        if unmatched && self.resources.is_empty() && !self.is_not_resource {
            // A user's Allow for another region is the normal way to write one policy for several.
            let text = "it has no effect here: Resource names another region or account";
            return Vec::from_iter((self.is_deny || scope != Scope::User).then(|| text.to_owned()));
        }
        let mut warnings = Vec::from_iter(self.misses(scope));
        let mut warn = |applies: bool, exposures: &[Exposure], text: &str| {
            let named = self.actions.exposing(exposures);
            if applies && !named.is_empty() {
                warnings.push(format!("{} {text}", named.join(", ")));
            }
        };
        let mut on_keys = self.conditions.iter().filter(|condition| condition.key == Key::LeadingKeys);
        let is_keyless_free =
            self.tests(Key::LeadingKeys) && on_keys.all(|one| one.if_absent) != self.is_deny;
        let keyless = [Exposure::Keyless, Exposure::Scan];
        warn(
            is_keyless_free,
            if self.tests(Key::FullTableScan) { &[Exposure::Keyless] } else { &keyless },
            "can read all items despite dynamodb:LeadingKeys, which is absent from requests without a key",
        );
        warn(
            self.tests(Key::Attributes) && !self.tests(Key::Select),
            &[Exposure::Select],
            "can return all attributes despite dynamodb:Attributes; require dynamodb:Select to be SPECIFIC_ATTRIBUTES",
        );
        warn(
            self.tests(Key::Attributes) && !self.tests(Key::ReturnValues),
            &[Exposure::ReturnValues],
            "can return all attributes despite dynamodb:Attributes; also restrict dynamodb:ReturnValues",
        );
        warn(
            self.is_deny && !self.is_not_resource && self.resources.iter().all(Pattern::is_one_table),
            &[Exposure::Subresource],
            "can still read the table's indexes, stream or backups; add table/NAME/* to Resource",
        );
        if !self.actions.foreign.is_empty() {
            warnings.push(format!("actions of other services have no effect: {:?}", self.actions.foreign));
        }
        if let Some(name) = self.actions.operations.first().filter(|_| !self.is_deny) {
            warnings.push(format!(
                "{name} is not an IAM action and grants nothing; allow the actions of its parts"
            ));
        }
        let exemptions = self.foreign.iter().filter(|one| self.is_deny && one.grants && !one.matches);
        warnings.extend(
            exemptions.map(|one| format!("{} is of another region or account, and exempts nothing", one.arn)),
        );
        if self.principals.has_account && !self.is_deny {
            warnings
                .push("an Allow for an account grants nothing by itself; name users, or \"*\"".to_owned());
        }
        warnings
    }
}

/// What policies say about an action. Decisions combine by their maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// No statement applies.
    #[default]
    Unspecified,
    /// An Allow applies, and no Deny.
    Allow,
    /// A Deny applies.
    Deny,
}

impl Decision {
    /// The final result. A user's permissions count as one more Allow statement.
    pub fn permits(self, by_permissions: bool) -> bool {
        self == Decision::Allow || (self == Decision::Unspecified && by_permissions)
    }
}

/// What a document is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    User,
    /// This table or stream.
    Resource(Resource<'a>),
}
