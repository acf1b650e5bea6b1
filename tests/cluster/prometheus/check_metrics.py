"""Runs every kind of process, and lets Prometheus check them. See run.sh."""

import json
import os
import socket
import subprocess
import sys
import time
import tomllib
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

Results = Iterator[tuple[str, bool]]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def get(port: int, path: str) -> bytes:
    with HTTP.open(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
        return bytes(response.read())


def eventually(condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if condition():
                return True
        except OSError:
            pass
        time.sleep(0.2)
    return False


def start(stack: ExitStack, command: list[str], **environment: str) -> None:
    process = subprocess.Popen(
        command, env=os.environ | environment, stdout=subprocess.DEVNULL
    )
    stack.callback(process.wait)
    stack.callback(process.terminate)


def promtool(*arguments: str, text: bytes = b"") -> bool:
    return (
        subprocess.run(["promtool", *arguments], input=text, check=False).returncode
        == 0
    )


def lint(name: str, port: int) -> Results:
    yield f"{name} is ready", eventually(lambda: get(port, "/readyz"))
    text = get(port, "/metrics")
    yield f"{name} has a histogram", b"_duration_seconds histogram\n" in text
    yield f"{name} has process metrics", b"\nprocess_start_time_seconds " in text
    yield f"{name} passes promtool", promtool("check", "metrics", text=text)


def start_cluster(
    stack: ExitStack, binary: str, data: Path, api: int
) -> dict[str, int]:
    """Starts separate processes from the files that `dev` wrote, and returns their admin ports."""
    client = tomllib.loads((data / "client.toml").read_text())
    settings = {
        "canary.endpoints": [f"http://127.0.0.1:{api}"],
        "canary.per_second": 5,
        "alarms.watch": [],
        "cluster.seeds": client["seeds"],
        "authentication.key_file": client["key_file"],
    } | {f"tls.{key}": value for key, value in client["tls"].items()}
    (data / "canary.toml").write_text(
        "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
    )
    files = {
        "node": "node-1/node",
        "metadata": "metadata-1",
        "router": "router",
        "canary": "canary",
    }
    ports = {}
    for kind, file in files.items():
        ports[kind] = free_port()
        start(
            stack,
            [binary, kind, "--config", f"{data}/{file}.toml"],
            EVENKEEL__ADMIN__LISTEN=f"127.0.0.1:{ports[kind]}",
        )
        eventually(partial(get, ports[kind], "/readyz"))
    return ports


def check_queries(
    stack: ExitStack, binary: str, work: Path, targets: list[str]
) -> Results:
    rules, config, port = work / "rules.yml", work / "prometheus.yml", free_port()
    rules.write_bytes(subprocess.check_output([binary, "dashboard", "--rules"]))
    yield "the rules pass promtool", promtool("check", "rules", str(rules))
    job = {
        "job_name": "evenkeel",
        "scrape_interval": "2s",
        "static_configs": [{"targets": targets}],
    }
    config.write_text(json.dumps({"scrape_configs": [job]}))
    flags = [
        f"--config.file={config}",
        f"--storage.tsdb.path={work}/tsdb",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    start(stack, ["prometheus", "--log.level=error", *flags])

    def query(expression: str) -> Any:
        return json.loads(
            get(port, "/api/v1/query?query=" + urllib.parse.quote(expression))
        )["data"]["result"]

    yield (
        "every target is scraped",
        eventually(lambda: len(query("up == 1")) == len(targets)),
    )
    yield (
        "start times are plausible",
        eventually(
            lambda: query("max(abs(time() - process_start_time_seconds)) < 900")
        ),
    )
    for panel in json.loads(subprocess.check_output([binary, "dashboard"]))["panels"]:
        for target in panel.get("targets", []):
            expression = target["expr"].replace("$__rate_interval", "1m")
            # Some panels are empty in a healthy cluster without user tables.
            if "> 0" in expression or "by (table" in expression:
                expression = f"({expression}) or vector(0)"
            yield (
                f"{panel['title']}: {expression}",
                eventually(partial(query, expression)),
            )


def checks(binary: str, work: Path) -> Results:
    data, api, admin = work / "data", free_port(), free_port()
    with ExitStack() as stack:
        flags = f"--nodes 1 --metadata-servers 1 --port {api} --admin-port {admin}"
        start(stack, [binary, "dev", "--data", str(data), *flags.split()])
        yield "dev starts", eventually((data / "client.toml").exists)
        yield from lint("dev", admin)
    with ExitStack() as stack:
        ports = start_cluster(stack, binary, data, api)
        yield from check_queries(
            stack, binary, work, [f"127.0.0.1:{port}" for port in ports.values()]
        )
        for kind, port in ports.items():
            yield from lint(kind, port)


def main() -> int:
    results = list(checks(sys.argv[1], Path(sys.argv[2])))
    failed = [name for name, passed in results if not passed]
    for name in failed:
        print(f"FAILED: {name}")
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
