"""Real SDKs increment a counter through a proxy that loses responses. Each gets what the manual's table promises.

A program in `sdks/` takes an endpoint, a statement and a count. It executes the statement that often, and fails if a call does.
"""

import os
import subprocess
import sys
import tempfile
import threading
import traceback
import uuid
from collections import Counter
from contextlib import ExitStack, chdir, closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from pathlib import Path
from typing import Any

from harness import Process, client, isolate_from_aws

SOURCES = Path(__file__).resolve().parent / "sdks"
INSTALLED = Path(sys.argv[1]).resolve()
CALLS = 60
LOST_EVERY = 5
TIMEOUT_S = 300


@dataclass
class Sdk:
    name: str
    command: list[str]
    is_deduplicated: bool
    # Whether the run is meaningless unless two first attempts had one invocation ID.
    repeats_first_attempts: bool = False
    # How a response is lost: the connection closes, or a load balancer answers instead.
    faults: list[str] = field(default_factory=lambda: ["close", "error"])


SDKS = [
    Sdk("boto3", [sys.executable, str(SOURCES / "boto.py")], is_deduplicated=True),
    Sdk("javascript-v3", ["node", str(INSTALLED / "javascript.mjs"), "v3"], is_deduplicated=True),
    Sdk("javascript-v2", ["node", str(INSTALLED / "javascript.mjs"), "v2"], is_deduplicated=False),
    Sdk("go-v2", [str(INSTALLED / "go")], is_deduplicated=True),
    Sdk("ruby-without-id", ["ruby", str(SOURCES / "ruby.rb"), "legacy", "no-id"], is_deduplicated=False),
    Sdk("ruby-legacy", ["ruby", str(SOURCES / "ruby.rb"), "legacy", "id"], is_deduplicated=True),
    Sdk("ruby-standard", ["ruby", str(SOURCES / "ruby.rb"), "standard", "id"], is_deduplicated=True),
    Sdk("cpp-forked", [str(INSTALLED / "forked")], is_deduplicated=False, repeats_first_attempts=True),
    Sdk("curl-as-php", [], is_deduplicated=True, repeats_first_attempts=True, faults=["close"]),
]


class Proxy(ThreadingHTTPServer):
    """Keeps connections alive, because HTTP libraries resend a request by themselves only on a reused one."""

    def __init__(self, upstream: str, faults: list[str]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = upstream
        self.faults = cycle(faults)
        self.lock = threading.Lock()
        self.lost = 0
        self.forwarded = 0
        self.first_attempts: Counter[str] = Counter()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def record(self, headers: Any) -> str | None:
        """Counts a request, and returns the fault of its response."""
        is_first = "attempt=1" in headers.get("amz-sdk-request", "") or headers["aws-sdk-retry"] == "0/0"
        with self.lock:
            self.forwarded += 1
            if is_first:
                self.first_attempts[headers["amz-sdk-invocation-id"] or headers["aws-sdk-invocation-id"]] += 1
            if self.forwarded % LOST_EVERY:
                return None
            self.lost += 1
            return next(self.faults)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with closing(HTTPConnection(self.server.upstream)) as connection:
            connection.request("POST", "/", body, dict(self.headers))
            response = connection.getresponse()
            text = response.read()
        match self.server.record(self.headers):
            case "close":
                self.close_connection = True
            case "error":
                self.respond(502, [("Content-Length", "0")], b"")
            case _:
                self.respond(response.status, response.getheaders(), text)

    def respond(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def curl_as_php(url: str, statement: str) -> list[str]:
    """The SDK for PHP is only on Packagist. It uses libcurl too, and these are its headers."""
    command = ["curl", "--fail-early"]
    for _ in range(CALLS):
        command += ["--silent", "--show-error", "--fail", "--output", os.devnull, url]
        command += ["--user-agent", "aws-sdk-php/3.340.1 ua/2.1 lang/php#8.2.7 GuzzleHttp/7"]
        command += ["--header", f"aws-sdk-invocation-id: {uuid.uuid4().hex}", "--header", "aws-sdk-retry: 0/0"]
        command += ["--header", "X-Amz-Target: DynamoDB_20120810.ExecuteStatement"]
        command += ["--header", "Content-Type: application/x-amz-json-1.0"]
        command += ["--data", f'{{"Statement": "{statement}"}}', "--next"]
    return command[:-1]


def check(sdk: Sdk, address: str, direct: Any) -> None:
    key = {"pk": {"S": sdk.name}}
    direct.put_item(TableName="counters", Item={**key, "n": {"N": "0"}})
    statement = f"UPDATE counters SET n = n + 1 WHERE pk = '{sdk.name}'"
    with Proxy(address, sdk.faults) as proxy:
        command = [*sdk.command, proxy.url, statement, str(CALLS)] if sdk.command else curl_as_php(proxy.url, statement)
        try:
            subprocess.run(command, check=True, timeout=TIMEOUT_S)
        finally:
            proxy.shutdown()
    stored = int(direct.get_item(TableName="counters", Key=key, ConsistentRead=True)["Item"]["n"]["N"])
    print(f"{sdk.name}: {CALLS} calls, {proxy.lost} lost responses, {stored} increments", flush=True)
    assert proxy.forwarded == CALLS + proxy.lost > CALLS
    assert not sdk.repeats_first_attempts or max(proxy.first_attempts.values()) > 1
    # DynamoDB applies every request that arrives.
    assert stored == (CALLS if sdk.is_deduplicated else proxy.forwarded)


def main() -> int:
    isolate_from_aws()
    failed = 0
    with tempfile.TemporaryDirectory(prefix="sdks.") as directory, chdir(directory), ExitStack() as stack:
        dev = Process(stack, "dev", "--data", "data", "--port", "0")
        address = dev.expect(r"ready: http://(\S+)\n")[1]
        direct = client(f"http://{address}")
        direct.create_table(
            TableName="counters",
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        )
        direct.get_waiter("table_exists").wait(TableName="counters", WaiterConfig={"Delay": 1})
        for sdk in SDKS:
            try:
                check(sdk, address, direct)
            except (AssertionError, subprocess.SubprocessError):
                failed += 1
                traceback.print_exc()
    print(f"{len(SDKS) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
