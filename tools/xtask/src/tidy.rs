//! `cargo xtask tidy`: textual checks of the repository.
//!
//! Checks module docs, file and function lengths (excluding tests), markers of unfinished work, machine-specific paths
//! and hosts, how servers parse JSON, and statements that bind several values. Soft length limits warn; hard limits fail.

use std::path::Path;

use crate::failure::Failure;
use crate::source::Outline;
use crate::workspace::Workspace;

/// Soft and hard line limits for a file or function, excluding tests.
struct Limit {
    soft_lines: usize,
    hard_lines: usize,
}

const FILE: Limit = Limit { soft_lines: 500, hard_lines: 800 };
const FUNCTION: Limit = Limit { soft_lines: 70, hard_lines: 120 };

/// Words that mark unfinished work. Split, so that this file does not contain them.
const MARKERS: [&str; 3] = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("X", "XX")];

/// Prefixes of machine-specific paths.
const MACHINE_PATHS: [&str; 3] = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/")];

/// Package registries; builds take them from the clients' own configuration.
const REGISTRY_HOSTS: [&str; 7] = [
    concat!("index.crates", ".io"),
    concat!("static.crates", ".io"),
    concat!("pypi", ".org"),
    concat!("files.python", "hosted.org"),
    concat!("registry.npm", "js.org"),
    concat!("deb.deb", "ian.org"),
    concat!("proxy.golang", ".org"),
];

