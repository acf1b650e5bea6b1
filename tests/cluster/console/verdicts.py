"""Injects faults into real processes. `status`, a canary and the console must all name the cause, and be quiet otherwise.

The deadline counts from the injection, which is earlier than the fault's showing in the metrics.
"""

import base64
import contextlib
import ctypes
import json
import os
import re
import subprocess
import tempfile
import threading
import time
import tomllib
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3  # type: ignore
from botocore.config import Config  # type: ignore
from browser import Browser
from incident import FAILURES, TABLE, TIMEOUT_S, WRITES, Key, Scenario, call, says
from table_browser import ANY_KEY

Check = Callable[[str, str], None]
NAMED_WITHIN_S = 30
# Longer than two of the canary's polls.
QUIET_FOR_S = 20
# A router counts a failure as lost once no retry has arrived for 20 s.
LOST_WITHIN_S = 25
RETURNED_WITHIN_S = 120
SDK_THREADS = 16
ITEM_BYTES = 200_000
CLONE_NEWNET = 0x40000000
# The packet filter tells a node's sockets by their group, which is this plus the node's id.
GROUP_BASE = 61000
NODES = (1, 2, 3)
OBSERVERS = ("status", "the canary", "the console")
FREE_PORTS = {"EVENKEEL__HTTP__LISTEN": "127.0.0.1:0", "EVENKEEL__ADMIN__LISTEN": "127.0.0.1:0"}
# The router injects a 500 before it looks up the table.
INJECTED_500 = r"requests fail: \d+ before their table was found"
ROUTER_READY = r"(http://[\d.:]+)\s"


