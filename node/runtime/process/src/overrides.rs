//! Configuration overrides from environment variables: `EVENKEEL__SECTION__KEY`.
//!
//! They take precedence over the file. Unknown variables are rejected like unknown keys.

use crate::config::{ConfigError, fault};
use crate::keys::{Section, ValueKind, find, nearest};
use evenkeel_model::former_keys::current_path;
use std::ffi::OsString;
use toml::{Table, Value};

const PREFIX: &str = "EVENKEEL__";
/// The separator between name components.
const SEPARATOR: &str = "__";

/// Values that override a configuration file.
#[derive(Clone, Debug, Default)]
pub struct Overrides(Vec<(String, String)>);

impl Overrides {
    /// Selects the overrides from these variables. A process with a single configuration passes [`std::env::vars_os`].
    pub fn among(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Overrides {
        let text = |text: OsString| text.to_string_lossy().into_owned();
        let all = variables.into_iter().map(|(name, value)| (text(name), text(value)));
        Overrides(all.filter(|(name, _)| is_override(name)).collect())
    }

    /// The dotted paths they set.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(variable, _)| path(variable))
    }

    /// Applies them to a parsed file.
    ///
    /// # Errors
    /// The first variable that names no key, or has a value that the key does not take.
    pub fn apply(&self, sections: &[Section], given: &mut Table) -> Result<(), ConfigError> {
        for (variable, text) in &self.0 {
            let Some(wanted) = path(variable) else { continue };
            let is_synonym = |other: &String| other != variable && path(other).as_ref() == Some(&wanted);
            if let Some((other, _)) = self.0.iter().find(|(other, _)| is_synonym(other)) {
                return Err(fault(wanted, format!("is set by both {variable} and {other}; remove one")));
            }
            let Some((section, key)) = find(sections, &wanted) else {
                return Err(fault(variable, unknown(sections, &wanted)));
            };
            if section.is_list {
                let reason =
                    format!("[[{}]] is an array of tables and can only be set in the file", section.name);
                return Err(fault(variable, reason));
            }
            let value =
                read(key.kind, text).map_err(|reason| fault(variable, format!("{text:?} {reason}")))?;
            set(given, section.name, key.name, value);
        }
        Ok(())
    }
}

/// Whether a variable of the environment is meant to set a key.
pub fn is_override(variable: &str) -> bool {
    variable.starts_with(PREFIX)
}

/// The variable that sets a key.
pub fn variable(path: &str) -> String {
    format!("{PREFIX}{}", path.replace('.', SEPARATOR).to_uppercase())
}

/// The key that a variable sets; `None` if that key has been dropped.
fn path(variable: &str) -> Option<String> {
    let path = variable.strip_prefix(PREFIX).unwrap_or(variable).replace(SEPARATOR, ".").to_lowercase();
    current_path(&path).map(str::to_owned)
}

fn unknown(sections: &[Section], path: &str) -> String {
    let hint = nearest(sections, path).map(|near| format!("; did you mean {}?", variable(&near)));
    format!("this file has no key {path}{}", hint.unwrap_or_default())
}

fn read(kind: ValueKind, text: &str) -> Result<Value, &'static str> {
    let number = |text: &str| text.parse().map(Value::Integer).map_err(|_| "is not an integer");
    let parts = || text.split(',').map(str::trim).filter(|part| !part.is_empty());
    match kind {
        // A single path may contain a comma.
        ValueKind::Paths if parts().count() > 1 && parts().all(|part| part.starts_with('/')) => {
            read(ValueKind::Texts, text)
        }
        ValueKind::Text | ValueKind::Paths => Ok(Value::String(text.to_owned())),
        ValueKind::Number if text == crate::config::AUTO => Ok(Value::String(text.to_owned())),
        ValueKind::Number => number(text),
        ValueKind::Bool => text.parse().map(Value::Boolean).map_err(|_| "is neither true nor false"),
        ValueKind::Texts => Ok(Value::Array(parts().map(|part| Value::String(part.to_owned())).collect())),
        ValueKind::Numbers => parts().map(number).collect::<Result<_, _>>().map(Value::Array),
    }
}

