//! Finds a cycle of imports among the files of one crate.
//!
//! A file depends on each module that one of its paths ends in, so a re-export is a dependency too. Tests and method
//! calls do not count.

use std::collections::{BTreeMap, BTreeSet};

use crate::failure::Failure;
use crate::source::{mask, test_lines, word_offsets};

/// The modules of one cycle, in order. `read` takes a path relative to the crate's `src`.
pub fn cycle(read: impl Fn(&str) -> Result<String, Failure>) -> Result<Option<Vec<String>>, Failure> {
    let (mut modules, mut unread) = (BTreeMap::new(), vec!["crate".to_owned()]);
    while let Some(module) = unread.pop() {
        let file = module.strip_prefix("crate::").unwrap_or("lib").replace("::", "/");
        let code = without_tests(&mask(&read(&format!("{file}.rs"))?));
        let declared = |at: usize| code[at..].split_whitespace().nth(1)?.strip_suffix(';');
        let children = word_offsets(&code, "mod").into_iter().filter_map(declared);
        unread.extend(children.map(|child| format!("{module}::{child}")));
        modules.insert(module, paths(&code));
    }
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (module, paths) in &modules {
        let targets = paths.iter().map(|path| resolve(module, path, |name| modules.contains_key(name)));
        graph.insert(module.clone(), targets.filter(|target| target != module).collect());
    }
    // Once no leaf is left, any walk runs into a cycle.
    while let Some(leaf) = graph.keys().find(|&module| graph[module].is_empty()).cloned() {
        graph.remove(&leaf);
        for targets in graph.values_mut() {
            targets.remove(&leaf);
        }
    }
    let mut walk: Vec<String> = Vec::new();
    for module in std::iter::successors(graph.keys().next(), |&module| graph[module].first()) {
        if let Some(start) = walk.iter().position(|seen| seen == module) {
            return Ok(Some(walk.split_off(start)));
        }
        walk.push(module.clone());
    }
    Ok(None)
}

fn without_tests(masked: &str) -> String {
    let tests = test_lines(masked);
    let lines = masked.split_inclusive('\n').zip(1..);
    lines
        .filter(|(_, number)| !tests.iter().any(|test| test.contains(number)))
        .map(|(line, _)| line)
        .collect()
}

/// All paths of several segments, with `a::{b, c}` expanded.
fn paths(code: &str) -> Vec<String> {
    let ends_path = |c: char| !c.is_alphanumeric() && c != '_' && c != ':';
    let (mut paths, mut prefixes) = (Vec::new(), Vec::<&str>::new());
    for piece in code.split_inclusive(ends_path) {
        let word = piece.trim_end_matches(ends_path);
        if piece.ends_with("::{") {
            prefixes.push(word);
        } else if !word.is_empty() {
            paths.push(prefixes.concat() + word);
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    paths.retain(|path| path.contains("::"));
    paths
}

/// The last module on a path; `from` itself if the path starts with another crate or an imported name.
fn resolve(from: &str, path: &str, is_module: impl Fn(&str) -> bool) -> String {
    let mut module = from.to_owned();
    for segment in path.split("::") {
        let child = format!("{module}::{segment}");
        match segment {
            "crate" => module.truncate("crate".len()),
            "super" => module.truncate(module.rfind("::").unwrap_or(module.len())),
            "self" => {}
            _ if is_module(&child) => module = child,
            _ => break,
        }
    }
    module
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycles_are_found_through_every_form_of_path() {
        for (leaf, expected) in [
            ("use std::{fmt, a::A}; pub(crate) struct C; // crate::a::A", ""),
            ("#[cfg(test)]\nmod tests { use crate::a::A; }", ""),
            ("use crate::{a::{self, A}};", "crate::a crate::b crate::b::c"),
            ("fn f() { super::super::a::g() }", "crate::a crate::b crate::b::c"),
            ("use super::*;", "crate::b crate::b::c"),
            ("use crate::A;", "crate crate::a crate::b crate::b::c"),
        ] {
            let files = BTreeMap::from([
                ("lib.rs", "mod a; mod b; pub use a::A;"),
                ("a.rs", "use crate::b::C;"),
                ("b.rs", "mod c; pub use c::C;"),
                ("b/c.rs", leaf),
            ]);
            let found = cycle(|file| Ok(files[file].to_owned())).unwrap();
            assert_eq!(found.unwrap_or_default().join(" "), expected, "{leaf}");
        }
    }
}