class Cluster(Scenario):
    """A cluster under load, with its three observers. Each observer reports one line per finding."""

    def observe(self, api: str, key: Key) -> None:
        """Starts a canary. That of `dev --canary` has no admin endpoint."""
        self.api, self.key = api, key
        client = tomllib.loads((self.data / "client.toml").read_text())
        config = self.data / "canary.toml"
        config.write_text(f"""
            canary = {{ name = "desk", endpoints = ["{api}"] }}
            admin = {{ listen = "127.0.0.1:0" }}
            cluster = {{ seeds = {json.dumps(client["seeds"])}, zone = "a" }}
            authentication = {{ key_file = "users.key" }}
            tls = {{ ca = "certs/ca.pem", certificate = "certs/admin.pem", key = "certs/admin.key" }}
        """)
        (self.metrics,) = self.start(r"admin: (http\S+)\s", "canary", "--config", config)
        self.canary_log = self.started[-1][1]
        self.expect("the load is shown", WRITES)

    def command(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = [self.evenkeel, *arguments, "--cluster", str(self.data)]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=check)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.command(*arguments, "--output=json", check=False).stdout)

    def status(self) -> str:
        status = self.json("status")
        if "outage" in status:
            return f"quorum: {status['outage']['summary']}"
        return "\n".join(f"{finding['kind']}: {finding['evidence']}" for finding in status["findings"])

    def canary(self) -> str:
        """The logged findings of the kinds that the metric counts now."""
        with urllib.request.urlopen(self.metrics, timeout=TIMEOUT_S) as response:
            kinds = re.findall(r'(?m)^evenkeel_canary_findings\{kind="(\w+)"\} [1-9]', response.read().decode())
        logged = re.findall(r'finding: (.*) kind="?(\w+)', self.canary_log.read_text())
        return "\n".join(f"{kind}: {[line for line, its_kind in logged if its_kind == kind]}" for kind in kinds)

    def console(self) -> str:
        is_well = f"state.dataset.urgency === 'never' && {says('#verdict', 'All is well')}"
        return str(self.browser.run(f"{is_well} ? '' : `${{verdict.innerText}}\\n${{todo.innerText}}`"))

    def reports(self) -> dict[str, str]:
        return dict(zip(OBSERVERS, (self.status(), self.canary(), self.console()), strict=True))

    def expect_all(self, what: str, within_s: float, is_right: Callable[[str, str], object]) -> None:
        """Checks that each observer's report is right at some time before the deadline."""
        started, pending = time.monotonic(), dict.fromkeys(OBSERVERS, "")
        while pending and time.monotonic() - started < within_s:
            for observer, report in self.reports().items():
                if observer in pending:
                    pending[observer] = report
                    if is_right(observer, report) and time.monotonic() - started <= within_s:
                        del pending[observer]
                        self.check(f"{what}: {observer}", "")
            time.sleep(1)
        print(f"{what}: {time.monotonic() - started:.0f} s", flush=True)
        for observer, report in pending.items():
            self.check(f"{what}: {observer}", f"after {within_s} s it reports {report!r}")

    def expect_named(self, what: str, kind: str, cause: str) -> None:
        def names(observer: str, report: str) -> object:
            # The console shows no kinds.
            return re.search(cause if observer == "the console" else f"(?m)^{kind}: .*{cause}", report, re.IGNORECASE)

        self.expect_all(f"{what} is named", NAMED_WITHIN_S, names)

    def expect_recovery(self, what: str) -> None:
        self.expect_all(f"{what} is cleared", TIMEOUT_S, lambda _, report: not report)

    def expect_never(self, what: str, pattern: str, is_over: Callable[[], bool] = lambda: True) -> None:
        deadline, wrong = time.monotonic() + QUIET_FOR_S, dict[str, str]()
        while time.monotonic() < deadline or not is_over():
            for observer, report in self.reports().items():
                wrong[observer] = report if re.search(pattern, report) else wrong.get(observer, "")
            time.sleep(1)
        for observer, report in wrong.items():
            self.check(f"{what}: {observer}", report)

    @contextlib.contextmanager
    def fault(self, what: str, kind: str, cause: str) -> Iterator[contextlib.ExitStack]:
        """Expects a finding that allows restarts after the block, and none once the block's stack is closed."""
        with contextlib.ExitStack() as undo:
            yield undo
            self.expect_named(what, kind, cause)
            verdict = self.command("status", "--check", check=False)
            self.check(f"{what} passes status --check", verdict.stderr if verdict.returncode else "")
        self.expect_recovery(what)

    def repeat(self, undo: contextlib.ExitStack, api: str, key: Key, operation: str, body: object) -> None:
        self.keep_calling(undo, lambda: call(api, key, operation, body))

    def keep_calling(self, undo: contextlib.ExitStack, send: Callable[[], object]) -> None:
        """Sends a request ten times per second, whatever the response."""
        ended = threading.Event()
        undo.callback(ended.set)

        def run() -> None:
            while not ended.wait(0.1):
                with contextlib.suppress(OSError):
                    send()

        threading.Thread(target=run, daemon=True).start()

    def bench(self, undo: contextlib.ExitStack, *flags: str) -> None:
        """Runs a benchmark until `undo` is closed. A short one creates its table."""
        self.command("bench", "run", "--items=1", "--rate=10", "--warm-up=0", "--duration=1s")
        variables = {"AWS_ACCESS_KEY_ID": self.key[0], "AWS_SECRET_ACCESS_KEY": self.key[1], "AWS_REGION": "us-east-1"}
        self.start("", "bench", "run", "--cluster", self.data, "--no-fill", "--duration=5m", *flags, **variables)
        process, log = self.started[-1]
        undo.callback(process.terminate)
        undo.callback(lambda: self.check("the benchmark ran throughout", "" if process.poll() is None else log.read_text()))

    def fill(self, table: str, items: int) -> None:
        """Creates a table of incompressible items, whose ids count from 0."""
        call(self.api, self.key, "CreateTable", TABLE | {"TableName": table})
        for number in range(items):
            item = {"id": {"S": str(number)}, "bulk": {"B": base64.b64encode(os.urandom(ITEM_BYTES)).decode()}}
            call(self.api, self.key, "PutItem", {"TableName": table, "Item": item})

    def start_node(self, node: int, **variables: str) -> None:
        group = os.getgid()
        os.setgid(GROUP_BASE + node)
        try:
            self.start("", "node", "--config", self.data / f"node-{node}/node.toml", **variables)
        finally:
            os.setgid(group)
        (self.data / f"node-{node}.pid").write_text(str(self.started[-1][0].pid))

    def start_router(self) -> subprocess.Popen[bytes]:
        self.start(ROUTER_READY, "router", "--config", self.data / "router.toml")
        return self.started[-1][0]

    def start_unsupervised(self, **node_variables: str) -> None:
        """Starts each process from the files of `dev`, which would restart a dead one."""
        (api,) = self.start(r"ready: (http\S+)\s", "dev", "--processes", "--port=0", "--data", self.data)
        call(api, ANY_KEY, "CreateTable", TABLE)
        dev = self.started[-1][0]
        dev.terminate()
        dev.wait(TIMEOUT_S)
        for node in NODES:
            self.start_node(node, **node_variables)
        self.router = self.start_router()
        flags = ["--console-port=0", "--table-browser", api, "--cluster", str(self.data)]
        (self.console_url,) = self.start(r"console: (\S+)\s", "console", *flags)
        self.write(api, ANY_KEY)
        self.browser.show(self.console_url, 1280, 800, "light")
        self.observe(api, ANY_KEY)
        self.expect_recovery("the restart")


