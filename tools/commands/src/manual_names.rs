//! Checks that the commands, flags, configuration keys, metrics and permissions in the manual exist, in their current
//! spelling. It reads code spans and code blocks, not prose.

use crate::Arguments;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use evenkeel_model::catalogue::Permissions;
use evenkeel_model::former_keys::current_path;
use evenkeel_process::keys::Section;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A test beside the dashboard checks that this page lists exactly the metrics that exist.
const METRICS_PAGE: &str = include_str!("../../../docs/metrics.md");
const FILES: [&[Section]; 5] = [
    evenkeel_node::KEYS,
    evenkeel_node::metadata::KEYS,
    evenkeel_router::KEYS,
    evenkeel_canary::KEYS,
    evenkeel_local::CLIENT_KEYS,
];
/// `node.toml` is a file, not a key of `[node]`.
const EXTENSIONS: [&str; 10] = ["toml", "pem", "key", "md", "rs", "pid", "crt", "token", "seeds", "evenkeel"];
/// Flags of other programs that the manual mentions without their program.
const FOREIGN_FLAGS: [(&str, &str); 7] = [
    ("aws", "cli-input-json"),
    ("cargo", "release"),
    ("cargo xtask", "base-root no-clients no-image no-pgo pgo seeds"),
    ("docker", "group-add network volume"),
    ("etcd", "snapshot-count"),
    ("evenkeel-sim", "baseline disaster full-disks mutant mutants scenario"),
    ("helm", "no-hooks reset-then-reuse-values reuse-values set"),
];
const CHART_SCHEMA: &str = include_str!("../../package/helm/evenkeel/values.schema.json");

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// Inline code, which may be part of a command.
    Span,
    /// A whole line of a shell block.
    Shell,
    /// A whole TOML block.
    Toml,
    OtherBlock,
}

fn snippets(page: &str) -> Vec<(Form, String)> {
    let mut found = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        if index % 2 == 0 {
            let spans = part.split('`').skip(1).step_by(2);
            found.extend(spans.map(|span| (Form::Span, span.replace('\n', " "))));
            continue;
        }
        match part.split_once('\n').unwrap_or_default() {
            ("sh", code) => {
                found.extend(code.replace("\\\n", " ").lines().map(|line| (Form::Shell, line.to_owned())));
            }
            ("toml", code) => found.push((Form::Toml, code.to_owned())),
            (_, code) => found.push((Form::OtherBlock, code.to_owned())),
        }
    }
    found
}

/// Splits a line into its simple commands, and those into words. Quotes are removed.
fn shell_commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for character in line.chars().chain(['\n']) {
        match (quote, character) {
            (None, '#') if word.is_empty() => break,
            (None, '\'' | '"') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (None, ' ' | '\n' | '|' | ';' | '&' | '<' | '>' | ')') => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                if character != ' ' {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.push(character),
        }
    }
    commands.push(words);
    commands
}

struct Names {
    program: Command,
    /// The current long flags of all commands.
    flags: BTreeSet<String>,
    /// The current dotted paths of all keys.
    keys: BTreeSet<String>,
    chart: Value,
}

impl Names {
    fn new() -> Names {
        let mut program = Arguments::command();
        program.build();
        let mut flags = BTreeSet::new();
        let mut commands = vec![&program];
        while let Some(command) = commands.pop() {
            flags.extend(
                command.get_arguments().filter_map(|argument| argument.get_long()).map(str::to_owned),
            );
            commands.extend(command.get_subcommands());
        }
        let mut keys = BTreeSet::new();
        for section in FILES.into_iter().flatten() {
            keys.insert(section.name.to_owned());
            keys.extend(section.keys.iter().map(|key| section.path(key.name)));
        }
        Names { program, flags, keys, chart: serde_json::from_str(CHART_SCHEMA).unwrap() }
    }

    fn check(&self, form: Form, text: &str) -> Result<(), String> {
        check_metrics(text)?;
        match form {
            Form::Span => {
                self.check_key(text.split([' ', '=']).next().unwrap_or_default())?;
                check_permission(text)?;
                self.check_commands(form, text)
            }
            Form::Shell => self.check_commands(form, text),
            Form::Toml => self.check_toml(text),
            Form::OtherBlock => Ok(()),
        }
    }

