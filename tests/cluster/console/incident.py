"""Checks of the live view, each on a cluster of its own: the first seconds of `dev`, and an outage."""

import contextlib
import hashlib
import hmac
import json
import os
import re
import signal
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from browser import Browser

Key = tuple[str, ...]
TRAFFIC_WITHIN_S = 10
TIMEOUT_S = 60
STREAM_OPERATIONS = ("DescribeStream", "GetShardIterator", "GetRecords")
TABLE = {
    "TableName": "orders",
    "BillingMode": "PAY_PER_REQUEST",
    "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
    "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
}
INDEX = {
    "IndexName": "by-note",
    "KeySchema": [{"AttributeName": "note", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}


def positive(selector: str, count: int = 1) -> str:
    """A script that is true if at least `count` such elements show a number above zero."""
    return f"[...document.querySelectorAll('{selector}')].filter((e) => parseFloat(e.textContent) > 0).length >= {count}"


def says(selector: str, text: str) -> str:
    return f"document.querySelector('{selector}')?.textContent.includes('{text}')"


WRITES = positive('#tables [data-name="Writes/s"]')
FAILURES = positive("#chart-errors .value.is-bad")
MEMORY = "#zones [data-name=Memory] dd"
SIZE = positive("#tables [data-name=Size]")


def call(api: str, key: Key, operation: str, body: object) -> dict[str, Any]:
    """Sends a request signed with SigV4."""
    data, now = json.dumps(body).encode(), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    service = "DynamoDBStreams" if operation in STREAM_OPERATIONS else "DynamoDB"
    headers = {
        "content-type": "application/x-amz-json-1.0",
        "host": api.removeprefix("http://"),
        "x-amz-date": now,
        "x-amz-target": f"{service}_20120810.{operation}",
    }
    names, scope = ";".join(headers), f"{now[:8]}/us-east-1/dynamodb/aws4_request"
    lines = ["POST", "/", "", *map(":".join, headers.items()), "", names, hashlib.sha256(data).hexdigest()]
    digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
    mac = f"AWS4{key[1]}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
        mac = hmac.digest(mac, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={key[0]}/{scope}, SignedHeaders={names}, Signature={mac.hex()}"
    with urllib.request.urlopen(urllib.request.Request(api, data, headers), timeout=TIMEOUT_S) as response:
        return dict(json.load(response))


class Scenario(contextlib.ExitStack):
    """Processes and traffic that end with the `with` block."""

    def __init__(self, evenkeel: str, browser: Browser, check: Callable[[str, str], None], parent: Path) -> None:
        super().__init__()
        self.evenkeel, self.browser, self.check = evenkeel, browser, check
        self.data = Path(self.enter_context(tempfile.TemporaryDirectory(dir=parent))) / "data"
        # The processes in the order of their start, each with its log.
        self.started: list[tuple[subprocess.Popen[bytes], Path]] = []

    def start(self, pattern: str, *arguments: str | Path, **variables: str) -> tuple[str, ...]:
        """Starts a command, waits until its output matches, and returns the groups."""
        log = self.data.parent / f"{arguments[0]}-{len(self.started)}.log"
        with log.open("w") as output:
            process = subprocess.Popen([self.evenkeel, *arguments], stdout=output, stderr=output, env=os.environ | variables)
        self.started.append((process, log))
        self.callback(process.wait, TIMEOUT_S)
        self.callback(process.terminate)
        deadline = time.monotonic() + TIMEOUT_S
        while not (found := re.search(pattern, log.read_text(), re.DOTALL)):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"evenkeel {arguments[0]} did not start: {log.read_text()}")
            time.sleep(0.05)
        return found.groups()

    def dev(self, *flags: str, writes: bool = True) -> tuple[str, Key]:
        """Starts `dev`, opens its console, and creates a table, to which it writes by default."""
        pattern = r"ready: (http\S+).*console: +(\S+).*KEY_ID=(\S+) AWS_SECRET_ACCESS_KEY=(\S+) "
        found = self.start(pattern, "dev", "--port=0", "--console-port=0", "--data", self.data, *flags)
        api, console, key = found[0], found[1], found[2:]
        call(api, key, "CreateTable", TABLE)
        if writes:
            self.write(api, key)
        self.browser.show(console, 1280, 800, "light")
        return api, key

    def write(self, api: str, key: Key) -> None:
        ended = threading.Event()
        self.callback(ended.set)

        def run() -> None:
            while not ended.wait(0.05):
                item = {"id": {"S": str(time.time_ns())}, "note": {"S": "tea" * 300}}
                # The page must show these failures.
                with contextlib.suppress(OSError):
                    call(api, key, "PutItem", {"TableName": "orders", "Item": item})

        threading.Thread(target=run, daemon=True).start()

    def reconfigure(self, key: str, value: int) -> None:
        """Sets a key of `[storage]` on all running nodes."""
        for config in self.data.glob("node-*/node.toml"):
            config.write_text(config.read_text().replace("\n[storage]\n", f"\n[storage]\n{key} = {value}\n"))
            os.kill(int(config.parent.with_suffix(".pid").read_text()), signal.SIGHUP)

    @contextlib.contextmanager
    def paused(self, node: int) -> Iterator[None]:
        pid = int((self.data / f"node-{node}.pid").read_text())
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def expect(self, what: str, *scripts: str) -> None:
        is_shown = self.browser.until(" && ".join(scripts), TIMEOUT_S)
        self.check(what, "" if is_shown else repr(self.browser.run("document.body.innerText")))


def first_seconds(scenario: Scenario, pictures: Path) -> None:
    scenario.browser.show("about:blank", 1280, 800, "light")
    started = time.monotonic()
    scenario.dev()
    opened = time.monotonic() - started
    curve = "document.querySelector('#chart-requests .curve').getAttribute('d') !== ''"
    scenario.expect("a new cluster shows its traffic", positive("#chart-requests .value"), curve, WRITES)
    elapsed = time.monotonic() - started
    print(f"after starting dev: console opened at {opened:.1f} s, traffic visible at {elapsed:.1f} s", flush=True)
    scenario.check("traffic is visible within ten seconds", "" if elapsed <= TRAFFIC_WITHIN_S else f"{elapsed:.1f} s")
    scenario.expect("p50, p99, memory and sizes", positive("#chart-latency .legend b", 2), positive(MEMORY, 3), SIZE)
    scenario.browser.picture(pictures / "first-seconds.png")


def outage(scenario: Scenario, pictures: Path) -> None:
    expect, browser = scenario.expect, scenario.browser
    api, key = scenario.dev("--processes", "--authentication=enforce")
    scenario.reconfigure("index_backfill_bytes_per_second", 4096)
    ports = {"EVENKEEL__HTTP__LISTEN": "127.0.0.1:0", "EVENKEEL__ADMIN__LISTEN": "127.0.0.1:0"}
    (second,) = scenario.start(r"(http://[\d.:]+)\s", "router", "--config", scenario.data / "router.toml", **ports)
    scenario.write(second, key)
    expect("both routers report", positive('#routers [data-name="Requests/s"]', 2), WRITES, SIZE)
    scenario.write(api, (key[0], "wrong secret"))
    expect("wrong signatures are client errors", positive("#chart-errors .legend :last-child b"))

    # Enough data that the throttled backfill outlasts the check.
    for number in range(20):
        call(api, key, "PutItem", {"TableName": "orders", "Item": {"id": {"S": str(number)}, "bulk": {"S": "x" * 200_000}}})
    note = [{"AttributeName": "note", "AttributeType": "S"}]
    update = {"TableName": "orders", "AttributeDefinitions": note, "GlobalSecondaryIndexUpdates": [{"Create": INDEX}]}
    call(api, key, "UpdateTable", update)
    expect("a backfill is listed", says("#jobs", "Backfill of index by-note of orders"))
    recovery = {"TableName": "orders", "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": True}}
    call(api, key, "UpdateContinuousBackups", recovery)
    expect("archive lag is shown", "document.querySelector('#chart-archive .value:not(.quiet)') !== null")

    with scenario.paused(1):
        expect("a lost node lags", positive("#chart-replica .is-bad"), says("#zones .node", "replica lag"), WRITES)
        with scenario.paused(2):
            no_quorum = [says("#verdict", "No quorum"), FAILURES, WRITES, positive(MEMORY)]
            expect("an open console stays live without a quorum", *no_quorum, SIZE, says("#tables", "out of date"))
            expect("replica lag is unknown, not zero", says("#chart-replica", "no leaders"))
            browser.picture(pictures / "no-quorum.png")
            (console,) = scenario.start(r"console: (\S+)\s", "console", "--console-port=0", "--cluster", scenario.data)
            browser.show(console, 1280, 800, "dark")
            expect("so does one started meanwhile", f"location.origin === '{console}'", *no_quorum)
            served = "({ series }) => series.writes.some((writes, at) => writes > 0 && series.failed[at] === 0)"
            expect("it has the time before", f"fetch('/data/live?minutes=15').then((r) => r.json()).then({served})")
            browser.picture(pictures / "started-without-quorum.png")
    expect("it recovers by itself", positive(MEMORY, 3), SIZE, f"!({FAILURES})")
    # Queries that need the catalogue fail in an outage; scripts must not.
    scenario.check("no script fails", "; ".join(error for error in browser.errors if "Failed to load" not in error))
