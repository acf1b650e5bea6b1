//! Writes `machines.toml` with every key and command documented, preserving the operator's edits.

use crate::action::Action;
use crate::fleet::Machine;
use serde::Serialize;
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
# `evenkeel init` rewrites this list when it adds machines. Services are restarted in the order listed.
";

#[derive(Serialize)]
struct Machines<'a> {
    machines: &'a [Machine],
}

/// The text of `machines.toml`. Of the former text only the machines are replaced.
///
/// # Errors
/// A value cannot be written.
pub fn written(data: &str, machines: &[Machine], former: Option<&str>) -> Result<String, String> {
    let machines = toml::to_string(&Machines { machines }).map_err(|error| error.to_string())?;
    let kept = former.map_or_else(|| preamble(data), without_machines);
    Ok(format!("{}\n\n{machines}", kept.trim_end()))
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

/// All lines but those of the tables `[[machines]]`.
fn without_machines(text: &str) -> String {
    let mut is_machine = false;
    let is_kept = |line: &&str| {
        if line.starts_with('[') {
            is_machine = line.starts_with("[[machines]]");
        }
        !is_machine
    };
    text.lines().filter(is_kept).flat_map(|line| [line, "\n"]).collect()
}
