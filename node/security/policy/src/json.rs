//! Strict JSON access. `serde_json::Value` would drop repeated members and round numbers.

use evenkeel_json::Raw;
use evenkeel_model::cold::SortedMap;

/// The members of an object, as JSON text.
pub(crate) struct Object<'a>(pub SortedMap<String, &'a str>);

impl<'a> Object<'a> {
    pub fn parse(json: &'a str) -> Result<Object<'a>, String> {
        let mut members = SortedMap::new();
        for (name, value) in Raw::new(json).and_then(Raw::members).map_err(|error| error.to_string())? {
            if members.contains_key(&name) {
                return Err(format!("duplicate element {name:?}"));
            }
            members.insert(name, value.get());
        }
        Ok(Object(members))
    }

    pub fn take(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    /// Takes a string member.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, String> {
        self.take(name)
            .map(evenkeel_json::from_str)
            .transpose()
            .map_err(|_| format!("{name} must be a string"))
    }

    /// Takes `NAME` or `NotNAME`, and returns whether it is the latter.
    pub fn either(&mut self, name: &str) -> Result<Option<(&'a str, bool)>, String> {
        match (self.take(name), self.take(&format!("Not{name}"))) {
            (Some(_), Some(_)) => Err(format!("{name} and Not{name} cannot be combined")),
            (plain, negated) => Ok(plain.or(negated).map(|json| (json, negated.is_some()))),
        }
    }

    /// Takes a statement's `Effect`.
    pub fn is_deny(&mut self) -> Result<bool, String> {
        match self.text("Effect")?.as_deref() {
            Some("Allow") => Ok(false),
            Some("Deny") => Ok(true),
            _ => Err("Effect must be \"Allow\" or \"Deny\"".to_owned()),
        }
    }

    /// Rejects members that were not taken.
    pub fn finish(self) -> Result<(), String> {
        self.0.keys().next().map_or(Ok(()), |name| Err(format!("unknown element {name:?}")))
    }
}

/// The members of an object; none if the text is something else.
pub(crate) fn members(json: &str) -> impl Iterator<Item = (String, &str)> {
    Object::parse(json).into_iter().flat_map(|object| object.0)
}

/// The elements of a non-empty array, or a single value.
pub(crate) fn list<'a>(name: &str, json: &'a str) -> Result<Vec<&'a str>, String> {
    match Raw::new(json).and_then(Raw::elements) {
        Ok(elements) if elements.is_empty() => Err(format!("{name} is empty")),
        Ok(elements) => Ok(elements.into_iter().map(Raw::get).collect()),
        Err(_) => Ok(vec![json]),
    }
}

/// One or more strings, numbers or booleans, as text.
pub(crate) fn texts(name: &str, json: &str) -> Result<Vec<String>, String> {
    let text = |json: &str| {
        if json.starts_with(['"', '{', '[', 'n']) {
            evenkeel_json::from_str(json).map_err(|_| format!("{name} must be a string or a list of strings"))
        } else {
            Ok(json.to_owned())
        }
    };
    list(name, json)?.into_iter().map(text).collect()
}
