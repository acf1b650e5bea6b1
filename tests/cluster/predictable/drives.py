"""Drives with the limits of a network volume: a short queue, and a cap on operations or bytes per second."""

import json
import time
from collections.abc import Callable
from pathlib import Path

from cases import Row, Rows, none_fail
from deployment import MIB, Cluster, Server
from load import TABLE, Load
from testbed import StepError, Testbed, wait_until

QUEUE_DEPTH = 64
GP3_READS_PER_SECOND = 3000
SHARDS = 8
# Small WAL segments keep the volumes of 24 shards within 3 GiB of memory.
MANY_SHARDS: dict[str, object] = {
    "node.memory_bytes": SHARDS * 256 * MIB,
    "storage.memtable_bytes_max": 16 * MIB,
    "storage.wal_segment_bytes": 8 * MIB,
    "storage.wal_bytes_max": 128 * MIB,
}
# Leaders are balanced in rounds, so one quiet poll proves nothing.
SETTLE_SECONDS = 5


class Volume:
    """A node's drive, in memory.

    A cgroup delays I/O before it enters the queue of the limited device. The limit is therefore on a second device
    below the mounted one, whose queue then fills like that of a real volume.
    """

    def __init__(self, bed: Testbed, node: Server) -> None:
        self.bed = bed
        self.node = node
        self.lower = bed.new_drive(bed.memory_directory(node.host) / "image")
        upper = bed.attach(self.lower, "--direct-io=on")
        self.sysfs = Path("/sys/block", upper.name)
        depth = self.sysfs / "queue/nr_requests"
        # The depth outlasts the attachment.
        bed.stack.callback(depth.write_text, depth.read_text())
        depth.write_text(str(QUEUE_DEPTH))
        bed.mount_drive(node.data, upper)

    def limit_reads(self, per_second: int) -> None:
        self.bed.limit_reads(self.node.process(), self.lower, per_second)

    def reads_completed(self) -> int:
        return int((self.sysfs / "stat").read_text().split()[0])

    def reads_in_flight(self) -> int:
        return int((self.sysfs / "inflight").read_text().split()[0])


