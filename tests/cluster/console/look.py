"""Looks at the console in Chromium: on a desk, on a phone, and in the dark; then while a node is away.

    look.py EVENKEEL DATA CONSOLE API PICTURES

EVENKEEL is the program, DATA the directory of a cluster that `evenkeel dev --processes --canary` runs, CONSOLE and API its
URLs. Pictures of each screen are written to PICTURES. The last line is `N passed, M failed`.
"""

import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import incident
import table_browser
import verdicts
from browser import Browser

SCREENS = [(1280, 800, "light"), (1280, 800, "dark"), (390, 844, "light"), (390, 844, "dark")]
MARKUP = "<img src=x onerror=alert(1)>"
WINDOW_S = 300

# Every panel shows what it is there for.
PANELS = {
    "state": "document.querySelectorAll('#zones .node').length === 3 && state.dataset.urgency !== undefined",
    "live": incident.positive("#chart-requests .value"),
    "nodes": incident.positive(incident.MEMORY, 2),
    "availability": "document.querySelectorAll('#timeline .line').length > 0 && moment.textContent.includes('reads')",
    "keys": "partition.textContent.includes('write units') && partition.textContent.includes('Replicas')",
    "tables": "[...document.querySelectorAll('#tables tbody button')].some((table) => table.textContent === 'voyages')",
    "slowest": "document.querySelectorAll('#slowest .time i').length > 0",
}

TOO_WIDE = """[...document.querySelectorAll('body *')].filter((element) => {
    const place = element.getBoundingClientRect();
    return place.width > 0 && place.right > document.documentElement.clientWidth + 1 && !element.closest('.key, legend, .scroll table');
}).map((element) => `${element.tagName} ${element.id || element.className}`)"""

# Contrast as WCAG 2 counts it, of each text with the nearest background that is painted.
PALE = """(() => {
    const colour = (text) => text.match(/[\\d.]+/g).map(Number);
    const linear = (value) => (value / 255 <= 0.03928 ? value / 255 / 12.92 : ((value / 255 + 0.055) / 1.055) ** 2.4);
    const light = ([red, green, blue]) => 0.2126 * linear(red) + 0.7152 * linear(green) + 0.0722 * linear(blue);
    const behind = (element) => {
        const found = colour(getComputedStyle(element).backgroundColor);
        return (found[3] ?? 1) > 0 || !element.parentElement ? found : behind(element.parentElement);
    };
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    const pale = [];
    while (texts.nextNode()) {
        const element = texts.currentNode.parentElement;
        const isSeen = texts.currentNode.data.trim() && element.checkVisibility() && element.getBoundingClientRect().width > 1;
        if (!isSeen || element.closest('option, script, noscript')) continue;
        const style = getComputedStyle(element);
        const shades = [light(colour(element.closest('svg') ? style.fill : style.color)), light(behind(element))].sort();
        const contrast = (Math.max(...shades) + 0.05) / (Math.min(...shades) + 0.05);
        if (contrast < 4.5) pale.push(`${texts.currentNode.data.trim().slice(0, 30)}: ${contrast.toFixed(2)}`);
    }
    return pale;
})()"""

# Of radio buttons the chosen one is reached; the arrow keys go on from there.
CONTROLS = """[...document.querySelectorAll('button, select, input, summary, [tabindex="0"]')]
    .filter((control) => control.checkVisibility() && !(control.type === 'radio' && !control.checked))"""
NAME = "((control) => control.dataset.key ?? (control.id || `${control.name} ${control.value}`))"

passed, failed = 0, 0


def check(what, fault):
    """Counts a check; `fault` is what is wrong, and empty if nothing is."""
    global passed, failed
    if fault:
        failed += 1
        print(f"FAILED {what}: {fault}", flush=True)
    else:
        passed += 1


