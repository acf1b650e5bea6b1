//! Applies projections to items.

use evenkeel_client::{Attribute, AttributeValue};
use evenkeel_dynamodb::expression::{Part, Projection};
use evenkeel_expression::Step;

/// Projects an item or a nested map.
pub fn project(entries: &[Attribute], wanted: &Projection) -> Vec<Attribute> {
    let found = wanted.parts.iter().filter_map(|(step, wanted)| {
        let Step::Name(name) = step else { return None };
        let at = entries.binary_search_by(|entry| entry.name.as_str().cmp(name)).ok()?;
        Some(Attribute { name: name.clone(), value: part(&entries[at].value, wanted)? })
    });
    found.collect()
}

/// Projects a value; `None` if the path does not exist.
fn part(value: &AttributeValue, wanted: &Part) -> Option<AttributeValue> {
    let wanted = match wanted {
        Part::Whole => return Some(value.clone()),
        Part::Parts(wanted) => wanted,
    };
    match value {
        AttributeValue::M(entries) => {
            let found = project(entries, wanted);
            (!found.is_empty()).then_some(AttributeValue::M(found))
        }
        AttributeValue::L(elements) => {
            let found = wanted.parts.iter().filter_map(|(step, wanted)| {
                let Step::Index(index) = step else { return None };
                part(elements.get(*index as usize)?, wanted)
            });
            let found: Vec<AttributeValue> = found.collect();
            (!found.is_empty()).then_some(AttributeValue::L(found))
        }
        _ => None,
    }
}