def put(table: str, size: int = 1) -> dict[str, object]:
    return {"TableName": table, "Item": {"id": {"S": "a"}, "note": {"S": "x" * size}}}


def applications(cluster: Cluster) -> None:
    """Faults that applications notice while all nodes are well."""
    api, key = cluster.dev("--processes", "--authentication=enforce", "--throttle")
    cluster.observe(api, key)
    with contextlib.ExitStack() as undo:
        cluster.bench(undo, "--workload=get=50,put=50", "--rate=50")
        cluster.expect_never("a healthy cluster under load is quiet", ".")
    cluster.check("the canary has logged no finding", "; ".join(re.findall("finding: .*", cluster.canary_log.read_text())))

    with cluster.fault("throttling", "throttling", r"throttled: \d+ % for table narrow") as undo:
        units = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
        narrow = {"TableName": "narrow", "BillingMode": "PROVISIONED", "ProvisionedThroughput": units}
        call(api, key, "CreateTable", TABLE | narrow)
        cluster.repeat(undo, api, key, "PutItem", put("narrow", 50_000))

    with cluster.fault("denial", "denied", r"\d+ requests were denied") as undo:
        (reader,) = cluster.json("user", "create", "reader", "--allow=read:orders")
        cluster.repeat(undo, api, (reader["AccessKeyId"], reader["SecretAccessKey"]), "PutItem", put("orders"))

    with cluster.fault("a reached quota", "quota", "table orders stores .* its quota is 1") as undo:
        cluster.command("table", "quota", "orders", "1KiB")
        undo.callback(cluster.command, "table", "quota", "orders", "--off")


def server_errors(cluster: Cluster) -> None:
    """`--inject` excludes `--processes`, so the nodes and the router share a process here."""
    api, key = cluster.dev("--inject=500=100%,BatchWriteItem", "--inject=500=30%,ExecuteStatement")
    cluster.observe(api, key)
    with cluster.fault("a 500 for 30 % of the writes", "errors", INJECTED_500) as undo:
        cluster.repeat(undo, api, key, "ExecuteStatement", {"Statement": "DELETE FROM orders WHERE id = 'a'"})

    with cluster.fault("a failing benchmark", "errors", INJECTED_500) as undo:
        cluster.bench(undo, f"--target={api}", "--workload=batch-put=100", "--rate=10")
        cluster.expect("the benchmark's failures are charted", FAILURES)


def spent_retry_quota(cluster: Cluster) -> None:
    """boto3 announces further attempts, and does not make them."""
    api, key = cluster.dev("--inject=500=30%,PutItem", writes=False)
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)
    config = Config(retries={"mode": "standard"}, max_pool_connections=SDK_THREADS)
    client = boto3.Session(*key, region_name="us-east-1").client("dynamodb", endpoint_url=api, config=config)

    def attempt(number: int) -> dict[str, Any]:
        try:
            return dict(client.put_item(TableName="orders", Item={"id": {"S": str(number)}})["ResponseMetadata"])
        except client.exceptions.ClientError as error:
            return dict(error.response["ResponseMetadata"])

    def lost() -> int:
        url = f"http://{(cluster.data / 'admin-address').read_text().strip()}/metrics"
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
            return sum(map(int, re.findall(r"(?m)^evenkeel_router_requests_lost_total\S* (\d+)", response.read().decode())))

    # The canary starts later, because its own failed puts would be counted too.
    with ThreadPoolExecutor(SDK_THREADS) as pool:
        failures = [outcome for outcome in pool.map(attempt, range(1000)) if outcome["HTTPStatusCode"] != 200]
    unretried = sum("RetryQuotaReached" in failure for failure in failures)
    time.sleep(LOST_WITHIN_S)
    counted = lost()
    figures = f"{len(failures)} errors in 1,000 calls, {unretried} of them for the retry quota; {counted} counted as lost"
    print(f"boto3: {figures}", flush=True)
    cluster.check("boto3 has spent its retry quota", "" if unretried > len(failures) / 2 else figures)
    cluster.check("the lost requests are boto3's errors", "" if abs(counted - len(failures)) <= len(failures) / 20 else figures)

    cluster.keep_calling(cluster, lambda: attempt(0))
    cluster.observe(api, key)
    cluster.expect_named("a 500 for 30 % of boto3's puts", "errors", INJECTED_500)