def load(api, ended):
    """Some requests all the time, most of them for one key; every tenth is followed."""
    number = 0
    while not ended.wait(0.02):
        number += 1
        ship = MARKUP if number % 4 else f"ship {number % 97}"
        item = {"ship": {"S": ship}, "leg": {"N": str(number % 7)}, "cargo": {"S": "tea" * 200}}
        headers = {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": "DynamoDB_20120810.PutItem"}
        if number % 10 == 0:
            headers["x-evenkeel-trace"] = "1"
        body = json.dumps({"TableName": "voyages", "Item": item}).encode()
        try:
            urllib.request.urlopen(urllib.request.Request(api, body, headers), timeout=5).read()
        except OSError:
            # A node is stopped on purpose.
            pass


def history(now_s):
    """Made-up rows of the last hours, as routers and canaries tell them: one bad stretch, and what happened meanwhile."""
    until_s = now_s - now_s % WINDOW_S - WINDOW_S
    rows = []
    for began_s in range(until_s - 72 * WINDOW_S, until_s, WINDOW_S):
        is_bad = 20 <= (until_s - began_s) // WINDOW_S < 23
        for kind, done in (("router", 9000), ("canary", 150)):
            tally = [[done, done // 50, 7], [done // 3, done // 90]] if is_bad else [[done], [done // 3]]
            latency = [[0, done // 2, done // 3, done // 9, 9, 1], [0, 0, done // 5, done // 9, done // 90]]
            teller = {"kind": kind, "name": "history", "zone": "a", "started_s": 1}
            table = "evenkeel-canary" if kind == "canary" else "voyages"
            at = f"w{began_s:012} {kind} history 1"
            row = {"began_s": began_s, "teller": teller, "all": tally, "latency": latency, "tables": {table: tally}}
            rows.append({"day": began_s // 86400, "at": at, "ends_s": began_s + 86400, **row})
    from_s = until_s - 23 * WINDOW_S
    text = f"node 3 was down {MARKUP}"
    event = {"from_s": from_s, "until_s": from_s + 900, "kind": "node", "text": text, "ends_s": from_s + 86400}
    rows.append({"day": from_s // 86400, "at": f"e{from_s:012} node {text}", **event})
    return rows


def prepare(evenkeel, data):
    """Makes a table, and gives the cluster a past."""
    cluster = ["--cluster", data / "client.toml"]
    keys = ["--partition-key", "ship", "--sort-key", "leg:N"]
    subprocess.run([evenkeel, "table", "create", "voyages", *keys, *cluster], check=True, stdout=subprocess.DEVNULL)
    command = [evenkeel, "import", "--table", "evenkeel-availability", *cluster, "-"]
    lines = "\n".join(json.dumps(row) for row in history(int(time.time())))
    # The canary makes the table, soon after the cluster has started.
    for _ in range(60):
        done = subprocess.run(command, input=lines, text=True, capture_output=True)
        if done.returncode == 0:
            return
        time.sleep(0.5)
    sys.exit(f"the past cannot be written: {done.stderr}")


def look(browser, url, screen, pictures):
    width, height, scheme = screen
    name = f"{width}-{scheme}"
    browser.errors.clear()
    browser.show(url, width, height, scheme)
    for panel, has_data in PANELS.items():
        is_there = browser.until(has_data, 30)
        check(f"{name}: {panel} shows data", "" if is_there else browser.run(f"document.getElementById('{panel}')?.innerText"))
    inspect(browser, name, pictures)
    check(f"{name}: each control is reached by keyboard", ", ".join(sorted(unreached(browser))))
    check(f"{name}: the browser reports no error", "; ".join(browser.errors))


def inspect(browser: Browser, name: str, pictures: pathlib.Path) -> None:
    """Takes a screenshot, and checks layout, contrast and escaping."""
    browser.picture(pictures / f"{name}.png")
    check(f"{name}: nothing is wider than the window", browser.run(TOO_WIDE))
    check(f"{name}: each text can be read", browser.run(PALE))
    check(f"{name}: texts are no markup", browser.run("document.querySelectorAll('main img').length"))


def unreached(browser):
    """The controls to which the Tab key does not lead. Requests that come to the list of the slowest meanwhile, or leave it,
    do not count."""
    controls = f"{CONTROLS}.map({NAME})"
    before, reached = set(browser.run(controls)), set()
    for _ in range(len(before) + 10):
        browser.press_tab()
        reached.add(browser.run(f"{NAME}(document.activeElement)"))
    return before & set(browser.run(controls)) - reached


def lose_a_node(browser, data):
    """A process that stands still is as silent as a lost machine, and `dev` does not start it again."""
    node = int((data / "node-2.pid").read_text())
    os.kill(node, signal.SIGSTOP)
    try:
        is_said = browser.until("verdict.textContent.includes('Node 2 ')", 15)
        check("a lost node is named within 15 s", "" if is_said else browser.run("verdict.textContent"))
    finally:
        os.kill(node, signal.SIGCONT)
    is_well = browser.until("state.dataset.urgency === 'never'", 60)
    check("the page goes on by itself when it is back", "" if is_well else browser.run("state.innerText"))


def main():
    evenkeel, data, console, api, pictures = sys.argv[1:]
    data, pictures = pathlib.Path(data), pathlib.Path(pictures)
    pictures.mkdir(parents=True, exist_ok=True)
    prepare(evenkeel, data)
    ended = threading.Event()
    threading.Thread(target=load, args=(api, ended), daemon=True).start()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        browser = Browser(profile)
        try:
            for screen in SCREENS:
                look(browser, console, screen, pictures)
            lose_a_node(browser, data)
            ended.set()
            with incident.Scenario(evenkeel, browser, check, data.parent) as scenario:
                table_browser.run(scenario, console, api, lambda name: inspect(browser, name, pictures))
            for play in (incident.first_seconds, incident.outage):
                with incident.Scenario(evenkeel, browser, check, data.parent) as scenario:
                    play(scenario, pictures)
        finally:
            ended.set()
            browser.close()
    verdicts.run(evenkeel, check, data.parent)
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
