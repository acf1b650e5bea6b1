"""The cases. Each starts its own cluster and yields rows of the result table."""

import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import wan
from deployment import CURL, FAULTY_NODE, MEMORY_MIB, MIB, Cluster
from load import TABLE, Load, Results, count
from testbed import StepError, Testbed, run, wait_until

MIXED = "--workload get=40,get-any=10,put=50 --rate 500 --timeout 2s"
PUTS = "--workload put=1 --rate 200 --timeout 2s --items 1000"
LARGE_PUTS = "--workload put=1 --item-bytes 100000 --items 5000 --no-fill"
SMALL_PUTS = "--workload put=1 --no-fill"
BATCHES = "--workload batch-put=1 --items 500000 --no-fill"
SMALL_MEMTABLES: dict[str, object] = {"storage.memtable_bytes_max": 64 * MIB}
FAULT_SECOND = 5
OVERLOAD_SECONDS = 20
RECOVERY_SECONDS = 5
PROBE_SECONDS = 5
# Matches the reasons of `status --check` that blame a node or a path.
SLOW_REASON = re.compile(r"slow|outlier|packet|^path")


class Row(NamedTuple):
    requirement: str
    measured: str
    met: bool | None  # None for a figure that is only reported.


Rows = Iterator[Row]


def under_fault(cluster: Cluster, load: Load, inject: Callable[[], None], grace: int, *, depose: bool = False) -> Rows:
    """Injects a fault and judges the time from `grace` seconds later: by leaders if `depose`, or else by failures."""
    load.sleep_until(FAULT_SECOND - 1)
    if not sum(cluster.faulty.metric("leaders")) or cluster.check() != []:
        raise StepError(f"before the fault, node {FAULTY_NODE} leads nothing or `status --check` fails")
    load.sleep_until(FAULT_SECOND)
    inject()
    load.sleep_until(FAULT_SECOND + grace)
    samples = load.sample(lambda: (sum(cluster.faulty.metric("leaders")), cluster.check()), pause=2)
    results = load.results(FAULT_SECOND + grace)
    failures = results.describe_failures()
    if last := results.last_failure_second():
        failures += f"; last failure after {last - FAULT_SECOND:.0f} s"
    leaders = max(leaders for leaders, _ in samples)
    if depose:
        yield Row(f"it leads nothing after {grace} s", f"partitions led: {leaders:.0f}", leaders == 0)
        yield Row(f"requests after {grace} s", failures, None)
    else:
        yield Row(f"none fail after {grace} s", f"{failures}; partitions led: {leaders:.0f}", results.failures == 0)
    yield Row(f"p99 after {grace} s, in the median second", f"{results.median_p99_ms():.1f} ms", None)
    reasons = samples[-1][1]
    text = "unavailable" if reasons is None else "; ".join(reasons) or "passes"
    # A lagging replica is a symptom that healthy nodes show too.
    named = [line for line in reasons or [] if re.search(rf"(?<!replica on )\bnode {FAULTY_NODE}\b", line)]
    yield Row("`status --check` fails and names the node", named[0] if named else text, bool(named))


def broken_path(bed: Testbed) -> Rows:
    cluster = Cluster(bed)
    with cluster:
        load = Load(cluster, "load", f"{MIXED} --items 3000", FAULT_SECOND + 20)
        yield from under_fault(cluster, load, lambda: bed.cut([cluster.router.host], [cluster.faulty.host]), 5)


def slow_drive(bed: Testbed) -> Rows:
    cluster = Cluster(bed, {"storage.memtable_bytes_max": 16 * MIB, "storage.page_cache_bytes": 16 * MIB})
    # All nodes get the same kind of drive, so that none is an outlier before the fault.
    drives = {node: bed.new_drive(node.data.with_suffix(".img")) for node in cluster.nodes}
    for node, device in drives.items():
        bed.mount_drive(node.data, device)
    with cluster:
        load = Load(cluster, "load", f"{MIXED} --items 150000", FAULT_SECOND + 25)
        node = cluster.faulty
        yield from under_fault(cluster, load, lambda: bed.limit_reads(node.process(), drives[node], 10), 10)


def packet_loss(bed: Testbed) -> Rows:
    cluster = Cluster(bed)
    with cluster:
        load = Load(cluster, "load", f"{MIXED} --items 3000", FAULT_SECOND + 25)
        yield from under_fault(
            cluster, load, lambda: bed.drop(cluster.hosts, [cluster.faulty.host], 20), 10, depose=True
        )


def none_fail(results: Results) -> Row:
    return Row("none fail", results.describe_failures(), results.failures == 0)


