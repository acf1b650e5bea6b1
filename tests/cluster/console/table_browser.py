"""Checks of the table browser: reads, filters, editing, PartiQL, sign-in, and requests from another origin."""

import functools
import http.server
import json
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from incident import TIMEOUT_S, Key, Scenario, call, says

Inspect = Callable[[str], None]
Item = dict[str, Any]
ANY_KEY = ("any", "any")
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
KEY: Item = {"ship": {"S": "a"}, "leg": {"N": "1"}}
CONTROL_KEY = 2
UNUSUAL_ITEM = {
    "ship": {"S": MARKUP},
    "leg": {"N": DIGITS},
    MARKUP: {"L": [{"NULL": True}, {"BOOL": False}, {"M": {}}, {"NS": [DIGITS]}]},
    "__proto__": {"S": "tea" * 100},
}

# Counts requests in `sent`, and records questions in `asked`. `before` can delay or fail a request.
SPY = """{
    const send = fetch;
    Object.assign(window, { sent: [], asked: [], answer: true, before: () => {} });
    window.confirm = (question) => asked.push(question) && answer;
    window.fetch = async (url, options) => {
        sent.push(url.split('/').at(-1));
        await before(sent.at(-1));
        return send(url, options);
    };
}"""
HOLD_STATEMENTS = "before = (name) => name === 'ExecuteStatement' && new Promise((resolve) => { window.release = resolve; })"
RELEASE = "before = () => {}; release()"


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

    def press(self, selector: str, count: int) -> None:
        """Clicks with the mouse. A `count` of 2 is the second click of a double click."""
        self.browser.run(f"{self.element(selector)}.scrollIntoView()")
        box = self.browser.run(f"{self.element(selector)}.getBoundingClientRect().toJSON()")
        for kind in ("mousePressed", "mouseReleased"):
            self.browser.call("Input.dispatchMouseEvent", type=kind, x=box["x"] + 5, y=box["y"] + 5, button="left", clickCount=count)

    def press_enter(self, selector: str, **options: object) -> None:
        self.browser.run(f"{self.element(selector)}.focus()")
        self.browser.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r", windowsVirtualKeyCode=13, **options)

    def spy(self) -> None:
        self.element("#workspace")
        self.browser.run(SPY)

    def sent_statements(self) -> int:
        """The number of statements sent since the last call."""
        return list(self.browser.run("sent.splice(0)")).count("ExecuteStatement")

    def enter(self, **fields: str) -> None:
        for name, value in fields.items():
            field = self.element("#" + name.replace("_", "-"))
            self.browser.run(f"{field}.value = {json.dumps(value)}")
            self.browser.run(f"{field}.dispatchEvent(new Event('change', {{ bubbles: true }}))")

    def follow(self, selector: str, expected: str) -> None:
        self.click(selector)
        self.expect(f"{selector} shows {expected}", says("#items", expected))

    def run(self, operation: str, expected: str, **fields: str) -> None:
        self.click(f"[value={operation}]")
        self.enter(**fields)
        self.follow("#run", expected)

    def edit(self) -> Item:
        """Loads the open item into the editor, discarding any draft."""
        self.browser.run("window.confirm = () => true")
        self.click("#edit")
        self.element("#save:enabled")
        return dict(json.loads(self.browser.run("draft.value")))

    def save(self, item: Item | str, expected: str) -> None:
        self.enter(draft=item if isinstance(item, str) else json.dumps(item))
        self.click("#save")
        self.expect(f"saving shows {expected}", says("#item", expected))

    def equal(self, what: str, actual: object, expected: object) -> None:
        self.check(what, "" if actual == expected else repr(actual)[:500])

    def texts(self, selector: str) -> list[str]:
        return list(self.browser.run(f"[...document.querySelectorAll('{selector}')].map((e) => e.innerText)"))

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
    delete = "/* it's */ delete FROM empty WHERE leg = 1 AND ship = 'a'"
    page.run("ExecuteStatement", "Deleted 1 item", statement=f"{delete}; -- *")
    for ending in ("", " RETURNING ALL OLD *"):
        page.run("ExecuteStatement", "No item matched", statement=delete + ending)


