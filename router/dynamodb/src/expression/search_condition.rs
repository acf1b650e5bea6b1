//! Search conditions: the subset of conditions that compares attributes of a vector index's search schema with values.
//!
//! As in DynamoDB, errors in the expression come first, then those about the HASH attribute, then those about types.

use super::{Placeholders, parse_condition};
use crate::error::ApiError;
use evenkeel_expression::{Comparator, Condition, Logic, Operand, Test};
use evenkeel_model::vector::VectorIndex;
use evenkeel_model::{AttributeValue, Attributes, KeyType, KeyValue};

const PARAMETER: &str = "SearchConditionExpression";

/// A `SearchConditionExpression`. The default stands for its absence.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchCondition {
    condition: Condition,
    /// The values that it compares with `=`. The HASH value is among them.
    pub(crate) equalities: Attributes,
}

struct Term<'a> {
    attribute: &'a str,
    operator: &'static str,
    values: Vec<&'a AttributeValue>,
}

impl SearchCondition {
    /// Parses an expression.
    ///
    /// # Errors
    /// DynamoDB's messages for what no index accepts.
    pub fn parse(source: &str, placeholders: &Placeholders) -> Result<SearchCondition, ApiError> {
        let condition = parse_condition(PARAMETER, source, placeholders)?;
        let equalities = terms(&condition)?.into_iter().filter(|term| term.operator == "=");
        let equalities = equalities.map(|term| (term.attribute, term.values[0].clone())).collect();
        Ok(SearchCondition { condition, equalities })
    }

    /// Splits it into the HASH value and the condition on inline filters.
    ///
    /// # Errors
    /// DynamoDB's messages for what this index does not accept.
    pub fn split(&self, index: &VectorIndex) -> Result<(Option<KeyValue>, Option<Condition>), ApiError> {
        let terms = terms(&self.condition)?;
        let filter = match &index.hash {
            Some(hash) => self.without_hash(&terms, &hash.name)?,
            None => self.condition.clone(),
        };
        terms.iter().try_for_each(|term| term.check(index))?;
        let hash = index.hash.as_ref().and_then(|hash| Some((hash, hash.value_in(&self.equalities).ok()?)));
        if let Some((hash, value)) = &hash {
            crate::key::check_length(hash, value, false)?;
        }
        Ok((hash.map(|(_, value)| value), Some(filter).filter(|filter| !filter.tests.is_empty())))
    }

    fn without_hash(&self, terms: &[Term<'_>], hash: &str) -> Result<Condition, ApiError> {
        let must = |rule: &str| Err(ApiError::validation(format!("{PARAMETER} must {rule}")));
        // For each operand on the stack: whether it tests the HASH attribute, and whether it tests others.
        let mut filter = Condition::default();
        let mut stack = Vec::<(bool, bool)>::new();
        for &step in &self.condition.logic {
            let (has_hash, has_filter, may_have_hash) = if let Logic::Test(at) = step {
                let term = &terms[usize::from(at)];
                if term.attribute != hash {
                    filter.test(self.condition.tests[usize::from(at)].clone());
                }
                (term.attribute == hash, term.attribute != hash, term.operator == "=")
            } else {
                let operands = stack.split_off(stack.len() - if step == Logic::Not { 1 } else { 2 });
                let filter_count = operands.iter().filter(|(_, has_filter)| *has_filter).count();
                if filter_count == operands.len() {
                    filter.combine(step);
                }
                (operands.iter().any(|(has_hash, _)| *has_hash), filter_count > 0, step == Logic::And)
            };
            if has_hash && !may_have_hash {
                return must(&format!(
                    "use = on the HASH attribute, not inside OR or NOT; HASH attribute: {hash}"
                ));
            }
            stack.push((has_hash, has_filter));
        }
        match terms.len() - filter.tests.len() {
            0 if terms.is_empty() => must("be provided when SearchSchema has a HASH key"),
            0 => must("have all HASH attributes in configured SearchSchema"),
            1 => Ok(filter),
            _ => must(
                "contain only one condition on the HASH attribute; to search more than one HASH value, make one SearchVectors call for each value",
            ),
        }
    }
}

fn terms(condition: &Condition) -> Result<Vec<Term<'_>>, ApiError> {
    let terms = condition.tests.iter().map(Term::of).collect::<Result<_, _>>();
    terms.map_err(|fault| ApiError::validation(format!("Invalid {PARAMETER}: {fault}")))
}

