"""Latency per second while every kind of background work runs, with ten times as much data as memory."""

import statistics
from typing import Any

from cases import Row, Rows
from deployment import MIB, Cluster, Server
from load import TABLE, Load, latency_ms
from testbed import Testbed

SECONDS = 600
MEMORY_BYTES = 160 * MIB
ITEM_BYTES = 1024
ITEMS = 10 * MEMORY_BYTES // ITEM_BYTES
MIX = f"--workload get=50,put=50 --keys uniform --items {ITEMS} --item-bytes {ITEM_BYTES}"
FILL_SECONDS_MAX = 1200
EVENTS = {
    "WAL segments": "wal_segments_live",
    "folds": "run_folds_total",
    "scrub rounds": "scrub_rounds_total",
    "splits": "partition_splits_total",
}
SPLIT_SECOND = 420
# These do not overlap, and together they cover all I/O of a running node.
IO_METRICS = {
    "WAL writes": "wal_written_bytes_total",
    "WAL reads": "wal_read_back_bytes_total",
    "request reads": "foreground_read_bytes_total",
    "background": "background_io_bytes_total",
}


def count_events(cluster: Cluster) -> dict[str, float]:
    return {name: cluster.total(metric) for name, metric in EVENTS.items()}


def count_io(node: Server) -> dict[str, float]:
    return {name: sum(node.metric(metric)) for name, metric in IO_METRICS.items()} | {"device": node.device_bytes()}


def judge_io(node: Server, before: dict[str, float]) -> Row:
    mib = {name: (count - before[name]) / MIB for name, count in count_io(node).items()}
    counted = sum(mib[name] for name in IO_METRICS)
    terms = ", ".join(f"{name} {amount:,.0f}" for name, amount in mib.items())
    measured = f"{100 * mib['device'] / counted:.0f} % of the sum; MiB: {terms}"
    requirement = f"{node.host}: device bytes are within 10 % of the metrics"
    return Row(requirement, measured, abs(mib["device"] - counted) <= 0.1 * counted)


def describe_medians(turns: list[Any], judged: list[Any], kind: str) -> str:
    """Compares the seconds in `judged` with the usual median of all `turns`."""

    def median_ms(turn: Any) -> float:
        own = {name: figures for name, figures in turn["operations"].items() if name == kind}
        return latency_ms({"operations": own}, "p50", "intended")

    usual = statistics.median(map(median_ms, turns))
    slow = [turn for turn in judged if median_ms(turn) > 2 * usual]
    stalled = sum(turn["machine_stalls"]["count"] > 0 for turn in slow)
    return (
        f"usually {usual:.2f} ms, at worst {max(map(median_ms, judged)):.1f} ms; "
        f"{len(slow)} of {len(judged)} exceed it, {stalled} of them with a stall of the machine"
    )


def background_work(bed: Testbed) -> Rows:
    (bed.data / "archive").mkdir()
    archive: dict[str, object] = {"archive.url": (bed.data / "archive").as_uri()}
    # The WAL grows to half of its budget. This one still needs new segments after the fill.
    cluster = Cluster(bed, archive | {"node.memory_bytes": MEMORY_BYTES, "storage.wal_bytes_max": 6144 * MIB})
    cluster.router.settings |= archive
    for node in cluster.nodes:
        # A round over the empty node would postpone the next one by an hour.
        node.set_storage("scrub_bytes_per_second", 0)
    with cluster:
        closed = Load(cluster, "capacity", f"{MIX} --rate max", 30, warm_up=10, start_timeout=FILL_SECONDS_MAX)
        rate = round(closed.results().per_second / 3)
        options = f"{MIX} --no-fill --rate {rate} --html={bed.logs / 'background.html'}"
        load = Load(cluster, "background", options, SECONDS, warm_up=10)
        before = count_events(cluster)
        io_before = {node: count_io(node) for node in cluster.nodes}
        load.sleep_until(60)
        for node in cluster.nodes:
            node.set_storage("scrub_bytes_per_second", 16 * MIB)
        load.sleep_until(180)
        backup = cluster.api("CreateBackup", TableName=TABLE, BackupName="during")["BackupDetails"]["BackupArn"]
        load.sleep_until(SPLIT_SECOND)
        for node in cluster.nodes:
            node.set_storage("partition_bytes_max", ITEMS * ITEM_BYTES // 4)
        results = load.results()
        events = {name: count - before[name] for name, count in count_events(cluster).items()}
        details = cluster.api("DescribeBackup", BackupArn=backup)["BackupDescription"]["BackupDetails"]
        events["backups"] = details["BackupStatus"] == "AVAILABLE"
        described = ", ".join(f"{name}: {count:.0f}" for name, count in events.items())
        yield Row("every kind of work occurs", described, min(events.values()) > 0)
        yield Row(f"no request fails at {rate:,} per second", results.describe_failures(), results.failures == 0)
        for node in cluster.nodes:
            yield judge_io(node, io_before[node])
        turns = results.window
        after_splits = [turn for turn in turns if turn["at_seconds"] >= turns[0]["at_seconds"] + SPLIT_SECOND]
        for kind in ("get", "put"):
            target = f"target: no second's median {kind} after the splits exceeds twice the usual one"
            yield Row(target, describe_medians(turns, after_splits, kind), None)
            yield Row("the same, in all ten minutes", describe_medians(turns, turns, kind), None)
