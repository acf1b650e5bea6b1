"""Tests the documented load balancer configurations, changing only their addresses and paths.

The client never retries, so every lost request is a failure. Usage: check.py EVENKEEL SCRATCH_DIRECTORY
"""

import hashlib
import hmac
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().parents[3] / "docs/operations.md"
TIMEOUT_SECONDS = 120
WRITERS = 6


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Process:
    """A server that logs to a file and is killed when `stack` closes."""

    def __init__(self, stack: ExitStack, log: Path, command: list[str | Path], **variables: str) -> None:
        self.log = log
        with log.open("w") as output:
            self.child = subprocess.Popen(command, stdout=output, stderr=output, env=os.environ | variables)
        stack.callback(self.child.wait)
        stack.callback(self.child.kill)

    def output(self) -> str:
        assert self.child.poll() is None, f"{self.log.stem} exited"
        return self.log.read_text()

    def printed(self, pattern: str) -> str:
        wait_until(pattern, lambda: re.search(pattern, self.output()))
        return str(re.findall(pattern, self.output())[0])


class Cluster:
    """`evenkeel dev` with enforced signatures, and certificates for additional HTTPS routers."""

    def __init__(self, stack: ExitStack, binary: str, work: Path) -> None:
        self.binary, self.work, self.certs = binary, work, work / "certs/front"
        options = ["--port", "0", "--nodes", "1", "--authentication", "enforce", "--trusted-proxy", "127.0.0.1"]
        dev = Process(stack, work / "dev.log", [binary, "dev", "--data", work / "data", *options])
        self.key = dev.printed(r"AWS_ACCESS_KEY_ID=(\S+) ")
        self.secret = dev.printed(r"AWS_SECRET_ACCESS_KEY=(\S+) ")
        for line in ["init", "router --machine front --host db.example.com --host 127.0.0.1"]:
            command = [binary, "certs", *line.split(), "--dir", str(self.certs.parent)]
            subprocess.run(command, check=True, capture_output=True)
        pair = [(self.certs / name).read_text() for name in ["http.pem", "http.key"]]
        (self.certs / "balancer.pem").write_text("".join(pair))

    def start_router(self, stack: ExitStack, name: str) -> Process:
        return Process(
            stack,
            self.work / f"{name}.log",
            [self.binary, "router", "--config", self.work / "data/router.toml", "--admin-port", "0"],
            EVENKEEL_LOG="info",
            EVENKEEL__HTTP__LISTEN="127.0.0.1:0",
            EVENKEEL__HTTP__WORKERS="2",
            EVENKEEL__HTTP__TLS__CERTIFICATE=str(self.certs / "http.pem"),
            EVENKEEL__HTTP__TLS__KEY=str(self.certs / "http.key"),
        )


class Balancer:
    """nginx or haproxy, with three routers of its own."""

    def __init__(self, stack: ExitStack, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.routers = [cluster.start_router(stack, f"{name}-db{number}") for number in (1, 2, 3)]
        [text] = re.findall(rf"```{name}\n(.*?)```", PAGE.read_text(), re.DOTALL)
        for number, router in enumerate(self.routers, 1):
            text = text.replace(f"db{number}:8000", router.printed(r"ready: https://(\S+)\n"))
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port: int = free.getsockname()[1]
        text, listeners = re.subn(r" :?443 ", f" 127.0.0.1:{self.port} ", text)
        assert listeners == 1, text
        text = text.replace("/etc/evenkeel", str(cluster.certs))
        file = cluster.work / f"{name}.conf"
        command: list[str | Path] = ["haproxy", "-db", "-n", "100", "-f", file]
        if name == "nginx":
            kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            paths = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
            text = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} {text} }}"
            command = ["nginx", "-e", "stderr", "-g", "error_log stderr;", "-p", cluster.work, "-c", file]
        file.write_text(text)
        self.process = Process(stack, cluster.work / f"{name}.log", command)
        wait_until(name, lambda: self.process.child.poll() is not None or is_listening(self.port))


class Client(HTTPSConnection):
    """A keep-alive connection to a balancer, with Signature Version 4."""

    def __init__(self, balancer: Balancer, source: str = "127.0.0.1") -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(balancer.cluster.certs / "ca.pem")
        super().__init__("127.0.0.1", balancer.port, timeout=TIMEOUT_SECONDS, source_address=(source, 0), context=context)
        self.unsigned_headers: dict[str, str] = {}
        self.key, self.secret = balancer.cluster.key, balancer.cluster.secret
        self.table = f"behind-{balancer.name}"

    def signed_headers(self, operation: str, body: bytes) -> dict[str, str]:
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {
            "content-type": "application/x-amz-json-1.0",
            "host": f"{self.host}:{self.port}",
            "x-amz-date": now,
            "x-amz-target": f"DynamoDB_20120810.{operation}",
        }
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/dynamodb/aws4_request"
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        canonical = f"POST\n/\n\n{lines}\n{names}\n{hashlib.sha256(body).hexdigest()}"
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        digest = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), text]:
            digest = hmac.digest(digest, part.encode(), "sha256")
        fields = f"Credential={self.key}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}

    def exchange(self, operation: str, padded_to: int = 0, **fields: object) -> tuple[int, bytes]:
        body = json.dumps({"TableName": self.table, **fields}).encode().rjust(padded_to)
        self.request("POST", "/", body, self.signed_headers(operation, body) | self.unsigned_headers)
        response = self.getresponse()
        return response.status, response.read()

    def call(self, operation: str, status: int = 200, padded_to: int = 0, **fields: object) -> Any:
        found, text = self.exchange(operation, padded_to, **fields)
        assert found == status, f"{operation}: {found} {text!r}"
        return json.loads(text)


