"""Checks of the table browser: reads, PartiQL, sign-in, and requests from another origin."""

import functools
import http.server
import json
import subprocess
import threading
from collections.abc import Callable

from incident import Key, Scenario, call, says

Inspect = Callable[[str], None]
MARKUP = "<img src=x onerror=alert(1)>"
DIGITS = "12345678901234567890123456789012345678"
SHIP = "Zoë 100% ⛵"
TABLE = {
    "TableName": "cargo",
    "BillingMode": "PAY_PER_REQUEST",
    "KeySchema": [{"AttributeName": "ship", "KeyType": "HASH"}, {"AttributeName": "leg", "KeyType": "RANGE"}],
    "AttributeDefinitions": [
        {"AttributeName": name, "AttributeType": kind}
        for name, kind in {"ship": "S", "leg": "N", "seal": "B", "port": "S"}.items()
    ],
    "GlobalSecondaryIndexes": [{
        "IndexName": "by-seal",
        "KeySchema": [{"AttributeName": "seal", "KeyType": "HASH"}, {"AttributeName": "port", "KeyType": "RANGE"}],
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    }],
}
UNUSUAL_ITEM = {
    "ship": {"S": MARKUP},
    "leg": {"N": DIGITS},
    MARKUP: {"L": [{"NULL": True}, {"BOOL": False}, {"M": {}}, {"NS": [DIGITS]}]},
    "__proto__": {"S": "tea" * 100},
}


def populate(api: str, key: Key) -> None:
    call(api, key, "CreateTable", TABLE)
    call(api, key, "CreateTable", TABLE | {"TableName": "empty"})
    call(api, key, "PutItem", {"TableName": "cargo", "Item": UNUSUAL_ITEM})
    for leg in range(30):
        item = {"ship": {"S": SHIP}, "leg": {"N": str(leg)}, "seal": {"B": "AP8="}, "port": {"S": f"pier {leg}"}}
        call(api, key, "PutItem", {"TableName": "cargo", "Item": item})


def visible(selector: str) -> str:
    return f"document.querySelector({json.dumps(selector)})?.checkVisibility()"


class Page:
    """The table browser, as a user operates it."""

    def __init__(self, scenario: Scenario, console: str, width: int = 1280, scheme: str = "light") -> None:
        self.browser, self.expect, self.check = scenario.browser, scenario.expect, scenario.check
        self.browser.show(f"{console}/browse", width, 844, scheme)

    def element(self, selector: str) -> str:
        if not self.browser.until(visible(selector), 30):
            raise RuntimeError(f"{selector} is not shown: {self.browser.run('document.body.innerText')}")
        return f"document.querySelector({json.dumps(selector)})"

    def click(self, selector: str) -> None:
        self.browser.run(f"{self.element(selector)}.click()")

    def enter(self, **fields: str) -> None:
        for name, value in fields.items():
            field = self.element("#" + name.replace("_", "-"))
            self.browser.run(f"{field}.value = {json.dumps(value)}; {field}.dispatchEvent(new Event('change'))")

    def follow(self, selector: str, expected: str) -> None:
        self.click(selector)
        self.expect(f"{selector} shows {expected}", says("#items", expected))

    def run(self, operation: str, expected: str, **fields: str) -> None:
        self.click(f"[value={operation}]")
        self.enter(**fields)
        self.follow("#run", expected)

    def sign_in(self, key_id: str, secret: str, token: str = "") -> None:
        self.enter(key_id=key_id, secret=secret, token=token)
        self.click("#sign-in button")


def reads_and_statements(page: Page) -> None:
    page.follow("[data-key=empty]", "Page 1: no items")
    page.follow("[data-key=cargo]", "Page 1: 25 items")
    page.expect("the schema has the index", says("#indexes", "by-seal"), says("#indexes", "seal (binary"))
    page.follow("#next", "Page 2: 6 items")
    page.expect("the last page has no successor", "next.disabled")
    page.follow("#previous", "Page 1: 25 items")
    page.run("Query", "Page 1: 25 items", partition_value=SHIP)
    page.follow("#next", "Page 2: 5 items")
    for operator, count in {"=": 1, "<": 10, "<=": 11, ">": 19, ">=": 20}.items():
        page.run("Query", f"Page 1: {count} item", condition=f"#s {operator} :a", sort_value="10")
    page.run("Query", "Page 1: 3 items", condition="#s BETWEEN :a AND :b", sort_end="12", order="descending")
    page.expect("the order is descending", says("#rows td", "12"))
    page.run("Query", "ValidationException", sort_value="ten")
    prefix = {"condition": "begins_with(#s, :a)", "sort_value": "pier 2"}
    page.run("Query", "Page 1: 11 items", source="1", partition_value="AP8=", **prefix)
    page.run("Scan", "Page 1: 25 items")
    page.follow("#next", "Page 2: 5 items")
    page.run("ExecuteStatement", "Page 1: 25 items")
    page.follow("#next", "Page 2: 6 items")
    page.run("ExecuteStatement", "ValidationException", statement="SELEKT")
    page.run("ExecuteStatement", "exceeds 65536 bytes", statement="x" * 70_000)
    page.run("ExecuteStatement", "Statement executed", statement="INSERT INTO empty VALUE {'ship': 'a', 'leg': 1}")
    page.run("ExecuteStatement", "Page 1: 1 item", statement="SELECT * FROM empty")