/// A warning or an error.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    path: String,
    line: usize,
    what: FindingKind,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum FindingKind {
    #[error("the file does not begin with a `//!` module doc")]
    NoModuleDoc,
    #[error("unbalanced delimiter, or an unfinished literal or comment")]
    Syntax,
    #[error("{lines} lines without tests, {} {limit}", if *.fails { "hard limit" } else { "limit" })]
    LongFile { lines: usize, limit: usize, fails: bool },
    #[error("fn {name} has {lines} lines, {} {limit}", if *.fails { "hard limit" } else { "limit" })]
    LongFunction { name: String, lines: usize, limit: usize, fails: bool },
    #[error("`{0}` left in the text: finish it or file it")]
    Marker(&'static str),
    #[error("`{0}` left in the code")]
    Leftover(&'static str),
    #[error("`{0}…` is a machine-specific path")]
    MachinePath(&'static str),
    #[error("`{0}` is a package registry: leave it to the client's configuration")]
    RegistryHost(&'static str),
    #[error(
        "`#[path]` and `include!` may only name a file of the same crate, without `..`: use a dependency"
    )]
    ForeignSource,
    #[error("this example is never tested: mark it `text`, or remove `doctest = false` from the manifest")]
    UntestedExample,
    #[error("a test that cannot run must fail: panic, and move it to a `test = false` target")]
    SkippedTest,
    #[error("servers parse JSON only through `evenkeel_json`, which bounds its depth and size")]
    UnboundedJson,
    #[error("bind each value in a statement of its own")]
    TupleBinding,
}

impl Finding {
    fn fails(&self) -> bool {
        !matches!(
            self.what,
            FindingKind::LongFile { fails: false, .. } | FindingKind::LongFunction { fails: false, .. }
        )
    }
}

/// Prints all findings. Fails unless they are all length warnings.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let mut violations = 0;
    let (mut rust_files, mut rust_lines) = (0, 0);
    let files = workspace.files()?;
    let crates: Vec<&Path> =
        files.iter().filter_map(|path| path.strip_suffix("Cargo.toml")).map(Path::new).collect();
    for path in &files {
        let bytes = std::fs::read(workspace.root.join(path)).map_err(Failure::file(path))?;
        let Ok(text) = String::from_utf8(bytes) else { continue };
        let mut findings = examine(path, &text, &crates);
        if path.ends_with(".rs") {
            if let (Some(line), Some(root)) = (first_doctest(&text), crate_of(path.as_ref(), &crates))
                && workspace.read(&root.join("Cargo.toml").to_string_lossy())?.contains("doctest = false")
            {
                findings.push(Finding { path: path.clone(), line, what: FindingKind::UntestedExample });
            }
            rust_files += 1;
            rust_lines += text.lines().count();
        }
        for finding in findings {
            let note = if finding.fails() { "" } else { "note: " };
            println!("tidy: {note}{}:{}: {}", finding.path, finding.line, finding.what);
            violations += usize::from(finding.fails());
        }
    }
    println!("tidy: {rust_files} Rust files, {rust_lines} lines");
    match violations {
        0 => Ok(()),
        count => Err(Failure::Violations { check: "tidy", count }),
    }
}

/// Every finding in one file. Cargo.lock is cargo's text, not ours.
fn examine(path: &str, text: &str, crates: &[&Path]) -> Vec<Finding> {
    if path == "Cargo.lock" {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut add = |line: usize, what: FindingKind| found.push(Finding { path: path.to_owned(), line, what });
    for marker in MARKERS {
        for offset in word_offsets(text, marker) {
            add(line_of(text, offset), FindingKind::Marker(marker));
        }
    }
    for prefix in MACHINE_PATHS {
        for (offset, _) in text.match_indices(prefix).filter(|(offset, _)| begins_path(text, *offset)) {
            add(line_of(text, offset), FindingKind::MachinePath(prefix));
        }
    }
    for host in REGISTRY_HOSTS {
        for (offset, _) in text.match_indices(host) {
            add(line_of(text, offset), FindingKind::RegistryHost(host));
        }
    }
    if path.ends_with(".rs") {
        if !text.starts_with("//!") {
            add(1, FindingKind::NoModuleDoc);
        }
        for (offset, _) in text.match_indices("println!(\"not run") {
            add(line_of(text, offset), FindingKind::SkippedTest);
        }
        match Outline::of(text) {
            Ok(outline) => examine_code(path, text.lines().count(), &outline, crates, &mut add),
            Err(error) => add(error.span().start().line, FindingKind::Syntax),
        }
    }
    found
}

fn examine_code(
    path: &str,
    lines: usize,
    outline: &Outline,
    crates: &[&Path],
    add: &mut impl FnMut(usize, FindingKind),
) {
    for &(line, leftover) in &outline.leftovers {
        add(line, FindingKind::Leftover(leftover));
    }
    // A file of another crate would be compiled unseen by the layer check.
    let file = Path::new(path);
    let is_own = |name: &str| {
        !name.contains("..") && crate_of(&file.with_file_name(name), crates) == crate_of(file, crates)
    };
    for (line, _) in outline.includes.iter().filter(|(_, name)| !name.as_deref().is_some_and(is_own)) {
        add(*line, FindingKind::ForeignSource);
    }
    if !is_test_file(path) {
        lengths(lines, outline, add);
    }
    if path.starts_with("node/") || path.starts_with("router/") {
        for &line in &outline.tuple_bindings {
            add(line, FindingKind::TupleBinding);
        }
    }
    if is_server_file(path) {
        for line in
            outline.json_parsers.iter().filter(|line| !outline.tests.iter().any(|range| range.contains(line)))
        {
            add(*line, FindingKind::UnboundedJson);
        }
    }
}

/// Whether a file is production code that nodes or routers run, apart from their JSON parser.
fn is_server_file(path: &str) -> bool {
    let is_in = |folders: [&str; 2]| folders.iter().any(|folder| path.starts_with(folder));
    is_in(["node/", "router/"]) && !is_in(["node/json/", "router/client/"]) && !is_test_file(path)
}

/// The offsets at which `word` stands as a whole word.
fn word_offsets(text: &str, word: &str) -> Vec<usize> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let is_whole =
        |at: &usize| !text[..*at].ends_with(is_word) && !text[at + word.len()..].starts_with(is_word);
    text.match_indices(word).map(|(at, _)| at).filter(is_whole).collect()
}

fn line_of(text: &str, offset: usize) -> usize {
    1 + text[..offset].matches('\n').count()
}

fn crate_of<'a>(file: &'a Path, crates: &[&Path]) -> Option<&'a Path> {
    file.ancestors().find(|directory| crates.contains(directory))
}

/// The line of the first Rust example in a doc comment.
fn first_doctest(text: &str) -> Option<usize> {
    let fences = text
        .lines()
        .map(str::trim)
        .zip(1..)
        .filter(|(line, _)| line.starts_with("/// ```") || line.starts_with("//! ```"));
    let is_rust = |line: &str| {
        ["`", "rust", "no_run", "should_panic", "compile_fail"].iter().any(|end| line.ends_with(end))
    };
    fences.step_by(2).find(|(line, _)| is_rust(line)).map(|(_, number)| number)
}

