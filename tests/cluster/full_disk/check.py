"""Fills a cluster's unequal disks, follows the advice of its errors, and prints a line per case."""

import argparse
import http.client
import itertools
import json
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from application import GLOBAL_INDEXES, Api, Application, Reply, Row
from deployment import MIB, Cluster, Server
from machines import MKFS, Loopback
from testbed import TIMEOUT_SECONDS, StepError, isolate, wait_until

MEMTABLES_MIB = 16
# Deletes and the catalogue may exceed the budget by three sixteenths.
MEMTABLES_MIB_MAX = 19
SETTINGS: dict[str, object] = {
    "storage.memtable_bytes_max": MEMTABLES_MIB * MIB,
    "storage.wal_segment_bytes": 8 * MIB,
    "storage.wal_bytes_max": 64 * MIB,
    "storage.ttl_delay_seconds": 1,
}
CLIENTS = 4
# The disks count as full after this many rejections, which take the clients at least two seconds.
REJECTIONS = 40
RETRY_SECONDS = 0.2
# How long after a restart requests may still have an unknown outcome.
ELECTION_SECONDS = 3
# One item in this many survives the deletes.
KEPT_PART = 25


class Layout(NamedTuple):
    # In ascending order.
    free_mib: tuple[int, int, int]
    # Whether the tables prefer leaders on the last node.
    is_led_by_largest: bool
    # If not, the cluster's first transaction meets full disks.
    fills_with_transactions: bool = True


LAYOUTS = {
    "majority": Layout((144, 144, 216), is_led_by_largest=True),
    "follower": Layout((112, 192, 192), is_led_by_largest=True),
    "spread": Layout((128, 160, 192), is_led_by_largest=False, fills_with_transactions=False),
}


class Case(NamedTuple):
    file_system: str
    encryption: str
    layout: str


CASES = {"-".join(case): Case(*case) for case in itertools.product(MKFS, ("plain", "encrypted"), LAYOUTS)}


def eventually(fault: Callable[[], str | None], seconds: float = TIMEOUT_SECONDS) -> None:
    """Waits until a check finds no fault."""
    deadline = time.monotonic() + seconds
    while found := fault():
        if time.monotonic() > deadline:
            raise StepError(f"after {seconds} s, {found}")
        time.sleep(1)