def broken_dns(bed: Testbed, *, stale: bool) -> Rows:
    cluster = Cluster(bed)
    with cluster:
        # The leader zone brings leaders back to a restarted node, so that the router needs its address.
        cluster.run("table", "create", TABLE, "--partition-key=pk", "--sort-key=sk", f"--leader-zone=z{FAULTY_NODE}")
        load = Load(cluster, "load", PUTS, 600)
        load.sleep_until(FAULT_SECOND)
        if stale:
            bed.stale_resolvers.add(cluster.router.host)
        else:
            bed.fail_dns(cluster.router.host)
        for node in [cluster.faulty] if stale else cluster.nodes:
            node.stop()
            if stale:
                bed.assign_address(node.host)
            node.start()
            node.wait_ready()
            time.sleep(3)
        wait_until("leaders to return", lambda: sum(cluster.faulty.metric("leaders")) > 1)
        time.sleep(10)
        yield none_fail(load.stop())


def lost_seeds(bed: Testbed) -> Rows:
    cluster = Cluster(bed)
    cluster.router.settings["cluster.seeds"] = f"{cluster.faulty.host}:7101"
    with cluster:
        Load(cluster, "before", PUTS, 10).results()
        cluster.faulty.stop()
        cluster.router.stop()
        cluster.router.start()
        cluster.router.wait_ready()
        yield none_fail(Load(cluster, "load", f"{PUTS} --no-fill", 10).results())


def baseline(cluster: Cluster, *, native: bool = False) -> Results:
    """Creates the table and measures normal latency."""
    return Load(cluster, "before", PUTS, PROBE_SECONDS, native=native, warm_up=2).results()


def watch_overload(cluster: Cluster, load: Load, before: Results, *, native: bool = False) -> list[Row]:
    """Checks that no node is blamed during `load`, and that latency returns to that of `before` after it."""
    checks = load.sample(cluster.check, pause=3)
    load.sleep_until(load.seconds)
    warm_up = max(0, load.seconds + RECOVERY_SECONDS - load.elapsed())
    after = Load(cluster, "after", f"{PUTS} --no-fill", PROBE_SECONDS, native=native, warm_up=warm_up).results()
    answers = [reasons for reasons in checks if reasons is not None]
    slow = [reason for reasons in answers for reason in reasons if SLOW_REASON.search(reason)]
    # The floors allow for the scheduling noise of processes that share CPUs.
    is_normal = after.failures == 0 and all(
        after.latency_ms(percentile) <= max(factor * before.latency_ms(percentile), floor_ms)
        for percentile, factor, floor_ms in [("p50", 2, 2), ("p99", 3, 20)]
    )
    latency = f"{after.describe_latency()}, {after.failures} fail (before: {before.describe_latency()})"
    blame = slow[0] if slow else f"none in {len(answers)} checks"
    return [
        Row("no node is reported slow", blame, bool(answers) and not slow),
        Row(f"latency is normal {RECOVERY_SECONDS} s later", latency, is_normal),
    ]


def open_loop(bed: Testbed, puts: str, writers: int, required_percent: int | None, *, native: bool) -> Rows:
    cluster = Cluster(bed, SMALL_MEMTABLES)
    with cluster:
        before = baseline(cluster, native=native)
        closed = f"{puts} --rate max --concurrency {writers}"
        capacity = Load(cluster, "capacity", closed, 10, native=native, warm_up=5).results().per_second
        options = f"{puts} --rate {round(3 * capacity)} --timeout 1s"
        load = Load(cluster, "load", options, OVERLOAD_SECONDS, native=native)
        rows = watch_overload(cluster, load, before, native=native)
        results = load.results()
        percent = 100 * results.per_second / capacity
        goodput = f"{percent:.0f} % of {capacity:,.0f} per second"
        if required_percent:
            yield Row(f"{required_percent} % of capacity succeeds", goodput, percent >= required_percent)
        else:
            yield Row("share of capacity that succeeds", goodput, None)
        yield Row("service time of admitted puts", results.describe_latency("service"), None)
        yield from rows


def closed_loop(bed: Testbed, puts: str, writers: int) -> Rows:
    cluster = Cluster(bed, SMALL_MEMTABLES)
    with cluster:
        before = baseline(cluster)
        load = Load(cluster, "load", f"{puts} --rate max --concurrency {writers}", OVERLOAD_SECONDS)
        rows = watch_overload(cluster, load, before)
        results = load.results()
        measured = f"{results.describe_failures()}; {results.per_second:,.0f} per second succeed"
        yield Row("under 1 % rejected or unprocessed", measured, results.failed_percent < 1)
        yield from rows


