"""Takes the pictures of docs/console.md: of a cluster with a past of its own, which lacks a node at the moment.

    pictures.py EVENKEEL DATA CONSOLE API PICTURES MINUTES

The first arguments are those of look.py. MINUTES is how long the cluster is asked before; the page shows five minutes. Half
way a node is away for a while. The last line is `N passed, M failed`.
"""

import contextlib
import json
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from browser import Browser
from look import PANELS

# Width, height and colours of a screen, and whether all of the page is shown or what fits.
SCREENS = {"console": (1280, 1016, "light", False), "console-phone": (390, 844, "dark", False)}
SHIPS = ["Aurora", "Evenkeel", "Meteor", "Petrel", "Tern", "Vega"]
AWAY_S_MAX = 25
TABLES = {"voyages": 6, "cargo": 3, "berths": 1}


def sail(api, ended):
    """Writes and reads all the time, for some ships more than for others. Some requests are followed."""
    number = 0
    while not ended.wait(0.02):
        number += 1
        key = {"ship": {"S": random.choices(SHIPS, range(1, len(SHIPS) + 1))[0]}, "leg": {"N": str(number % 5000)}}
        table = random.choices(list(TABLES), list(TABLES.values()))[0]
        write = {"TableName": table, "Item": {**key, "cargo": {"S": "tea" * 100}}}
        operation, body = ("PutItem", write) if number % 4 == 0 else ("GetItem", {"TableName": table, "Key": key})
        headers = {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": f"DynamoDB_20120810.{operation}"}
        if number % 500 == 0:
            headers["x-evenkeel-trace"] = "1"
        request = urllib.request.Request(api, json.dumps(body).encode(), headers)
        # What fails is what the page has to show.
        with contextlib.suppress(OSError):
            urllib.request.urlopen(request, timeout=5).read()


@contextlib.contextmanager
def without_a_node(data):
    """A process that stands still is as silent as a lost machine, and `dev` does not start it again."""
    node = int((data / "node-3.pid").read_text())
    os.kill(node, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node, signal.SIGCONT)


def take(browser, console, name, pictures):
    """Takes a picture once the visible panels have their data; yields what is missing."""
    width, height, scheme, is_whole = SCREENS[name]
    browser.show(console, width, height, scheme)
    missing = [panel for panel in ("state", "live", "nodes", "tables") if not browser.until(PANELS[panel], 30)]
    if not browser.until("verdict.textContent.includes('Node 3 is down')", 60):
        missing.append("the lost node")
    browser.picture(pictures / f"{name}.png", is_whole)
    return missing


def main():
    evenkeel, data, console, api, pictures, minutes = sys.argv[1:]
    data, pictures, half_s = pathlib.Path(data), pathlib.Path(pictures), 30 * int(minutes)
    keys = ["--partition-key", "ship", "--sort-key", "leg:N"]
    for table in TABLES:
        create = [evenkeel, "table", "create", table, *keys, "--cluster", data / "client.toml"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL)
    ended, failed = threading.Event(), 0
    for _ in range(4):
        threading.Thread(target=sail, args=(api, ended), daemon=True).start()
    time.sleep(half_s)
    away_s = min(AWAY_S_MAX, half_s / 2)
    with without_a_node(data):
        time.sleep(away_s)
    time.sleep(half_s - away_s)
    with without_a_node(data), tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        browser = Browser(profile)
        try:
            for name in SCREENS:
                missing = take(browser, console, name, pictures)
                if missing:
                    failed += 1
                    print(f"FAILED {name}: it lacks {', '.join(missing)}", flush=True)
        finally:
            browser.close()
    ended.set()
    print(f"{len(SCREENS) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
