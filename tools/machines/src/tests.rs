//! Tests of the file format, and of commands run locally.

use super::*;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

fn machine(host: &str, zone: &str, units: &[&str]) -> Machine {
    let units = units.iter().map(|unit| (*unit).to_owned()).collect();
    Machine { host: host.to_owned(), zone: zone.to_owned(), node: Some(7), units }
}

fn fleet(head: &str, machines: &[Machine]) -> Fleet {
    Fleet::parse(&written("/data", machines, Some(head)).unwrap()).unwrap()
}

/// A fleet whose machine is the local one.
fn here() -> (Fleet, Machine) {
    let here = machine("here", "a", &["evenkeel-node"]);
    (fleet("reach = [\"sh\", \"-c\"]", std::slice::from_ref(&here)), here)
}

#[test]
fn zones_are_named_once_and_only_routers_have_endpoints() {
    let router = "evenkeel-router";
    let machines =
        [machine("db2", "b", &[router]), machine("fd00::1", "a", &[router]), machine("db3", "b", &["other"])];
    let fleet = fleet("", &machines);
    assert_eq!((fleet.zones(), fleet.machines()), (vec!["a", "b"], &machines[..]));
    assert_eq!(fleet.endpoints(), ["https://db2:8000", "https://[fd00::1]:8000"]);
}

#[test]
fn configured_commands_override_defaults() {
    let db1 = machine("db1", "a", &["evenkeel-node", "evenkeel-router"]);
    let own = "reach = [\"on\", \"{host}\"]\ndata = \"/data\"\n[commands]\nstop = \"halt {node} {zone}\"";
    let fleet = fleet(own, std::slice::from_ref(&db1));
    let command = |action| fleet.command(action, &db1, &[]).unwrap();
    assert_eq!(command(Action::Stop), "halt 7 a");
    assert_eq!(command(Action::Start), "systemctl start evenkeel-node evenkeel-router");
    assert_eq!(
        command(Action::Restart),
        "( systemctl restart evenkeel-node ) && ( systemctl restart evenkeel-router )"
    );
    assert_eq!(command(Action::Free), "rm -f /data/gameday.fill");
    let peers = ["10.0.0.2", "fd00::2"].map(|peer| peer.parse::<IpAddr>().unwrap());
    let cut = fleet.command(Action::Cut, &db1, &peers).unwrap();
    assert!(cut.starts_with("for peer in 10.0.0.2 fd00::2; do "), "{cut}");
    let missing = fleet.command(Action::PowerOn, &db1, &[]).unwrap_err().to_string();
    assert!(missing.contains("`power_on`"), "{missing}");
    let line = fleet.line(&db1, "cat > it's", Some(Path::new("a.deb"))).unwrap();
    assert_eq!(line, r"on db1 'cat > it'\''s' < a.deb");
}

#[test]
fn commands_that_only_earlier_releases_run_are_ignored() {
    let machines = "machines = [{ host = 'db1', zone = 'a', units = ['evenkeel-node'] }]";
    assert!(Fleet::parse(&format!("{machines}\n[commands]\nnode_config = 'a'\nenvironment = 'b'")).is_ok());
}

#[test]
fn shell_metacharacters_are_rejected() {
    let good = written("/data", &[machine("db1", "a", &["evenkeel-node"])], None).unwrap();
    assert!(Fleet::parse(&good).is_ok());
    for (from, to, named) in [
        ("\"db1\"", "\"db1'; reboot'\"", "host = "),
        ("\"db1\"", "\"-oProxyCommand\"", "host = "),
        ("\"evenkeel-node\"", "\"a b\"", "units = "),
        ("[\"evenkeel-node\"]", "[]", "must name a service"),
        ("[commands]", "[commands]\nresart = \"\"", "resart"),
        ("zone = ", "colour = ", "colour"),
    ] {
        assert!(good.contains(from), "{from} in {good}");
        let error = Fleet::parse(&good.replace(from, to)).unwrap_err();
        assert!(error.contains(named) && error.contains("line "), "{to}: {error}");
    }
    // Zones and directories are refused only by commands that name them.
    let odd = machine("db1", "rack 1", &["evenkeel-node"]);
    let fleet = fleet("[commands]\nstop = \"halt {zone}\"", std::slice::from_ref(&odd));
    assert!(fleet.command(Action::Start, &odd, &[]).is_ok());
    let error = fleet.command(Action::Stop, &odd, &[]).unwrap_err().to_string();
    assert!(error.contains("{zone}, which is \"rack 1\""), "{error}");
}