def noisy_neighbour(bed: Testbed) -> Rows:
    cluster = Cluster(bed, SMALL_MEMTABLES)
    options = "--table quiet --workload get=1,put=1 --items 1000 --rate 200"
    with cluster:
        alone = Load(cluster, "alone", options, 5, warm_up=1).results()
        before = baseline(cluster)
        load = Load(cluster, "load", f"{BATCHES} --rate max --concurrency 128", OVERLOAD_SECONDS)
        quiet = Load(cluster, "quiet", f"{options} --no-fill", OVERLOAD_SECONDS - 5, warm_up=3)
        rows = watch_overload(cluster, load, before)
        results = quiet.results()
        measured = f"{results.describe_latency()}, {results.failures} fail (alone: {alone.describe_latency()})"
        yield Row("target: p99 20 ms", measured, None)
        yield from rows


def create_global_table(home: Cluster, remote: Cluster) -> None:
    for cluster in (home, remote):
        cluster.run("region", "pair", "--name", cluster.region, "--export", home.bed.data / f"{cluster.region}.toml")
    for cluster, peer in [(home, remote), (remote, home)]:
        cluster.run("region", "pair", home.bed.data / f"{peer.region}.toml", "--tables", TABLE)
    baseline(home)
    home.api("UpdateTable", TableName=TABLE, ReplicaUpdates=[{"Create": {"RegionName": remote.region}}])

    def is_active() -> bool:
        replicas = home.api("DescribeTable", TableName=TABLE)["Table"].get("Replicas", [])
        return {replica["ReplicaStatus"] for replica in replicas} == {"ACTIVE"}

    wait_until("the replica", is_active)


def region_outage(bed: Testbed, seconds: int) -> Rows:
    home, remote = Cluster(bed), Cluster(bed, region="eu-west-1")
    drain_seconds_max = 120 + 5 * seconds

    def gauge(name: str) -> float:
        return max((value for node in home.nodes for value in node.metric(name)), default=float("inf"))

    with home, remote:
        create_global_table(home, remote)
        options = "--workload put=1 --item-bytes 30000 --items 50000 --rate 50 --no-fill"
        load = Load(home, "load", options, seconds + drain_seconds_max)
        bed.cut(home.hosts, remote.hosts)
        time.sleep(seconds)
        backlog_mib = gauge("region_backlog_bytes") / MIB
        bed.heal()
        healed = load.elapsed()
        while not (drained := 0 < gauge("region_lag_seconds") < 5) and load.elapsed() < load.seconds:
            time.sleep(2)
        drain_seconds = load.elapsed() - healed
        results = load.stop()
        sender, receiver = (max(node.peak_rss_mib() for node in cluster.nodes) for cluster in (home, remote))
        peaks = f"sender {sender:.0f} MiB, receiver {receiver:.0f} MiB"
        yield Row(f"peak RSS within {MEMORY_MIB} MiB", peaks, max(sender, receiver) <= MEMORY_MIB)
        speed = f"{backlog_mib:,.0f} MiB in {drain_seconds:.0f} s, {1 + seconds / drain_seconds:.1f} times the load"
        yield Row("the backlog drains under load", speed if drained else f"not in {drain_seconds:.0f} s", drained)
        yield Row("under 5 % of local puts fail", results.describe_failures(), results.failed_percent < 5)


def stretched(bed: Testbed, megabits: list[float]) -> Cluster:
    """Nodes with these bandwidths, 40 ms apart."""
    cluster = Cluster(bed)
    wan.connect(bed, {node.host: rate for node, rate in zip(cluster.nodes, megabits, strict=True)}, 40)
    return cluster


def create_home_tables(cluster: Cluster) -> None:
    """Creates a table of 16 partitions and a quiet one, which are led in the router's zone."""
    options = ["--partition-key=pk", "--sort-key=sk", f"--leader-zone=z{FAULTY_NODE}"]
    cluster.run("table", "create", TABLE, *options, "--read-units=1", "--write-units=15900")
    cluster.run("table", "create", "quiet", *options)
    wait_until("the leaders to move", lambda: sum(cluster.faulty.metric("leaders")) >= 16 + 3)


def bulk_writers(cluster: Cluster, writers: int) -> Load:
    options = f"{LARGE_PUTS} --rate max --concurrency {writers} --timeout 10s"
    return Load(cluster, f"writers-{writers}", options, OVERLOAD_SECONDS, warm_up=3)


def goodput_megabits(results: Results) -> float:
    """Without the last second, which also counts the puts that were still in flight."""
    turns = results.turns[:-1]
    return 0.8 * count(turns, "successes") / float(sum(turn["seconds"] for turn in turns))


def describe_goodput(results: Results) -> str:
    return f"{goodput_megabits(results):.1f} Mbit/s"