    fn check_commands(&self, form: Form, text: &str) -> Result<(), String> {
        for words in shell_commands(text) {
            let Some(first) = words.first() else { continue };
            if let Some(arguments) = self.arguments(&words) {
                self.check_call(arguments)?;
                if form == Form::Shell {
                    self.check_complete(arguments)?;
                }
            } else if form == Form::Span && self.program.find_subcommand(first).is_some() && words.len() > 1 {
                self.check_call(&words)?;
            } else if form == Form::Span
                && let Some(flag) = long_flag(first)
                && !self.flags.contains(flag)
                && !FOREIGN_FLAGS.iter().any(|(_, flags)| flags.split(' ').any(|foreign| foreign == flag))
            {
                return Err(format!("no command has the flag --{flag}"));
            }
        }
        Ok(())
    }

    /// The arguments of the program, if these words call it. Elsewhere in a line, its name may be a user or an image.
    fn arguments<'a>(&self, words: &'a [String]) -> Option<&'a [String]> {
        let is_program = |word: &String| word.rsplit(['/', '(']).next() == Some("evenkeel");
        let is_variable = |word: &String| word.contains('=') && !word.contains("$(");
        let at = words.iter().position(|word| is_program(word) && !is_variable(word))?;
        let arguments = &words[at + 1..];
        let is_call = at == 0 || self.program.find_subcommand(arguments.first()?).is_some();
        is_call.then_some(arguments)
    }

    /// Checks the names in a call that may lack required arguments, or have placeholders.
    fn check_call(&self, arguments: &[String]) -> Result<(), String> {
        let mut command = &self.program;
        let mut previous = "";
        for word in arguments.iter().take_while(|word| *word != "--") {
            let is_name = word.chars().all(|character| character.is_ascii_lowercase() || character == '-');
            if let Some(flag) = long_flag(word) {
                if command.get_arguments().all(|argument| argument.get_long() != Some(flag)) {
                    return Err(format!("`{}` has no flag --{flag}", command.get_name()));
                }
            } else if previous == "--allow" && !word.contains(char::is_uppercase) {
                Permissions::parse(word.split(',')).map_err(|error| error.to_string())?;
            } else if is_name && !word.starts_with('-') && !previous.starts_with('-') {
                match command.get_subcommands().find(|subcommand| subcommand.get_name() == word) {
                    Some(subcommand) => command = subcommand,
                    None if command.get_positionals().next().is_some() => check_permission(word)?,
                    None if !command.has_subcommands() => {}
                    None => return Err(format!("`{}` has no subcommand {word}", command.get_name())),
                }
            } else {
                check_permission(word)?;
            }
            previous = word;
        }
        Ok(())
    }

    /// Checks that a line can be run as it is printed. The shell's substitutions have no value here.
    fn check_complete(&self, arguments: &[String]) -> Result<(), String> {
        let words = ["evenkeel"].into_iter().chain(arguments.iter().map(String::as_str));
        match self.program.clone().try_get_matches_from(words) {
            Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
                Ok(())
            }
            Err(error) if !arguments.iter().any(|word| word.contains('$')) => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    fn check_key(&self, path: &str) -> Result<(), String> {
        let mut in_sections = FILES.into_iter().flatten().map(|section| section.path(path));
        if path.contains('_') && in_sections.any(|path| current_path(&path) != Some(path.as_str())) {
            return Err("this key has been renamed".to_owned());
        }
        let Some((section, name)) = path.rsplit_once('.') else { return Ok(()) };
        let is_key = self.keys.contains(section)
            && !section.is_empty()
            && !name.is_empty()
            && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
            && !EXTENSIONS.contains(&name);
        let chart_value =
            path.split('.').try_fold(&self.chart, |schema, name| schema["properties"].get(name));
        if is_key && !self.keys.contains(path) && chart_value.is_none() {
            return Err(format!("{path} is neither a current key nor a value of the chart"));
        }
        Ok(())
    }

    fn check_toml(&self, text: &str) -> Result<(), String> {
        let file: toml::Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
        for (section, keys) in &file {
            for name in keys.as_table().into_iter().flat_map(toml::Table::keys) {
                self.check_key(&format!("{section}.{name}"))?;
            }
        }
        Ok(())
    }
}

