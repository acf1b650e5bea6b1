//! The `Condition` element, and the request values that it tests.

use crate::date::unix_seconds;
use crate::home::{API_ACCOUNT, ArnFilter};
use crate::json::{Object, texts};
use crate::network::Network;
use crate::pattern::Pattern;
use crate::principal::{Principal, Variable};
use evenkeel_model::Number;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The values of the condition keys for one action. An empty value is an absent key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The API operation.
    pub operation: &'static str,
    /// `dynamodb:LeadingKeys`: strings, numbers in canonical form, and binaries in base64.
    pub leading_keys: BTreeSet<String>,
    /// `dynamodb:Attributes`.
    pub attributes: BTreeSet<String>,
    /// `dynamodb:Select`.
    pub select: Option<&'static str>,
    /// `dynamodb:ReturnValues`: on success, and on a failed condition if that returns the item.
    pub return_values: Vec<&'static str>,
    /// `dynamodb:ReturnConsumedCapacity`.
    pub return_consumed_capacity: Option<&'static str>,
    /// `dynamodb:EnclosingOperation`.
    pub enclosing_operation: Option<&'static str>,
    /// `dynamodb:FullTableScan`.
    pub full_table_scan: Option<bool>,
    /// `aws:CurrentTime` and `aws:EpochTime`, in Unix seconds.
    pub now_s: u64,
    /// The connection.
    pub origin: Origin,
}

/// The connection of a request. One that another region forwards has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// `aws:SourceIp`.
    pub address: Option<IpAddr>,
    /// Whether that is the address of a trusted proxy, which has not named its client.
    pub hides_client: bool,
    /// `aws:SecureTransport`.
    pub is_secure: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    LeadingKeys,
    Attributes,
    Select,
    ReturnValues,
    ReturnConsumedCapacity,
    EnclosingOperation,
    FullTableScan,
    Variable(Variable),
    SourceIp,
    SecureTransport,
    PrincipalArn,
    Time,
    Region,
    Account,
}

impl Key {
    /// Whether it confines reads to some items or attributes.
    pub fn is_fine_grained(&self) -> bool {
        matches!(self, Key::LeadingKeys | Key::Attributes | Key::Select)
    }
}

const KEYS: [(&str, Key); 14] = [
    ("dynamodb:LeadingKeys", Key::LeadingKeys),
    ("dynamodb:Attributes", Key::Attributes),
    ("dynamodb:Select", Key::Select),
    ("dynamodb:ReturnValues", Key::ReturnValues),
    ("dynamodb:ReturnConsumedCapacity", Key::ReturnConsumedCapacity),
    ("dynamodb:EnclosingOperation", Key::EnclosingOperation),
    ("dynamodb:FullTableScan", Key::FullTableScan),
    ("aws:SourceIp", Key::SourceIp),
    ("aws:SecureTransport", Key::SecureTransport),
    ("aws:PrincipalArn", Key::PrincipalArn),
    ("aws:CurrentTime", Key::Time),
    ("aws:EpochTime", Key::Time),
    ("aws:RequestedRegion", Key::Region),
    ("aws:PrincipalAccount", Key::Account),
];

/// One operator applied to one key.
#[derive(Debug)]
pub(crate) struct Condition {
    pub key: Key,
    /// The result for an absent key.
    pub if_absent: bool,
    /// The result for a key that depends only on the cluster.
    pub constant: Option<bool>,
    /// Whether it is part of a Deny, which also applies if the value is hidden.
    is_deny: bool,
    /// Whether every value of the key must pass, or just one.
    needs_all: bool,
    is_negated: bool,
    /// A value matches if it passes any of these.
    tests: Vec<Test>,
}

#[derive(Debug)]
enum Test {
    Text(Pattern),
    Lowercase(Pattern),
    Number(Comparison, Number),
    Constant(bool),
    Network(Network),
}

type Comparison = fn(Ordering) -> bool;

/// An operator without its set prefix, negation and `IfExists`.
#[derive(Clone, Copy)]
enum Operator {
    String { has_wildcards: bool },
    IgnoreCase,
    Arn,
    Numeric(Comparison),
    Date(Comparison),
    IpAddress,
    Bool,
    Null,
}