impl<'a> Term<'a> {
    fn of(test: &'a Test) -> Result<Term<'a>, String> {
        const VALUES: &str = "expression attribute values (:value), not attribute names";
        let function =
            |name| Err(format!("The function is not allowed in a search condition; function: {name}"));
        let mut paths = Vec::new();
        let mut values = Vec::new();
        let (operator, operands) = match test {
            Test::Exists(path) | Test::NotExists(path) => {
                paths.push(path);
                ("", Vec::new())
            }
            Test::Compare(comparator, left, right) => (symbol(*comparator), vec![left, right]),
            Test::Between(first, low, high) => ("BETWEEN", vec![first, low, high]),
            Test::In(first, list) => ("IN", std::iter::once(first).chain(list).collect()),
            Test::Type(..) => return function("attribute_type"),
            Test::BeginsWith(..) => return function("begins_with"),
            Test::Contains(..) => return function("contains"),
        };
        for (position, operand) in operands.into_iter().enumerate() {
            match (operand, operator, position) {
                (Operand::Size(_), ..) => return function("size"),
                (Operand::Path(_), "IN", 1..) => {
                    return Err(format!("The IN operator list must contain only {VALUES}"));
                }
                (Operand::Path(_), "BETWEEN", 1..) => {
                    return Err(format!("The BETWEEN operator bounds must be {VALUES}"));
                }
                (Operand::Path(path), ..) => paths.push(path),
                (Operand::Value(value), ..) => values.push(value),
            }
        }
        match paths[..] {
            [path] if path.steps().len() == 1 => Ok(Term { attribute: path.root(), operator, values }),
            [_] => Err(format!("{PARAMETER} cannot have conditions on nested attributes")),
            [] => Err(format!("Invalid condition in {PARAMETER}: No attribute name used in one condition")),
            _ => Err(format!(
                "Invalid condition in {PARAMETER}: Multiple attribute names used in one condition"
            )),
        }
    }

    fn check(&self, index: &VectorIndex) -> Result<(), ApiError> {
        let Term { attribute, operator, .. } = *self;
        let Some(declared) = index.search_schema().find(|key| key.name == attribute) else {
            return Err(ApiError::validation(format!(
                "{PARAMETER} must not contain any attributes that is not in SearchSchema. Invalid attribute: {attribute}"
            )));
        };
        let expected = declared.key_type.name();
        if declared.key_type != KeyType::N && ["<", "<=", ">", ">=", "BETWEEN"].contains(&operator) {
            return Err(ApiError::validation(format!(
                "{PARAMETER} allows this operator only on Number (N) attributes; operator: {operator}, attribute: {attribute}, attribute type: {expected}"
            )));
        }
        match self.values.iter().map(|value| value.type_name()).find(|actual| *actual != expected) {
            None => Ok(()),
            Some(actual) => Err(ApiError::validation(format!(
                "Type of '{attribute}' attribute in {PARAMETER} ({actual}) does not match type in search schema ({expected})"
            ))),
        }
    }
}

fn symbol(comparator: Comparator) -> &'static str {
    match comparator {
        Comparator::Equal => "=",
        Comparator::NotEqual => "<>",
        Comparator::Less => "<",
        Comparator::LessOrEqual => "<=",
        Comparator::Greater => ">",
        Comparator::GreaterOrEqual => ">=",
    }
}