fn long_flag(word: &str) -> Option<&str> {
    let name = word.trim_start_matches('[').strip_prefix("--")?.split(['=', ']']).next()?;
    name.starts_with(|character: char| character.is_ascii_lowercase()).then_some(name)
}

/// Checks a word such as `read:orders`. Other words with a colon are addresses, or names of AWS.
fn check_permission(word: &str) -> Result<(), String> {
    let Some((action, _)) = word.split_once(':') else { return Ok(()) };
    let is_action =
        Permissions::parse([action]).is_ok() || Permissions::parse([&*format!("{action}:*")]).is_ok();
    if !is_action || word.ends_with(':') {
        return Ok(());
    }
    Permissions::parse(word.split([',', ' '])).map(drop).map_err(|error| error.to_string())
}

pub fn has_metric(name: &str) -> bool {
    let histogram = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| name.strip_suffix(suffix));
    METRICS_PAGE.contains(&format!("\n| `{name}` |"))
        || histogram.is_some_and(|name| METRICS_PAGE.contains(&format!("\n| `{name}` | histogram |")))
}

fn check_metrics(text: &str) -> Result<(), String> {
    for word in
        text.split(|character: char| !character.is_ascii_alphanumeric() && !"_:.-=".contains(character))
    {
        let name = word.trim_end_matches(['.', ':']);
        // Paths in Rust, log targets and files have the same prefix. The client's metrics are not the servers'.
        let is_other =
            word.contains("::") || name.contains(['.', '-', '=']) || name.starts_with("evenkeel_client");
        if !name.starts_with("evenkeel_") || is_other {
            continue;
        }
        let is_prefix = name.ends_with('_') && METRICS_PAGE.contains(&format!("\n| `{name}"));
        if !has_metric(name) && !is_prefix {
            return Err(format!("{name} is not the current name of a metric"));
        }
    }
    Ok(())
}

fn pages(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

#[test]
fn the_manual_uses_only_current_names() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let names = Names::new();
    let mut mistakes = Vec::new();
    for page in pages(&root.join("docs")).into_iter().chain([root.join("README.md")]) {
        for (form, text) in snippets(&fs::read_to_string(&page).unwrap()) {
            if let Err(reason) = names.check(form, &text) {
                mistakes.push(format!("{}: `{text}`: {reason}", page.strip_prefix(&root).unwrap().display()));
            }
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[test]
fn each_kind_of_wrong_name_is_found() {
    let names = Names::new();
    let is_correct = |page: &str| snippets(page).iter().all(|(form, text)| names.check(*form, text).is_ok());
    for (correct, wrong) in [
        ("`evenkeel node drain`", "`evenkeel node empty`"),
        ("`node drain --wait`", "`node drain --block`"),
        ("`rollout --timeout 5m`", "`rollout --patience 5m`"),
        ("`--ephemeral`", "`--ethereal`"),
        ("`alarms.password_file`", "`canary.password_file`"),
        ("`storage.memtable_bytes_max`", "`storage.table_bytes_max`"),
        ("`memtable_bytes_max`", "`table_bytes_max`"),
        ("```toml\n[node]\nshards = 2\n```", "```toml\n[node]\ncores = 2\n```"),
        ("`evenkeel_checkpoints_total`", "`evenkeel_flips_total`"),
        ("`rate(evenkeel_commit_duration_seconds_bucket[1m])`", "`rate(evenkeel_commit_seconds_bucket[1m])`"),
        ("`write:evenkeel-checkpoints`", "`all:evenkeel-checkpoints`"),
        ("`evenkeel user create ann --allow read`", "`evenkeel user create ann --allow browse`"),
        (
            "```sh\nssh db1 evenkeel node remove 1 # gone\n```",
            "```sh\nssh db1 evenkeel node remove # gone\n```",
        ),
    ] {
        assert!(is_correct(correct), "{correct}");
        assert!(!is_correct(wrong), "{wrong}");
    }
}
