"""Writes a bundle for crun that runs the image as Docker would: config.json, and health.json for its health check.

bundle.py BUNDLE ROOT VOLUME PROFILE [COMMAND...]: the output directory, the root directory of the image, a directory for
data on a disk, the seccomp profile, and a command of evenkeel. Standard input is the output of `buildah inspect`.
The directory in the variable CONFIGURATION, if set, is mounted at /etc/evenkeel, and that in SEED at /seed.
"""

import json
import os
import sys
from pathlib import Path

bundle, root, volume, profile, *command = sys.argv[1:]
image = json.load(sys.stdin)["Docker"]["config"]
accounts = (line.split(":") for line in Path(root, "etc/passwd").read_text().splitlines())
user, group = next((int(account[2]), int(account[3])) for account in accounts if account[0] == image["User"])
os.chown(volume, user, group)
# The usual limit for locked memory.
limit = {"type": "RLIMIT_MEMLOCK", "soft": 8 << 20, "hard": 8 << 20}


def mount(destination, kind, source, *options):
    return {"destination": destination, "type": kind, "source": source, "options": list(options)}


container = {
    "ociVersion": "1.0.2",
    "root": {"path": root},
    "process": {
        "user": {"uid": user, "gid": group},
        "args": image["Entrypoint"] + (command or image["Cmd"] or []),
        "env": ["PATH=/usr/bin:/bin"],
        "cwd": image["WorkingDir"],
        "noNewPrivileges": True,
        "capabilities": {},
        "rlimits": [limit],
    },
    "mounts": [
        mount("/proc", "proc", "proc"),
        mount("/dev", "tmpfs", "tmpfs", "nosuid", "mode=755"),
        mount("/dev/shm", "tmpfs", "shm", "nosuid", "noexec", "nodev", "mode=1777"),
        mount("/sys", "none", "/sys", "rbind", "ro"),
        mount("/var/lib/evenkeel", "none", volume, "bind"),
    ],
    "linux": {
        "namespaces": [{"type": kind} for kind in ("pid", "mount", "ipc", "uts", "network")],
        "seccomp": json.loads(Path(profile).read_text()),
    },
}
if "CONFIGURATION" in os.environ:
    container["mounts"].append(mount("/etc/evenkeel", "none", os.environ["CONFIGURATION"], "bind", "ro"))
if "SEED" in os.environ:
    container["mounts"].append(mount("/seed", "none", os.environ["SEED"], "bind", "ro"))
Path(bundle, "config.json").write_text(json.dumps(container))
health = {**container["process"], "args": ["/bin/sh", "-c", image["Healthcheck"]["Test"][1]]}
Path(bundle, "health.json").write_text(json.dumps(health))