def populate_grid(api: str) -> None:
    roles = {"a": "HASH", "b": "HASH", "c": "RANGE", "d": "RANGE"}
    projection = {"Projection": {"ProjectionType": "ALL"}}
    schema = [{"AttributeName": name, "KeyType": role} for name, role in roles.items()]
    vector = {"VectorAttribute": {"AttributeName": "v"}, "Dimensions": 3, "DistanceFunction": "COSINE"}
    call(api, ANY_KEY, "CreateTable", TABLE | {
        "TableName": "grid",
        "AttributeDefinitions": [{"AttributeName": name, "AttributeType": "N"} for name in ("ship", "leg", *roles)],
        "GlobalSecondaryIndexes": [{"IndexName": "composite", "KeySchema": schema, **projection}],
        "VectorIndexes": [{"IndexName": "nearest", **vector, **projection}],
    })
    for start in range(0, 2100, 25):
        rows = [{"ship": 0, "leg": n, "a": n % 70, "b": 1, "c": n // 700, "d": n} for n in range(start, start + 25)]
        puts = [{"PutRequest": {"Item": {name: {"N": str(n)} for name, n in row.items()}}} for row in rows]
        pending = {"grid": puts}
        while pending:
            pending = call(api, ANY_KEY, "BatchWriteItem", {"RequestItems": pending})["UnprocessedItems"]
    deadline = time.monotonic() + TIMEOUT_S
    while call(api, ANY_KEY, "Scan", {"TableName": "grid", "IndexName": "composite", "Select": "COUNT"})["Count"] < 2100:
        if time.monotonic() > deadline:
            raise RuntimeError("the index did not catch up")
        time.sleep(0.1)


def indexes_and_filters(page: Page, inspect: Inspect) -> None:
    page.follow("[data-key=grid]", "Page 1: 25 items")
    page.expect("the partition key has two attributes", says("#indexes", "a (number), b (number)"))
    page.expect("a vector index is listed but is no source", says("#indexes", "3 dimensions"), "source.length === 2")
    page.run("Scan", "Page 1: 25 items", filter_name="a", filter_type="N", filter_value="0")
    legs = page.texts("#rows [data-name=leg]")
    page.follow("#next", "Page 2: 5 items")
    legs += page.texts("#rows [data-name=leg]")
    page.equal("each match appears once", list(map(int, legs)), list(range(0, 2100, 70)))
    page.run("Scan", "Page 1: no items", filter_type="S")
    page.browser.run("for (const id of ['run', 'stop']) document.getElementById(id).click()")
    page.expect("a stopped search can continue", says("#progress", "continue with Next"))
    page.run("Scan", "Page 1: 25 items", source="1", filter_test="attribute_exists(#f)")
    page.follow("#next", "Page 2: 25 items")
    first = {"partition_value": "0", "partition_value2": "1", "condition": "#s = :a", "sort_value": "0"}
    page.run("Query", "Page 1: 10 items", filter_name="leg", **first)
    page.run("Query", "Page 1: 2 items", condition2="#s < :a", sort_value2="100")
    inspect("browse-filter")
    page.run("Query", "Page 1: 10 items", condition="#s <= :a")


def editing(page: Page, api: str, inspect: Inspect) -> None:
    key: Item = {"ship": {"S": " a "}, "leg": {"N": DIGITS}}
    values: Item = {
        "a": {"S": "42"}, "b": {"N": "42"}, "c": {"BS": ["AP8="]}, "d": {"NS": [DIGITS]}, "e": {"NULL": True},
        "__proto__": {"S": "\r\n"}, "it's \"a.b\"?": {"L": [{"M": {}}]},
    }
    small = key | values | {"seal": {"B": "AP8="}, "port": {"S": "pier"}}
    bulk = {"text": {"S": "x" * 100_000}}
    wide = small | {f"w{n}": {"N": str(n)} for n in range(1000)} | {"z": {"L": [{"M": bulk}]}}

    def request(operation: str, **members: Item) -> Item:
        return call(api, ANY_KEY, operation, {"TableName": "empty", **members})

    def stored(key: Item) -> object:
        return call(api, ANY_KEY, "GetItem", {"TableName": "empty", "Key": key, "ConsistentRead": True}).get("Item")

    request("PutItem", Item=wide)
    page.follow("[data-key=empty]", "Page 1: 1 item")
    cells = page.texts("#rows tbody :is(button, td)")[:6]
    page.equal("rows show types", cells, ['" a "', DIGITS, r'"\r\n"', '"42"', "42", "<<base64(AP8=)>>"])
    page.enter(source="1")
    page.browser.run("run.click()")
    page.expect("the index catches up", f"{visible('#rows button')} || run.click()")
    page.click("#rows button")
    page.equal("the editor has the attributes that the index lacks", page.edit(), wide)
    inspect("browse-edit")
    page.save(wide | {"b": {"N": int(DIGITS)}}, "Quote numbers")
    edited = wide | dict(zip(values, [*values.values()][1:] + [values["a"]], strict=True))
    edited |= {f"w{n}": {"BOOL": True} for n in range(131)} | {"z": {"L": [{"M": bulk | {"new": values["d"]}}]}}
    del edited["w999"]
    page.save(edited, "Saved.")
    page.equal("an edit is exact", stored(key), edited)

    page.edit()
    request("PutItem", Item=small)
    page.save(edited | {"a": {"S": "mine"}}, "changed or deleted")
    page.expect("a conflict keeps the draft", "draft.value.includes('mine')")
    page.equal("a conflict writes nothing", page.edit(), small)
    other = key | {"leg": {"N": "1"}}
    page.save(small | other, "Saved as a new item")
    page.equal("a changed key makes a copy", [stored(key), stored(other)], [small, small | other])
    page.edit()
    page.save(key, "already exists")

    # Holds the update back, so that the other client writes after the editor's last read.
    page.browser.run("""{ const send = fetch; window.fetch = async (url, options) => {
        if (url.endsWith('ExecuteStatement')) await new Promise((resolve) => { window.release = resolve; });
        return send(url, options);
    }; }""")
    theirs = small | other | {"a": {"S": "theirs"}}
    for name, operation, members in (("a", "PutItem", {"Item": theirs}), ("new", "DeleteItem", {"Key": other})):
        page.enter(draft=json.dumps(page.edit() | {name: {"S": "mine"}}))
        page.click("#save")
        page.expect("the update is held back", "Boolean(window.release)")
        request(operation, **members)
        page.browser.run("release(); delete window.release")
        page.expect(f"a racing {operation} is detected", says("#item", "changed or deleted"))
        page.equal(f"a racing {operation} is preserved", stored(other), members.get("Item"))
    page.click("#edit")
    page.expect("a deleted item cannot be reloaded", says("#item", "no longer exists"))


def open_new_table(page: Page, api: str, name: str) -> Callable[[], list[Item]]:
    """Creates a table with one item and selects it. Returns a function that reads its items."""
    page.spy()
    call(api, ANY_KEY, "CreateTable", TABLE | {"TableName": name})
    call(api, ANY_KEY, "PutItem", {"TableName": name, "Item": KEY | {"n": {"N": "0"}}})
    page.click("#refresh")
    page.follow(f"[data-key={name}]", "Page 1: 1 item")
    return lambda: list(call(api, ANY_KEY, "Scan", {"TableName": name, "ConsistentRead": True})["Items"])


def repeated_writes(page: Page, api: str) -> None:
    stored = open_new_table(page, api, "counter")
    page.click("[value=ExecuteStatement]")
    page.enter(statement="UPDATE counter SET n = n + 1 WHERE ship = 'a' AND leg = 1")
    page.press("#run", 1)
    page.expect("the first click writes", says("#progress", "Statement executed"))
    page.press("#run", 2)
    page.equal("the second click does not", page.sent_statements(), 1)
    page.element("#run:enabled")
    page.press_enter("#run", autoRepeat=True)
    page.equal("nor does a held key", page.sent_statements(), 0)
    page.element("#run:enabled")
    page.browser.run("answer = false")
    page.press_enter("#statement", modifiers=CONTROL_KEY)
    page.equal("the same write needs confirmation", [page.sent_statements(), page.browser.run("asked.length")], [0, 1])

    page.element("#run:enabled")
    page.browser.run(f"answer = true; {HOLD_STATEMENTS}")
    page.click("#run")
    page.click("#refresh")
    page.expect("the table is reopened", "sent.includes('DescribeTable')", says("#indexes", "counter"))
    page.press_enter("#statement", modifiers=CONTROL_KEY)
    page.browser.run("request.requestSubmit()")
    page.equal("a statement in flight is not repeated", page.sent_statements(), 1)
    page.browser.run(RELEASE)
    page.expect("its outcome is shown", says("#progress", "Statement executed"))
    page.equal("each intended write counts once", stored(), [KEY | {"n": {"N": "2"}}])

    page.run("Scan", "Page 1: 1 item")
    page.click("#rows button")
    page.enter(draft=json.dumps(page.edit() | {"leg": {"N": "2"}}))
    page.browser.run(f"{HOLD_STATEMENTS}; editor.requestSubmit(); editor.requestSubmit()")
    page.equal("a save in flight is not repeated", page.sent_statements(), 1)
    page.browser.run(RELEASE)
    page.expect("the save ends", says("#item", "Saved"))
    page.press("#delete", 2)
    page.equal("a double click that ends on Delete does nothing", page.sent_statements(), 0)


def duplicate_names(page: Page, api: str) -> None:
    stored = open_new_table(page, api, "names")
    page.click("#rows button")
    original = page.edit()
    for name, members in {
        "n": '"n": {"N": "1"}, "n" : {"N": "2"}',
        "deep": r'"l": {"L": [{"M": {"deep": {"S": "}"}, "d\u0065ep": {"S": "b"}}}]}',
    }.items():
        page.edit()
        page.save(f"{json.dumps(KEY)[:-1]}, {members}}}", f'"{name}" appears twice')
        page.equal(f"a duplicate {name} saves nothing", stored(), [original])
    page.edit()
    page.save(KEY | {"m": {"M": {"m": {"S": '"m": {"m": \\'}, "n": {"S": "n"}}}, "n": {"S": "m"}}, "Saved.")


def stored_item_after_save(page: Page, api: str) -> None:
    open_new_table(page, api, "numbers")
    page.click("#rows button")
    page.save(page.edit() | {"n": {"N": "01.50"}}, "Saved.")
    shown = page.texts("#json") + page.texts("#rows [data-name=n]")
    page.equal("the dialog and the row show the stored number", ['"n": 1.5' in shown[0], shown[1]], [True, "1.5"])
    draft = page.edit() | {"n": {"N": "2"}}
    page.browser.run("sent = []; before = (name) => name === 'Query' && sent.includes('ExecuteStatement') && Promise.reject()")
    page.save(draft, "Saved. Reading it back failed")
    page.expect("the draft does not pass for the stored item", "json.hidden")


def new_and_delete(page: Page, api: str, inspect: Inspect) -> None:
    stored = open_new_table(page, api, "fleet")
    original = stored()
    page.click("#new")
    page.equal("a new item has blank keys", json.loads(page.browser.run("draft.value")), {"ship": {"S": ""}, "leg": {"N": ""}})
    inspect("browse-new")
    page.save(KEY, "already exists")
    page.equal("a new item overwrites nothing", stored(), original)
    second = KEY | {"leg": {"N": "2"}}
    page.save(second, "Saved as a new item")
    page.click("#close")
    page.click("#rows button")
    page.browser.run("answer = false; sent = []")
    page.click("#delete")
    question = 'Delete the item with ship = "a", leg = 1 from fleet?'
    page.equal("Delete asks first", [page.browser.run("asked"), page.sent_statements()], [[question], 0])
    page.browser.run("answer = true")
    page.click("#delete")
    page.expect("the row is removed", says("#item", "Deleted."), "rows.children.length === 0")
    page.equal("only that item is deleted", stored(), [second])


def statement_per_table(page: Page) -> None:
    statement = "DELETE FROM cargo WHERE ship = 'a' AND leg = 1"
    page.follow("[data-key=cargo]", "Page 1")
    page.click("[value=ExecuteStatement]")
    page.enter(statement=statement)
    for name, expected in (("empty", 'SELECT * FROM "empty"'), ("cargo", statement)):
        page.click(f"[data-key={name}]")
        page.equal(f"{name} has its own statement", page.browser.run("statement.value"), expected)


def empty_statement_pages(page: Page) -> None:
    page.spy()
    page.run("ExecuteStatement", "Page 1: 1 item", statement="SELECT * FROM grid WHERE d = 2099")
    page.run("ExecuteStatement", "Page 1: 25 items", statement="SELECT * FROM grid WHERE a = 69")
    legs = page.texts("#rows [data-name=leg]")
    page.follow("#next", "Page 2: 5 items")
    legs += page.texts("#rows [data-name=leg]")
    page.equal("a statement shows each match once", list(map(int, legs)), list(range(69, 2100, 70)))
    page.browser.run("sent = []; for (const id of ['run', 'stop']) document.getElementById(id).click()")
    page.expect("a statement can be stopped", says("#progress", "continue with Next"), "sent.length === 1")
    page.follow("#next", "Page 2: 25 items")


def no_quorum(scenario: Scenario) -> None:
    pattern = r"ready: (http\S+).*console: +(\S+)\s"
    api, console = scenario.start(pattern, "dev", "--processes", "--port=0", "--console-port=0", "--data", scenario.data)
    call(api, ANY_KEY, "CreateTable", TABLE)
    with scenario.paused(1), scenario.paused(2):
        page = Page(scenario, console)
        # The leader serves reads until its lease ends.
        retry = f"{says('#names', 'cargo')} && refresh.click()"
        page.expect("the list fails without a quorum", f"{visible('#list .fault')} || {retry}")
        (text,) = page.texts("#list")
        is_explained = "tables are unknown. ListTables failed: " in text and "No tables" not in text
        page.check("the tables are unknown, not absent", "" if is_explained else text)
    page.expect("the list recovers", f"{says('#names', 'cargo')} || refresh.click()")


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
    page.click("#rows button")
    page.save(page.edit() | {"note": {"S": "mine"}}, "AccessDeniedException")
    page.click("#close")
    for statement in ("SELECT * FROM empty", "DELETE FROM cargo WHERE ship = 'a' AND leg = 1"):
        page.run("ExecuteStatement", "AccessDeniedException", statement=statement)
    inspect("browse-denied")
    page.expect("the key is not stored", "localStorage.length + sessionStorage.length + document.cookie.length === 0")
    page.click("#account")
    page.expect("signing out discards the data", visible("#sign-in"), "names.children.length === 0")


def run(scenario: Scenario, console: str, api: str, inspect: Inspect) -> None:
    """`console` and `api` belong to a `dev` without authentication. `inspect` checks and saves the screen."""
    populate(api, ANY_KEY)
    reads_and_statements(Page(scenario, console))
    populate_grid(api)
    indexes_and_filters(Page(scenario, console), inspect)
    editing(Page(scenario, console, 390, "dark"), api, inspect)
    for check in (repeated_writes, duplicate_names, stored_item_after_save):
        check(Page(scenario, console), api)
    new_and_delete(Page(scenario, console, 390, "dark"), api, inspect)
    statement_per_table(Page(scenario, console))
    empty_statement_pages(Page(scenario, console))
    for width, scheme in ((1280, "light"), (390, "dark")):
        item_view(Page(scenario, console, width, scheme), f"browse-{width}-{scheme}", inspect)
    other_origin(scenario, console)
    for play in (functools.partial(permissions, inspect=inspect), no_quorum):
        with Scenario(scenario.evenkeel, scenario.browser, scenario.check, scenario.data.parent) as own:
            play(own)