class Leaders:
    """Waits until the leaders have settled, and remembers them. Ballots also reveal a leader that left and returned."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.before = self.ballots()
        wait_until("the leaders to settle", self.have_settled)

    def ballots(self) -> dict[int, set[str]]:
        partitions = json.loads(self.cluster.run("partition", "list", "--output=json"))
        return {
            partition["partition"]: {str(replica["ballot"]) for replica in partition["replicas"] if "ballot" in replica}
            for partition in partitions
        }

    def have_settled(self) -> bool:
        time.sleep(SETTLE_SECONDS)
        earlier = self.before
        self.before = self.ballots()
        return self.before == earlier and all(len(ballots) == 1 for ballots in earlier.values())

    def verdict(self) -> Row:
        after = self.ballots()
        moved = sum(after.get(partition) != ballots for partition, ballots in self.before.items())
        return Row("no leader moves", f"{moved} of {len(self.before)} move", moved == 0)


def create_volumes(cluster: Cluster) -> list[Volume]:
    """Also turns the scrub off, because a round over the empty nodes would postpone the next one by an hour."""
    for node in cluster.nodes:
        node.set_storage("scrub_bytes_per_second", 0)
    return [Volume(cluster.bed, node) for node in cluster.nodes]


def fill(cluster: Cluster, name: str, options: str) -> None:
    Load(cluster, name, f"{options} --workload get=1 --rate 10", 2, native=True).results()


def create_table(cluster: Cluster, name: str, partitions: int) -> None:
    units = ["--read-units=1", f"--write-units={1000 * partitions - 100}"]
    cluster.run("table", "create", name, "--partition-key=pk", "--sort-key=sk", *units)


def full_queue(bed: Testbed) -> Rows:
    reads_per_second = 100
    cluster = Cluster(bed, {"storage.memtable_bytes_max": 16 * MIB, "storage.page_cache_bytes": 16 * MIB})
    volumes = create_volumes(cluster)
    cold = "--items 25000 --item-bytes 4000"
    cached = "--table quiet --items 100"
    with cluster:
        fill(cluster, "fill", cold)
        # This table is written last, so its items stay in the memtables.
        fill(cluster, "fill-quiet", cached)
        leaders = Leaders(cluster)
        for volume in volumes:
            volume.limit_reads(reads_per_second)
        gets = "--workload get=1 --no-fill --timeout 2s"
        quiet = Load(cluster, "quiet", f"{cached} {gets} --rate 50", 20, native=True, warm_up=2)
        # All drives are overloaded alike. A single one would be an outlier, and rightly lose its leaders.
        load = Load(cluster, "load", f"{cold} {gets} --rate {3 * reads_per_second * len(volumes)}", 20, native=True)
        in_flight = max(load.sample(lambda: max(volume.reads_in_flight() for volume in volumes), pause=0.1))
        results = load.results()
        if results.failed_percent < 10:
            raise StepError(f"the drives were not overloaded: {results.describe_failures()}")
        yield Row(f"reads leave room in a queue of {QUEUE_DEPTH}", f"at most {in_flight}", in_flight < QUEUE_DEPTH)
        capacity = reads_per_second * len(volumes)
        goodput = f"{results.per_second:.0f} per second, with {capacity} reads per second"
        yield Row("cold gets succeed at half the drives' rate", goodput, results.per_second >= capacity / 2)
        results = quiet.results()
        yield Row("cached gets: p50 within 50 ms", results.describe_latency(), results.latency_ms("p50") <= 50)
        yield Row("none of them fail", results.describe_failures(), results.failures == 0)
        yield leaders.verdict()


def scrub_beside_flushes(bed: Testbed) -> Rows:
    cluster = Cluster(bed, MANY_SHARDS, shards=SHARDS)
    volumes = create_volumes(cluster)
    puts = "--table written --workload put=1 --item-bytes 30000 --no-fill --rate 100"
    with cluster:
        create_table(cluster, TABLE, 2 * SHARDS)
        # One shard of each node flushes all puts, while the others only scrub.
        create_table(cluster, "written", 1)
        fill(cluster, "fill", "--items 15000 --item-bytes 30000")
        # The limit needs a restart, and would have slowed the fill.
        for node in cluster.nodes:
            node.stop()
            node.set_storage("background_bytes_per_second", 16_000_000)
        cluster.start_nodes()
        leaders = Leaders(cluster)
        for volume in volumes:
            volume.limit_reads(GP3_READS_PER_SECOND)
            # The shards together then ask for twice the limit.
            volume.node.set_storage("scrub_bytes_per_second", 4 * MIB)
        flushes = cluster.total("memtable_flushes_total")
        results = Load(cluster, "load", puts, 30, native=True).results()
        flushes = cluster.total("memtable_flushes_total") - flushes
        scrubbed_mib = min(sum(node.metric("scrub_bytes_total")) for node in cluster.nodes) / MIB
        work = f"{flushes:.0f} flushes; each node scrubs at least {scrubbed_mib:.0f} MiB"
        yield Row("flushes and the scrub both advance", work, flushes > 0 and scrubbed_mib >= 16)
        yield none_fail(results)
        paced = cluster.total("writes_paced_total")
        # While the WAL grows, flushes and zero-fill reach the cap by themselves, so some puts wait without a scrub too.
        yield Row("puts that wait for a flush", f"{paced:,.0f} of {results.successes:,}", None)
        yield Row("p50 within 200 ms", results.describe_latency(), results.latency_ms("p50") <= 200)
        yield leaders.verdict()


def idle_scrub(bed: Testbed) -> Rows:
    cluster = Cluster(bed, MANY_SHARDS, shards=SHARDS)
    volumes = create_volumes(cluster)
    with cluster:
        create_table(cluster, TABLE, 2 * SHARDS)
        fill(cluster, "fill", "--items 60000 --item-bytes 3000")
        leaders = Leaders(cluster)
        reads_before = sum(volume.reads_completed() for volume in volumes)
        for volume in volumes:
            volume.limit_reads(GP3_READS_PER_SECOND)
            volume.node.set_storage("scrub_bytes_per_second", None)
        peak = max(peak_read_rate(volumes) for _ in range(15))
        required = GP3_READS_PER_SECOND // 4
        yield Row(f"at most {required} reads in any second", f"at most {peak:,.0f}", peak <= required)
        # Unlike the rate, this ratio does not fall when the machine is busy.
        pages = cluster.total("scrub_pages_total")
        reads = sum(volume.reads_completed() for volume in volumes) - reads_before
        yield Row("a read covers at least 4 pages", f"{pages:,.0f} pages in {reads:,} reads", pages >= 4 * reads > 0)
        yield leaders.verdict()


def peak_read_rate(volumes: list[Volume]) -> float:
    """Of the busiest volume, in the next second."""
    began = time.monotonic()
    before = {volume: volume.reads_completed() for volume in volumes}
    time.sleep(1)
    return max(volume.reads_completed() - reads for volume, reads in before.items()) / (time.monotonic() - began)


DRIVE_CASES: dict[str, tuple[str, Callable[[Testbed], Rows]]] = {
    "drive-queue": ("Cold gets at three times the drives' read rate", full_queue),
    "drive-priority": ("100 puts of 30 KB per second beside the scrub, within 16 MB/s", scrub_beside_flushes),
    "drive-scrub": ("Idle nodes with eight shards scrub at the default rate", idle_scrub),
}
