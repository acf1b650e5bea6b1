//! What the help adds to clap's: groups of commands, because clap has headings only for options, and a tip.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

const GROUPS: [(&str, &str); 8] = [
    ("Run servers", "dev node router metadata canary console"),
    ("Tables and items", "table get put delete query scan search import export stream migrate"),
    ("Deploy", "init bootstrap config doctor rollout region"),
    ("Security", "user policy role certs encryption audit security"),
    ("Monitor and diagnose", "status health availability partition trace dashboard debug inspect"),
    ("Back up and recover", "archive restore recover"),
    ("Test", "bench gameday"),
    ("Reference", "completions manual"),
];

const MANUAL: &str = "The manual is in docs/, which the package installs in /usr/share/doc/evenkeel.";

/// Replaces the list of subcommands with one list per group.
pub fn grouped(root: Command) -> Command {
    let list = |(heading, names): (&str, &'static str)| {
        let summary = |name| Some(Command::new(name).about(root.find_subcommand(name)?.get_about()?.clone()));
        let group = Command::new("group").subcommands(names.split(' ').filter_map(summary));
        let list = group
            .disable_help_subcommand(true)
            .max_term_width(100)
            .help_template("{subcommands}")
            .render_help();
        format!("{heading}:\n{list}\n")
    };
    let lists = GROUPS.map(list).concat();
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}{MANUAL}\n\nOptions:\n{{options}}{{after-help}}"
    ))
}

/// Adds to a usage error of `evenkeel bench NAME` what to run instead, if that is known.
pub fn with_bench_tip(mut error: clap::Error) -> clap::Error {
    let word = |index| std::env::args_os().nth(index).and_then(|word| word.into_string().ok());
    let name = word(2).filter(|_| word(1).as_deref() == Some("bench"));
    if let Some(tip) = name.as_deref().and_then(evenkeel_bench::replacement) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn every_command_is_listed_once() {
        let root = crate::Arguments::command();
        let help = super::grouped(root.clone()).render_help().to_string();
        for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
            assert_eq!(
                help.matches(&format!("\n  {}  ", command.get_name())).count(),
                1,
                "{command}: {help}"
            );
        }
    }
}
