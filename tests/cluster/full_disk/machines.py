"""Machines as loopback addresses, each with a small file system."""

import os
import shutil
from contextlib import ExitStack
from pathlib import Path

from deployment import MIB, Server
from testbed import Testbed

# XFS needs at least 300 MiB, so a ballast file takes the space that a node is not to have.
IMAGE_MIB = 320
# Root could use the reserved blocks of ext4, which do not count as available.
MKFS = {"ext4": ["mkfs.ext4", "-q", "-b", "4096", "-m", "0"], "xfs": ["mkfs.xfs", "-q"]}


class Loopback(Testbed):
    """A testbed without a bridge, and so without network faults."""

    def __init__(self, stack: ExitStack, data: Path, logs: Path) -> None:
        self.stack = stack
        self.data = data
        self.logs = logs
        self.addresses = {}
        self.cgroups = {}

    def add(self, host: str) -> None:
        self.addresses[host] = f"127.0.0.{len(self.addresses) + 2}"
        records = "".join(f"{address} {name}\n" for name, address in self.addresses.items())
        for file in ["hosts", *(f"hosts-{name}" for name in self.addresses)]:
            Path("/run", file).write_text(records)

    def enter(self, host: str) -> list[str]:
        return ["unshare", "--mount"]

    def bind(self, server: Server) -> None:
        """Makes a server listen only on its own address, because all use the same ports."""
        address = self.addresses[server.host]
        server.settings["admin.listen"] = f"{address}:9100"
        if server.role == "node":
            server.settings["node.listen"] = address
        else:
            server.settings["http.listen"] = f"{address}:8000"

    def mount_disk(self, directory: Path, file_system: str, free_mib: int) -> None:
        self.mount(directory, self.new_drive(directory.with_suffix(".img"), MKFS[file_system], IMAGE_MIB))
        with (directory / "ballast").open("wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(directory).free - free_mib * MIB)