fn set(given: &mut Table, section: &str, name: &str, value: Value) {
    let mut table = given;
    for part in section.split('.').filter(|part| !part.is_empty()) {
        let below = table.entry(part).or_insert_with(|| Value::Table(Table::new()));
        // A non-table value here is rejected during deserialization.
        let Value::Table(below) = below else { return };
        table = below;
    }
    table.insert(name.to_owned(), value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::Key;

    const fn section(name: &'static str, is_list: bool, keys: &'static [Key]) -> Section {
        Section { name, is_list, text: "", keys }
    }

    const CLUSTER: &[Key] = &[
        Key::required("id", ValueKind::Text, ""),
        Key::required("seeds", ValueKind::Texts, ""),
        Key::required("catalogue_nodes", ValueKind::Numbers, ""),
    ];
    const HTTP: &[Key] =
        &[Key::required("workers", ValueKind::Number, ""), Key::required("open", ValueKind::Bool, "")];
    const NODES: &[Key] = &[Key::required("port", ValueKind::Number, "")];
    const SECTIONS: &[Section] = &[
        section("cluster", false, CLUSTER),
        section("http.front", false, HTTP),
        section("cluster.nodes", true, NODES),
    ];

    fn applied(file: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let mut given: Table = file.parse().unwrap();
        let applied = Overrides::among(variables).apply(SECTIONS, &mut given);
        applied.map(|()| given.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn only_absolute_paths_form_a_list() {
        assert_eq!(read(ValueKind::Paths, "/a, /b"), Ok(vec!["/a", "/b"].into()));
        assert_eq!(read(ValueKind::Paths, "/a,b"), Ok("/a,b".into()));
    }

    #[test]
    fn variables_override_the_file_and_have_their_keys_type() {
        let variables = [
            ("EVENKEEL__CLUSTER__ID", "7"),
            ("EVENKEEL__CLUSTER__SEEDS", "a:1, b:2"),
            ("EVENKEEL__CLUSTER__CATALOGUE_NODES", "1,2,3"),
            ("EVENKEEL__HTTP__FRONT__WORKERS", "4"),
            ("EVENKEEL__HTTP__FRONT__OPEN", "true"),
            ("EVENKEEL_LOG", "debug"),
            ("HOME", "/"),
        ];
        let wanted = "[cluster]\nid = \"7\"\nseeds = [\"a:1\", \"b:2\"]\ncatalogue_nodes = [1, 2, 3]\n\
                      [http.front]\nworkers = 4\nopen = true";
        let wanted: Table = wanted.parse().unwrap();
        assert_eq!(applied("[cluster]\nid = \"6\"", &variables).unwrap(), wanted.to_string());
    }

    #[test]
    fn a_variable_that_names_no_key_or_has_a_wrong_value_is_refused() {
        let cases = [
            ("EVENKEEL__CLUSTER__SEED", "a:1", "no key cluster.seed; did you mean EVENKEEL__CLUSTER__SEEDS?"),
            ("EVENKEEL__HTTP__FRONT__WORKERS", "many", "\"many\" is not an integer"),
            ("EVENKEEL__HTTP__FRONT__OPEN", "yes", "\"yes\" is neither true nor false"),
            ("EVENKEEL__CLUSTER__CATALOGUE_NODES", "1,b", "\"1,b\" is not an integer"),
            ("EVENKEEL__CLUSTER__NODES__PORT", "1", "can only be set in the file"),
        ];
        for (variable, value, reason) in cases {
            let error = applied("", &[(variable, value)]).unwrap_err();
            assert!(error.contains(variable) && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_key_and_its_variable_name_each_other() {
        let variable = variable("storage.wal_bytes_max");
        assert_eq!(variable, "EVENKEEL__STORAGE__WAL_BYTES_MAX");
        assert_eq!(path(&variable).unwrap(), "storage.wal_bytes_max");
    }
}
