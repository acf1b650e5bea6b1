//! Checks that every command, flag, value, configuration key and metric of the latest release still exists, or that the
//! changelog says what replaces it.

use crate::Arguments;
use crate::manual_names::has_metric;
use clap::{Arg, Command, CommandFactory};
use evenkeel_process::keys::find;

/// The names of release 0.5.0, one per line.
const RELEASED: &str = include_str!("../surface/a37c62cb.txt");
const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");
const RELEASE_HEADING: &str = "\n## 0.5.0\n";
const HEADING: &str = "\n### Removed names\n";

/// The lines of a surface file that neither the program nor the changelog's tables of removed names account for.
fn unexplained<'a>(surface: &'a str, changelog: &str) -> Vec<&'a str> {
    // What an earlier release has removed does not excuse a name of the latest one.
    let (unreleased, _) = changelog.split_once(RELEASE_HEADING).unwrap_or((changelog, ""));
    let (_, section) = unreleased.split_once(HEADING).unwrap_or_default();
    let rows = section.lines().take_while(|line| !line.starts_with('#'));
    let removed: Vec<Vec<&str>> =
        rows.filter_map(|row| Some(row.split('|').nth(1)?.split(['`', ' ']).collect())).collect();
    let is_listed = |words: &[&str]| removed.iter().any(|row| words.iter().all(|word| row.contains(word)));
    let mut root = Arguments::command();
    root.build();
    let is_explained = |line: &str| {
        // The key tables do not mark arrays with `[]`.
        let line = line.replace("[]", "");
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["key", file, key] => has_key(file, key) || is_listed(&[key]),
            ["metric", name] => has_metric(name) || is_listed(&[name.trim_start_matches("evenkeel_")]),
            // The row of a command also covers its flags, and that of a flag its values.
            _ => first_missing(&root, &words[1..]).is_none_or(|at| is_listed(&words[1..at + 2])),
        }
    };
    surface.lines().filter(|line| !is_explained(line)).collect()
}

/// Follows subcommands, a flag and its value. Returns the index of the first word that the program does not know.
fn first_missing(mut command: &Command, words: &[&str]) -> Option<usize> {
    for (at, word) in words.iter().enumerate() {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            continue;
        }
        let Some(flag) = command.get_arguments().find(|flag| is_called(flag, word)) else { return Some(at) };
        let value = words.get(at + 1)?;
        return (!flag.get_possible_values().iter().any(|known| known.matches(value, false)))
            .then_some(at + 1);
    }
    None
}

/// Matches `--long`, `-s`, or `ARGUMENT`, which stands for the first positional argument.
fn is_called(flag: &Arg, word: &str) -> bool {
    let aliases = flag.get_visible_aliases().into_iter().flatten();
    aliases.chain(flag.get_long()).any(|name| word == format!("--{name}"))
        || flag.get_short().is_some_and(|name| word == format!("-{name}"))
        || flag.is_positional() && word == "ARGUMENT"
}

fn has_key(file: &str, key: &str) -> bool {
    let sections = match file {
        "node" => evenkeel_node::KEYS,
        "metadata" => evenkeel_node::metadata::KEYS,
        "router" => evenkeel_router::KEYS,
        "canary" => evenkeel_canary::KEYS,
        "client" => evenkeel_local::CLIENT_KEYS,
        _ => panic!("unknown kind of file: {file}"),
    };
    find(sections, key).is_some()
}

#[test]
fn every_released_name_exists_or_is_in_the_changelog() {
    assert_eq!(unexplained(RELEASED, CHANGELOG), Vec::<&str>::new(), "list them under {HEADING:?}");
}

#[test]
fn a_missing_name_is_noticed_unless_the_changelog_lists_it() {
    let lines = "command table gone\nflag table gone --limit\nflag dev --gone\nflag dev -Z\n\
                 value import --format gone\nvalue completions ARGUMENT gone\nkey router node.id\nmetric evenkeel_gone";
    assert_eq!(unexplained(lines, ""), lines.lines().collect::<Vec<_>>());
    let changelog =
        format!("{HEADING}| `table gone` | `dev --gone` |\n| `node.id` | |\n# Next\n| `dev -Z` | |");
    let lines =
        "command table gone\nflag table gone --limit\nkey router node.id\nflag dev --gone\nflag dev -Z";
    assert_eq!(unexplained(lines, &changelog), ["flag dev --gone", "flag dev -Z"]);
}
