//! The placeholders of a request: names and values that its expressions refer to.

use crate::abbreviation::listed;
use crate::attribute::check_name;
use crate::error::{ApiError, ValidationKind};
use evenkeel_model::AttributeValue;
use evenkeel_model::limits::EXPRESSION_VALUES_BYTES_MAX;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum placeholder length, including its prefix.
const PLACEHOLDER_BYTES_MAX: usize = 255;
/// Maximum bytes that repeated placeholders expand to. Nodes reject a larger compiled expression anyway.
const REPEATED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The placeholders of a request, and which of them its expressions have used so far.
#[derive(Debug, Default, Clone)]
pub struct Placeholders {
    /// ExpressionAttributeNames: `#n` to an attribute's name.
    names: BTreeMap<String, String>,
    /// ExpressionAttributeValues: `:v` to a value.
    values: BTreeMap<String, AttributeValue>,
    used: RefCell<BTreeSet<String>>,
    /// Size of the copies made for placeholders that occur more than once.
    repeated_bytes: Cell<usize>,
}

impl Placeholders {
    /// Checks the placeholders of a request. `expressions` says whether it has any expression; `absent` names the
    /// expressions that could have used values, where the service names them.
    ///
    /// # Errors
    /// DynamoDB's messages for placeholders without an expression, empty maps and malformed keys.
    pub fn new(
        names: Option<BTreeMap<String, String>>,
        values: Option<BTreeMap<String, AttributeValue>>,
        expressions: bool,
        absent: &str,
    ) -> Result<Placeholders, ApiError> {
        if let Some(names) = &names {
            check_keys("ExpressionAttributeNames", '#', names.keys(), expressions, "")?;
        }
        if let Some(values) = &values {
            check_keys("ExpressionAttributeValues", ':', values.keys(), expressions, absent)?;
        }
        for (key, name) in names.iter().flatten() {
            check_name(name).map_err(|fault| {
                let text = format!("ExpressionAttributeNames contains invalid value: {fault} for key {key}");
                ApiError::validation(text)
            })?;
        }
        let values = values.unwrap_or_default();
        if values.values().map(AttributeValue::size_bytes).sum::<usize>() > EXPRESSION_VALUES_BYTES_MAX {
            return Err(ApiError::validation("ExpressionAttributeValues exceeds max size"));
        }
        Ok(Placeholders {
            names: names.unwrap_or_default(),
            values,
            used: RefCell::default(),
            repeated_bytes: Cell::new(0),
        })
    }

    pub(super) fn name(&self, key: &str) -> Result<&str, String> {
        self.count_use(key, || self.names.get(key).map_or(0, String::len))?;
        self.names.get(key).map(String::as_str).ok_or_else(|| {
            format!(
                "An expression attribute name used in the document path is not defined; attribute name: {key}"
            )
        })
    }

    pub(super) fn value(&self, key: &str) -> Result<&AttributeValue, String> {
        self.count_use(key, || self.values.get(key).map_or(0, encoded_bytes_min))?;
        self.values.get(key).ok_or_else(|| {
            format!("An expression attribute value used in expression is not defined; attribute value: {key}")
        })
    }

    /// Records a use of a placeholder. Each use makes a copy, so a short expression could otherwise expand to gigabytes.
    fn count_use(&self, key: &str, bytes: impl FnOnce() -> usize) -> Result<(), String> {
        let is_repeated = !self.used.borrow_mut().insert(key.to_owned());
        if is_repeated && self.repeated_bytes.get() <= REPEATED_BYTES_MAX {
            self.repeated_bytes.set(self.repeated_bytes.get() + bytes());
        }
        if self.repeated_bytes.get() > REPEATED_BYTES_MAX {
            return Err(format!(
                "Expression size has exceeded the maximum allowed size; repeated placeholders expand to more than \
                 {REPEATED_BYTES_MAX} bytes; placeholder: {key}"
            ));
        }
        Ok(())
    }

    /// Whether every placeholder was used, once all expressions are parsed.
    ///
    /// # Errors
    /// DynamoDB's message, with the unused keys.
    pub fn check_used(&self) -> Result<(), ApiError> {
        let used = self.used.borrow();
        let given: [(&str, Vec<&String>); 2] =
            [("Names", self.names.keys().collect()), ("Values", self.values.keys().collect())];
        for (kind, keys) in given {
            let unused: Vec<&str> =
                keys.into_iter().filter(|key| !used.contains(*key)).map(String::as_str).collect();
            if !unused.is_empty() {
                return Err(ApiError::validation(format!(
                    "Value provided in ExpressionAttribute{kind} unused in expressions: keys: {{{}}}",
                    listed(unused, ", ")
                )));
            }
        }
        Ok(())
    }
}

/// A lower bound for the size of a value in a compiled expression.
fn encoded_bytes_min(value: &AttributeValue) -> usize {
    const ELEMENT_BYTES: usize = 8;
    let set = |elements: usize| value.size_bytes().max(elements * ELEMENT_BYTES);
    let bytes = match value {
        AttributeValue::L(elements) => ELEMENT_BYTES + elements.iter().map(encoded_bytes_min).sum::<usize>(),
        AttributeValue::M(entries) => entries
            .iter()
            .map(|entry| entry.name.len().max(ELEMENT_BYTES) + encoded_bytes_min(&entry.value))
            .sum(),
        AttributeValue::Ss(elements) => set(elements.len()),
        AttributeValue::Ns(elements) => set(elements.len()),
        AttributeValue::Bs(elements) => set(elements.len()),
        scalar => scalar.size_bytes(),
    };
    bytes.max(ELEMENT_BYTES)
}

/// Checks the keys of `parameter`, each of which begins with `mark`.
fn check_keys<'k>(
    parameter: &str,
    mark: char,
    mut keys: impl ExactSizeIterator<Item = &'k String>,
    expressions: bool,
    absent: &str,
) -> Result<(), ApiError> {
    if !expressions {
        let text = format!("{parameter} can only be specified when using expressions{absent}");
        return Err(ApiError::validation(text));
    }
    if keys.len() == 0 {
        return Err(ApiError::validation(format!("{parameter} must not be empty")));
    }
    let fault = keys.find_map(|key| {
        if key.len() > PLACEHOLDER_BYTES_MAX {
            let bytes = key.len();
            return Some(format!(
                "The expression attribute map contains a key that is too long; size of key: {bytes}"
            ));
        }
        (!is_key(key, mark)).then(|| format!("Syntax error; key: \"{key}\""))
    });
    let Some(fault) = fault else { return Ok(()) };
    let text = format!("{parameter} contains invalid key: {fault}");
    Err(ApiError::validation(text).classified(ValidationKind::Verbatim))
}

fn is_key(key: &str, mark: char) -> bool {
    key.strip_prefix(mark).is_some_and(|name| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    })
}
