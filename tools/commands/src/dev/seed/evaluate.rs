//! Evaluates what follows from a template alone: CloudFormation's functions, and the Serverless Framework's variables.
//!
//! Whatever depends on a deployment, such as an import or a secret, stays as it is written. A guess would give the
//! application another table than the one that it is deployed with.

use super::SeedOptions;
use super::definitions::elements;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The functions, as their short tags are parsed.
const FUNCTIONS: &str = "And Base64 Cidr Condition Equals FindInMap GetAZs GetAtt If ImportValue Join Not Or Ref \
    Select Split Sub Transform";
/// The account in the ARNs of `dev`.
pub const ACCOUNT: &str = "000000000000";
const STAGE_DEFAULT: &str = "dev";
/// Ends references that form a cycle.
const DEPTH_MAX: usize = 100;
/// References can multiply a small file, so the text that is read and built is limited.
pub const BUDGET_BYTES: usize = 64 << 20;
/// What each value costs besides its text.
const VALUE_BYTES: usize = 64;

/// What a variable's source has.
enum Lookup {
    Found(Value),
    /// Nothing, so a fallback applies.
    Absent,
    /// Only a deployment can tell, so no fallback applies either.
    Unknown,
}

pub struct Evaluator<'a> {
    root: &'a Value,
    options: &'a SeedOptions,
    depth: usize,
    spent_bytes: usize,
    /// The names that had no value.
    missing: BTreeSet<String>,
    /// The names of `--parameter` that were read.
    pub used_parameters: BTreeSet<String>,
}

/// Whether this is a call of a function, or has a dynamic reference or a variable.
pub fn is_function(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains("${") || text.contains("{{resolve:"),
        other => as_call(other).is_some(),
    }
}

/// The function's name and argument.
fn as_call(value: &Value) -> Option<(&str, &Value)> {
    let (name, argument) = value.as_object().filter(|members| members.len() == 1)?.iter().next()?;
    let short = FUNCTIONS.split(' ').find(|known| known == name);
    Some((name.strip_prefix("Fn::").or(short)?, argument))
}

pub fn is_serverless(root: &Value) -> bool {
    root.get("service").is_some() && root.get("provider").or(root.get("resources")).is_some()
}

/// `serverless.yml` may list several sections with resources.
pub fn sections(root: &Value) -> &[Value] {
    root.get("resources").map_or(std::slice::from_ref(root), elements)
}

/// A scalar as text.
fn text_of(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Null => Some(String::new()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(_) | Value::Object(_) => None,
    }
}

