//! Configuration keys of earlier releases.
//!
//! The files that `init` and `dev` wrote are stored data, so every later release must load them. The table is here
//! because servers and the native client both read such files.

use crate::toml_file;
use serde::de::{DeserializeOwned, Error as _};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error};

/// Each former key with its current name, which is in the same section; `None` if it has been dropped.
const FORMER_KEYS: [(&str, Option<&str>); 14] = [
    ("admin.legacy_metrics", None),
    ("alarms.manual", Some("alarms.docs_url")),
    ("alarms.pass_file", Some("alarms.password_file")),
    ("archive.every_seconds", Some("archive.interval_seconds")),
    ("archive.reference_bytes_per_second", Some("archive.verify_bytes_per_second")),
    ("canary.authorities", Some("canary.ca")),
    ("canary.untold", Some("canary.spool_file")),
    ("commands.environment", None),
    ("commands.node_config", None),
    ("commands.service_config", None),
    ("http.answer_bytes_max", Some("http.response_bytes_max")),
    ("storage.index_fill_bytes_per_second", Some("storage.index_backfill_bytes_per_second")),
    ("storage.table_bytes_max", Some("storage.memtable_bytes_max")),
    ("tells_as", Some("report_as")),
];

/// The current dotted path of a key; `None` if it has been dropped.
pub fn current_path(path: &str) -> Option<&str> {
    FORMER_KEYS.iter().find(|(former, _)| *former == path).map_or(Some(path), |(_, current)| *current)
}

/// Parses a configuration file of any release. Errors point into the text as it was written.
///
/// # Errors
/// Those of [`toml_file::from_str`], or a key is set under both of its names.
pub fn from_toml<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    let mut file = DeTable::parse(text)?;
    rename(file.get_mut())?;
    toml_file::from_parsed(file).map_err(|mismatch| mismatch.in_text(text))
}

fn rename(file: &mut DeTable<'_>) -> Result<(), Error> {
    let split = |path: &'static str| path.rsplit_once('.').unwrap_or(("", path));
    for (former, current) in FORMER_KEYS {
        let (section, name) = split(former);
        let table = if section.is_empty() {
            &mut *file
        } else if let Some(DeValue::Table(table)) = file.get_mut(section).map(Spanned::get_mut) {
            table
        } else {
            continue;
        };
        let (Some((key, value)), Some(current)) = (table.remove_entry(name), current) else { continue };
        if table.insert(Spanned::new(key.span(), split(current).1.into()), value).is_some() {
            return Err(Error::custom(format_args!(
                "{current} is also set under its former name, {former}; remove one of them"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use toml::Table;

    #[test]
    fn each_former_key_is_renamed_or_dropped() {
        for (former, current) in FORMER_KEYS {
            let expected = match current {
                Some(current) => format!("{current} = 1"),
                None => format!("[{}]", former.split_once('.').unwrap().0),
            };
            assert_eq!(from_toml::<Table>(&format!("{former} = 1")), expected.parse());
            assert_eq!(current_path(former), current);
        }
        let unrelated = "manual = 1\nhttp = 2\nstorage.tells_as = 3";
        assert_eq!(from_toml::<Table>(unrelated), unrelated.parse());
    }

    #[test]
    fn both_names_of_a_key_are_an_error() {
        let error = from_toml::<Table>("[canary]\nuntold = 'a'\nspool_file = 'b'").unwrap_err();
        assert_eq!(
            error.message(),
            "canary.spool_file is also set under its former name, canary.untold; remove one of them"
        );
    }
}
