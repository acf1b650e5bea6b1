//! Converts a response's JSON to the Python objects of boto3's resource, in one pass.

use crate::shape::Shape;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyDict, PyList, PySet, PyString, PyType};
use rustc_hash::FxBuildHasher;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::hash::BuildHasher;

const CACHED_OBJECTS: usize = 256;

static DECIMAL: PyOnceLock<Py<PyType>> = PyOnceLock::new();
static BINARY: PyOnceLock<Py<PyType>> = PyOnceLock::new();

pub fn decimal(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    DECIMAL.import(py, "decimal", "Decimal")
}

pub fn binary(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    BINARY.import(py, "evenkeel._types", "Binary")
}

/// Converts JSON of this shape. An empty body is an empty dictionary.
pub fn decode<'py>(py: Python<'py>, json: &[u8], shape: Shape) -> PyResult<Bound<'py, PyAny>> {
    let mut json = serde_json::Deserializer::from_slice(if json.is_empty() { b"{}" } else { json });
    let recent = Recent::default();
    let decoded = Decoder { py, shape, recent: &recent }.deserialize(&mut json);
    decoded.map_err(|error| PyRuntimeError::new_err(format!("the response cannot be converted: {error}")))
}

/// The names and numbers of one response. They repeat from item to item and are immutable, so items share them.
#[derive(Default)]
struct Recent<'de, 'py> {
    names: Objects<'de, 'py>,
    numbers: Objects<'de, 'py>,
}

/// A direct-mapped cache of objects by their text.
struct Objects<'de, 'py>(RefCell<[Option<(&'de str, Bound<'py, PyAny>)>; CACHED_OBJECTS]>);

impl Default for Objects<'_, '_> {
    fn default() -> Self {
        Objects(RefCell::new([const { None }; CACHED_OBJECTS]))
    }
}

impl<'de, 'py> Objects<'de, 'py> {
    fn get_or_create<E>(
        &self,
        text: &'de str,
        create: impl FnOnce() -> Result<Bound<'py, PyAny>, E>,
    ) -> Result<Bound<'py, PyAny>, E> {
        let slot = &mut self.0.borrow_mut()[FxBuildHasher.hash_one(text) as usize % CACHED_OBJECTS];
        match slot {
            Some((known, object)) if *known == text => Ok(object.clone()),
            _ => Ok(slot.insert((text, create()?)).1.clone()),
        }
    }
}

/// The name of an object's member. It is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Clone, Copy)]
struct Decoder<'a, 'de, 'py> {
    py: Python<'py>,
    shape: Shape,
    recent: &'a Recent<'de, 'py>,
}

impl<'de, 'py> Decoder<'_, 'de, 'py> {
    fn member(self, name: &str) -> Self {
        Decoder { shape: self.shape.member(name), ..self }
    }

    fn scalar<E: Error>(self, value: impl IntoPyObject<'py>) -> Result<Bound<'py, PyAny>, E> {
        let convert = |value: Bound<'py, PyAny>| match self.shape {
            Shape::Number => decimal(self.py)?.call1((value,)),
            Shape::Timestamp => {
                let datetime = self.py.import("datetime")?.getattr("datetime")?;
                datetime.call_method1("fromtimestamp", (value,))?.call_method0("astimezone")
            }
            _ => Ok(value),
        };
        value.into_bound_py_any(self.py).and_then(convert).map_err(E::custom)
    }

    /// Converts a value such as `{"N": "1"}`.
    fn attribute_value<A: MapAccess<'de>>(self, mut map: A) -> Result<Bound<'py, PyAny>, A::Error> {
        let descriptor: &str = map.next_key()?.ok_or_else(|| A::Error::custom("a value has no type"))?;
        let value = map.next_value_seed(self.member(descriptor))?;
        match descriptor {
            "NULL" => Ok(self.py.None().into_bound(self.py)),
            "SS" | "NS" | "BS" => self.py.get_type::<PySet>().call1((value,)).map_err(A::Error::custom),
            _ => Ok(value),
        }
    }
}

impl<'de, 'py> DeserializeSeed<'de> for Decoder<'_, 'de, 'py> {
    type Value = Bound<'py, PyAny>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de, 'py> Visitor<'de> for Decoder<'_, 'de, 'py> {
    type Value = Bound<'py, PyAny>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a part of a response")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        self.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.scalar(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        self.scalar(value)
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        if self.shape != Shape::Number {
            return self.visit_str(text);
        }
        self.recent.numbers.get_or_create(text, || self.scalar(text))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        if self.shape != Shape::Binary {
            return self.scalar(text);
        }
        let bytes = PyBytes::new(self.py, &STANDARD.decode(text).map_err(E::custom)?);
        binary(self.py).and_then(|class| class.call1((bytes,))).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let list = PyList::empty(self.py);
        while let Some(element) =
            elements.next_element_seed(Decoder { shape: self.shape.element(), ..self })?
        {
            list.append(element).map_err(A::Error::custom)?;
        }
        Ok(list.into_any())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        if self.shape == Shape::Value {
            return self.attribute_value(map);
        }
        let dictionary = PyDict::new(self.py);
        while let Some(Name(name)) = map.next_key()? {
            let value = map.next_value_seed(self.member(&name))?;
            let create = || Ok::<_, A::Error>(PyString::new(self.py, &name).into_any());
            let name = match name {
                Cow::Borrowed(text) => self.recent.names.get_or_create(text, create)?,
                Cow::Owned(_) => create()?,
            };
            dictionary.set_item(name, value).map_err(A::Error::custom)?;
        }
        Ok(dictionary.into_any())
    }
}