impl Operator {
    fn parse(name: &str) -> Option<Operator> {
        let comparison = |family: &str| -> Option<Comparison> {
            Some(match name.strip_prefix(family)? {
                "Equals" | "NotEquals" => Ordering::is_eq,
                "LessThan" => Ordering::is_lt,
                "LessThanEquals" => Ordering::is_le,
                "GreaterThan" => Ordering::is_gt,
                "GreaterThanEquals" => Ordering::is_ge,
                _ => return None,
            })
        };
        Some(match name {
            "StringEquals" | "StringNotEquals" => Operator::String { has_wildcards: false },
            "StringLike" | "StringNotLike" => Operator::String { has_wildcards: true },
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Operator::IgnoreCase,
            "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike" => Operator::Arn,
            "Bool" => Operator::Bool,
            "IpAddress" | "NotIpAddress" => Operator::IpAddress,
            "Null" => Operator::Null,
            _ => comparison("Numeric").map(Operator::Numeric).or(comparison("Date").map(Operator::Date))?,
        })
    }

    fn applies_to(self, key: &Key) -> bool {
        match self {
            Operator::String { .. } | Operator::IgnoreCase => !matches!(key, Key::Time | Key::SourceIp),
            Operator::Arn => *key == Key::PrincipalArn,
            Operator::Numeric(_) => matches!(key, Key::LeadingKeys | Key::Time),
            Operator::Date(_) => *key == Key::Time,
            Operator::IpAddress => *key == Key::SourceIp,
            Operator::Bool => matches!(key, Key::FullTableScan | Key::SecureTransport),
            Operator::Null => true,
        }
    }

    fn compile(self, key: &Key, value: &str) -> Result<Test, String> {
        let flag =
            || value.to_ascii_lowercase().parse::<bool>().map_err(|_| format!("{value:?} is not a boolean"));
        let text = if *key == Key::PrincipalArn { principal_path(value)? } else { value.to_owned() };
        Ok(match self {
            Operator::String { has_wildcards } => Test::Text(Pattern::parse(&text, has_wildcards)?),
            Operator::IgnoreCase => Test::Lowercase(Pattern::parse(&text.to_lowercase(), false)?),
            Operator::Arn => Test::Text(Pattern::parse(&text, true)?),
            Operator::Numeric(holds) => {
                Test::Number(holds, Number::parse(value).map_err(|_| format!("{value:?} is not a number"))?)
            }
            Operator::Date(holds) => Test::Number(holds, unix_seconds(value)?.into()),
            Operator::Bool => Test::Text(Pattern::wildcards(&flag()?.to_string())),
            Operator::Null => Test::Constant(!flag()?),
            Operator::IpAddress => Test::Network(value.parse()?),
        })
    }
}

/// Reduces a principal's ARN to its last field, and drops its IAM path: `user/NAME` or `role/NAME`.
pub(crate) fn principal_path(arn: &str) -> Result<String, String> {
    let path = match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "iam" | "sts" | "*", _, account, path] if !account.contains('$') => path,
        [path] => path,
        _ => return Err(format!("{arn:?} is not an ARN such as arn:aws:iam::ACCOUNT:user/NAME")),
    };
    let named = path.split_once('/').filter(|(kind, _)| ["user", "role"].contains(kind));
    match named.and_then(|(kind, rest)| Some((kind, rest.rsplit_once('/')?.1))) {
        Some(("user", name)) if name.contains(['*', '?']) => Err(format!("{arn:?}: users have no IAM paths")),
        // Without its path, the pattern would match more roles.
        Some((_, name)) if name.contains(['*', '?']) => Ok(path.to_owned()),
        Some((kind, name)) => Ok(format!("{kind}/{name}")),
        None => Ok(path.to_owned()),
    }
}

impl Condition {
    /// Parses a statement's `Condition` element.
    pub fn parse_all(json: &str, arns: &mut ArnFilter<'_>) -> Result<Vec<Condition>, String> {
        let mut conditions = Vec::new();
        for (operator, keys) in Object::parse(json)?.0 {
            let keys = Object::parse(keys)?.0;
            if keys.is_empty() {
                return Err(format!("condition operator {operator:?} has no keys"));
            }
            for (key, values) in keys {
                conditions.push(Condition::parse(&operator, &key, values, arns)?);
            }
        }
        Ok(conditions)
    }

