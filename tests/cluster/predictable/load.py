"""`evenkeel bench run` in the background, and its results."""

import json
import math
import re
import signal
import statistics
import time
from collections.abc import Callable
from typing import Any, TypeVar

from deployment import BINARY, Cluster
from testbed import StepError, wait_until

TABLE = "evenkeel-bench"
TIMEOUT_SECONDS = 300
Sample = TypeVar("Sample")


def count(intervals: list[Any], *fields: str) -> int:
    return sum(kind[field] for interval in intervals for kind in interval["operations"].values() for field in fields)


def latency_ms(interval: Any, percentile: str, clock: str) -> float:
    """Of the slowest kind of operation. The `service` clock covers only successes."""
    kinds = [kind for kind in interval["operations"].values() if kind["successes"]]
    return max((float(kind[clock][f"{percentile}_us"]) / 1000 for kind in kinds), default=float("inf"))


class Results:
    """A report of the load generator. An operation counts in the second of its own step in which it ends."""

    def __init__(self, report: Any, from_second: int) -> None:
        self.step = report["steps"][0]
        self.turns = [turn for turn in report["turns"] if turn["step"] is not None]
        self.window = [turn for turn in self.turns if turn["at_seconds"] >= from_second]
        self.successes = count(self.window, "successes")
        self.failures: int = count(self.window, "failed", "throttled") + self.step["left_out"]
        # `Load.stop` cancels the operations in flight.
        self.failures -= self.step["faults"].pop("interrupted", {"count": 0})["count"]
        if not self.successes + self.failures:
            raise StepError("the load generator completed no operation")
        self.failed_percent = 100 * self.failures / (self.successes + self.failures)
        self.per_second: float = self.successes / (self.step["seconds"] - from_second)

    def latency_ms(self, percentile: str, clock: str = "intended") -> float:
        """Over the whole run."""
        return latency_ms(self.step, percentile, clock)

    def median_p99_ms(self) -> float:
        return statistics.median(latency_ms(turn, "p99", "intended") for turn in self.window)

    def describe_latency(self, clock: str = "intended") -> str:
        return f"p50 {self.latency_ms('p50', clock):.1f} ms, p99 {self.latency_ms('p99', clock):.1f} ms"

    def describe_failures(self) -> str:
        causes = [*self.step["faults"], *(["skipped"] if self.step["left_out"] else [])]
        detail = f" ({self.failed_percent:.1f} %: {', '.join(causes)})" if self.failures else ""
        return f"{self.failures:,} of {self.successes + self.failures:,} fail{detail}"

    def last_failure_second(self) -> float:
        failing = [turn for turn in self.turns if count([turn], "failed", "throttled")]
        return max((float(turn["at_seconds"] + turn["seconds"]) for turn in failing), default=0)


class Load:
    """The constructor returns one second into the measurement, after the fill and the warm-up."""

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        options: str,
        seconds: int,
        *,
        native: bool = False,
        warm_up: float = 0,
        start_timeout: int = TIMEOUT_SECONDS,
    ) -> None:
        self.log, self.report = (cluster.bed.logs / f"{name}.{suffix}" for suffix in ("log", "json"))
        self.seconds = seconds
        # Some cases create their own tables, and a scan of those would change what is cached.
        command = [BINARY, "bench", "run", "--plain", "--overwrite", f"--json={self.report}", *options.split()]
        command += [f"--duration={seconds}s", f"--warm-up={math.ceil(warm_up * 1000)}ms" if warm_up else "--warm-up=0"]
        command += [cluster.option] if native else [f"--target={cluster.url}"]
        # On the router's machine, a native client has the router's network faults.
        self.child = cluster.bed.spawn(self.log, command, cluster.router.host if native else None)
        wait_until(f"the load `{name}`", self.has_begun, start_timeout, pause=0.05)
        # A stage's heading is printed with the results of its first second.
        self.began = time.monotonic() - 1

    def has_begun(self) -> bool:
        if self.child.poll():
            raise StepError(f"the load generator failed: {self.log.read_text()[-300:]}")
        return bool(re.search(r"(?m)^(?!warm-up)\S.*\n +\d+ s ", self.log.read_text()))

    def elapsed(self) -> float:
        return time.monotonic() - self.began

    def sleep_until(self, second: float) -> None:
        time.sleep(max(0, second - self.elapsed()))

    def sample(self, read: Callable[[], Sample], pause: float) -> list[Sample]:
        """Polls at least once, and until the load ends."""
        samples = [read()]
        while self.elapsed() + pause < self.seconds:
            time.sleep(pause)
            samples.append(read())
        return samples

    def stop(self) -> Results:
        self.child.send_signal(signal.SIGINT)
        return self.results()

    def results(self, from_second: int = 0) -> Results:
        self.child.wait(self.seconds + TIMEOUT_SECONDS)
        if not self.report.exists() or not self.report.stat().st_size:
            raise StepError(f"the load generator wrote no report: {self.log.read_text()[-300:]}")
        return Results(json.loads(self.report.read_text()), from_second)
