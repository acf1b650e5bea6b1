//! Writes projections without building a new item, by walking the projection tree and the item together. Missing parts
//! are omitted, and selected list elements are compacted.

use super::{write_string, write_value};
use crate::expression::{Part, Projection};
use evenkeel_expression::Step;
use evenkeel_model::compact::{Decoded, List, Map, Value};

/// Whether any projected part exists.
pub fn any(entries: Map<'_>, wanted: &Projection) -> bool {
    parts_of_entries(entries, wanted).next().is_some()
}

/// Writes the projected entries of an item or map as a JSON object.
pub fn write_entries(out: &mut Vec<u8>, entries: Map<'_>, wanted: &Projection) {
    out.push(b'{');
    for (index, (name, value, part)) in parts_of_entries(entries, wanted).enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_string(out, name);
        out.push(b':');
        write_part(out, value, part);
    }
    out.push(b'}');
}

fn parts_of_entries<'a>(
    entries: Map<'a>,
    wanted: &'a Projection,
) -> impl Iterator<Item = (&'a str, Value<'a>, &'a Part)> {
    wanted.parts.iter().filter_map(move |(step, part)| {
        let Step::Name(name) = step else { return None };
        let value = entries.get(name)?;
        holds(value, part).then_some((name.as_str(), value, part))
    })
}

fn parts_of_elements<'a>(
    elements: List<'a>,
    wanted: &'a Projection,
) -> impl Iterator<Item = (Value<'a>, &'a Part)> {
    wanted.parts.iter().filter_map(move |(step, part)| {
        let Step::Index(index) = step else { return None };
        let element = elements.get(*index as usize)?;
        holds(element, part).then_some((element, part))
    })
}

/// Whether anything of a part exists. The recursion is at most as deep as items nest.
fn holds(value: Value<'_>, part: &Part) -> bool {
    match (part, value.decode()) {
        (Part::Whole, _) => true,
        (Part::Parts(wanted), Decoded::M(entries)) => any(entries, wanted),
        (Part::Parts(wanted), Decoded::L(elements)) => parts_of_elements(elements, wanted).next().is_some(),
        (Part::Parts(_), _) => false,
    }
}

fn write_part(out: &mut Vec<u8>, value: Value<'_>, part: &Part) {
    match (part, value.decode()) {
        (Part::Parts(wanted), Decoded::M(entries)) => {
            out.extend_from_slice(b"{\"M\":");
            write_entries(out, entries, wanted);
            out.push(b'}');
        }
        (Part::Parts(wanted), Decoded::L(elements)) => {
            out.extend_from_slice(b"{\"L\":[");
            for (index, (element, part)) in parts_of_elements(elements, wanted).enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write_part(out, element, part);
            }
            out.extend_from_slice(b"]}");
        }
        _ => write_value(out, value),
    }
}
