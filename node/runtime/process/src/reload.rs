//! The result of a configuration reload.

use crate::config::{ConfigError, fault};
use crate::config_writer::at;
use crate::keys::Section;
use serde::Serialize;
use std::fmt;
use toml::Table;

/// The keys whose values changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Applied immediately.
    pub taken: Vec<String>,
    /// Applied at the next restart.
    pub waiting: Vec<String>,
}

impl Changes {
    /// Compares the previous (`before`), effective (`now`) and on-disk (`wanted`) configuration.
    ///
    /// # Errors
    /// A value that TOML does not have, such as a path that is not UTF-8.
    pub fn between<C: Serialize>(
        sections: &[Section],
        before: &C,
        now: &C,
        wanted: &C,
    ) -> Result<Changes, ConfigError> {
        let table = |config| Table::try_from(config).map_err(|error| fault("a value", error.to_string()));
        let before = table(before)?;
        let now = table(now)?;
        let wanted = table(wanted)?;
        let taken = differing(sections, &before, &now);
        let waiting = differing(sections, &now, &wanted);
        Ok(Changes { taken, waiting })
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let taken = self.taken.join(", ");
        let waiting = self.waiting.join(", ");
        match (taken.is_empty(), waiting.is_empty()) {
            (true, true) => write!(f, "nothing has changed"),
            (false, true) => write!(f, "new values applied: {taken}"),
            (true, false) => write!(f, "new values need a restart: {waiting}"),
            (false, false) => write!(f, "new values applied: {taken}; others need a restart: {waiting}"),
        }
    }
}

/// The full paths of keys that differ. For a repeated section, only the section name.
fn differing(sections: &[Section], one: &Table, other: &Table) -> Vec<String> {
    let differs = |path: &String| at(one, path) != at(other, path);
    let paths = sections.iter().flat_map(|section| {
        if section.is_list {
            vec![section.name.to_owned()]
        } else {
            section.keys.iter().map(|key| section.path(key.name)).collect()
        }
    });
    paths.filter(differs).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Key, ValueKind};

    const HTTP: &[Key] =
        &[Key::required("listen", ValueKind::Text, ""), Key::required("open", ValueKind::Bool, "").live()];
    const NODES: &[Key] = &[Key::required("id", ValueKind::Number, "")];
    const SECTIONS: &[Section] = &[
        Section { name: "http", is_list: false, text: "", keys: HTTP },
        Section { name: "nodes", is_list: true, text: "", keys: NODES },
    ];

    #[test]
    fn applied_changes_are_distinguished_from_those_needing_a_restart() {
        let table = |text: &str| text.parse::<Table>().unwrap();
        let before = table("http = { listen = \"a:1\", open = true }\nnodes = [{ id = 1 }]");
        let now = table("http = { listen = \"a:1\", open = false }\nnodes = [{ id = 1 }]");
        let wanted = table("http = { listen = \"a:2\", open = false }\nnodes = [{ id = 1 }, { id = 2 }]");
        let diff = |now, wanted| Changes::between(SECTIONS, &before, now, wanted).unwrap().to_string();
        assert_eq!(diff(&before, &before), "nothing has changed");
        assert_eq!(diff(&now, &now), "new values applied: http.open");
        assert_eq!(diff(&before, &wanted), "new values need a restart: http.listen, http.open, nodes");
        assert_eq!(
            diff(&now, &wanted),
            "new values applied: http.open; others need a restart: http.listen, nodes"
        );
    }
}
