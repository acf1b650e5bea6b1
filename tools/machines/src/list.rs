//! Writes `machines.toml` with every key and command documented, preserving the operator's edits.

use crate::action::Action;
use crate::fleet::{Fleet, Machine};
use evenkeel_model::toml_file;
use serde::{Deserialize, Serialize};
use toml::Value;

/// The file header.
const HEAD: &str = "\
# The machines of this cluster, and how commands run there: for `evenkeel rollout` and `evenkeel gameday`.

# Program and arguments that run a shell command on a machine. The command is appended as the last argument.
# Any remote execution tool works:
#   reach = [\"machinectl\", \"--quiet\", \"shell\", \"{host}\", \"/bin/sh\", \"-c\"]     systemd containers
#   reach = [\"ip\", \"netns\", \"exec\", \"{host}\", \"sh\", \"-c\"]                      network namespaces
reach = [\"ssh\", \"-oBatchMode=yes\", \"-oConnectTimeout=10\", \"-oServerAliveInterval=10\", \"root@{host}\"]
";

/// The header of the commands.
const COMMANDS: &str = "
# Default commands for the Debian package; uncomment one to change it. Placeholders: {host}, {zone}, {node}, {data},
# {units}, {peers} (addresses), {file} (in put_file) and {unit}, which runs the command once per service.
[commands]
";

/// The header of the machines.
const MACHINES: &str = "
# `evenkeel` updates this list as machines come and go. Services are restarted in the order listed.
";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Machines {
    machines: Vec<Machine>,
}

/// The text of `machines.toml` with these machines. The rest of the former text stays, and so do the entries that are
/// unchanged, with their comments.
///
/// # Errors
/// The result would be invalid.
pub fn written(data: &str, machines: &[Machine], former: Option<&str>) -> Result<String, String> {
    let former = former.map_or_else(|| preamble(data), str::to_owned);
    let (mut text, mut missing) = (String::new(), machines.to_vec());
    for table in tables(&former) {
        let listed = toml_file::from_str::<Machines>(table).map(|table| table.machines).unwrap_or_default();
        if listed.iter().all(|machine| machines.contains(machine)) {
            missing.retain(|machine| !listed.contains(machine));
            text += table;
        }
    }
    let mut text = format!("{}\n", text.trim_end());
    if !missing.is_empty() {
        text.push('\n');
        text += &toml::to_string(&Machines { machines: missing }).map_err(|error| error.to_string())?;
    }
    Fleet::parse(&text)?;
    Ok(text)
}

fn preamble(data: &str) -> String {
    let text = |text: &str| Value::String(text.to_owned()).to_string();
    let mut all = format!("{HEAD}data = {}\n{COMMANDS}", text(data));
    for (name, command) in Action::ALL.map(Action::defaults) {
        all += &match command {
            Some(command) => format!("# {name} = {}\n", text(command)),
            None => {
                format!("# {name} = \"...\"    has no default: runs locally, for a powered-off machine\n")
            }
        };
    }
    all + MACHINES
}

/// Splits a text before each table. The comment directly above a header belongs to its table.
fn tables(text: &str) -> Vec<&str> {
    let (mut tables, mut start, mut comment_start, mut offset) = (Vec::new(), 0, 0, 0);
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('[') {
            tables.push(&text[start..comment_start]);
            start = comment_start;
        }
        offset += line.len();
        if !line.trim_start().starts_with('#') {
            comment_start = offset;
        }
    }
    tables.push(&text[start..]);
    tables
}