def signatures_are_verified(balancer: Balancer) -> None:
    with closing(Client(balancer)) as client:
        client.call(
            "CreateTable",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )
        wait_until("the table", lambda: client.call("DescribeTable")["Table"]["TableStatus"] == "ACTIVE")
        client.secret = "wrong"
        assert "InvalidSignature" in client.call("DescribeTable", status=400)["__type"]


def a_body_of_16_mib_is_accepted(balancer: Balancer) -> None:
    key = {"pk": {"S": "large"}}
    item = key | {"value": {"S": "x" * 400_000}}
    with closing(Client(balancer)) as client:
        client.call("PutItem", padded_to=16 << 20, Item=item)
        assert client.call("GetItem", Key=key, ConsistentRead=True)["Item"] == item


def policies_see_the_address_of_the_client(balancer: Balancer) -> None:
    denied, other = "127.0.0.2", "127.0.0.3"
    condition = {"IpAddress": {"aws:SourceIp": denied}}
    deny = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:Scan", "Resource": "*", "Condition": condition}
    with closing(Client(balancer, other)) as client:
        arn = client.call("DescribeTable")["Table"]["TableArn"]
        client.call("PutResourcePolicy", ResourceArn=arn, Policy=json.dumps({"Statement": deny}))
    with closing(Client(balancer, denied)) as client:
        client.unsigned_headers["x-forwarded-for"] = other
        wait_until("the Deny", lambda: all(b"AccessDenied" in client.exchange("Scan")[1] for _ in balancer.routers))
    with closing(Client(balancer, other)) as client:
        for _ in balancer.routers:
            client.call("Scan", Select="COUNT")


def stopping_a_router_loses_and_repeats_no_write(balancer: Balancer) -> None:
    counts, done = [0] * WRITERS, threading.Event()

    def write(writer: int) -> None:
        with closing(Client(balancer)) as client:
            while not done.is_set():
                response = client.call(
                    "UpdateItem",
                    Key={"pk": {"S": str(writer)}},
                    UpdateExpression="ADD n :one",
                    ExpressionAttributeValues={":one": {"N": "1"}},
                    ReturnValues="ALL_NEW",
                )
                counts[writer] += 1
                assert response["Attributes"]["n"]["N"] == str(counts[writer]), response

    def await_progress() -> None:
        goal = sum(counts) + 200
        wait_until("writes", lambda: sum(counts) >= goal or any(writer.done() for writer in writers))

    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write, writer) for writer in range(WRITERS)]
        try:
            await_progress()
            balancer.routers[0].child.terminate()
            assert balancer.routers[0].child.wait(TIMEOUT_SECONDS) == 0
            await_progress()
        finally:
            done.set()
    for writer in writers:
        writer.result()
    if balancer.name == "haproxy":
        balancer.process.printed("evenkeel/db1 is DOWN")
        assert "for load balancers" in balancer.routers[0].log.read_text()


def health_checks_need_no_signature(balancer: Balancer) -> None:
    with closing(Client(balancer)) as client:
        for method, path, body in [("HEAD", "/", b""), ("HEAD", "/readyz", b""), ("GET", "/readyz", b"ready\n")]:
            client.request(method, path)
            response = client.getresponse()
            assert (response.status, response.read()) == (200, body), f"{method} {path}: {response.status}"


# Later checks use the table of the first.
CHECKS = [
    signatures_are_verified,
    a_body_of_16_mib_is_accepted,
    policies_see_the_address_of_the_client,
    stopping_a_router_loses_and_repeats_no_write,
    health_checks_need_no_signature,
]


def main(binary: str, scratch: str) -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    passed = failed = 0
    with tempfile.TemporaryDirectory(prefix="proxies.", dir=scratch) as directory, ExitStack() as stack:
        work = Path(directory).resolve()
        try:
            cluster = Cluster(stack, binary, work)
            for name in ["nginx", "haproxy"]:
                with ExitStack() as servers:
                    balancer = Balancer(servers, cluster, name)
                    for check in CHECKS:
                        check(balancer)
                        passed += 1
                        print(f"ok: {name}: {check.__name__}", flush=True)
        except (AssertionError, OSError):
            failed = 1
            traceback.print_exc()
            for log in sorted(work.glob("*.log")):
                print(f"---- {log.name}\n{log.read_text()[-2000:]}")
    print(f"{passed} passed, {failed} failed")
    return failed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
