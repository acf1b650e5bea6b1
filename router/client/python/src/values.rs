//! Converts Python values like boto3's resource API: numbers are `Decimal`, and floats are rejected.

use crate::failure::refused;
use evenkeel_client::{Attribute, AttributeValue, Attributes, Number, StoredItem};
use evenkeel_model::limits::NESTING_LEVELS_READ_MAX;
use evenkeel_model::value::sorted_by_name;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{
    PyBool, PyByteArray, PyBytes, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PySet, PyString, PyTuple,
    PyType,
};
use std::fmt;

static DECIMAL: PyOnceLock<Py<PyType>> = PyOnceLock::new();

fn decimal(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    DECIMAL.import(py, "decimal", "Decimal")
}

/// An attribute path, such as `cargo.tons[2]`.
enum ValuePath<'a> {
    Attribute(&'a str),
    Within(&'a ValuePath<'a>, &'a str),
    At(&'a ValuePath<'a>, usize),
}

impl fmt::Display for ValuePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValuePath::Attribute(name) => f.write_str(name),
            ValuePath::Within(outer, name) => write!(f, "{outer}.{name}"),
            ValuePath::At(outer, place) => write!(f, "{outer}[{place}]"),
        }
    }
}

/// The attributes in a dictionary.
pub fn attributes(item: &Bound<'_, PyDict>) -> PyResult<Attributes> {
    entries(item, 0, None).map(Attributes::new)
}

fn entries(map: &Bound<'_, PyDict>, level: usize, outer: Option<&ValuePath<'_>>) -> PyResult<Vec<Attribute>> {
    let entry = |(name, value): (Bound<'_, PyAny>, Bound<'_, PyAny>)| -> PyResult<Attribute> {
        let name: String = name.extract()?;
        let way = match outer {
            None => ValuePath::Attribute(&name),
            Some(outer) => ValuePath::Within(outer, &name),
        };
        let value = stored(&value, level, &way)?;
        Ok(Attribute { name, value })
    };
    map.iter().map(entry).collect::<PyResult<Vec<_>>>().map(sorted_by_name)
}

/// Converts an object at this nesting depth. Errors include its path.
fn stored(value: &Bound<'_, PyAny>, level: usize, way: &ValuePath<'_>) -> PyResult<AttributeValue> {
    if level > NESTING_LEVELS_READ_MAX {
        let rule = format!("lists and maps nest deeper than {NESTING_LEVELS_READ_MAX} levels");
        return Err(refused(format!("attribute {way}: {rule}")));
    }
    if value.is_none() {
        return Ok(AttributeValue::Null);
    }
    // Before numbers: a bool is an int, too.
    if let Ok(value) = value.cast::<PyBool>() {
        return Ok(AttributeValue::Bool(value.is_true()));
    }
    if value.is_instance_of::<PyString>() {
        return Ok(AttributeValue::S(value.extract()?));
    }
    if value.is_instance_of::<PyInt>() || value.is_instance(decimal(value.py())?)? {
        let text: String = value.str()?.extract()?;
        let refuse = |error| refused(format!("attribute {way}: {error}"));
        return Number::parse(&text).map(AttributeValue::N).map_err(refuse);
    }
    if let Ok(bytes) = value.cast::<PyBytes>() {
        return Ok(AttributeValue::B(bytes.as_bytes().to_vec()));
    }
    if let Ok(bytes) = value.cast::<PyByteArray>() {
        return Ok(AttributeValue::B(bytes.to_vec()));
    }
    if let Ok(map) = value.cast::<PyDict>() {
        return entries(map, level + 1, Some(way)).map(AttributeValue::M);
    }
    if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() {
        let elements = value.try_iter()?.enumerate();
        let elements =
            elements.map(|(place, element)| stored(&element?, level + 1, &ValuePath::At(way, place)));
        return elements.collect::<PyResult<Vec<_>>>().map(AttributeValue::L);
    }
    if value.is_instance_of::<PySet>() || value.is_instance_of::<PyFrozenSet>() {
        let members = value.try_iter()?.map(|member| stored(&member?, level + 1, way));
        return set(members.collect::<PyResult<Vec<_>>>()?, way);
    }
    let advice = if value.is_instance_of::<PyFloat>() { "; use decimal.Decimal" } else { "" };
    let found = value.get_type().name()?;
    Err(PyTypeError::new_err(format!("attribute {way}: a value of type {found} cannot be stored{advice}")))
}

