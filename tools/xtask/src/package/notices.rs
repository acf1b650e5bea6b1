//! Third-party licence notices, which must ship with the binary and the Python wheel.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use cargo_metadata::Package;

use crate::failure::Failure;
use crate::layers;
use crate::workspace::Workspace;

const HEAD: &str = "Evenkeel is under the licence Apache-2.0. The program contains works of others. The notices of all of \
                    them follow.\nThe source of each work NAME VERSION is at https://crates.io/crates/NAME/VERSION\n";

/// Upper-case prefixes of notice file names.
const NAMES: [&str; 6] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];

/// Source file extensions, which never count as notices.
const PROGRAMS: [&str; 4] = ["rs", "c", "h", "py"];

struct Crate {
    /// Its name and version.
    name: String,
    license: String,
    notices: BTreeSet<String>,
}

/// The notices of the `evenkeel` binary.
pub fn of_binary(workspace: &Workspace) -> Result<String, Failure> {
    let below = layers::third_party(workspace, "evenkeel")?;
    text(workspace, workspace.metadata()?.packages.iter().filter(|package| below.contains(&package.id.repr)))
}

/// Our licence and the notices of `packages` as one text, each once.
pub fn text<'a>(
    workspace: &Workspace,
    packages: impl Iterator<Item = &'a Package>,
) -> Result<String, Failure> {
    let mut crates = vec![Crate {
        name: "Evenkeel".to_owned(),
        license: "Apache-2.0".to_owned(),
        notices: BTreeSet::from([workspace.read("LICENSE")?]),
    }];
    for package in packages {
        let directory = package.manifest_path.parent().expect("a manifest is in a directory");
        let mut notices = BTreeSet::new();
        collect(directory.as_std_path(), &mut notices)?;
        crates.push(Crate {
            name: format!("{} {}", package.name, package.version),
            license: package.license.clone().unwrap_or_default(),
            notices,
        });
    }
    Ok(join(&crates))
}

/// Adds the notices in a directory and in those below it.
fn collect(directory: &Path, notices: &mut BTreeSet<String>) -> Result<(), Failure> {
    for entry in fs::read_dir(directory).map_err(Failure::file(directory))? {
        let path = entry.map_err(Failure::file(directory))?.path();
        if path.is_dir() {
            collect(&path, notices)?;
        } else if has_notices(&path) {
            let bytes = fs::read(&path).map_err(Failure::file(&path))?;
            notices.insert(String::from_utf8_lossy(&bytes).replace('\r', "").trim().to_owned());
        }
    }
    Ok(())
}

fn has_notices(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
    let is_program = path.extension().is_some_and(|kind| PROGRAMS.iter().any(|program| kind == *program));
    NAMES.iter().any(|beginning| name.starts_with(beginning)) && !is_program
}

/// Lists each notice under the crates that share it. Crates without one are listed with their licence.
fn join(crates: &[Crate]) -> String {
    let mut names: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for work in crates {
        work.notices.iter().for_each(|notice| names.entry(notice).or_default().push(&work.name));
    }
    // Keep the order of the crate list.
    let place = |name: &str| crates.iter().position(|work| work.name == name);
    let mut parts: Vec<(&str, Vec<&str>)> = names.into_iter().collect();
    parts.sort_by_key(|(_, names)| place(names[0]));
    let mut text = HEAD.to_owned();
    for work in crates.iter().filter(|work| work.notices.is_empty()) {
        text +=
            &format!("\n{} is under the licence {} and comes without notices.\n", work.name, work.license);
    }
    for (notice, names) in parts {
        text += &format!("\n{}\n{}\n\n{notice}\n", "-".repeat(80), names.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_are_found_in_all_directories_of_a_crate() {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            ("LICENSE-MIT", "one\r\n"),
            ("src/license.rs", "no"),
            ("c_src/copying.txt", "two"),
            ("README", "no"),
        ];
        for (file, text) in files {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let mut notices = BTreeSet::new();
        collect(directory.path(), &mut notices).unwrap();
        assert_eq!(notices.iter().collect::<Vec<_>>(), ["one", "two"]);
    }

    #[test]
    fn shared_notices_are_deduplicated() {
        let work = |name: &str, notices: &[&str]| Crate {
            name: name.to_owned(),
            license: "MIT".to_owned(),
            notices: notices.iter().map(|notice| (*notice).to_owned()).collect(),
        };
        let text = join(&[work("b 1", &["shared"]), work("a 2", &["own", "shared"]), work("c 3", &[])]);
        let line = "-".repeat(80);
        let expected = format!(
            "{HEAD}\nc 3 is under the licence MIT and comes without notices.\n\
             \n{line}\nb 1, a 2\n\nshared\n\n{line}\na 2\n\nown\n"
        );
        assert_eq!(text, expected);
    }
}