def narrow_links(bed: Testbed) -> Rows:
    cluster = stretched(bed, [20, 20, 20])
    options = "--table quiet --workload put=1 --rate 20 --no-fill"
    with cluster:
        create_home_tables(cluster)
        alone = Load(cluster, "alone", options, 5, warm_up=1).results()
        few = bulk_writers(cluster, 4).results()
        many = bulk_writers(cluster, 48).results()
        yield Row("48 writers: under 1 % fail", many.describe_failures(), many.failed_percent < 1)
        unknown = "may or may not" in str(many.step["faults"])
        yield Row("no outcome is unknown", "some are" if unknown else "none is", not unknown)
        ratio = goodput_megabits(many) / goodput_megabits(few)
        goodput = f"{ratio:.2f}: {describe_goodput(many)} against {describe_goodput(few)}"
        yield Row("0.9 of the goodput of 4 writers", goodput, ratio >= 0.9)
        load = bulk_writers(cluster, 64)
        quiet = Load(cluster, "quiet", options, OVERLOAD_SECONDS - 5).results()
        ratio = quiet.latency_ms("p50") / alone.latency_ms("p50")
        latency = f"{ratio:.2f}: {quiet.describe_latency()} (alone: {alone.describe_latency()})"
        yield Row("target: a quiet table's median is 1.5 times as long beside 64 writers", latency, None)
        yield Row("none of its puts fail", quiet.describe_failures(), quiet.failures == 0)
        results = load.results()
        yield Row("the 64 writers", f"{results.describe_failures()}; {describe_goodput(results)}", None)


def one_narrow_link(bed: Testbed) -> Rows:
    cluster = stretched(bed, [40, 40, 5])
    with cluster:
        create_home_tables(cluster)
        results = bulk_writers(cluster, 16).results()
        yield none_fail(results)
        yield Row("writers get 75 % of the wider link", describe_goodput(results), goodput_megabits(results) >= 30)


def isolated_restart(bed: Testbed) -> Rows:
    cluster = Cluster(bed)
    node, region = cluster.faulty, [cluster.faulty.host, cluster.router.host]

    def is_rejected() -> bool:
        target, body = "-HX-Amz-Target: DynamoDB_20120810.Scan", '{"TableName": "quiet", "ConsistentRead": true}'
        content_type = "-HContent-Type: application/x-amz-json-1.0"
        return "is isolated" in run(*CURL, "--no-fail", target, content_type, "--data", body, cluster.url)

    with cluster:
        cluster.run("region", "stretch")
        cluster.run("table", "create", "quiet", "--partition-key=pk")
        # A running router learns of the change only with its next list of metadata servers.
        cluster.router.stop()
        cluster.router.start()
        cluster.router.wait_ready()
        bed.cut(region, [host for host in cluster.hosts if host not in region])
        wait_until("the router to be isolated", is_rejected)
        waited = 0
        # The router must ask the node in the short time before that has loaded the cluster's settings.
        for _ in range(6):
            node.stop()
            node.start()
            for _ in range(10):
                time.sleep(0.5)
                waited += not is_rejected()
        yield Row("consistent reads are still rejected at once", f"{waited} of 60 are not", waited == 0)


def all_cases(outage_seconds: int) -> dict[str, tuple[str, Callable[[Testbed], Rows]]]:
    """Title and function by name."""
    large = partial(open_loop, puts=LARGE_PUTS, writers=12, required_percent=80)
    small = partial(open_loop, puts=SMALL_PUTS, writers=128, required_percent=None)
    return {
        "1": ("The router cannot reach one node", broken_path),
        "2": ("One drive serves 10 reads per second", slow_drive),
        "3": ("One node loses 20 % of its packets", packet_loss),
        "4a": ("Nodes restart while the router's DNS fails", partial(broken_dns, stale=False)),
        "4b": ("A node moves while the router's DNS is stale", partial(broken_dns, stale=True)),
        "4c": ("The router restarts after its seeds are gone", lost_seeds),
        "5a": ("100 KB puts at three times capacity, native", partial(large, native=True)),
        "5b": ("100 KB puts at three times capacity, HTTP", partial(large, native=False)),
        "5c": ("1 KiB puts at three times capacity, native", partial(small, native=True)),
        "6a": ("12 writers of 100 KB in a closed loop", partial(closed_loop, puts=LARGE_PUTS, writers=12)),
        "6b": ("128 batch writers in a closed loop", partial(closed_loop, puts=BATCHES, writers=128)),
        "7": ("A quiet table beside 128 batch writers", noisy_neighbour),
        "8": (f"A region outage of {outage_seconds} s, 30 KB items", partial(region_outage, seconds=outage_seconds)),
        "9a": ("100 KB puts over links of 20 Mbit/s and 40 ms", narrow_links),
        "9b": ("One follower has 5 Mbit/s, the other 40", one_narrow_link),
        "isolated": ("The node of an isolated region restarts", isolated_restart),
    }
