"""Three nodes and a router from `evenkeel init`, each on its own machine."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

from testbed import TIMEOUT_SECONDS, StepError, Testbed, last_line, run, wait_until

BINARY = os.path.abspath(os.environ["EVENKEEL_BINARY"])
MIB = 1 << 20
MEMORY_MIB = 768
# The node that faults hit. The router is in its zone, so it also gets the eventually consistent reads.
FAULTY_NODE = 2
CURL = ("curl", "--disable", "--silent", "--show-error", "--fail", "--max-time", "10")


class Server:
    """A node or a router. `settings` override its configuration file at the next start."""

    def __init__(self, bed: Testbed, role: str, directory: Path, settings: dict[str, object]) -> None:
        self.bed, self.role, self.host = bed, role, directory.name
        self.config, self.data = directory / f"{role}.toml", directory / "data"
        self.log = bed.logs / f"{self.host}.log"
        # Without throughput quotas, overload reaches the queues under test.
        self.settings = {"admin.listen": "127.0.0.1:9100", "admission.throttle": "false"} | settings
        self.child: subprocess.Popen[bytes] | None = None
        self.data.mkdir()
        text = re.sub(r"(?ms)^\[http\.tls\].*?(?=^\[)", "", self.config.read_text())
        self.config.write_text(re.sub(r"/var/lib/evenkeel[\w-]*", str(self.data), text))
        bed.add(self.host)

    def start(self) -> None:
        overrides = [f"EVENKEEL__{key.upper().replace('.', '__')}={value}" for key, value in self.settings.items()]
        # As the package's systemd units set it.
        state = f"STATE_DIRECTORY={self.data}"
        command = ["env", state, "EVENKEEL_ALLOW_PLAIN_HTTP=true", *overrides, BINARY, self.role, "--config", str(self.config)]
        self.child = self.bed.spawn(self.log, command, self.host)

    def process(self) -> subprocess.Popen[bytes]:
        assert self.child, f"{self.host} is stopped"
        if (status := self.child.poll()) is not None:
            raise StepError(f"{self.host} exited with {status}: {last_line(self.log)}")
        return self.child

    def stop(self) -> None:
        child = self.process()
        child.terminate()
        child.wait(TIMEOUT_SECONDS)
        self.child = None

    def set_storage(self, key: str, value: int | None) -> None:
        """Changes the configuration file, and has a running node reload it. None restores the default."""
        text = re.sub(rf"(?m)^{key} =.*\n", "", self.config.read_text())
        if not re.search(r"(?m)^\[storage\]$", text):
            text += "\n[storage]\n"
        if value is not None:
            text = re.sub(r"(?m)^\[storage\]$", f"[storage]\n{key} = {value}", text)
        self.config.write_text(text)
        if self.child:
            self.process().send_signal(signal.SIGHUP)

    def get(self, path: str) -> str | None:
        """A page of the admin endpoint, or None if the request fails."""
        try:
            return run(*self.bed.enter(self.host), *CURL, f"http://{self.settings['admin.listen']}{path}")
        except StepError:
            return None

    def wait_ready(self) -> None:
        wait_until(f"{self.host} to be ready", lambda: self.process() and self.get("/readyz") is not None)

    def metric(self, name: str) -> list[float]:
        """The values of all series of a metric."""
        if (page := self.get("/metrics")) is None:
            raise StepError(f"{self.host} serves no metrics")
        return [float(value) for value in re.findall(rf"(?m)^evenkeel_{name}(?:{{.*}})? (\S+)$", page)]

    def device_bytes(self) -> int:
        """What the process has read from and written to drives, as the kernel counts it."""
        counts = dict(line.split(": ") for line in Path(f"/proc/{self.process().pid}/io").read_text().splitlines())
        return int(counts["read_bytes"]) + int(counts["write_bytes"])

    def peak_rss_mib(self) -> float:
        return int(Path(f"/proc/{self.process().pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


class Cluster:
    """Runs inside a `with` block, at whose end the metrics are saved and no server may have crashed."""

    def __init__(
        self,
        bed: Testbed,
        settings: dict[str, object] | None = None,
        region: str = "us-east-1",
        encrypt: bool = False,
        shards: int = 1,
    ) -> None:
        self.bed, self.region = bed, region
        directory, router = bed.data / region, f"{region[:2]}-router.test"
        hosts = {number: f"{region[:2]}-node{number}.test" for number in (1, 2, 3)}
        machines = [*(f"{host}=z{number}" for number, host in hosts.items()), f"--router={router}=z{FAULTY_NODE}"]
        options = [f"--cores-per-node={shards}", *(["--encrypt", "--allow-key-on-data-disk"] if encrypt else [])]
        run(BINARY, "init", *machines, "--dir", directory, *options)
        settings = {"node.pin": "false", "node.memory_bytes": MEMORY_MIB * MIB} | (settings or {})
        self.nodes = [Server(bed, "node", directory / host, settings) for host in hosts.values()]
        self.router = Server(bed, "router", directory / router, {"authentication.mode": "off", "http.region": region})
        self.servers = [*self.nodes, self.router]
        self.hosts = [server.host for server in self.servers]
        self.faulty = self.nodes[FAULTY_NODE - 1]
        self.url = f"http://{bed.addresses[router]}:8000"
        self.option = f"--cluster={directory / 'operator'}"

    def start_nodes(self) -> None:
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait_ready()

    def __enter__(self) -> None:
        self.start_nodes()
        self.router.start()
        self.router.wait_ready()
        wait_until("`status --check` to pass", lambda: self.check() == [])

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        # A signal may have reached the servers too, and their exit must not hide it.
        if error is SystemExit:
            return
        started = [server for server in self.servers if server.child]
        for server in started:
            (self.bed.logs / f"{server.host}.metrics").write_text(server.get("/metrics") or "")
        for server in started:
            server.process()

    def run(self, *arguments: str | Path) -> str:
        return run(BINARY, *arguments, self.option)

    def total(self, metric: str) -> float:
        return sum(sum(node.metric(metric)) for node in self.nodes)

    def check(self) -> list[str] | None:
        """The reasons why `status --check` fails, as `kind: message`, or None if the cluster is unavailable."""
        command = [BINARY, "status", "--check", "--json", self.option]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        with (self.bed.logs / f"{self.region}-status.log").open("a") as log:
            log.write(done.stdout + done.stderr)
        if done.returncode != 4:
            return None if done.returncode else []
        return [f"{reason['kind']}: {reason['message']}" for reason in json.loads(done.stdout)["check"]["reasons"]]

    def api(self, operation: str, **body: object) -> Any:
        headers = [f"-HX-Amz-Target: DynamoDB_20120810.{operation}", "-HContent-Type: application/x-amz-json-1.0"]
        return json.loads(run(*CURL, *headers, "--data", json.dumps(body), self.url))
