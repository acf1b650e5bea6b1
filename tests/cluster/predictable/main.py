"""Runs the cases and prints a Markdown table of the results."""

import argparse
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from background import background_work
from cases import Row, Rows, all_cases
from drives import DRIVE_CASES
from testbed import StepError, Testbed, isolate

VERDICTS = {True: "met", False: "**missed**", None: "reported"}


def run_case(case: Callable[[Testbed], Rows], scratch: Path, logs: Path | None) -> Rows:
    try:
        with ExitStack() as stack:
            data = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="predictable-", dir=scratch)))
            if logs:
                logs.mkdir(parents=True)
            yield from case(Testbed(stack, data, logs or data))
    except (StepError, OSError, subprocess.TimeoutExpired) as error:
        yield Row("the case runs to its end", str(error), False)


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="a case such as 5, or a variant such as 5a")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="keep logs, load reports and final metrics")
    parser.add_argument("--scratch", type=Path, required=True, metavar="DIRECTORY", help="where nodes store data")
    default = 60 * int(os.environ.get("EVENKEEL_MINUTES", "6"))
    parser.add_argument("--outage-seconds", type=int, default=default, metavar="N", help="of case 8")
    arguments = parser.parse_args()
    if arguments.outage_seconds < 10:
        parser.error("the outage must last at least 10 seconds")
    cases = all_cases(arguments.outage_seconds) | DRIVE_CASES
    cases["background"] = ("Ten minutes at a third of capacity", background_work)
    for wanted in arguments.cases:
        if not any(name.startswith(wanted) for name in cases):
            parser.error(f"unknown case {wanted}; choose from {', '.join(cases)}")

    isolate()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    # Overload over HTTP opens thousands of connections.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    arguments.scratch.mkdir(parents=True, exist_ok=True)
    keep = arguments.keep and arguments.keep.resolve() / time.strftime("%Y%m%d-%H%M%S")

    print("| case | requirement | measured | result |\n|---|---|---|---|", flush=True)
    verdicts = []
    for name, (title, case) in cases.items():
        if name.startswith(tuple(arguments.cases) or ""):
            for index, row in enumerate(list(run_case(case, arguments.scratch.resolve(), keep and keep / name))):
                label = "" if index else f"{name}. {title}"
                measured = " ".join(row.measured.split()).replace("|", r"\|")
                print(f"| {label} | {row.requirement} | {measured} | {VERDICTS[row.met]} |", flush=True)
                verdicts.append(row.met)
    print(f"\n{verdicts.count(True)} passed, {verdicts.count(False)} failed")
    return int(False in verdicts)


if __name__ == "__main__":
    sys.exit(main())
