//! `docs/configuration.md` has every key of every configuration file, as the tables of the program describe it.
//!
//! `EVENKEEL_WRITE=1 cargo xtask test cli configuration` writes the tables of the page anew.

use evenkeel_process::keys::{Key, Section, WhenAbsent};
use std::collections::HashMap;
use std::fs;
use std::path::Path;

const PAGE: &str = "../../docs/configuration.md";
const FILES: [(&str, &[Section]); 5] = [
    ("node.toml", evenkeel_node::KEYS),
    ("metadata.toml", evenkeel_node::metadata::KEYS),
    ("router.toml", evenkeel_router::KEYS),
    ("canary.toml", evenkeel_canary::KEYS),
    ("client.toml", evenkeel_local::CLIENT_KEYS),
];

/// `printed` has the file in which each table first appeared, so that it is not repeated.
fn tables<'a>(file: &'a str, sections: &[Section], printed: &mut HashMap<String, &'a str>) -> String {
    let mut text = String::new();
    for section in sections {
        text += &match (section.name, section.is_list) {
            ("", _) => String::new(),
            (name, true) => format!("\n### `[[{name}]]`\n"),
            (name, false) => format!("\n### `[{name}]`\n"),
        };
        if !section.text.is_empty() {
            text += &format!("\n{}\n", section.text);
        }
        let rows: String = section.keys.iter().map(row).collect();
        let first_file = *printed.entry(format!("{}\n{rows}", section.name)).or_insert(file);
        if first_file == file || section.name.is_empty() {
            text += &format!("\n| key | default | description |\n|---|---|---|\n{rows}");
        } else {
            text += &format!("\nThe keys are those of `{first_file}`.\n");
        }
    }
    text + "\n"
}

fn row(key: &Key) -> String {
    let absent = match key.absent {
        WhenAbsent::Refused => "required".to_owned(),
        WhenAbsent::Value(value) => format!("`{value}`"),
        WhenAbsent::Example(_) => key.unwritten_default.map(|value| format!("`{value}`")).unwrap_or_default(),
    };
    format!("| `{}` | {absent} | {} |\n", key.name, key.description())
}

#[test]
fn the_page_about_configuration_has_every_key() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    let page = fs::read_to_string(&path).expect("the page is part of the repository");
    let mut wanted = page.clone();
    let mut printed = HashMap::new();
    for (file, sections) in FILES {
        let (begin, end) = (format!("<!-- keys of {file} -->\n"), format!("<!-- end of {file} -->\n"));
        let (before, rest) = wanted.split_once(&begin).unwrap_or_else(|| panic!("the page has no {begin}"));
        let (_, after) = rest.split_once(&end).unwrap_or_else(|| panic!("the page has no {end}"));
        wanted = format!("{before}{begin}{}{end}{after}", tables(file, sections, &mut printed));
    }
    if std::env::var_os("EVENKEEL_WRITE").is_some() {
        return fs::write(&path, wanted).expect("the page can be written");
    }
    for (found, wanted) in page.lines().zip(wanted.lines()) {
        assert_eq!(
            found, wanted,
            "the page differs from the program; the head of this test says how to write it anew"
        );
    }
    assert_eq!(page.len(), wanted.len(), "the page ends too early or too late");
}