fn set(elements: Vec<AttributeValue>, way: &ValuePath<'_>) -> PyResult<AttributeValue> {
    fn members<T: Ord>(
        elements: Vec<AttributeValue>,
        member: impl Fn(AttributeValue) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut members: Vec<T> = elements.into_iter().map(member).collect::<Option<_>>()?;
        members.sort_unstable();
        members.dedup();
        Some(members)
    }
    let made = match elements.first() {
        Some(AttributeValue::S(_)) => {
            let text = |value| if let AttributeValue::S(text) = value { Some(text) } else { None };
            members(elements, text).map(AttributeValue::Ss)
        }
        Some(AttributeValue::N(_)) => {
            let number = |value| if let AttributeValue::N(number) = value { Some(number) } else { None };
            members(elements, number).map(AttributeValue::Ns)
        }
        Some(AttributeValue::B(_)) => {
            let bytes = |value| if let AttributeValue::B(bytes) = value { Some(bytes) } else { None };
            members(elements, bytes).map(AttributeValue::Bs)
        }
        _ => None,
    };
    made.ok_or_else(|| {
        let rule = "a set must be non-empty and contain only strings, only numbers or only bytes";
        PyTypeError::new_err(format!("attribute {way}: {rule}"))
    })
}

/// A stored item as a dictionary.
pub fn item<'py>(py: Python<'py>, item: &StoredItem) -> PyResult<Bound<'py, PyDict>> {
    dictionary(py, read(item)?.as_slice())
}

/// The attributes of a stored item.
pub fn read(item: &StoredItem) -> PyResult<Attributes> {
    item.attributes().map_err(|error| refused(format!("a stored item cannot be read: {error}")))
}

/// Attributes as a dictionary.
pub fn dictionary<'py>(py: Python<'py>, attributes: &[Attribute]) -> PyResult<Bound<'py, PyDict>> {
    let dictionary = PyDict::new(py);
    for Attribute { name, value } in attributes {
        dictionary.set_item(name, object(py, value)?)?;
    }
    Ok(dictionary)
}

fn object<'py>(py: Python<'py>, value: &AttributeValue) -> PyResult<Bound<'py, PyAny>> {
    let number = |number: &Number| decimal(py)?.call1((number.to_string(),));
    Ok(match value {
        AttributeValue::S(text) => PyString::new(py, text).into_any(),
        AttributeValue::N(value) => number(value)?,
        AttributeValue::B(bytes) => PyBytes::new(py, bytes).into_any(),
        AttributeValue::Bool(value) => PyBool::new(py, *value).to_owned().into_any(),
        AttributeValue::Null => py.None().into_bound(py),
        AttributeValue::M(entries) => dictionary(py, entries)?.into_any(),
        AttributeValue::L(elements) => {
            let list = PyList::empty(py);
            for element in elements {
                list.append(object(py, element)?)?;
            }
            list.into_any()
        }
        AttributeValue::Ss(texts) => PySet::new(py, texts)?.into_any(),
        AttributeValue::Ns(numbers) => {
            PySet::new(py, numbers.iter().map(number).collect::<PyResult<Vec<_>>>()?)?.into_any()
        }
        AttributeValue::Bs(blobs) => {
            PySet::new(py, blobs.iter().map(|blob| PyBytes::new(py, blob)))?.into_any()
        }
    })
}
