"""Tests the scripts that publish a release, with small stand-in files and registries on loopback.

Needs root, cargo, git, buildah and docker-registry.
"""

import hashlib
import io
import json
import os
import re
import shutil
import struct
import subprocess
import tarfile
import tempfile
import threading
import time
import unittest
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

SCRIPTS = Path(__file__).resolve().parents[3] / "tools/package"
VERSION = "1.2.3+git202701010900.0123456789ab"
WHEEL_TAGS = {"amd64": "x86_64", "arm64": "aarch64"}


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.environment = dict(os.environ, no_proxy="127.0.0.1")

    def shell(self, command: str, error: str | None = None) -> str:
        """Runs a command that must succeed, or fail with `error` in its output."""
        result = subprocess.run(
            ["bash", "-ec", command],
            cwd=self.directory,
            env=self.environment | {"SCRIPTS": str(SCRIPTS)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        self.assertEqual(result.returncode == 0, error is None, result.stdout)
        self.assertIn(error or "", result.stdout)
        return result.stdout

    def write(self, name: str, text: str) -> None:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def replace_program(self, name: str, command: str) -> None:
        self.write(f"bin/{name}", f"#!/bin/sh\n{command}\n")
        (self.directory / "bin" / name).chmod(0o755)
        self.environment["PATH"] = f"{self.directory / 'bin'}:{os.environ['PATH']}"


class Merge(Case):
    def release(self, folder: str, architecture: str, version: str = VERSION) -> None:
        for name in [
            f"evenkeel_{version}_{architecture}.deb",
            f"evenkeel-{version}-linux-{architecture}.tar.gz",
            f"evenkeel-image-{version}-{architecture}.tar.gz",
            f"evenkeel_client-1.2.3-cp39-abi3-manylinux_2_34_{WHEEL_TAGS[architecture]}.whl",
            "evenkeel-chart-1.2.3.tgz",
            "evenkeel-client-1.2.3.crate",
            "seccomp.json",
        ]:
            self.write(f"{folder}/{name}", folder)
        self.shell(f"cd {folder}; sha256sum -- * >../sums; mv ../sums SHA256SUMS")

    def merge(self, error: str | None = None) -> None:
        self.shell('bash "$SCRIPTS/merge.sh" merged first second', error)
        self.assertEqual([path.name for path in self.directory.glob("merged*")], [] if error else ["merged"])

    def test_every_file_is_kept_and_has_a_checksum(self) -> None:
        self.release("first", "amd64")
        self.release("second", "arm64")
        self.merge()
        files = [path for path in (self.directory / "merged").iterdir() if path.name != "SHA256SUMS"]
        self.assertEqual(len(files), 11)
        for path in files:
            self.assertEqual(path.read_text(), "second" if re.search("arm64|aarch64", path.name) else "first")
        self.assertEqual(self.shell("cd merged; sha256sum --check SHA256SUMS").count(": OK"), 11)

    def test_one_architecture_twice_is_rejected(self) -> None:
        self.release("first", "amd64")
        self.release("second", "amd64")
        self.merge("one folder per architecture")

    def test_different_commits_are_rejected(self) -> None:
        self.release("first", "amd64")
        self.release("second", "arm64", VERSION + "-dirty")
        self.merge("but first is of")

    def test_a_damaged_folder_is_rejected(self) -> None:
        self.release("first", "amd64")
        self.release("second", "arm64")
        self.write(f"second/evenkeel_{VERSION}_arm64.deb", "truncated")
        self.merge("second is incomplete or damaged")


class Image(Case):
    def setUp(self) -> None:
        super().setUp()
        storage = {"filesystem": {"rootdirectory": str(self.directory / "registry")}}
        self.write("registry.yml", json.dumps({"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:0"}}))
        log = self.directory / "registry.log"
        with log.open("w") as output:
            command = ["docker-registry", "serve", "registry.yml"]
            registry = subprocess.Popen(command, cwd=self.directory, stdout=output, stderr=output)
        self.addCleanup(registry.wait)
        self.addCleanup(registry.kill)
        while not (listening := re.search(r"listening on (127\.0\.0\.1:\d+)", log.read_text())):
            self.assertIsNone(registry.poll(), log.read_text())
            time.sleep(0.1)
        self.address = listening[1]
        self.write("registries.conf", f'[[registry]]\nlocation = "{self.address}"\ninsecure = true\n')
        # `manifest push` ignores the environment variable for this file.
        self.replace_program("buildah", f'{shutil.which("buildah")} --registries-conf registries.conf "$@"')

    def archive(self, name: str, architecture: str) -> None:
        """Writes an image whose only file has this name. As in a release, all archives have the same tag."""
        self.write(name, "")
        self.shell(f"""
            images() {{ buildah --root "$PWD/store" --runroot "$PWD/run" --storage-driver vfs "$@"; }}
            export BUILDAH_FORMAT=docker
            container=$(images from scratch)
            images copy "$container" {name} /
            images config --arch {architecture} --healthcheck 'CMD true' "$container"
            images commit --rm "$container" evenkeel:1.2.3
            images push evenkeel:1.2.3 docker-archive:{name}.tar:evenkeel:1.2.3
            gzip {name}.tar""")

    def push(self, error: str | None = None) -> None:
        self.shell(f'bash "$SCRIPTS/image.sh" "$PWD/images" push {self.address}/evenkeel:1.2.3 *.tar.gz', error)

    def get(self, path: str) -> bytes:
        kinds = [f"application/vnd.docker.distribution.manifest.{kind}+json" for kind in ["list.v2", "v2"]]
        request = urllib.request.Request(f"http://{self.address}/v2/{path}", headers={"Accept": ", ".join(kinds)})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return bytes(response.read())

    def test_one_name_serves_both_architectures_with_their_health_checks(self) -> None:
        self.archive("amd64", "amd64")
        self.archive("arm64", "arm64")
        self.push()
        self.push()
        entries = json.loads(self.get("evenkeel/manifests/1.2.3"))["manifests"]
        self.assertEqual([entry["platform"]["architecture"] for entry in entries], ["amd64", "arm64"])
        for entry in entries:
            manifest = json.loads(self.get(f"evenkeel/manifests/{entry['digest']}"))
            configuration = json.loads(self.get(f"evenkeel/blobs/{manifest['config']['digest']}"))
            self.assertEqual(configuration["config"]["Healthcheck"]["Test"], ["CMD", "true"])
            layer = self.get(f"evenkeel/blobs/{manifest['layers'][0]['digest']}")
            with tarfile.open(fileobj=io.BytesIO(layer)) as files:
                self.assertEqual(files.getnames(), [entry["platform"]["architecture"]])

    def test_one_architecture_twice_is_rejected(self) -> None:
        self.archive("first", "amd64")
        self.archive("second", "amd64")
        self.push("two archives are for amd64")
        self.assertEqual(json.loads(self.get("_catalog"))["repositories"], [])


class CrateRegistry(HTTPServer):
    """A sparse registry. It accepts `burst` uploads, and one more for each wait of ten minutes in the file `waits`."""

    def __init__(self, waits: Path) -> None:
        super().__init__(("127.0.0.1", 0), CrateHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.waits = waits
        self.burst = 5
        self.refill = 1
        self.forbidden: set[str] = set()
        self.unavailable: set[str] = set()
        self.index: dict[str, dict[str, Any]] = {}
        self.files: dict[str, bytes] = {}
        self.uploads: list[str] = []

    def waited(self) -> list[str]:
        return self.waits.read_text().split()


class CrateHandler(BaseHTTPRequestHandler):
    server: CrateRegistry

    def log_message(self, format: str, *args: object) -> None:
        pass

    def reply(self, status: int, body: object) -> None:
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        registry = self.server
        name = self.path.rsplit("/", 1)[1]
        is_download = self.path.startswith("/files/")
        if name == "config.json":
            self.reply(200, {"dl": registry.url + "/files/{crate}", "api": registry.url})
        elif name not in registry.index or (is_download and name in registry.unavailable):
            self.reply(404, {})
        else:
            self.reply(200, registry.files[name] if is_download else registry.index[name])

    def do_PUT(self) -> None:
        registry = self.server
        body = self.rfile.read(int(self.headers["Content-Length"]))
        (length,) = struct.unpack_from("<I", body)
        entry = json.loads(body[4 : 4 + length])
        name = entry["name"]
        if name in registry.forbidden:
            self.reply(403, {"errors": [{"detail": "this crate exists but you don't seem to be an owner"}]})
        elif len(registry.uploads) >= registry.burst + registry.refill * registry.waited().count("600"):
            self.reply(429, {"errors": [{"detail": "You have published too many new crates in a short period of time"}]})
        else:
            registry.uploads.append(name)
            registry.files[name] = body[8 + length :]
            dependencies = [dependency | {"req": dependency["version_req"]} for dependency in entry["deps"]]
            checksum = hashlib.sha256(registry.files[name]).hexdigest()
            registry.index[name] = entry | {"deps": dependencies, "cksum": checksum}
            self.reply(200, {})


class Crates(Case):
    # Each depends on the one before it, against the alphabetical order.
    NAMES = (*(f"evenkeel-{letter}" for letter in "zyxwvu"), "evenkeel-client")

    def setUp(self) -> None:
        super().setUp()
        self.write("waits", "")
        self.registry = CrateRegistry(self.directory / "waits")
        threading.Thread(target=self.registry.serve_forever).start()
        self.addCleanup(self.registry.server_close)
        self.addCleanup(self.registry.shutdown)
        self.replace_program("sleep", f'echo "$1" >>"{self.registry.waits}"')
        self.environment |= {
            "CARGO_HOME": str(self.directory / "cargo"),
            "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+{self.registry.url}/",
            "CARGO_REGISTRIES_MOCK_TOKEN": "none",
        }
        self.write("source/Cargo.toml", '[workspace]\nresolver = "3"\nmembers = ["evenkeel-*"]\n')
        dependency = ""
        for name in self.NAMES:
            package = f'name = "{name}"\nversion = "1.2.3"\nedition = "2024"\npublish = ["mock"]'
            self.write(f"source/{name}/Cargo.toml", f"[package]\n{package}\n[dependencies]\n{dependency}\n")
            self.write(f"source/{name}/src/lib.rs", "")
            dependency = f'{name} = {{ path = "../{name}", version = "=1.2.3", registry = "mock" }}'
        (self.directory / "source/tools/package").mkdir(parents=True)
        shutil.copy(SCRIPTS / "publish-crates.sh", self.directory / "source/tools/package")
        self.shell("cd source; cargo generate-lockfile --offline; git init; git add .")
        self.commit()

    def commit(self) -> None:
        self.shell("git -C source -c user.name=test -c user.email=test@localhost commit --allow-empty --message test")

    def publish(self, error: str | None = None) -> None:
        self.shell("bash source/tools/package/publish-crates.sh mock", error)

    def test_the_rate_limit_is_waited_out_and_a_second_run_uploads_nothing(self) -> None:
        for _ in range(2):
            self.publish()
            self.assertEqual(self.registry.uploads, list(self.NAMES))
            self.assertEqual(self.registry.waited(), ["600", "600"])

    def test_a_failed_run_resumes_but_only_from_the_same_commit(self) -> None:
        self.registry.burst = 30
        self.registry.forbidden = {self.NAMES[5]}
        self.publish("cargo publish failed")
        self.assertEqual(self.registry.uploads, list(self.NAMES[:5]))
        self.registry.forbidden.clear()
        self.commit()
        self.publish("is not from commit")
        self.shell("git -C source checkout HEAD~")
        self.publish()
        self.assertEqual(self.registry.uploads, list(self.NAMES))
        self.assertEqual(self.registry.waited(), [])

    def test_a_limit_that_never_ends_is_a_failure(self) -> None:
        self.registry.refill = 0
        self.publish("gave up waiting for the rate limit")

    def test_an_upload_that_is_never_served_is_a_failure(self) -> None:
        self.registry.burst = 30
        self.registry.unavailable = {"evenkeel-client"}
        self.publish("gave up waiting for the index; run this again for evenkeel-client")


if __name__ == "__main__":
    unittest.main()
