"""Moves a cluster from a key file to Vault, rotates and retires the key, and seals Vault. See run.sh."""

import hashlib
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

BINARY, VAULT, TARGET = (os.path.abspath(argument) for argument in sys.argv[1:])
MANUAL = Path(__file__).resolve().parents[3] / "docs/encryption.md"
# The user's own Vault stays out of the test.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("VAULT_", "BAO_"))}
DEV = ["dev", "--port", "0"]
TABLE = {"TableName": "orders"}
results: list[bool] = []


def check(name: str, holds: bool, detail: object = "") -> None:
    results.append(holds)
    print(f"ok: {name}" if holds else f"FAILED: {name}: {detail}", flush=True)


@contextmanager
def server(command: list[str], ready: str) -> Iterator[str]:
    """Runs a server, and yields what follows `ready` in its output."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as process:
        try:
            yield next(line.split(ready)[1].strip() for line in process.stdout or () if ready in line)
        finally:
            process.terminate()


def post(url: str, headers: dict[str, str], body: dict[str, Any]) -> Any:
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="vault-ca.pem"))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
    with opener.open(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=120) as response:
        return json.loads(response.read() or "{}")


def api(endpoint: str, operation: str, **body: Any) -> Any:
    headers = {"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
    return post(endpoint, headers, body)


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [BINARY, *arguments]
    return subprocess.run(command, capture_output=True, text=True, env=ENVIRONMENT, timeout=120, check=False)


def expect(name: str, arguments: list[str], status: int, text: str) -> None:
    done = run(*arguments)
    check(name, done.returncode == status and text in done.stdout + done.stderr, done)


def checksums() -> dict[Path, bytes]:
    files = (path for path in Path("evenkeel-data").rglob("*") if path.is_file())
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}


def replace_token(address: str, leaked: str) -> str:
    """Follows the runbook for a leaked token, and returns the new one."""
    section = MANUAL.with_name("security.md").read_text().split("### A Vault token")[1].split("\n### ")[0]
    script = 'vault() { "$CLIENT" "$@"; }; evenkeel() { "$BINARY" "$@"; }\n'
    script += "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
    command = ["sh", "-ec", script.replace("evenkeel-cluster/db1", "evenkeel-data/node-1")]
    environment = {**ENVIRONMENT, "CLIENT": VAULT, "BINARY": BINARY, "LEAKED": leaked}
    environment |= {"VAULT_ADDR": address, "VAULT_TOKEN": "root", "VAULT_CACERT": "vault-ca.pem"}
    done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=240, check=False)
    check("a leaked token is replaced, and data keys rotate", done.returncode == 0 and "is on" in done.stdout, done)
    token = Path("token").read_text()
    Path("token").write_text(leaked)
    expect("the leaked token is rejected", ["encryption", "rotate-root-key"], 1, "permission denied")
    Path("token").write_text(token)
    return token.strip()


def scenario(address: str, unseal_key: str) -> None:
    def vault(path: str, **body: Any) -> Any:
        return post(f"{address}/v1/{path}", {"X-Vault-Token": "root"}, body)

    vault("sys/mounts/transit", type="transit")
    vault("transit/keys/evenkeel")
    vault("sys/policies/acl/evenkeel", policy=re.findall(r"```hcl\n(.*?)```", MANUAL.read_text(), re.DOTALL)[0])
    token = vault("auth/token/create", policies=["evenkeel"])["auth"]["client_token"]
    Path("token").write_text(token + "\n")
    untrusted = ["--vault-address", address, "--vault-key", "evenkeel", "--vault-token-file", "token"]
    flags = [*untrusted, "--vault-ca-file", "vault-ca.pem"]
    rotate = ["encryption", "rotate-root-key"]

    run("encryption", "new-key", "root.key").check_returncode()
    with server([BINARY, *DEV, "--root-key", "root.key"], "ready: ") as endpoint:
        run("table", "create", "orders", "--partition-key", "id").check_returncode()
        api(endpoint, "PutItem", **TABLE, Item={"id": {"S": "first"}})
        api(endpoint, "CreateBackup", **TABLE, BackupName="first")
    with server([BINARY, *DEV, "--root-key", "root.key", *flags], "ready: "):
        expect("a cluster moves to Vault", rotate, 0, "with root key vault:evenkeel:v1\n")
        vault("transit/keys/evenkeel/rotate")
        expect("the root key rotates", rotate, 0, "with root key vault:evenkeel:v2\n")
        vault("transit/keys/evenkeel/config", min_decryption_version=2)

    with server([BINARY, *DEV, *flags], "ready: ") as endpoint:
        token = replace_token(address, token)
        api(endpoint, "CreateBackup", **TABLE, BackupName="second")
        vault("sys/seal")
        api(endpoint, "PutItem", **TABLE, Item={"id": {"S": "second"}})
        api(endpoint, "CreateBackup", **TABLE, BackupName="third")
        check("requests and backups continue while Vault is sealed", api(endpoint, "Scan", **TABLE)["Count"] == 2)
        expect("so does the status", ["status"], 0, "encryption at rest is on")
        expect("a rotation fails", rotate, 1, "Vault is sealed")

    before, node = checksums(), ["node", "--config", "evenkeel-data/node-1/node.toml"]
    expect("a sealed Vault blocks a start", node, 1, "Vault is sealed")
    vault("sys/unseal", key=unseal_key)
    expect("an untrusted certificate is rejected", [*DEV, *untrusted], 1, "certificate")
    expect("disks are readable offline", ["export", "--table=orders", "--data=evenkeel-data", *flags], 0, "second")
    url = Path("evenkeel-data/archive").resolve().as_uri()
    expect("the archive is readable", ["archive", "verify", "--content", "--url", url, *flags], 0, "")
    with server([BINARY, *DEV, "--data", "new", *flags], "ready: "):
        expect("a new cluster uses Vault", ["status", "--cluster", "new"], 0, "vault:evenkeel:v2")
    vault("auth/token/revoke", token=token)
    expect("a revoked token blocks a start", node, 1, "permission denied")
    check("failed starts change nothing", before == checksums())


def main() -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        listen = f"127.0.0.1:{free.getsockname()[1]}"
    with tempfile.TemporaryDirectory(dir=TARGET) as directory:
        os.chdir(directory)
        options = ["-dev-tls", "-dev-no-store-token", "-dev-root-token-id=root", "-log-level=error"]
        command = [VAULT, "server", *options, f"-dev-tls-cert-dir={directory}", f"-dev-listen-address={listen}"]
        with server(command, "Unseal Key: ") as unseal_key:
            scenario(f"https://{listen}", unseal_key)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
