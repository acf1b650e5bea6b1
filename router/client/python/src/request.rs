//! Converts a call's keyword arguments to JSON like boto3's resource: numbers are `Decimal`, and floats are rejected.

use crate::failure::InvalidParameter;
use crate::response::decimal;
use crate::shape::Shape;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_dynamodb::reply::write_string;
use evenkeel_model::Number;
use evenkeel_model::limits::NESTING_LEVELS_READ_MAX;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{
    PyBool, PyByteArray, PyBytes, PyDict, PyFloat, PyInt, PyList, PyMapping, PySet, PyString, PyTuple,
};
use std::borrow::Cow;
use std::fmt;

const SET_RULE: &str = "a set must be non-empty and contain only strings, only numbers or only bytes";

/// The JSON of a request.
pub fn encode(request: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    let mut out = Vec::with_capacity(256);
    write_parameter(&mut out, request, Shape::Structure, "request", 0)?;
    Ok(out)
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
            ValuePath::Attribute(name) => write!(f, "attribute {name}"),
            ValuePath::Within(outer, name) => write!(f, "{outer}.{name}"),
            ValuePath::At(outer, index) => write!(f, "{outer}[{index}]"),
        }
    }
}

fn write_parameter(
    out: &mut Vec<u8>,
    value: &Bound<'_, PyAny>,
    shape: Shape,
    name: &str,
    level: usize,
) -> PyResult<()> {
    check_depth(level, &name)?;
    if shape == Shape::Value {
        write_value(out, value, &ValuePath::Attribute(name), 0)?;
    } else if let Ok(text) = value.cast::<PyString>() {
        write_string(out, &text.to_cow()?);
    } else if let Ok(flag) = value.cast::<PyBool>() {
        write_flag(out, flag);
    } else if value.is_none() {
        // The parser treats it as absent.
        out.extend_from_slice(b"null");
    } else if let Ok(map) = value.cast::<PyMapping>() {
        write_map(out, map, |out, name, value| {
            write_parameter(out, value, shape.member(name), name, level + 1)
        })?;
    } else if let Ok(number) = value.extract::<i64>() {
        out.extend_from_slice(number.to_string().as_bytes());
    } else if value.try_iter().is_ok() {
        write_each(out, *b"[]", value, |out, _, value| {
            write_parameter(out, value, shape.element(), name, level + 1)
        })?;
    } else {
        return Err(InvalidParameter::new_err(format!("{name} cannot be {value:?}")));
    }
    Ok(())
}