/// The position of the first `wanted` that is not within quotes or brackets.
fn find_outer(text: &str, wanted: char) -> Option<usize> {
    let (mut depth, mut quote) = (0_usize, None);
    for (at, one) in text.char_indices() {
        match one {
            _ if quote.is_some() => quote = quote.filter(|open| *open != one),
            _ if one == wanted && depth == 0 => return Some(at),
            '\'' | '"' => quote = Some(one),
            '{' | '(' => depth += 1,
            '}' | ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

impl<'a> Evaluator<'a> {
    pub fn new(root: &'a Value, options: &'a SeedOptions) -> Evaluator<'a> {
        Evaluator {
            root,
            options,
            depth: 0,
            spent_bytes: 0,
            missing: BTreeSet::new(),
            used_parameters: BTreeSet::new(),
        }
    }

    /// Whether it has stopped evaluating because the results grew too large.
    pub fn is_exhausted(&self) -> bool {
        self.spent_bytes > BUDGET_BYTES
    }

    /// The names that have had no value since the last call.
    pub fn take_missing(&mut self) -> Vec<String> {
        Vec::from_iter(std::mem::take(&mut self.missing))
    }

    /// The value with all that can be computed. Members and elements that are `AWS::NoValue` are removed.
    pub fn evaluate(&mut self, value: &Value) -> Value {
        self.spent_bytes += VALUE_BYTES + value.as_str().map_or(0, str::len);
        if self.is_exhausted() || self.depth == DEPTH_MAX {
            return "${...}".into();
        }
        self.depth += 1;
        let result = match (value, as_call(value)) {
            (_, Some((name, argument))) => self.call(name, argument).unwrap_or_else(|| {
                self.spent_bytes += value.to_string().len();
                value.clone()
            }),
            (Value::String(text), _) => self.expand(text),
            (Value::Array(list), _) => {
                list.iter().map(|one| self.evaluate(one)).filter(|one| !one.is_null()).collect()
            }
            (Value::Object(members), _) => {
                self.spent_bytes += members.keys().map(String::len).sum::<usize>();
                let members = members.iter().map(|(name, one)| (name, self.evaluate(one)));
                members.filter(|(_, one)| !one.is_null()).collect()
            }
            (scalar, _) => scalar.clone(),
        };
        self.depth -= 1;
        result
    }

    /// The condition with this name, if it can be decided.
    pub fn condition(&mut self, name: &Value) -> Option<bool> {
        let name = self.exact(name)?;
        let definition = self.declared("Conditions", &name);
        if definition.is_none() {
            self.missing.insert(name);
        }
        self.truth(definition?)
    }

    /// Rejects a `--parameter` that a deployment would reject.
    pub fn check_parameters(&mut self) -> Result<(), String> {
        for (name, given) in &self.options.parameters {
            let allowed = self.declared("Parameters", name).map(|parameter| &parameter["AllowedValues"]);
            let allowed = elements(allowed.unwrap_or_default()).iter().filter_map(|value| self.exact(value));
            let allowed = Vec::from_iter(allowed);
            let is_allowed = |value: &str| allowed.iter().any(|one| one == value.trim());
            if !allowed.is_empty() && !is_allowed(given) && !given.split(',').all(is_allowed) {
                return Err(format!(
                    "--parameter {name}={given}: its AllowedValues are {}",
                    allowed.join(", ")
                ));
            }
        }
        Ok(())
    }

    fn given(&mut self, name: &str) -> Option<&'a str> {
        let value = self.options.parameters.get(name)?;
        self.used_parameters.insert(name.to_owned());
        self.spent_bytes += value.len();
        Some(value)
    }

    /// An entry of a section such as `Parameters`.
    fn declared(&self, section: &str, name: &str) -> Option<&'a Value> {
        sections(self.root).iter().find_map(|one| one[section].get(name))
    }

    /// A scalar that may still have variables, such as those of a policy.
    fn text(&mut self, value: &Value) -> Option<String> {
        text_of(self.evaluate(value))
    }

    /// A scalar that can be compared.
    fn exact(&mut self, value: &Value) -> Option<String> {
        text_of(Some(self.evaluate(value)).filter(|result| !is_function(result))?)
    }

    fn truth(&mut self, value: &Value) -> Option<bool> {
        self.exact(value)?.to_ascii_lowercase().parse().ok()
    }

    fn call(&mut self, function: &str, argument: &Value) -> Option<Value> {
        Some(match (function, elements(argument)) {
            ("Ref", [name]) => {
                let name = self.exact(name)?;
                self.reference(&name)?
            }
            ("GetAtt", path) => {
                let path: Option<Vec<String>> = path.iter().map(|part| self.exact(part)).collect();
                self.reference(&path?.join("."))?
            }
            ("Sub", [template, rest @ ..]) => {
                let template = self.text(template)?;
                self.substitute(&template, rest.first().unwrap_or_default())?.into()
            }
            ("Join", [separator, list]) => {
                let separator = self.text(separator)?;
                let Value::Array(list) = self.evaluate(list) else { return None };
                self.spent_bytes += separator.len() * list.len();
                let parts: Option<Vec<String>> = list.into_iter().map(text_of).collect();
                parts.filter(|_| !self.is_exhausted())?.join(&separator).into()
            }
            ("Split", [separator, text]) => {
                let separator = self.exact(separator)?;
                self.exact(text)?.split(&separator).collect()
            }
            ("Select", [index, list]) => {
                let index: usize = self.exact(index)?.parse().ok()?;
                self.evaluate(list).as_array()?.get(index)?.clone()
            }
            ("FindInMap", [map, first, second, rest @ ..]) => {
                let [map, first, second] = [map, first, second].map(|key| self.exact(key));
                let found = self.declared("Mappings", &map?)?[first?].get(second?);
                self.evaluate(found.or(rest.first().and_then(|more| more.get("DefaultValue")))?)
            }
            ("If", [name, when_true, when_false]) => {
                let chosen = if self.condition(name)? { when_true } else { when_false };
                self.evaluate(chosen)
            }
            ("Condition", [name]) => self.condition(name)?.into(),
            ("Not", [operand]) => (!self.truth(operand)?).into(),
            ("Equals", [one, other]) => {
                let [one, other] = [one, other].map(|operand| self.exact(operand));
                let (one, other) = one.zip(other)?;
                // YAML has several spellings of a boolean.
                let is_boolean = one.to_ascii_lowercase().parse::<bool>().is_ok();
                (one == other || is_boolean && one.eq_ignore_ascii_case(&other)).into()
            }
            ("And" | "Or", operands) => {
                // One operand with this value decides, even if others are unknown.
                let deciding = function == "Or";
                let values: Vec<Option<bool>> = operands.iter().map(|operand| self.truth(operand)).collect();
                if values.contains(&Some(deciding)) {
                    return Some(deciding.into());
                }
                (!values.contains(&None)).then_some(!deciding)?.into()
            }
            _ => return None,
        })
    }

    /// A parameter, a pseudo parameter, or the name or ARN of a table.
    fn reference(&mut self, name: &str) -> Option<Value> {
        let declared = self.declared("Parameters", name);
        let kind = declared.and_then(|parameter| parameter["Type"].as_str()).unwrap_or_default();
        // Such a parameter's default only says where its value is stored.
        let default = declared
            .and_then(|parameter| parameter.get("Default"))
            .filter(|_| !kind.starts_with("AWS::SSM::"));
        let value = match (self.given(name), default, name) {
            (Some(given), ..) => given.into(),
            (_, Some(default), _) => self.evaluate(default),
            (.., "AWS::NoValue") => Value::Null,
            (.., "AWS::Region") if is_serverless(self.root) => self.exact(&"${aws:region}".into())?.into(),
            (.., "AWS::Region") => self.options.region.as_str().into(),
            (.., "AWS::StackName") if is_serverless(self.root) => {
                self.exact(&"${self:provider.stackName, '${self:service}-${sls:stage}'}".into())?.into()
            }
            (.., "AWS::AccountId") => ACCOUNT.into(),
            (.., "AWS::Partition") => "aws".into(),
            (.., "AWS::URLSuffix") => "amazonaws.com".into(),
            _ => {
                let table = self.table_reference(name);
                if table.is_none() {
                    self.missing.insert(name.to_owned());
                }
                table?.into()
            }
        };
        match value.as_str().filter(|_| kind.contains("List")) {
            Some(list) => Some(list.split(',').map(str::trim).collect()),
            None => Some(value),
        }
    }

    fn table_reference(&mut self, name: &str) -> Option<String> {
        let id = name.strip_suffix(".Arn").unwrap_or(name);
        let resource = self
            .declared("Resources", id)
            .filter(|resource| super::template::table_type(resource).is_some())?;
        let given = self.exact(&resource["Properties"]["TableName"])?;
        let table = if given.is_empty() { id } else { &given };
        Some(if id == name {
            table.to_owned()
        } else {
            format!("arn:aws:dynamodb:{}:{ACCOUNT}:table/{table}", self.options.region)
        })
    }

    /// `Fn::Sub`.
    fn substitute(&mut self, template: &str, variables: &Value) -> Option<String> {
        let (mut result, mut rest) = (String::new(), template);
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}')?;
            let value = match (name.strip_prefix('!'), variables.get(name.trim())) {
                (Some(literal), _) => format!("${{{literal}}}"),
                (_, Some(variable)) => self.text(variable)?,
                _ => text_of(self.reference(name.trim())?)?,
            };
            result.extend([before, &value]);
            rest = after;
        }
        Some(result + rest)
    }

    /// Replaces the Framework's variables. One that is the whole text keeps its type.
    fn expand(&mut self, text: &str) -> Value {
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${")
            && let Some(end) = find_outer(after, '}')
        {
            let inner = &after[..end];
            rest = &after[end + 1..];
            let value = match self.variable(inner) {
                Some(value) if inner.len() + "${}".len() == text.len() => return value,
                value => value.and_then(text_of).unwrap_or_else(|| format!("${{{inner}}}")),
            };
            result.extend([before, &value]);
        }
        (result + rest).into()
    }

    /// The first value among the alternatives of `SOURCE:ADDRESS, FALLBACK...`.
    fn variable(&mut self, mut alternatives: &str) -> Option<Value> {
        // Other text in braces belongs to `Fn::Sub`.
        if alternatives.trim_start().starts_with("AWS::") || !alternatives.contains([':', '(']) {
            return None;
        }
        loop {
            let end = find_outer(alternatives, ',');
            let written = alternatives[..end.unwrap_or(alternatives.len())].trim();
            let unquoted =
                ['\'', '"'].iter().find_map(|&quote| written.strip_prefix(quote)?.strip_suffix(quote));
            let expanded = self.evaluate(&unquoted.unwrap_or(written).into());
            if unquoted.is_some() || written.starts_with("${") {
                return Some(expanded);
            }
            let reference = text_of(expanded).filter(|reference| !reference.contains("${"))?;
            match (self.look_up(&reference), end) {
                (Lookup::Found(value), _) => return Some(value),
                (Lookup::Absent, Some(end)) => alternatives = &alternatives[end + 1..],
                (Lookup::Absent | Lookup::Unknown, _) => {
                    self.missing.insert(reference);
                    return None;
                }
            }
        }
    }

    fn look_up(&mut self, reference: &str) -> Lookup {
        if let Some(given) = self.given(reference) {
            return Lookup::Found(given.into());
        }
        let Some((source, address)) = reference.split_once(':') else {
            let is_literal = reference.parse::<f64>().is_ok() || reference.parse::<bool>().is_ok();
            return if is_literal { Lookup::Found(reference.into()) } else { Lookup::Unknown };
        };
        let address = address.trim();
        let given = self.given(address).map(|given| Lookup::Found(given.into()));
        match (source.trim(), address) {
            ("opt" | "env", _) => given.unwrap_or(Lookup::Absent),
            ("param", _) => given.unwrap_or_else(|| self.stage_parameter(address)),
            ("sls", "stage") | ("aws", "region") => {
                given.unwrap_or_else(|| self.own(&format!("provider.{address}")))
            }
            ("aws", "accountId") => Lookup::Found(ACCOUNT.into()),
            // An included file has only the parameters for that.
            ("self", _) if !is_serverless(self.root) => given.unwrap_or(Lookup::Unknown),
            ("self", _) => self.own(address),
            _ => Lookup::Unknown,
        }
    }

    /// `${self:PATH}`, with the Framework's defaults.
    fn own(&mut self, path: &str) -> Lookup {
        // The path of an included file starts in `serverless.yml`.
        if !is_serverless(self.root) {
            return Lookup::Unknown;
        }
        let path = match path {
            "service" | "service.name" if self.root["service"].is_object() => "service.name",
            "service.name" => "service",
            other => other,
        };
        match (self.find(path), path) {
            (Lookup::Absent, "provider.stage") => {
                Lookup::Found(self.given("stage").unwrap_or(STAGE_DEFAULT).into())
            }
            (Lookup::Absent, "provider.region") => {
                let given = self.given("region").or_else(|| self.given("AWS::Region"));
                Lookup::Found(given.unwrap_or(&self.options.region).into())
            }
            (found, _) => found,
        }
    }

    /// `${param:NAME}`, in the layouts of the Framework's versions 3 and 4.
    fn stage_parameter(&mut self, name: &str) -> Lookup {
        let Some(stage) = self.exact(&"${sls:stage}".into()) else { return Lookup::Unknown };
        for stage in [stage.as_str(), "default"] {
            for path in [format!("params.{stage}.{name}"), format!("stages.{stage}.params.{name}")] {
                match self.own(&path) {
                    Lookup::Absent => {}
                    found => return found,
                }
            }
        }
        Lookup::Absent
    }

    fn find(&mut self, path: &str) -> Lookup {
        let mut node = Cow::Borrowed(self.root);
        for key in path.split('.') {
            if node.is_string() {
                node = Cow::Owned(self.evaluate(&node));
            }
            if is_function(&node) {
                return Lookup::Unknown;
            }
            node = match node {
                Cow::Borrowed(parent) => Cow::Borrowed(child(parent, key)),
                Cow::Owned(parent) => Cow::Owned(child(&parent, key).clone()),
            };
        }
        if node.is_null() { Lookup::Absent } else { Lookup::Found(self.evaluate(&node)) }
    }
}

fn child<'a>(parent: &'a Value, key: &str) -> &'a Value {
    match key.parse::<usize>() {
        Ok(index) if parent.is_array() => &parent[index],
        _ => &parent[key],
    }
}

#[cfg(test)]
mod tests;