def item_view(page: Page, name: str, inspect: Inspect) -> None:
    page.browser.errors.clear()
    page.follow("[data-key=cargo]", "Page 1: 25 items")
    page.run("Query", "Page 1: 1 item", partition_value=MARKUP, condition="#s = :a", sort_value=DIGITS)
    inspect(name)
    page.click("#rows button")
    inspect(f"{name}-item")
    plain = {"ship": MARKUP, "leg": int(DIGITS), MARKUP: [None, False, {}, [int(DIGITS)]], "__proto__": "tea" * 100}
    for expected in (plain, UNUSUAL_ITEM):
        text = page.browser.run("json.textContent")
        page.check(f"{name}: the JSON is exact", "" if json.loads(text) == expected else text)
        page.click("#typed")
    page.check(f"{name}: the browser reports no error", "; ".join(page.browser.errors))


def other_origin(scenario: Scenario, console: str) -> None:
    """A page on another local port can neither write through the console nor frame it."""
    (scenario.data.parent / "index.html").write_text("<link rel=icon href=data:,><p id=other>Another site</p>")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(scenario.data.parent))
    server = scenario.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    browser = scenario.browser
    browser.show(f"http://127.0.0.1:{server.server_port}", 1280, 844, "light")
    scenario.expect("the other site opens", visible("#other"))
    server.shutdown()
    browser.run(f"""new Promise((onload) => document.body.append(
        Object.assign(document.createElement('iframe'), {{ src: '{console}/browse', onload }})))""")
    frame = browser.call("Page.getFrameTree")["frameTree"]["childFrames"][0]["frame"]
    scenario.check("framing is blocked", "" if "unreachableUrl" in frame else str(frame))
    request = json.dumps({"Statement": "INSERT INTO cargo VALUE {'ship': 'other', 'leg': 1}"})
    for mode in ("cors", "no-cors"):
        options = {"method": "POST", "mode": mode, "headers": {"x-evenkeel-request": request}, "body": request}
        browser.run(f"fetch('{console}/api/ExecuteStatement', {json.dumps(options)}).catch(() => null)")
    Page(scenario, console).run("ExecuteStatement", "no items", statement="SELECT * FROM cargo WHERE ship = 'other'")
    # The browser logs the attempts that it blocked.
    browser.errors[:] = [error for error in browser.errors if "frame-ancestors" not in error and "CORS" not in error]


def permissions(scenario: Scenario, inspect: Inspect) -> None:
    def command(line: str) -> str:
        return subprocess.check_output([scenario.evenkeel, *line.split(), "--cluster", scenario.data], text=True)

    def console(*flags: str) -> str:
        return scenario.start(r"console: (\S+)\n", "console", "--console-port=0", "--cluster", scenario.data, *flags)[0]

    pattern = r"ready: (http\S+).*KEY_ID=(\S+) AWS_SECRET_ACCESS_KEY=(\S+) "
    api, *key = scenario.start(pattern, "dev", "--port=0", "--authentication=enforce", "--data", scenario.data)
    command("user create ann --allow read:cargo")
    session = json.loads(command("user session ann -o json"))[0]
    Page(scenario, console()).expect("the browser is off by default", says("#unavailable", "--table-browser"))

    page = Page(scenario, console("--table-browser", api), 390, "dark")
    page.sign_in(key[0], "wrong")
    page.expect("a wrong secret is reported", says("#sign-in .fault", "InvalidSignatureException"))
    inspect("browse-sign-in")
    page.sign_in(session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"])
    page.expect("an empty list is explained", says("#names", "No tables"))
    inspect("browse-empty")
    populate(api, tuple(key))
    page.click("#refresh")
    page.follow("[data-key=cargo]", "Page 1: 25 items")
    page.expect("only permitted tables are listed", "names.children.length === 1")
    for statement in ("SELECT * FROM empty", "DELETE FROM cargo WHERE ship = 'a' AND leg = 1"):
        page.run("ExecuteStatement", "AccessDeniedException", statement=statement)
    inspect("browse-denied")
    page.expect("the key is not stored", "localStorage.length + sessionStorage.length + document.cookie.length === 0")
    page.click("#account")
    page.expect("signing out discards the data", visible("#sign-in"), "names.children.length === 0")


def run(scenario: Scenario, console: str, api: str, inspect: Inspect) -> None:
    """`console` and `api` belong to a `dev` without authentication. `inspect` checks and saves the screen."""
    populate(api, ("any", "any"))
    reads_and_statements(Page(scenario, console))
    for width, scheme in ((1280, "light"), (390, "dark")):
        item_view(Page(scenario, console, width, scheme), f"browse-{width}-{scheme}", inspect)
    other_origin(scenario, console)
    permissions(scenario, inspect)
