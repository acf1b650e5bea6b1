//! Generated configuration files: each key is documented, and omitted keys appear as comments with their default or an
//! example.

use crate::keys::{Key, Section, WhenAbsent};
use serde::Serialize;
use toml::{Table, Value};

/// Longest line of an explanation.
const LINE_CHARS_MAX: usize = 100;

/// The text of a file with these values.
///
/// # Errors
/// A value that TOML does not have.
pub fn documented(sections: &[Section], values: &impl Serialize) -> Result<String, toml::ser::Error> {
    let values = Table::try_from(values)?;
    let mut text = String::new();
    for section in sections {
        if !text.is_empty() {
            text.push('\n');
        }
        explain(&mut text, section.text);
        match at(&values, section.name) {
            Some(Value::Array(entries)) => {
                for (index, entry) in entries.iter().filter_map(Value::as_table).enumerate() {
                    if index > 0 {
                        text.push('\n');
                    }
                    head(&mut text, section, "");
                    keys(&mut text, section, Some(entry), index == 0);
                }
            }
            Some(Value::Table(entry)) => {
                head(&mut text, section, "");
                keys(&mut text, section, Some(entry), true);
            }
            _ if section.name.is_empty() => keys(&mut text, section, Some(&values), true),
            _ => {
                head(&mut text, section, "#");
                keys(&mut text, section, None, true);
            }
        }
    }
    Ok(text)
}

/// The value at a dotted path.
pub fn at<'v>(values: &'v Table, path: &str) -> Option<&'v Value> {
    let mut parts = path.split('.');
    let first = values.get(parts.next()?)?;
    parts.try_fold(first, |value, part| value.get(part))
}

fn head(text: &mut String, section: &Section, mark: &str) {
    let name = section.name;
    let line = if section.is_list { format!("{mark}[[{name}]]\n") } else { format!("{mark}[{name}]\n") };
    text.push_str(&line);
}

/// Writes a section's keys; `values` is `None` if the section is absent.
fn keys(text: &mut String, section: &Section, values: Option<&Table>, is_explained: bool) {
    for key in section.keys {
        let Key { name, absent, .. } = key;
        let value = values.and_then(|values| values.get(*name));
        if is_explained {
            explain(text, &key.description());
        }
        match (value, absent) {
            (Some(value), _) => text.push_str(&format!("{name} = {value}\n")),
            (None, WhenAbsent::Value(value) | WhenAbsent::Example(value)) if is_explained => {
                text.push_str(&format!("#{name} = {value}\n"));
            }
            (None, WhenAbsent::Refused) if is_explained => text.push_str(&format!("#{name} =\n")),
            (None, _) => {}
        }
    }
}

/// Writes a comment.
fn explain(text: &mut String, description: &str) {
    let mut line = String::from("#");
    for word in description.split_whitespace() {
        if line.chars().count() + 1 + word.chars().count() > LINE_CHARS_MAX {
            text.push_str(&line);
            text.push('\n');
            line.truncate(1);
        }
        line.push(' ');
        line.push_str(word);
    }
    if line.len() > 1 {
        text.push_str(&line);
        text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::ValueKind;

    const NODE: &[Key] = &[
        Key::required("id", ValueKind::Number, "Which of the nodes this is."),
        Key::default("pin", ValueKind::Bool, "true", "Whether threads are bound to processors.").live(),
        Key::optional("replaces", ValueKind::Number, "4", "The node whose copies it takes over."),
    ];
    const NODES: &[Key] = &[
        Key::required("host", ValueKind::Text, "Its host."),
        Key::default("port", ValueKind::Number, "7", "Its port."),
    ];
    const ADMIN: &[Key] = &[Key::required("listen", ValueKind::Text, "Where it listens.")];

    const fn section(name: &'static str, is_list: bool, text: &'static str, keys: &'static [Key]) -> Section {
        Section { name, is_list, text, keys }
    }

    const SECTIONS: &[Section] = &[
        section("node", false, "This node.", NODE),
        section("cluster.nodes", true, "All nodes.", NODES),
        section("admin", false, "For operators.", ADMIN),
    ];

    #[test]
    fn each_key_is_explained_once_and_those_left_out_are_comments() {
        let given: Table = "[node]\nid = 1\npin = false\n[[cluster.nodes]]\nhost = \"a\"\nport = 8\n\
                            [[cluster.nodes]]\nhost = \"b\""
            .parse()
            .unwrap();
        let wanted = r##"# This node.
[node]
# Which of the nodes this is.
id = 1
# Whether threads are bound to processors. Reloaded on SIGHUP.
pin = false
# The node whose copies it takes over.
#replaces = 4

# All nodes.
[[cluster.nodes]]
# Its host.
host = "a"
# Its port.
port = 8

[[cluster.nodes]]
host = "b"

# For operators.
#[admin]
# Where it listens.
#listen =
"##;
        let text = documented(SECTIONS, &given).unwrap();
        assert_eq!(text, wanted);
        assert_eq!(text.parse::<Table>().unwrap(), given, "the file says what it was given");
    }

    #[test]
    fn long_explanations_are_broken_between_words() {
        let mut text = String::new();
        explain(&mut text, &"word ".repeat(50));
        assert!(text.lines().count() == 3 && text.lines().all(|line| line.chars().count() <= LINE_CHARS_MAX));
        assert_eq!(text.matches("word").count(), 50);
        explain(&mut text, "");
        assert_eq!(text.lines().count(), 3, "no meaning, no line");
    }
}
