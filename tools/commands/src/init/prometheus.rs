//! `init --prometheus`: the token of the admin ports, and a directory with all that Prometheus needs to scrape them.

use super::cluster::SERVICES;
use super::{OPERATOR, file_error};
use crate::error::CommandError;
use evenkeel_canary::{ALARMS, prometheus_rules};
use evenkeel_local::certificates::CA_FILE;
use evenkeel_machines::Machine;
use evenkeel_process::config::in_url;
use evenkeel_process::system::random;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Prometheus' files, within the operator's directory.
pub const DIRECTORY: &str = "prometheus";
/// The default `router_metrics` command of `machines.toml` reads this file too.
pub const TOKEN_FILE: &str = "admin.token";
/// The token as `name:password`, for canaries.
pub const PASSWORD_FILE: &str = "admin.password";
const CONFIG_FILE: &str = "prometheus.yml";
const RULES_FILE: &str = "evenkeel-alerts.yml";
/// Ends the only line of the configuration that is ever rewritten.
const TARGETS_MARK: &str = "# evenkeel updates this line";

fn files(directory: &Path) -> PathBuf {
    directory.join(OPERATOR).join(DIRECTORY)
}

/// Whether the cluster in this directory was created with `--prometheus`.
pub fn is_set_up(directory: &Path) -> bool {
    files(directory).join(CONFIG_FILE).exists()
}

/// Generates the token, and a configuration that [`update`] completes.
pub fn create(directory: &Path, cluster_id: &str) -> Result<(), CommandError> {
    let (operator, files) = (directory.join(OPERATOR), files(directory));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&files).map_err(file_error(&files))?;
    let token = format!("{:016x}{:016x}\n", random(), random());
    write(&operator.join(TOKEN_FILE), &token)?;
    write(&operator.join(PASSWORD_FILE), &format!("canary:{token}"))?;
    write(&files.join(TOKEN_FILE), &token)?;
    write(&files.join(RULES_FILE), &prometheus_rules(ALARMS))?;
    let config = format!(
        r#"# Paths are relative to this file.
rule_files:
  - {RULES_FILE}
scrape_configs:
  # The alert rules require this job name, and a different `cluster` label for each cluster.
  - job_name: evenkeel
    scrape_interval: 15s
    scheme: https
    tls_config: {{ ca_file: {CA_FILE} }}
    authorization: {{ credentials_file: {TOKEN_FILE} }}
    static_configs:
      - labels: {{ cluster: "{cluster_id}" }}
        targets: [] {TARGETS_MARK}
"#
    );
    write(&files.join(CONFIG_FILE), &config)
}

/// Lists these machines' services as the targets and copies the current CA, if Prometheus is set up.
pub fn update(directory: &Path, machines: &[Machine]) -> Result<(), CommandError> {
    if !is_set_up(directory) {
        return Ok(());
    }
    let read = |path: &Path| fs::read_to_string(path).map_err(file_error(path));
    let targets = machines.iter().flat_map(targets).collect::<Vec<_>>().join(", ");
    let updated = |line: &str| match line.split_once("targets:") {
        Some((indent, _)) if line.ends_with(TARGETS_MARK) => {
            format!("{indent}targets: [{targets}] {TARGETS_MARK}\n")
        }
        _ => format!("{line}\n"),
    };
    let config = files(directory).join(CONFIG_FILE);
    write(&config, &read(&config)?.lines().map(updated).collect::<String>())?;
    write(&config.with_file_name(CA_FILE), &read(&directory.join(CA_FILE))?)
}

/// A machine's admin addresses. YAML needs the quotes for IPv6.
fn targets(machine: &Machine) -> Vec<String> {
    let services = SERVICES.into_iter().filter(|(unit, ..)| machine.units.iter().any(|own| own == unit));
    let host = in_url(&machine.host);
    services.map(|(_, _, admin)| format!("\"{}\"", admin.replace("127.0.0.1", &host))).collect()
}

fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    evenkeel_driver::write_file(path, text.as_bytes()).map_err(file_error(path))
}

#[cfg(test)]
mod tests {
    use super::super::tests::init;
    use super::*;
    use evenkeel_process::AdminSection;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn all_present_and_future_services_are_protected_targets() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        let read = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
        init(&directory, &["db1=a", "db2=b", "db3=c", "--prometheus"]).unwrap();
        let config = "operator/prometheus/prometheus.yml";
        fs::write(directory.join(config), read(config).replace("15s", "5s")).unwrap();
        init(&directory, &["db4=c", "--add", "--replaces", "3", "--metadata", "fd00::1"]).unwrap();

        let (text, token) = (read(config), read("operator/prometheus/admin.token"));
        for (host, file, port) in [
            ("db1", "node.toml", 9101),
            ("db1", "router.toml", 9102),
            ("db1", "canary.toml", 9104),
            ("db4", "node.toml", 9101),
            ("db4", "canary.toml", 9104),
            ("fd00::1", "metadata.toml", 9103),
        ] {
            let table: toml::Table = read(&format!("{host}/{file}")).parse().unwrap();
            let mut admin: AdminSection = table["admin"].clone().try_into().unwrap();
            admin.locate(&directory.join(host));
            admin.check_files().unwrap();
            assert!(admin.listen.ip().is_unspecified() && admin.tls.is_some(), "{host}/{file}");
            assert_eq!((admin.listen.port(), admin.listen.is_ipv6()), (port, host.contains(':')));
            let token_file = admin.token_file.unwrap();
            assert_eq!(fs::metadata(&token_file).unwrap().permissions().mode() & 0o077, 0);
            assert_eq!(fs::read_to_string(token_file).unwrap(), token);
            assert!(text.contains(&format!("\"{}:{port}\"", in_url(host))), "{text}");
        }
        assert!(!text.contains("db3:") && text.contains("scrape_interval: 5s"), "{text}");
        assert!(read("db4/canary.toml").contains("\npassword_file = \"admin.password\""));
        assert_eq!(read("db4/admin.password"), format!("canary:{token}"));
        assert_eq!(read("operator/prometheus/ca.pem"), read("ca.pem"));
        assert_eq!(read("operator/prometheus/evenkeel-alerts.yml"), prometheus_rules(ALARMS));
    }
}
