"""Runs the aarch64 build under QEMU, and exchanges data directories with the x86-64 build. See run.sh."""

import base64
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Item = dict[str, Any]

ARTIFACTS = [
    message for line in Path(sys.argv[2]).read_text().splitlines() if (message := json.loads(line)).get("executable")
]
# The core of AWS Graviton2 and Ampere Altra. QEMU's default has extensions that they lack.
QEMU = ["qemu-aarch64", "-cpu", "neoverse-n1"]
BINARY = next(artifact["executable"] for artifact in ARTIFACTS if not artifact["profile"]["test"])
ARM = [*QEMU, BINARY]
X86 = [sys.argv[1]]
# By directory and test target, with the arguments that select tests.
SUITES = {
    ("node/model", "evenkeel_model"): [],
    ("node/vectors", "evenkeel_vectors"): [],
    ("node/security/cipher", "evenkeel_cipher"): [],
    ("node/network/wire", "evenkeel_wire"): [],
    ("node/archive/format", "evenkeel_archive_format"): [],
    ("node/storage", "evenkeel_storage"): [],
    ("node/storage", "all"): ["frames::", "pages::", "encryption::", "wal_tail::"],
    ("node/runtime/driver", "backends"): ["portable::"],
}
NOT_RUN = "not run on aarch64: io_uring, weak memory ordering, an ARM kernel, the release build, and all other tests"
TIMEOUT_S = 1800
DIMENSIONS = 100
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
results: list[bool] = []


def check(name: str, holds: bool, detail: object = "") -> None:
    results.append(holds)
    print(f"ok: {name}" if holds else f"FAILED: {name}: {detail}", flush=True)


def run(command: list[str], directory: str = ".") -> tuple[bool, str]:
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    return done.returncode == 0, done.stdout + done.stderr


def demo() -> None:
    check("aarch64 runs the demo", *run([*ARM, "dev", "--demo"]))


def tests() -> None:
    for (directory, target), filters in SUITES.items():
        executable = next(
            artifact["executable"]
            for artifact in ARTIFACTS
            if artifact["manifest_path"].endswith(f"/{directory}/Cargo.toml") and artifact["target"]["name"] == target
        )
        began = time.monotonic()
        succeeded, output = run([*QEMU, executable, *filters], directory)
        counts = re.search(r"([1-9]\d*) passed; 0 failed; 0 ignored", output)
        name = f"{directory} {target}: {counts[1] if counts else 'its'} tests in {time.monotonic() - began:.0f} s"
        check(name, succeeded and counts is not None, output)


