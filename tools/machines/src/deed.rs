//! Actions on machines, and their default commands for the Debian package.

use serde::Deserialize;

/// An action on a machine. Its key in `[commands]` is its name in snake case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// Takes a package from standard input.
    Bring,
    /// Installs it.
    Install,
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

impl Deed {
    /// All of them, in the order in which `machines.toml` shows them.
    pub(crate) const ALL: [Deed; Deed::PowerOn as usize + 1] = [
        Deed::Bring,
        Deed::Install,
        Deed::Restart,
        Deed::Ready,
        Deed::Status,
        Deed::RouterMetrics,
        Deed::Kill,
        Deed::Stop,
        Deed::Start,
        Deed::Pause,
        Deed::Resume,
        Deed::Cut,
        Deed::Heal,
        Deed::Slow,
        Deed::Fast,
        Deed::Fill,
        Deed::Free,
        Deed::PowerOff,
        Deed::PowerOn,
    ];

    /// The key in `[commands]`, and the default command. Undo commands are idempotent.
    pub(crate) fn usually(self) -> (&'static str, Option<&'static str>) {
        let (name, command) = match self {
            Deed::Bring => ("bring", "cat > /var/cache/evenkeel.deb"),
            // Keep edited configuration files, without prompting.
            Deed::Install => (
                "install",
                "DEBIAN_FRONTEND=noninteractive apt-get install --yes --allow-downgrades \
                 -o DPkg::Options::=--force-confold /var/cache/evenkeel.deb",
            ),
            Deed::Restart => ("restart", "systemctl restart {unit}"),
            Deed::Ready => ("ready", "systemctl is-active {unit}"),
            Deed::Status => ("status", "systemctl status --no-pager --full --lines=10 {unit} || true"),
            Deed::RouterMetrics => {
                ("router_metrics", "curl --silent --show-error --fail http://127.0.0.1:9102/metrics")
            }
            Deed::Kill => ("kill", "systemctl kill --signal=KILL {units}"),
            Deed::Stop => ("stop", "systemctl stop {units}"),
            Deed::Start => ("start", "systemctl start {units}"),
            Deed::Pause => ("pause", "systemctl kill --signal=STOP {units}"),
            Deed::Resume => ("resume", "systemctl kill --signal=CONT {units}"),
            Deed::Cut => (
                "cut",
                for_each_peer!(
                    "dev=$(ip route get $peer | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p') && \
                     ip neigh replace $via lladdr 02:00:00:00:00:01 nud permanent dev $dev && \
                     ip route replace $peer via $via dev $dev onlink"
                ),
            ),
            Deed::Heal => (
                "heal",
                for_each_peer!(
                    "ip route del $peer via $via 2>/dev/null; ! ip route get $peer | grep -qF \"via $via \""
                ),
            ),
            Deed::Slow => {
                ("slow", "systemctl set-property --runtime evenkeel-node \"IOWriteBandwidthMax={data} 2M\"")
            }
            Deed::Fast => ("fast", "systemctl set-property --runtime evenkeel-node IOWriteBandwidthMax="),
            // All but 64 MiB.
            Deed::Fill => (
                "fill",
                "fallocate --length $(($(df --output=avail --block-size=1 {data} | tail -n 1) - 67108864)) \
                 {data}/gameday.fill",
            ),
            Deed::Free => ("free", "rm -f {data}/gameday.fill"),
            // The delay lets the command return first.
            Deed::PowerOff => ("power_off", "(sleep 1; poweroff --force) >/dev/null 2>&1 &"),
            // This is site-specific.
            Deed::PowerOn => return ("power_on", None),
        };
        (name, Some(command))
    }
}