/// Writes an attribute value with its type descriptor.
fn write_value(
    out: &mut Vec<u8>,
    value: &Bound<'_, PyAny>,
    path: &ValuePath<'_>,
    level: usize,
) -> PyResult<()> {
    check_depth(level, path)?;
    if value.is_none() {
        out.extend_from_slice(br#"{"NULL":true"#);
    } else if let Ok(flag) = value.cast::<PyBool>() {
        out.extend_from_slice(br#"{"BOOL":"#);
        write_flag(out, flag);
    } else if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() {
        out.extend_from_slice(br#"{"L":"#);
        write_each(out, *b"[]", value, |out, index, value| {
            write_value(out, value, &ValuePath::At(path, index), level + 1)
        })?;
    } else if let Some((descriptor, text)) = scalar(value, path)? {
        out.extend_from_slice(&[b'{', b'"', descriptor, b'"', b':']);
        write_string(out, &text);
    } else if value.is_instance_of::<PySet>() {
        write_set(out, value, path)?;
    } else if let Ok(map) = value.cast::<PyMapping>() {
        out.extend_from_slice(br#"{"M":"#);
        write_map(out, map, |out, name, value| {
            write_value(out, value, &ValuePath::Within(path, name), level + 1)
        })?;
    } else if value.is_instance(&value.py().import("collections.abc")?.getattr("Set")?)? {
        write_set(out, value, path)?;
    } else {
        let found = value.get_type().name()?;
        return Err(PyTypeError::new_err(format!("{path}: a value of type {found} cannot be stored")));
    }
    out.push(b'}');
    Ok(())
}

/// The type descriptor and text of a string, number or binary value.
fn scalar<'a>(value: &'a Bound<'_, PyAny>, path: &ValuePath<'_>) -> PyResult<Option<(u8, Cow<'a, str>)>> {
    let decimal = decimal(value.py())?;
    if let Ok(text) = value.cast::<PyString>() {
        Ok(Some((b'S', text.to_cow()?)))
    } else if value.is_instance_of::<PyBool>()
        || value.is_instance_of::<PyDict>()
        || value.is_instance_of::<PySet>()
    {
        // A bool is an int, too. The others would only fail each of the slower tests below.
        Ok(None)
    } else if let Some(number) = value.cast::<PyInt>().ok().and_then(|int| int.extract::<i64>().ok()) {
        Ok(Some((b'N', number.to_string().into())))
    } else if value.is_instance_of::<PyInt>() || value.is_instance(decimal)? {
        // A subclass, such as an enum, may print its name.
        let text: String = decimal.call1((value,))?.str()?.extract()?;
        Number::parse(&text).map_err(|error| InvalidParameter::new_err(format!("{path}: {error}")))?;
        Ok(Some((b'N', text.into())))
    } else if value.is_instance_of::<PyFloat>() {
        Err(PyTypeError::new_err(format!(
            "{path}: Float types are not supported. Use Decimal types instead."
        )))
    } else if value.get_type().name()? == "Binary" {
        // Recognized by name, because boto3 is optional.
        Ok(binary(&value.getattr("value")?))
    } else {
        Ok(binary(value))
    }
}

fn binary(value: &Bound<'_, PyAny>) -> Option<(u8, Cow<'static, str>)> {
    let text = match value.cast::<PyBytes>() {
        Ok(bytes) => STANDARD.encode(bytes.as_bytes()),
        Err(_) => STANDARD.encode(value.cast::<PyByteArray>().ok()?.to_vec()),
    };
    Some((b'B', text.into()))
}

fn write_set(out: &mut Vec<u8>, set: &Bound<'_, PyAny>, path: &ValuePath<'_>) -> PyResult<()> {
    let mixed = || PyTypeError::new_err(format!("{path}: {SET_RULE}"));
    // boto3 sends an empty set, so its users expect a ClientError.
    let first =
        set.try_iter()?.next().ok_or_else(|| InvalidParameter::new_err(format!("{path}: {SET_RULE}")))??;
    let (descriptor, _) = scalar(&first, path)?.ok_or_else(mixed)?;
    out.extend_from_slice(&[b'{', b'"', descriptor, b'S', b'"', b':']);
    write_each(out, *b"[]", set, |out, _, member| {
        let (_, text) = scalar(member, path)?.filter(|(own, _)| *own == descriptor).ok_or_else(mixed)?;
        write_string(out, &text);
        Ok(())
    })
}

/// Keeps an object that contains itself from overflowing the stack.
fn check_depth(level: usize, path: &dyn fmt::Display) -> PyResult<()> {
    if level > NESTING_LEVELS_READ_MAX {
        let message = format!("{path}: lists and maps nest deeper than {NESTING_LEVELS_READ_MAX} levels");
        return Err(InvalidParameter::new_err(message));
    }
    Ok(())
}

fn write_flag(out: &mut Vec<u8>, flag: &Bound<'_, PyBool>) {
    out.extend_from_slice(if flag.is_true() { b"true" } else { b"false" });
}

fn write_map(
    out: &mut Vec<u8>,
    map: &Bound<'_, PyMapping>,
    write: impl Fn(&mut Vec<u8>, &str, &Bound<'_, PyAny>) -> PyResult<()>,
) -> PyResult<()> {
    write_each(out, *b"{}", map.as_any(), |out, _, key| {
        let name = key
            .cast::<PyString>()
            .map_err(|_| InvalidParameter::new_err(format!("the key {key:?} is not a string")))?
            .to_cow()?;
        write_string(out, &name);
        out.push(b':');
        write(out, &name, &map.get_item(key)?)
    })
}

/// Writes the elements of an iterable between two brackets.
fn write_each(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    elements: &Bound<'_, PyAny>,
    write: impl Fn(&mut Vec<u8>, usize, &Bound<'_, PyAny>) -> PyResult<()>,
) -> PyResult<()> {
    out.push(open);
    for (index, element) in elements.try_iter()?.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, index, &element?)?;
    }
    out.push(close);
    Ok(())
}
