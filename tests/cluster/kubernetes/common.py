"""What check.py and rendering.py share."""

import json
import subprocess
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PACKAGE = ROOT / "tools/package"
CHART = PACKAGE / "helm/evenkeel"
# 0.5.0. run.sh reads this line.
RELEASED = "a37c62cb"

Manifest = dict[str, Any]


def run(line: str, *words: object, stdin: str = "", fails: bool = False) -> str:
    """Returns a command's output, or its error message if it is expected to fail."""
    command = [*line.split(), *map(str, words)]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=960, check=False)
    assert (done.returncode != 0) == fails, f"{command}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stderr if fails else done.stdout


def equal(found: object, expected: object) -> None:
    assert found == expected, f"expected {expected}, found {found}"


def contains(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), f"expected {parts} in:\n{text}"


def parse(manifests: str) -> list[Manifest]:
    """Removing a label that no object has converts YAML to JSON without an API server."""
    text = run("kubectl label --local -o json -f - absent-", stdin=manifests)
    return json.loads("[" + text.replace("}\n{", "},{") + "]")


def released_chart(directory: Path) -> Path:
    chart = directory / "released.tgz"
    run("git -C", ROOT, "archive", "--output", chart, f"{RELEASED}:tools/package/helm")
    return chart