def call(url: str, operation: str, **body: Any) -> Any:
    headers = {"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
    with OPENER.open(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=120) as response:
        return json.load(response)


@contextmanager
def dev(program: list[str], directory: str, options: list[str]) -> Iterator[tuple[str, str]]:
    """Yields the URLs of the API and the metrics. The cluster is killed, so that the next start replays its WAL."""
    # Little memory makes the memtables flush early.
    command = [*program, "dev", "--port", "0", "--memory-mib", "100", "--data", directory, *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:

        def read_url(label: str) -> str:
            for line in process.stdout or ():
                if line.startswith(label):
                    return line.split()[1]
            raise RuntimeError(f"{command} exited with status {process.wait()}")

        try:
            yield read_url("ready:"), read_url("admin:")
        finally:
            process.kill()


def topology() -> None:
    """Some ARM machines report no package id. The fault was in the io_uring backend, so this runs on x86-64."""
    script = """
        for file in /sys/devices/system/cpu/cpu*/topology/physical_package_id; do mount --bind "$0" "$file"; done
        exec "$@"
    """
    with tempfile.TemporaryDirectory() as directory:
        with dev(X86, f"{directory}/data", ["--nodes", "1", "--io-backend", "io_uring"]):
            pass
        config = Path(directory, "data/node-1/node.toml")
        assert "pin = false" in config.read_text()
        config.write_text(config.read_text().replace("pin = false", "pin = true"))
        package_id = Path(directory, "package_id")
        package_id.write_text("-1\n")
        unshare = ["unshare", "--map-root-user", "--mount", "sh", "-ec", script, str(package_id)]
        with subprocess.Popen([*unshare, *X86, "node", "--config", config], stdout=subprocess.PIPE) as node:
            try:
                is_ready = b"ready\n" in (node.stdout or ())
                cpus = [os.sched_getaffinity(int(thread)) for thread in os.listdir(f"/proc/{node.pid}/task")]
            finally:
                node.kill()
    is_pinned = min(map(len, cpus)) == 1
    check("x86-64 starts and pins its core where the package id is -1", is_ready and is_pinned, (is_ready, cpus))


def create_table(url: str) -> None:
    index = {
        "IndexName": "similar",
        "VectorAttribute": {"AttributeName": "vector"},
        "Dimensions": DIMENSIONS,
        "DistanceFunction": "COSINE",
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    }
    call(
        url,
        "CreateTable",
        TableName="items",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        VectorIndexes=[index],
    )
    until(lambda: call(url, "DescribeTable", TableName="items")["Table"]["TableStatus"] == "ACTIVE")


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)


def make_vector(generator: random.Random) -> list[Item]:
    return [{"N": str(generator.randint(-999_999, 999_999))} for _ in range(DIMENSIONS)]


def make_item(number: int, binary_bytes: int) -> Item:
    generator = random.Random(number)
    return {
        "id": {"S": f"clé-{number}"},
        "number": {"N": f"-{generator.getrandbits(100)}.5"},
        "binary": {"B": base64.b64encode(generator.randbytes(binary_bytes)).decode()},
        "text": {"S": "compressible " * generator.randrange(200)},
        "nested": {"M": {"list": {"L": [{"BOOL": True}, {"NULL": True}, {"BS": ["/w=="]}, {"NS": ["7"]}]}}},
        "sets": {"SS": ["é"]},
        "vector": {"L": make_vector(generator)},
    }


def write(url: str, metrics_url: str, items: dict[str, Item]) -> None:
    """Adds items, of which the first end up in the trees and the last only in the WAL."""

    def put(count: int, binary_bytes: int) -> None:
        for _ in range(count):
            item = make_item(len(items), binary_bytes)
            call(url, "PutItem", TableName="items", Item=item)
            items[item["id"]["S"]] = item

    def least(metric: str) -> int:
        with OPENER.open(metrics_url, timeout=120) as response:
            return min(map(int, re.findall(rf"^{metric}\S* (\d+)$", response.read().decode(), re.MULTILINE)))

    checkpoints = least("evenkeel_checkpoints_total")
    put(200, 100)
    put(100, 100_000)
    until(lambda: least("evenkeel_memtable_flushes_total") > 0 and least("evenkeel_checkpoints_total") > checkpoints)
    put(20, 100)


def scan(url: str) -> dict[str, Item]:
    items: dict[str, Item] = {}
    start: Item = {}
    while True:
        page = call(url, "Scan", TableName="items", ConsistentRead=True, **start)
        items.update((item["id"]["S"], item) for item in page["Items"])
        if "LastEvaluatedKey" not in page:
            return items
        start = {"ExclusiveStartKey": page["LastEvaluatedKey"]}


def search(url: str) -> Any:
    vector = make_vector(random.Random(0))
    found = call(url, "SearchVectors", TableName="items", IndexName="similar", SearchVector=vector, TopK=10)
    assert len(found["SearchResults"]) == 10, found
    return found["SearchResults"]


def exchange(kind: str, options: list[str]) -> None:
    items: dict[str, Item] = {}

    def compare(name: str, url: str, nearest: Any) -> None:
        found = scan(url)
        differing = [key for key in found.keys() | items.keys() if found.get(key) != items.get(key)]
        check(f"{name} ({kind}): {len(items)} items", not differing, differing)
        found = search(url)
        check(f"{name} ({kind}): the same vector scores", found == nearest, (found, nearest))

    with tempfile.TemporaryDirectory() as directory:
        with dev(X86, directory, options) as (url, metrics_url):
            create_table(url)
            write(url, metrics_url, items)
            nearest = search(url)
        with dev(ARM, directory, options) as (url, metrics_url):
            compare("aarch64 reads what x86-64 wrote", url, nearest)
            write(url, metrics_url, items)
            nearest = search(url)
        with dev(X86, directory, options) as (url, _):
            compare("x86-64 reads what aarch64 wrote", url, nearest)


def data() -> None:
    exchange("plain", [])
    exchange("encrypted", ["--encrypt"])


STEPS = {step.__name__: step for step in (topology, demo, data, tests)}
for name in sys.argv[3:] or STEPS:
    try:
        STEPS[name]()
    except (AssertionError, OSError, RuntimeError, subprocess.TimeoutExpired):
        check(name, False, traceback.format_exc())
print(NOT_RUN)
print(f"{results.count(True)} passed, {results.count(False)} failed")
sys.exit(not all(results))