/// Whether the path at `offset` is absolute, and not the middle of a relative one or of a URL.
fn begins_path(text: &str, offset: usize) -> bool {
    let before = text[..offset].chars().next_back();
    !before.is_some_and(|c| c.is_alphanumeric() || "._-~*}>)".contains(c))
}

/// Test-only files have no length limits.
fn is_test_file(path: &str) -> bool {
    path.split('/').any(|part| part == "tests" || part == "tests.rs" || part.ends_with("_tests.rs"))
}

fn lengths(lines: usize, outline: &Outline, add: &mut impl FnMut(usize, FindingKind)) {
    let in_tests = |line: &usize| outline.tests.iter().any(|range| range.contains(line));
    let lines = (1..=lines).filter(|line| !in_tests(line)).count();
    if lines > FILE.soft_lines {
        let fails = lines > FILE.hard_lines;
        add(1, FindingKind::LongFile { lines, limit: FILE.of(fails), fails });
    }
    for (name, range) in outline.functions.iter().filter(|(_, range)| !in_tests(range.start())) {
        let (line, lines) = (*range.start(), range.end() - range.start() + 1);
        if lines > FUNCTION.soft_lines {
            let fails = lines > FUNCTION.hard_lines;
            add(
                line,
                FindingKind::LongFunction { name: name.clone(), lines, limit: FUNCTION.of(fails), fails },
            );
        }
    }
}

