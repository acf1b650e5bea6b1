//! Actions on machines, and their default commands for the Debian package.

use serde::Deserialize;

/// An action on a machine. Its key in `[commands]` is its name in snake case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Takes a package from standard input.
    Bring,
    /// Installs it.
    Install,
    /// Replaces a certificate or key with standard input.
    PutFile,
    /// Restarts a service.
    Restart,
    /// Checks whether a service is ready.
    Ready,
    /// Prints a service's status.
    Status,
    /// Prints the metrics of the machine's router.
    RouterMetrics,
    /// Kills all services.
    Kill,
    /// Stops them gracefully.
    Stop,
    /// Starts them.
    Start,
    /// Suspends them.
    Pause,
    /// Resumes them.
    Resume,
    /// Drops packets to the given addresses.
    Cut,
    /// Restores connectivity.
    Heal,
    /// Makes the disk slow.
    Slow,
    /// Restores the disk's speed.
    Fast,
    /// Fills the disk.
    Fill,
    /// Frees the disk space again.
    Free,
    /// Turns the machine off.
    PowerOff,
    /// Turns it on. This runs where the program runs, not on the machine.
    PowerOn,
}

/// `$via` is an unassigned documentation address (RFC 5737 and 3849). Routing through it drops packets silently, even
/// for peers behind a gateway.
macro_rules! for_each_peer {
    ($what:literal) => {
        concat!(
            "for peer in {peers}; do case $peer in *:*) via=2001:db8::1 ;; *) via=192.0.2.1 ;; esac; ",
            $what,
            " || exit 1; done"
        )
    };
}

impl Action {
    /// All of them, in the order in which `machines.toml` shows them.
    pub(crate) const ALL: [Action; Action::PowerOn as usize + 1] = [
        Action::Bring,
        Action::Install,
        Action::PutFile,
        Action::Restart,
        Action::Ready,
        Action::Status,
        Action::RouterMetrics,
        Action::Kill,
        Action::Stop,
        Action::Start,
        Action::Pause,
        Action::Resume,
        Action::Cut,
        Action::Heal,
        Action::Slow,
        Action::Fast,
        Action::Fill,
        Action::Free,
        Action::PowerOff,
        Action::PowerOn,
    ];

    /// The key in `[commands]`, and the default command. Undo commands are idempotent.
    pub(crate) fn defaults(self) -> (&'static str, Option<&'static str>) {
        let (name, command) = match self {
            Action::Bring => ("bring", "cat > /var/cache/evenkeel.deb"),
            // Keep edited configuration files, without prompting.
            Action::Install => (
                "install",
                "DEBIAN_FRONTEND=noninteractive apt-get install --yes --allow-downgrades \
                 -o DPkg::Options::=--force-confold /var/cache/evenkeel.deb",
            ),
            // Keeps the owner and mode, and gives a machine no secret that it does not have.
            Action::PutFile => (
                "put_file",
                "cd /etc/evenkeel && if [ -e {file} ]; then cp -p {file} {file}.new && cat > {file}.new && \
                 [ -s {file}.new ] && sync {file}.new && mv {file}.new {file} && sync .; fi",
            ),
            Action::Restart => ("restart", "systemctl restart {unit}"),
            Action::Ready => ("ready", "systemctl is-active {unit}"),
            Action::Status => ("status", "systemctl status --no-pager --full --lines=10 {unit} || true"),
            Action::RouterMetrics => {
                // With TLS, the certificate does not name the loopback address. The token of `init --prometheus`
                // goes through a pipe, because other users can read a process's arguments.
                (
                    "router_metrics",
                    "sed 's/^/Authorization: Bearer /' /etc/evenkeel/admin.token 2>/dev/null \
                     | curl --silent --fail --insecure --header @- https://127.0.0.1:9102/metrics \
                     || curl --silent --show-error --fail http://127.0.0.1:9102/metrics",
                )
            }
            Action::Kill => ("kill", "systemctl kill --signal=KILL {units}"),
            Action::Stop => ("stop", "systemctl stop {units}"),
            Action::Start => ("start", "systemctl start {units}"),
            Action::Pause => ("pause", "systemctl kill --signal=STOP {units}"),
            Action::Resume => ("resume", "systemctl kill --signal=CONT {units}"),
            Action::Cut => (
                "cut",
                for_each_peer!(
                    "dev=$(ip route get $peer | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p') && \
                     ip neigh replace $via lladdr 02:00:00:00:00:01 nud permanent dev $dev && \
                     ip route replace $peer via $via dev $dev onlink"
                ),
            ),
            Action::Heal => (
                "heal",
                for_each_peer!(
                    "ip route del $peer via $via 2>/dev/null; ! ip route get $peer | grep -qF \"via $via \""
                ),
            ),
            Action::Slow => {
                ("slow", "systemctl set-property --runtime evenkeel-node \"IOWriteBandwidthMax={data} 2M\"")
            }
            Action::Fast => ("fast", "systemctl set-property --runtime evenkeel-node IOWriteBandwidthMax="),
            // All but 64 MiB.
            Action::Fill => (
                "fill",
                "fallocate --length $(($(df --output=avail --block-size=1 {data} | tail -n 1) - 67108864)) \
                 {data}/gameday.fill",
            ),
            Action::Free => ("free", "rm -f {data}/gameday.fill"),
            // The delay lets the command return first.
            Action::PowerOff => ("power_off", "(sleep 1; poweroff --force) >/dev/null 2>&1 &"),
            // This is site-specific.
            Action::PowerOn => return ("power_on", None),
        };
        (name, Some(command))
    }
}