#[test]
fn the_file_lists_all_commands_and_preserves_edits() {
    let machines = [machine("db1", "a", &["evenkeel-node"]), machine("db2", "b", &["evenkeel-node"])];
    let text = written("/data", &machines[..1], None).unwrap();
    let mut shown = text.replace("    has no default", "  # has no default");
    for (name, _) in Action::ALL.map(Action::defaults) {
        assert!(shown.contains(&format!("\n# {name} = ")), "{name} in {text}");
        shown = shown.replace(&format!("\n# {name} = "), &format!("\n{name} = "));
    }
    let [shown, default] = [&shown, &text].map(|text| Fleet::parse(text).unwrap());
    for action in Action::ALL {
        let command = |fleet: &Fleet| fleet.command(action, &machines[0], &[]);
        assert_eq!(command(&shown).unwrap(), command(&default).unwrap_or("...".to_owned()), "{action:?}");
    }
    let line = |fleet: &Fleet| fleet.line(&machines[0], "true", None).unwrap();
    assert_eq!(line(&default), line(&fleet("", &machines)));
    assert!(line(&default).contains("-oConnectTimeout="), "a machine that is away would be waited for");
    let changed = text.replace("reach = [\"ssh\"", "reach = [\"my-ssh\"") + "\n# my note\n";
    let again = written("/data", &machines, Some(&changed)).unwrap();
    assert_eq!((again.matches("[[machines]]").count(), again.matches("my-ssh").count()), (2, 1), "{again}");
    assert!(again.contains("# my note") && again.contains("\"/data\""), "{again}");
}

#[test]
fn a_machine_leaves_with_its_comment_and_the_others_keep_theirs() {
    let machines = ["db1", "db2", "db3"].map(|host| machine(host, "a", &["evenkeel-node"]));
    let mut text = written("/data", &machines, None).unwrap();
    for Machine { host, .. } in &machines {
        let entry = format!("[[machines]]\nhost = \"{host}\"");
        text = text.replace(&entry, &format!("# above {host}\n{entry} # beside {host}"));
    }
    assert_eq!(written("/data", &machines, Some(&text)).unwrap(), text);
    let text = written("/data", &machines[1..], Some(&text)).unwrap();
    assert_eq!(["db1", "db2", "db3"].map(|host| text.matches(host).count()), [0, 3, 3], "{text}");
    assert!(text.contains("[commands]") && text.contains("Services are restarted"), "{text}");
}

#[tokio::test]
async fn a_command_reports_its_outcome() {
    let (fleet, here) = here();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("input");
    std::fs::write(&file, "brought").unwrap();
    assert_eq!(fleet.run(&here, "cat", Some(&file), LONG).await.unwrap(), "brought");
    let error = fleet.run(&here, "echo much; echo reason >&2; exit 3", None, LONG).await.unwrap_err();
    let error = error.to_string();
    assert!(error.starts_with("here: `echo") && error.ends_with("exit status: 3): reason"), "{error}");
    let error = fleet.run(&here, "exec sleep 60", None, Duration::from_millis(50)).await.unwrap_err();
    assert!(error.to_string().contains("timed out after 50ms"), "{error}");
}

#[tokio::test]
async fn stopping_a_fault_ends_it_and_is_idempotent() {
    let (fleet, here) = here();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("fault");
    let (begin, undo) = (format!("touch {}", file.display()), format!("rm -f {}", file.display()));
    let begun = fleet.run_for(&here, &begin, &undo, Duration::from_secs(20)).await.unwrap();
    assert!(file.exists() && Path::new(&begun.mark).exists(), "{begun:?}");
    fleet.end(&begun).await.unwrap();
    fleet.end(&begun).await.unwrap();
    assert!(!file.exists() && !Path::new(&begun.mark).exists());
    let failing = format!("{begin}; echo no room >&2; exit 1");
    let error = fleet.run_for(&here, &failing, &undo, Duration::from_secs(20)).await.unwrap_err();
    assert!(error.to_string().contains("no room") && !file.exists(), "{error}");
}

#[tokio::test]
async fn an_abandoned_fault_ends_by_itself() {
    let (fleet, here) = here();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("it's a fault");
    let file = quoted(file.to_str().unwrap());
    // It may be undone before it has begun, on a machine that is slow enough.
    let undo = format!("until rm {file}; do sleep 0.01; done");
    let begun =
        fleet.run_for(&here, &format!("touch {file}"), &undo, Duration::from_millis(100)).await.unwrap();
    let gone = format!("while [ -e {file} ] || [ -e {} ]; do sleep 0.01; done", begun.mark);
    fleet.run(&here, &gone, None, LONG).await.unwrap();
}

#[test]
fn quoting_round_trips_through_a_shell() {
    assert_eq!(["a/b-c_1.d", "a b", "a'b", ""].map(quoted), ["a/b-c_1.d", "'a b'", r"'a'\''b'", "''"]);
}
