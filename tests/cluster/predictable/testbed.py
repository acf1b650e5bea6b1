"""Machines as network namespaces on a bridge, their processes, and network, DNS and disk faults."""

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

# Proxies and AWS credentials stay out; `EVENKEEL_LOG` and configuration overrides pass through.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name.startswith(("PATH", "EVENKEEL_", "RUST_"))}
SUBNET = "198.18.0"  # Reserved for benchmarks by RFC 2544.
TIMEOUT_SECONDS = 60
DRIVE_MIB = 32 << 10
MKFS = ("mkfs.ext4", "-q", "-E", "lazy_journal_init=1")


class StepError(Exception):
    """A step failed, so the case cannot continue."""


def run(*command: str | Path) -> str:
    done = subprocess.run(
        command, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_SECONDS, check=False
    )
    if done.returncode:
        raise StepError(f"`{' '.join(map(str, command))}` exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def ip(line: str) -> None:
    run("ip", *line.split())


def last_line(log: Path) -> str:
    return log.read_text().strip().rpartition("\n")[2]


def wait_until(what: str, holds: Callable[[], object], seconds: float = TIMEOUT_SECONDS, pause: float = 0.5) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise StepError(f"timed out waiting for {what}")
        time.sleep(pause)


def isolate() -> None:
    """Prepares the namespaces that `run.sh` has created."""
    if os.getpid() != 1 or run("ip", "-o", "link", "show", "up"):
        raise SystemExit("NOT RUN: start this test with run.sh, which isolates it")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    ip("link set lo up")
    # No name server listens there, so a name that is not in the hosts file fails as in a DNS outage.
    for name, text in {"resolv.conf": "nameserver 127.0.0.1\n", "hosts": ""}.items():
        Path("/run", name).write_text(text)
        if Path("/etc", name).exists():
            run("mount", "--bind", f"/run/{name}", f"/etc/{name}")


class Testbed:
    """The machines of one case. Closing `stack` removes them."""

    def __init__(self, stack: ExitStack, data: Path, logs: Path) -> None:
        self.stack, self.data, self.logs = stack, data, logs
        self.addresses: dict[str, str] = {}
        self.stale_resolvers: set[str] = set()
        # The processes of these machines start in a cgroup.
        self.cgroups: dict[str, Path] = {}
        self.unused_addresses = (f"{SUBNET}.{number}" for number in range(1, 200))
        # A fixed MAC address, because a bridge otherwise changes it as ports are added.
        ip("link add hub address 02:00:00:00:00:02 type bridge")
        stack.callback(ip, "link delete hub")
        ip(f"address add {SUBNET}.200/24 dev hub")
        ip("link set hub up")
        run("nft", "add table bridge faults; add chain bridge faults drops { type filter hook forward priority 0; }")
        stack.callback(run, "nft", "delete table bridge faults")

    def add(self, host: str) -> None:
        ip(f"netns add {host}")
        self.stack.callback(ip, f"netns delete {host}")
        ip(f"link add {host} type veth peer name eth0 netns {host}")
        self.stack.callback(ip, f"link delete {host}")
        ip(f"link set {host} master hub up")
        ip(f"-n {host} link set lo up")
        ip(f"-n {host} link set eth0 up")
        self.assign_address(host)

    def assign_address(self, host: str) -> None:
        """Moves a machine to a new address, and publishes it to all resolvers that are not stale."""
        self.addresses[host] = next(self.unused_addresses)
        ip(f"-n {host} address flush dev eth0")
        ip(f"-n {host} address add {self.addresses[host]}/24 dev eth0")
        records = "".join(f"{address} {name}\n" for name, address in self.addresses.items())
        for file in ["hosts", *(f"hosts-{name}" for name in self.addresses.keys() - self.stale_resolvers)]:
            Path("/run", file).write_text(records)

    def fail_dns(self, host: str) -> None:
        self.stale_resolvers.add(host)
        Path(f"/run/hosts-{host}").write_text("")

    def drop(self, senders: list[str], receivers: list[str], percent: int) -> None:
        """Silently drops packets in one direction. Commands and load that run on no machine are not affected."""
        sources, targets = (", ".join(f'"{host}"' for host in side) for side in (senders, receivers))
        packets = f"iifname {{ {sources} }} oifname {{ {targets} }} ether type ip"
        run("nft", f"add rule bridge faults drops {packets} numgen random mod 100 <= {percent - 1} drop")

    def cut(self, hosts: list[str], peers: list[str]) -> None:
        self.drop(hosts, peers, 100)
        self.drop(peers, hosts, 100)

    def heal(self) -> None:
        run("nft", "flush chain bridge faults drops")

    def enter(self, host: str) -> list[str]:
        """The prefix that runs a command on a machine."""
        return ["ip", "netns", "exec", host]

    def spawn(self, log: Path, command: list[str], host: str | None) -> subprocess.Popen[bytes]:
        if host:
            script = f'mount --bind /run/hosts-{host} /etc/hosts && exec "$@"'
            command = [*self.enter(host), "sh", "-c", script, host, *command]
        if host in self.cgroups:
            command = ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(self.cgroups[host]), *command]
        with log.open("a") as output:
            child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=ENVIRONMENT, cwd=self.data
            )
        self.stack.callback(child.wait)
        self.stack.callback(child.kill)
        return child

    def attach(self, backing: Path, *options: str) -> Path:
        """A new loop device, which the kernel releases when its last user closes it."""
        device = Path(run("losetup", "--find", "--show", *options, backing).strip())
        try:
            self.stack.enter_context(device.open("rb"))
        finally:
            # On an open device this only marks it, so it is released even if the test is killed.
            run("losetup", "--detach", device)
        return device

    def mount(self, directory: Path, *source: str | Path) -> None:
        run("mount", *source, directory)
        self.stack.callback(run, "umount", "--lazy", directory)

    def memory_directory(self, name: str) -> Path:
        directory = self.data / name
        directory.mkdir()
        self.mount(directory, "-t", "tmpfs", "tmpfs")
        return directory

    def new_drive(self, image: Path, mkfs: Sequence[str] = MKFS, mib: int = DRIVE_MIB) -> Path:
        """A loop device with an empty file system."""
        run("truncate", "--size", f"{mib}M", image)
        run(*mkfs, image)
        return self.attach(image)

    def mount_drive(self, directory: Path, device: Path) -> None:
        self.mount(directory, "-o", "noinit_itable", device)

    def limit_reads(self, child: subprocess.Popen[bytes], device: Path, per_second: int) -> None:
        """Throttles the reads that a process causes on a device of `attach`, for the rest of the case."""
        number = f"{os.major(device.stat().st_rdev)}:{os.minor(device.stat().st_rdev)}"
        root, file, key, unlimited = Path("/sys/fs/cgroup/blkio"), "blkio.throttle.read_iops_device", "", "0"
        if not root.exists():
            root, file, key, unlimited = root.parent, "io.max", "riops=", "max"
        group = root / f"{self.data.name}-{device.name}"
        group.mkdir()
        self.stack.callback(group.rmdir)
        self.stack.callback(child.wait)
        self.stack.callback(child.kill)
        (group / file).write_text(f"{number} {key}{per_second}")
        self.stack.callback((group / file).write_text, f"{number} {key}{unlimited}")
        (group / "cgroup.procs").write_text(str(child.pid))