    fn parse(
        name: &str,
        key_name: &str,
        values: &str,
        arns: &mut ArnFilter<'_>,
    ) -> Result<Condition, String> {
        let (for_all, base) = match name.split_once(':') {
            Some(("ForAllValues", base)) => (Some(true), base),
            Some(("ForAnyValue", base)) => (Some(false), base),
            _ => (None, name),
        };
        let (base, if_exists) = base.strip_suffix("IfExists").map_or((base, false), |base| (base, true));
        let operator = Operator::parse(base).filter(|_| base != "Null" || name == base);
        let operator = operator.ok_or_else(|| format!("unsupported condition operator {name:?}"))?;
        let fixed =
            KEYS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(key_name)).map(|(_, key)| key);
        let Some(key) = fixed.or_else(|| Variable::parse(key_name).map(Key::Variable)) else {
            let known = KEYS.map(|(name, _)| name).join(", ") + ", " + Variable::NAMES;
            return Err(format!("unsupported condition key {key_name:?}: the supported keys are {known}"));
        };
        if !operator.applies_to(&key) {
            return Err(format!("condition operator {name} does not apply to {key_name}"));
        }
        let values = texts(key_name, values)?;
        let is_negated = base.contains("Not");
        let mut tests = Vec::new();
        for value in &values {
            let own_account = arns
                .home
                .and_then(|home| home.account.as_deref())
                .filter(|_| key == Key::Account && value == API_ACCOUNT);
            let test = operator.compile(&key, own_account.unwrap_or(value))?;
            if key != Key::PrincipalArn || arns.admits(value, &values, is_negated) {
                tests.push(test);
            }
        }
        let if_absent = match operator {
            Operator::Null => tests.iter().any(|test| matches!(test, Test::Constant(false))),
            _ => if_exists || for_all.unwrap_or(is_negated),
        };
        // Without a set operator, a key with several values gets the reading that grants less.
        let needs_all = for_all.unwrap_or(!arns.is_deny);
        arns.premises.tests_source_ip |= key == Key::SourceIp;
        let is_deny = arns.is_deny;
        let condition = Condition { key, if_absent, constant: None, is_deny, needs_all, is_negated, tests };
        let (own, flag) = match (&condition.key, arns.home) {
            (Key::Region, Some(home)) => (&home.region, "--region"),
            (Key::Account, Some(home)) => (&home.account, "--account"),
            _ => return Ok(condition),
        };
        if own.is_none() {
            return Err(format!(
                "{key_name} has no value in this cluster; set it with `evenkeel policy enforce-arns {flag}`"
            ));
        }
        if values.iter().any(|value| value.contains("${")) {
            return Err(format!("{key_name} cannot be compared with a variable"));
        }
        Ok(Condition { constant: Some(condition.holds_for(Principal::default(), own)), ..condition })
    }

    /// The result for a native client, if it is known without the request. Its connection always has TLS.
    pub fn holds_natively(&self, user: Principal<'_>) -> Option<bool> {
        self.constant.or_else(|| (self.key == Key::SecureTransport).then(|| self.holds_for(user, ["true"])))
    }

    pub fn holds(&self, user: Principal<'_>, context: &Context) -> bool {
        match &self.key {
            Key::LeadingKeys => self.holds_for(user, &context.leading_keys),
            Key::Attributes => self.holds_for(user, &context.attributes),
            Key::Select => self.holds_for(user, context.select),
            Key::ReturnValues => self.holds_for(user, &context.return_values),
            Key::ReturnConsumedCapacity => self.holds_for(user, context.return_consumed_capacity),
            Key::EnclosingOperation => self.holds_for(user, context.enclosing_operation),
            Key::FullTableScan => self.holds_for(user, context.full_table_scan.map(|flag| flag.to_string())),
            Key::Variable(variable) => self.holds_for(user, user.value(variable)),
            Key::PrincipalArn => self.holds_for(user, [user.path()]),
            Key::SourceIp if context.origin.hides_client => self.is_deny,
            Key::SourceIp => {
                self.holds_for(user, context.origin.address.map(|address| address.to_canonical().to_string()))
            }
            Key::SecureTransport => self.holds_for(
                user,
                context.origin.is_secure.map(|is_secure| if is_secure { "true" } else { "false" }),
            ),
            Key::Region | Key::Account => self.constant == Some(true),
            Key::Time => self.holds_for(user, [context.now_s.to_string()]),
        }
    }

    fn holds_for<T: AsRef<str>>(&self, user: Principal<'_>, values: impl IntoIterator<Item = T>) -> bool {
        let passes =
            |value: T| self.tests.iter().any(|test| test.matches(value.as_ref(), user)) != self.is_negated;
        let mut values = values.into_iter().peekable();
        match values.peek() {
            None => self.if_absent,
            Some(_) if self.needs_all => values.all(passes),
            Some(_) => values.any(passes),
        }
    }
}

impl Test {
    fn matches(&self, value: &str, user: Principal<'_>) -> bool {
        match self {
            Test::Text(pattern) => pattern.matches(value.chars(), user),
            Test::Lowercase(pattern) => pattern.matches_with(value.to_lowercase().chars(), |variable| {
                user.value(variable).map(str::to_lowercase)
            }),
            Test::Network(network) => value.parse().is_ok_and(|address| network.contains(address)),
            Test::Number(holds, bound) => Number::parse(value).is_ok_and(|value| holds(value.cmp(bound))),
            Test::Constant(result) => *result,
        }
    }
}