def slow_consumer(cluster: Cluster) -> None:
    """A router whose clock is two hours ahead hands out records that are two hours old."""
    api, key = cluster.dev("--processes")
    cluster.observe(api, key)
    stream = {"TableName": "orders", "StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}}
    arn = {"StreamArn": call(api, key, "UpdateTable", stream)["TableDescription"]["LatestStreamArn"]}
    clock = {"LD_PRELOAD": os.environ["EVENKEEL_FAKETIME"], "FAKETIME": "+2h", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    (late,) = cluster.start(ROUTER_READY, "router", "--config", cluster.data / "router.toml", **FREE_PORTS, **clock)
    for shard in call(late, key, "DescribeStream", arn)["StreamDescription"]["Shards"]:
        oldest = arn | {"ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        cluster.repeat(cluster, late, key, "GetRecords", call(late, key, "GetShardIterator", oldest) | {"Limit": 1})
    cluster.expect_named("a consumer's lag", "stream", "stream of table orders is 2 ?h")


@contextlib.contextmanager
def cut_link(cluster: Cluster, one: int, other: int) -> Iterator[None]:
    """Drops UDP between two nodes from any source port. It drops on input, so that the sender gets no error."""
    ports = {node["node"]: node["port"] for node in cluster.json("status")["nodes"]}
    rules = f"""table inet cut {{
        chain sent {{
            type filter hook output priority 0
            meta skgid {GROUP_BASE + one} udp dport {ports[other]} meta mark set 1
            meta skgid {GROUP_BASE + other} udp dport {ports[one]} meta mark set 1
        }}
        chain received {{
            type filter hook input priority 0
            meta mark 1 drop
        }}
    }}"""
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete table inet cut"], check=True)


def machines(cluster: Cluster) -> None:
    """Faults of processes and of the network."""
    cluster.start_unsupervised()
    with cluster.fault("a dead router", "router", "no router has reported") as undo:
        cluster.router.kill()
        undo.callback(cluster.start_router)

    leader = cluster.json("partition", "list")[0]["leader"]["node"]
    other = leader % len(NODES) + 1
    with cut_link(cluster, leader, other):
        cluster.expect_named("a cut link", "problem", f"the link between node {other} and node {leader} is cut")
        cluster.expect_never("a node behind a cut link is not called down", "is down|restart it|replace")
    cluster.expect_recovery("a cut link")

    with cluster.paused(1), cluster.paused(2):
        cluster.expect_named("a lost quorum", "quorum", "no quorum")
        cluster.browser.show(f"{cluster.console_url}/browse", 1280, 800, "light")
        unknown = [says("body", "The tables are unknown"), f"!{says('body', 'No tables')}"]
        cluster.expect("without a quorum the table browser says that the tables are unknown", *unknown)
    cluster.browser.show(cluster.console_url, 1280, 800, "light")
    cluster.expect("the load is shown again", WRITES)
    cluster.expect_recovery("a lost quorum")


def full_disks(cluster: Cluster) -> None:
    """A native client fills the disks, and then all its writes fail."""
    cluster.start_unsupervised(EVENKEEL__STORAGE__PAGE_BYTES_MAX=str(64 << 20))
    cluster.bench(cluster, "--workload=put=100", "--rate=20", "--item-bytes=200000", "--timeout=1s")
    cluster.expect("the disks fill", says("#state", "disk is full"))
    cluster.expect_named("a full disk", "capacity", r"node \d: the disk is full")
    cluster.expect_named("a failing native benchmark", "errors", r"fail: .*\d+ % of native clients")
    cluster.expect("the native benchmark's failures are charted", FAILURES)


def rebuild(cluster: Cluster) -> None:
    """Node 4 takes over from node 1 at 1 MB/s. The small replicas finish long before the large ones."""
    cluster.observe(*cluster.dev("--processes", "--nodes=4", "--zones=3"))
    cluster.command("node", "drain", "4", "--wait")
    for number, items in enumerate((40, 160)):
        cluster.fill(f"table-{number}", items)
    cluster.reconfigure("snapshot_bytes_per_second", 1_000_000)
    with cluster.paused(1):
        cluster.expect("a lost node is named", says("#verdict", "Node 1 is down"))
        cluster.command("node", "drain", "4", "--cancel")
        cluster.command("node", "remove", "1")
        started, is_named = time.monotonic(), False
        # Observer, time of the reading, and seconds left.
        estimates: list[tuple[str, float, int]] = []
        while (now := time.monotonic() - started) < 2 * TIMEOUT_S:
            status = cluster.command("status", check=False).stdout
            if now > 5 and "replicas rebuilt" not in status:
                break
            for observer, text in (("status", status), ("the console", cluster.browser.run("jobs.innerText"))):
                if found := re.search(r"replicas rebuilt, up to (\d+) (s|min|h)", text):
                    estimates.append((observer, now, int(found[1]) * {"s": 1, "min": 60, "h": 3600}[found[2]]))
            if now > 5 and not is_named:
                cluster.expect_named("a rebuild", "replication", r"[1-9]\d* with two")
                is_named = True
            time.sleep(1)
        print(f"a rebuild: {now:.0f} s", flush=True)
        cluster.check("the rebuild takes tens of seconds", "" if 20 < now < 2 * TIMEOUT_S else f"{now:.0f} s")
        for observer in ("status", "the console"):
            pairs = [(shown, now - at) for its_observer, at, shown in estimates if its_observer == observer]
            # It is an upper estimate, which a tenth of the work may determine. Five seconds allow for polling.
            wrong = [f"{shown} s with {left:.0f} s left" for shown, left in pairs if not left - 5 <= shown <= 10 * now]
            cluster.check(f"a rebuild's estimate follows the bytes: {observer}", "; ".join(wrong) if pairs else "none was shown")
        cluster.expect_recovery("a rebuild")


def deleted_items(cluster: Cluster) -> None:
    """Small memtables put the items into the page files. Other writes go on throughout."""
    cluster.start_unsupervised(EVENKEEL__STORAGE__MEMTABLE_BYTES_MAX=str(16 << 20))
    items = 600

    def allocated() -> list[int]:
        return [sum(file.stat().st_blocks * 512 for file in cluster.data.glob(f"node-{n}/**/pages.dat")) for n in NODES]

    cluster.fill("bulk", items)
    before = allocated()
    cluster.check("the items are in the page files", "" if min(before) > 0.8 * items * ITEM_BYTES else f"{before} bytes")

    def delete() -> None:
        for number in range(items):
            if number % 20:
                call(cluster.api, cluster.key, "DeleteItem", {"TableName": "bulk", "Key": {"id": {"S": str(number)}}})

    def is_returned() -> bool:
        # A shard keeps its flush margin.
        return max(allocated()) < items * ITEM_BYTES / 2

    def is_over() -> bool:
        return (deletes.done() and is_returned()) or time.monotonic() - started > RETURNED_WITHIN_S

    started = time.monotonic()
    with ThreadPoolExecutor() as pool:
        deletes = pool.submit(delete)
        cluster.expect_never("deleting 95 % of a table is quiet", ".", is_over)
        deletes.result()
    figures = f"{before} bytes before, {allocated()} after {time.monotonic() - started:.0f} s"
    print(f"page files: {figures}", flush=True)
    cluster.check("the space of deleted items returns", "" if is_returned() else figures)


def run(evenkeel: str, check: Check, parent: Path) -> None:
    """Moves the calling thread, and all that it starts from now on, into a network namespace of its own."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        check("verdicts", f"NOT RUN: a network namespace needs root: {os.strerror(ctypes.get_errno())}")
        return
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with (
        tempfile.TemporaryDirectory(dir=parent, ignore_cleanup_errors=True) as profile,
        contextlib.closing(Browser(profile)) as browser,
    ):
        plays = (applications, server_errors, spent_retry_quota, slow_consumer, machines, full_disks, rebuild, deleted_items)
        for play in plays:
            with Cluster(evenkeel, browser, check, parent) as cluster:
                play(cluster)