class Trial:
    """The cluster of one case, and the findings about it."""

    def __init__(self, bed: Loopback, case: Case, seed: int) -> None:
        self.layout = LAYOUTS[case.layout]
        self.cluster = Cluster(bed, SETTINGS, encrypt=case.encryption == "encrypted")
        for server in self.cluster.servers:
            bed.bind(server)
        for node, free_mib in zip(self.cluster.nodes, self.layout.free_mib, strict=True):
            bed.mount_disk(node.data, case.file_system, free_mib)
        self.api = Api(bed.addresses[self.cluster.router.host])
        self.application = Application(self.api, seed)
        self.random = random.Random(seed)
        self.journal = bed.stack.enter_context((bed.logs / "steps.log").open("w", buffering=1))
        self.step = "start"
        self.kills = 0
        self.memtables_peak_mib = 0.0
        self.violations: list[str] = []

    def note(self, text: str) -> None:
        print(time.strftime("%H:%M:%S", time.gmtime()), text, file=self.journal)

    def run(self) -> None:
        steps = [
            self.create_tables,
            self.fill_disks,
            self.check_full_cluster,
            self.restart_full_node,
            self.change_catalogue,
            self.delete_items,
            self.converge,
            self.put_again,
        ]
        with self.cluster, self.watching_memtables():
            for step in steps:
                self.step = step.__name__
                self.note(f"{self.step}, with {self.free_mib()} MiB free after {self.application.accepted} writes")
                step()

    def judge(self) -> None:
        for error, count in self.application.errors.most_common():
            self.note(f"{count} times {error}")
        self.violations += [f"{count} times {error}" for error, count in self.application.unexcused.items()]
        if self.memtables_peak_mib > MEMTABLES_MIB_MAX:
            self.violations.append(f"memtables exceeded {MEMTABLES_MIB_MAX} MiB")

    def free_mib(self) -> list[int]:
        return [shutil.disk_usage(node.data).free // MIB for node in self.cluster.nodes]

    @contextmanager
    def watching_memtables(self) -> Iterator[None]:
        done = threading.Event()

        def watch() -> None:
            while not done.wait(0.5):
                for node in self.cluster.nodes:
                    # A killed node serves no metrics.
                    with suppress(StepError):
                        mib = sum(node.metric("memtable_bytes")) / MIB
                        self.memtables_peak_mib = max(self.memtables_peak_mib, mib)

        with ThreadPoolExecutor(1) as pool:
            watcher = pool.submit(watch)
            try:
                yield
            finally:
                done.set()
            watcher.result()

    def kill(self, node: Server | None = None) -> None:
        """Kills and restarts a node. It may stay unready, because its replicas may have no space to catch up."""
        victim = node or self.random.choice(self.cluster.nodes)
        self.note(f"killing {victim.host}")
        self.application.disturbed_until = float("inf")
        child = victim.process()
        child.kill()
        child.wait()
        self.kills += 1
        time.sleep(self.random.uniform(0, 2))
        victim.start()
        wait_until(f"{victim.host} to restart", lambda: victim.process() and victim.get("/metrics"))
        self.application.disturbed_until = time.monotonic() + ELECTION_SECONDS

    def await_calm(self) -> None:
        time.sleep(max(0, self.application.disturbed_until - time.monotonic()))

    def drive(self, write: Callable[[], Reply | None], kill_after: int | None = None) -> None:
        """Has each client repeat `write` until it returns None. Kills a node after `kill_after` accepted writes."""
        first = self.application.accepted
        done = threading.Event()

        def client() -> None:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not done.is_set() and (reply := write()):
                if reply.status == 200:
                    deadline = time.monotonic() + TIMEOUT_SECONDS
                elif self.application.unexcused.total() > 2 * CLIENTS:
                    raise StepError(f"writes keep failing: {reply}")
                elif time.monotonic() > deadline:
                    raise StepError(f"no write succeeded for {TIMEOUT_SECONDS} s: {reply}")
                else:
                    time.sleep(RETRY_SECONDS)

        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(client) for _ in range(CLIENTS)]
            try:
                while not all(future.done() for future in clients):
                    if kill_after is not None and self.application.accepted - first >= kill_after:
                        kill_after = None
                        self.kill()
                    time.sleep(0.05)
            finally:
                done.set()
            for future in clients:
                future.result()

    def put(self, with_transactions: bool) -> Reply:
        if with_transactions and self.random.random() < 0.1:
            return self.application.put([self.application.new_row(table) for table in ("orders", "stock")])
        return self.application.put([self.application.new_row(may_expire=True)])

    def fill(self, kill_after: int | None = None) -> None:
        rejections: list[Reply] = []

        def write() -> Reply | None:
            if len(rejections) >= REJECTIONS:
                return None
            reply = self.put(self.layout.fills_with_transactions)
            if reply.is_disk_full:
                rejections.append(reply)
            return reply

        self.drive(write, kill_after)

    def create_tables(self) -> None:
        self.application.create_tables()
        for table in GLOBAL_INDEXES:
            wait_until(f"{table} to be active", partial(self.is_active, table))
        self.application.enable_ttl()
        if self.layout.is_led_by_largest:
            for table in GLOBAL_INDEXES:
                self.cluster.run("table", "leader-zone", table, "z3")
            wait_until("the leaders to move", self.is_led_by_largest)

    def is_active(self, table: str) -> bool:
        return bool(self.api.call("DescribeTable", TableName=table)["Table"]["TableStatus"] == "ACTIVE")

    def is_led_by_largest(self) -> bool:
        partitions = json.loads(self.cluster.run("partition", "list", "--output=json"))
        leaders = [row["leader"] for row in partitions if re.match("orders|stock", row["table"] or "")]
        return all(leader and leader["node"] == 3 for leader in leaders)

    def fill_disks(self) -> None:
        self.fill(kill_after=self.random.randrange(200, 1000))
        # With the other node down, a full follower was needed for the quorum.
        self.await_calm()
        self.fill()
        if self.free_mib()[1] > self.layout.free_mib[1] // 4:
            self.violations.append(f"puts are rejected although the disks have {self.free_mib()} MiB free")

    def check_full_cluster(self) -> None:
        self.check_rejections()
        eventually(self.silent_status, 30)
        eventually(self.application.partial_transactions, 30)

    def check_rejections(self) -> None:
        self.await_calm()
        for _ in range(REJECTIONS):
            reply = self.put(self.layout.fills_with_transactions)
            if reply.status != 200 and not (reply.is_disk_full and "delete" in reply.message):
                self.violations.append(f"{self.step}: a put on full disks got {reply}")
                return

    def silent_status(self) -> str | None:
        """`status` must name the smallest disk and the way out."""
        reasons = self.cluster.check() or []
        capacity = "\n".join(reason for reason in reasons if reason.startswith("capacity"))
        directory = re.escape(str(self.cluster.nodes[0].data))
        if re.search(f"node 1.*the disk is full.*{directory}", capacity) and "delete" in capacity:
            return None
        # Flushes and TTL free some space.
        self.fill()
        return f"`status` does not name the full disk: {reasons}"

    def restart_full_node(self) -> None:
        self.kill()
        self.await_calm()
        self.fill()
        self.check_rejections()

    def change_catalogue(self) -> None:
        """Each change may free some space, so the disks are filled again before the next."""
        self.api.call("DeleteTable", TableName="empty")
        unwanted = [{"Delete": {"IndexName": "unwanted"}}]
        self.api.call("UpdateTable", TableName="stock", GlobalSecondaryIndexUpdates=unwanted)
        del self.application.weights["scratch"]
        self.fill()
        self.api.call("DeleteTable", TableName="scratch")
        wait_until("the tables to be deleted", lambda: self.table_names() == ["orders", "stock"])
        self.fill()

    def table_names(self) -> list[str]:
        return list(self.api.call("ListTables")["TableNames"])

    def delete_items(self) -> None:
        """The table with the stream goes first, while its records cannot fit."""
        pair = self.application.deletable("stock")[:2]
        if (reply := self.application.delete(pair)).status != 200:
            self.violations.append(f"a transaction that only deletes got {reply}")

        remaining = self.delete(self.unwanted_rows("orders"))
        self.note(f"{len(remaining)} deletes wait for the stream to be discarded")
        eventually(partial(self.application.missing_records, "orders"), 20)
        self.api.call("UpdateTable", TableName="orders", StreamSpecification={"StreamEnabled": False})
        eventually(self.discard_stream)
        for rows in (remaining, self.unwanted_rows("stock")):
            if self.delete(rows, kill_after=self.random.randrange(1 + len(rows) // 2)):
                raise StepError("a delete is rejected because of a stream that is disabled and discarded")

    def unwanted_rows(self, table: str) -> list[Row]:
        rows = [row for row in self.application.deletable(table) if row.number % KEPT_PART]
        self.random.shuffle(rows)
        return rows

    def delete(self, rows: list[Row], kill_after: int | None = None) -> list[Row]:
        """Deletes rows until an error advises to discard the stream, and returns the rest."""
        queue = deque(rows)
        is_advised = threading.Event()

        def write() -> Reply | None:
            if is_advised.is_set():
                return None
            with self.application.lock:
                count = min(len(queue), 2 if self.random.random() < 0.1 else 1)
                chosen = [queue.popleft() for _ in range(count)]
            if not chosen:
                return None
            reply = self.application.delete(chosen)
            if reply.status != 200:
                queue.extend(chosen)
            if reply.is_disk_full and "discard-stream" in reply.message:
                is_advised.set()
            return reply

        self.drive(write, kill_after)
        return list(queue)

    def discard_stream(self) -> str | None:
        try:
            self.cluster.run("table", "discard-stream", "orders", "--yes")
        except StepError as error:
            self.note(str(error))
            return str(error)
        return None

    def converge(self) -> None:
        # The node with the smallest disk is the likeliest to be catching up.
        time.sleep(self.random.uniform(0, 3))
        self.kill(self.cluster.nodes[0])
        self.check_converged()

    def check_converged(self) -> None:
        eventually(self.degradation, 90)
        eventually(partial(self.application.inexact_index, "orders", ["byGroup", "byRank"]))
        eventually(partial(self.application.inexact_index, "stock", ["byGroup"]))

    def degradation(self) -> str | None:
        if (reasons := self.cluster.check()) != []:
            return f"`status --check` fails: {reasons}"
        for partition in json.loads(self.cluster.run("partition", "list", "--output=json")):
            if sum(replica.get("role") in ("leader", "follower") for replica in partition["replicas"]) != 3:
                return f"a partition lacks a replica: {partition}"
        return None

    def put_again(self) -> None:
        self.await_calm()
        for count in [1, 1, 1, 2] * 50:
            reply = self.application.put([self.application.new_row() for _ in range(count)])
            if reply.status != 200:
                raise StepError(f"a put after the deletes got {reply}")
        self.check_converged()
        for table in self.application.weights:
            self.note(self.cluster.run("partition", "scrub", table))
        if any(sum(node.metric("replica_differences_total")) for node in self.cluster.nodes):
            raise StepError("the replicas differed")


def run_case(name: str, arguments: argparse.Namespace) -> bool:
    began = time.monotonic()
    seed = random.randrange(1 << 32) if arguments.seed is None else arguments.seed
    with ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="full-disk-", dir=arguments.scratch)))
        logs = arguments.keep / name if arguments.keep else data
        logs.mkdir(parents=True, exist_ok=True)
        trial = Trial(Loopback(stack, data, logs), CASES[name], seed)
        try:
            trial.run()
        except (StepError, OSError, http.client.HTTPException, subprocess.TimeoutExpired) as error:
            trial.violations.append(f"{trial.step}: {' '.join(str(error).split())[:1000]}")
        trial.judge()
    verdict = f"FAILED ({'; '.join(trial.violations)})" if trial.violations else "ok"
    figures = f"{trial.application.accepted} writes, {trial.kills} kills, memtables {trial.memtables_peak_mib:.1f} MiB"
    print(f"{name}: {verdict}; seed={seed}; {figures}; took {time.monotonic() - began:.0f} s", flush=True)
    return not trial.violations


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--seed", type=int, metavar="N", help="of the kills and the writes, but not of their timing")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="keep logs and final metrics")
    parser.add_argument("--scratch", type=Path, required=True, metavar="DIRECTORY", help="where disk images are stored")
    arguments = parser.parse_args()
    for name in arguments.cases:
        if name not in CASES:
            parser.error(f"unknown case {name}; choose from {', '.join(CASES)}")
    arguments.scratch = arguments.scratch.resolve()
    arguments.scratch.mkdir(parents=True, exist_ok=True)
    arguments.keep = arguments.keep and arguments.keep.resolve() / time.strftime("%Y%m%d-%H%M%S")

    isolate()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))

    verdicts = [run_case(name, arguments) for name in arguments.cases or CASES]
    print(f"{verdicts.count(True)} passed, {verdicts.count(False)} failed")
    return int(False in verdicts)


if __name__ == "__main__":
    sys.exit(main())