impl Limit {
    fn of(&self, fails: bool) -> usize {
        if fails { self.hard_lines } else { self.soft_lines }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(path: &str, text: &str) -> Vec<String> {
        let findings = examine(path, text, &["a", "a/inner"].map(Path::new));
        findings.iter().map(|finding| format!("{}: {}", finding.line, finding.what)).collect()
    }

    #[test]
    fn a_rust_file_begins_with_its_module_doc() {
        assert_eq!(messages("a/src/b.rs", "//! Why.\n"), Vec::<String>::new());
        for text in ["", "fn a() {}\n", "// Why.\n", "\n//! Late.\n"] {
            assert_eq!(
                messages("tests/b.rs", text),
                ["1: the file does not begin with a `//!` module doc"],
                "{text:?}"
            );
        }
        assert_eq!(messages("a.toml", ""), Vec::<String>::new());
    }

    #[test]
    fn servers_parse_json_through_one_entry() {
        for code in ["fn a() { serde_json::from_slice(b); }", "use serde_json::{Value, from_str};"] {
            let text = format!("//! Why.\n{code}\n");
            assert_eq!(messages("router/a/src/b.rs", &text), [format!("2: {}", FindingKind::UnboundedJson)]);
            assert!(messages("router/a/src/b/tests.rs", &text).is_empty());
            assert!(messages("node/json/src/b.rs", &text).is_empty());
        }
    }

    #[test]
    fn nodes_and_routers_bind_one_value_per_statement() {
        let count =
            |path: &str, code: &str| messages(path, &format!("//! Why.\nfn f() {{ {code} }}\n")).len();
        for code in ["let (a, mut b) = (x(), 2);", "let (a, b): (u8, u8) = (1, 2);"] {
            assert_eq!(
                ["node/a.rs", "router/tests/a.rs", "tools/a.rs"].map(|path| count(path, code)),
                [1, 1, 0]
            );
        }
        for code in
            ["let (a, b) = pair();", "let pair = (x, y);", "let (Some(a), Some(b)) = (x, y) else { return };"]
        {
            assert_eq!(count("node/a.rs", code), 0, "{code}");
        }
    }

    #[test]
    fn markers_of_unfinished_work_are_found_in_any_file_as_whole_words() {
        for marker in MARKERS {
            let expected = format!("2: `{marker}` left in the text: finish it or file it");
            assert_eq!(messages("docs/a.md", &format!("a\n{marker}: later\n")), [expected]);
            assert_eq!(
                messages("run.sh", &format!("{marker}S {marker}XX a{marker}\n")),
                Vec::<String>::new()
            );
        }
    }

    #[test]
    fn ignored_tests_and_debug_prints_are_found_in_code_only() {
        for leftover in ["#[ignore]", "#[ignore = \"slow\"]", "dbg!(a);"] {
            let code = format!("//! Why.\nfn a() {{ {leftover} }}\n");
            let found = messages("a/src/b.rs", &code);
            assert!(found.len() == 1 && found[0].contains("left in the code"), "{found:?}");
            let comment = format!("//! Why.\n// {leftover}\n");
            assert_eq!(messages("a/src/b.rs", &comment), Vec::<String>::new());
        }
    }

    #[test]
    fn paths_of_a_machine_and_registry_hosts_are_found() {
        for prefix in MACHINE_PATHS {
            assert_eq!(messages("a.toml", &format!("path = \"{prefix}me/x\"\n")).len(), 1, "{prefix}");
            assert_eq!(
                messages("a.md", &format!("see docs{prefix}x and ${{dir}}{prefix}x\n")).len(),
                0,
                "{prefix}"
            );
        }
        for host in REGISTRY_HOSTS {
            assert_eq!(
                messages("run.sh", &format!("pip install -i https://{host}/simple\n")).len(),
                1,
                "{host}"
            );
            assert_eq!(messages("Cargo.lock", host).len(), 0);
        }
    }

    #[test]
    fn long_files_and_functions_are_listed_and_fail_only_past_the_hard_limit() {
        let file = |lines: usize| format!("//! Why.\n{}", "use a;\n".repeat(lines - 1));
        assert_eq!(messages("a.rs", &file(500)), Vec::<String>::new());
        assert_eq!(messages("a.rs", &file(501)), ["1: 501 lines without tests, limit 500"]);
        assert_eq!(messages("a.rs", &file(801)), ["1: 801 lines without tests, hard limit 800"]);
        assert!(!examine("a.rs", &file(800), &[])[0].fails());
        assert!(examine("a.rs", &file(801), &[])[0].fails());
        let function = |lines: usize| format!("//! Why.\nfn f() {{\n{}}}\n", "a();\n".repeat(lines - 2));
        assert_eq!(messages("a.rs", &function(70)), Vec::<String>::new());
        assert_eq!(messages("a.rs", &function(71)), ["2: fn f has 71 lines, limit 70"]);
        assert_eq!(messages("a.rs", &function(121)), ["2: fn f has 121 lines, hard limit 120"]);
    }

    #[test]
    fn source_files_of_other_crates_are_found() {
        let found = |text: &str| messages("a/lib.rs", &format!("//! Why.\n{text}"));
        for text in [
            "#[path = \"../b/c.rs\"]",
            "#[cfg_attr(test, path = \"inner/c.rs\")]",
            "include!(\"/b/c.rs\");",
            "include!(concat!(ROOT, \"c.rs\"));",
        ] {
            assert_eq!(found(text), [format!("2: {}", FindingKind::ForeignSource)], "{text}");
        }
        assert!(found("// é\n#[path = \"c.rs\"] #[error(path = a)] // include!(\"../c.rs\")").is_empty());
    }

    #[test]
    fn a_file_that_cannot_be_lexed_is_a_finding() {
        assert_eq!(messages("a.rs", "//! Why.\n\nfn f() {"), [format!("3: {}", FindingKind::Syntax)]);
    }

    #[test]
    fn only_rust_examples_are_doctests() {
        assert_eq!(first_doctest("//! ```text\n//! ```\n/// ```\n/// ```\n"), Some(3));
    }

    #[test]
    fn tests_are_not_measured() {
        let body = "a();\n".repeat(900);
        let inline = format!("//! Why.\n#[cfg(test)]\nmod tests {{\nfn f() {{\n{body}}}\n}}\n");
        assert_eq!(messages("a/src/b.rs", &inline), Vec::<String>::new());
        let whole = format!("//! Why.\nfn f() {{\n{body}}}\n");
        for path in ["a/src/b/tests.rs", "a/tests/b.rs", "tests/cluster/src/lib.rs", "a/src/b_tests.rs"] {
            assert_eq!(messages(path, &whole), Vec::<String>::new(), "{path}");
        }
        assert_eq!(messages("a/src/b.rs", &whole).len(), 2);
    }
}
