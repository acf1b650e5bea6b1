"""A user of the DynamoDB API, who remembers what each response promised."""

import base64
import http.client
import itertools
import json
import random
import re
import threading
import time
from collections import Counter
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

from testbed import TIMEOUT_SECONDS, StepError

Json = dict[str, Any]

STREAM_OPERATIONS = {"DescribeStream", "GetShardIterator", "GetRecords"}
# The global indexes of each table. `orders` also has a local index.
GLOBAL_INDEXES = {"orders": ["byGroup"], "stock": ["byGroup", "unwanted"], "scratch": [], "empty": []}
PAYLOAD_BYTES = (100, 1_000, 4_000, 12_000, 30_000)
TTL_SECONDS_MAX = 20
# The router closes idle connections, which would leave the outcome of the next write unknown.
IDLE_SECONDS_MAX = 5


class Reply(NamedTuple):
    status: int
    body: Json

    @property
    def message(self) -> str:
        return str(self.body.get("message") or self.body.get("Message"))

    @property
    def is_disk_full(self) -> bool:
        return self.status == 503 and "the disk is full" in self.message

    def __str__(self) -> str:
        return f"{self.status} {self.message}"


class Api:
    """Calls without retries, on one connection per thread."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.local = threading.local()

    def send(self, operation: str, **body: object) -> Reply:
        if not hasattr(self.local, "connection"):
            self.local.connection = http.client.HTTPConnection(self.address, 8000, timeout=TIMEOUT_SECONDS)
        elif time.monotonic() - self.local.used > IDLE_SECONDS_MAX:
            self.local.connection.close()
        self.local.used = time.monotonic()
        service = "DynamoDBStreams" if operation in STREAM_OPERATIONS else "DynamoDB"
        headers = {"X-Amz-Target": f"{service}_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
        self.local.connection.request("POST", "/", json.dumps(body).encode(), headers)
        response = self.local.connection.getresponse()
        return Reply(response.status, json.loads(response.read()))

    def call(self, operation: str, **body: object) -> Json:
        """Retries for a while, as an SDK does, but never waits for disk space."""
        deadline = time.monotonic() + 20
        while (reply := self.send(operation, **body)).status != 200:
            if reply.status < 500 or reply.is_disk_full or time.monotonic() > deadline:
                raise StepError(f"{operation} of {body.get('TableName', 'the stream')}: {reply}")
            time.sleep(0.5)
        return reply.body

    def scan(self, table: str, **options: object) -> list[Json]:
        items: list[Json] = []
        while True:
            page = self.call("Scan", TableName=table, **options)
            items += page["Items"]
            if "LastEvaluatedKey" not in page:
                return items
            options["ExclusiveStartKey"] = page["LastEvaluatedKey"]


class Presence(Enum):
    STORED = "acknowledged"
    REJECTED = "rejected"
    DELETED = "deleted"
    UNKNOWN = "unknown"


@dataclass
class Row:
    """An item that is put once. Its attributes follow from its number."""

    table: str
    number: int
    expires: int | None
    presence: Presence = Presence.UNKNOWN
    was_stored: bool = False

    def key(self) -> Json:
        return {"id": {"S": f"customer-{self.number % 97}"}, "number": {"N": str(self.number)}}

    def item(self) -> Json:
        source = random.Random(self.number)
        payload = source.randbytes(source.choice(PAYLOAD_BYTES))
        item = self.key() | {
            "group": {"S": f"group-{source.randrange(1000)}"},
            "rank": {"N": str(source.randrange(1000))},
            "payload": {"B": base64.b64encode(payload).decode()},
        }
        return item | {"expires": {"N": str(self.expires)}} if self.expires else item


def schema(partition_key: str, sort_key: str) -> list[Json]:
    return [{"AttributeName": partition_key, "KeyType": "HASH"}, {"AttributeName": sort_key, "KeyType": "RANGE"}]


def definition(table: str) -> Json:
    types = {"id": "S", "number": "N"}
    request: Json = {"TableName": table, "BillingMode": "PAY_PER_REQUEST", "KeySchema": schema("id", "number")}
    for name in GLOBAL_INDEXES[table]:
        types |= {"group": "S", "rank": "N"}
        # Deleting `unwanted` must free so little that the disks stay nearly full.
        projection = {"ProjectionType": "KEYS_ONLY" if name == "unwanted" else "ALL"}
        index = {"IndexName": name, "KeySchema": schema("group", "rank"), "Projection": projection}
        request.setdefault("GlobalSecondaryIndexes", []).append(index)
    if table == "orders":
        index = {"IndexName": "byRank", "KeySchema": schema("id", "rank"), "Projection": {"ProjectionType": "ALL"}}
        request["LocalSecondaryIndexes"] = [index]
    if table in ("orders", "scratch"):
        request["StreamSpecification"] = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
    request["AttributeDefinitions"] = [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]
    return request


def by_number(items: list[Json]) -> dict[int, Json]:
    return {int(item["number"]["N"]): item for item in items}


class Application:
    """Its writes may come from several threads, each with its own rows."""

    def __init__(self, api: Api, seed: int) -> None:
        self.api = api
        self.random = random.Random(seed)
        self.numbers = itertools.count()
        self.rows: list[Row] = []
        self.transactions: list[list[Row]] = []
        # The tables that take puts, with their shares.
        self.weights = {"orders": 10, "stock": 10, "scratch": 1}
        self.lock = threading.Lock()
        self.accepted = 0
        self.errors: Counter[str] = Counter()
        # A kill excuses unknown outcomes of the requests that start before this time.
        self.disturbed_until = 0.0
        self.unexcused: Counter[str] = Counter()

    def create_tables(self) -> None:
        for table in GLOBAL_INDEXES:
            self.api.call("CreateTable", **definition(table))

    def enable_ttl(self) -> None:
        for table in ("orders", "stock"):
            ttl = {"Enabled": True, "AttributeName": "expires"}
            self.api.call("UpdateTimeToLive", TableName=table, TimeToLiveSpecification=ttl)

    def new_row(self, table: str | None = None, may_expire: bool = False) -> Row:
        with self.lock:
            table = table or self.random.choices(list(self.weights), list(self.weights.values()))[0]
            expires = None
            if may_expire and table != "scratch" and self.random.random() < 0.05:
                expires = int(time.time()) + self.random.randint(1, TTL_SECONDS_MAX)
            self.rows.append(Row(table, next(self.numbers), expires))
            return self.rows[-1]

    def write(self, operation: str, **body: object) -> Reply:
        began = time.monotonic()
        reply = self.api.send(operation, **body)
        is_conflict = reply.status == 400 and "Transaction" in reply.body["__type"]
        error = f"{operation}: {reply.status} {re.sub(r'[0-9]+', 'N', reply.message)}"
        with self.lock:
            if reply.status == 200:
                self.accepted += 1
                return reply
            self.errors[error] += 1
            is_excused = reply.status == 500 and began < self.disturbed_until
            if reply.status != 503 and not is_conflict and not is_excused:
                self.unexcused[error] += 1
        return reply

    def put(self, rows: list[Row]) -> Reply:
        """Several rows are put in a transaction."""
        puts = [{"TableName": row.table, "Item": row.item()} for row in rows]
        if len(rows) == 1:
            reply = self.write("PutItem", **puts[0])
        else:
            self.transactions.append(rows)
            reply = self.write("TransactWriteItems", TransactItems=[{"Put": put} for put in puts])
        for row in rows:
            row.presence = {200: Presence.STORED, 500: Presence.UNKNOWN}.get(reply.status, Presence.REJECTED)
            row.was_stored = reply.status == 200
        return reply

    def delete(self, rows: list[Row]) -> Reply:
        """Several rows are deleted in a transaction."""
        deletes = [{"TableName": row.table, "Key": row.key()} for row in rows]
        if len(rows) == 1:
            reply = self.write("DeleteItem", **deletes[0])
        else:
            reply = self.write("TransactWriteItems", TransactItems=[{"Delete": delete} for delete in deletes])
        for row in rows:
            row.presence = {200: Presence.DELETED, 500: Presence.UNKNOWN}.get(reply.status, row.presence)
        return reply

    def deletable(self, table: str) -> list[Row]:
        """The rows that may be stored, except those that are left to TTL."""
        stored = (Presence.STORED, Presence.UNKNOWN)
        return [row for row in self.rows if row.table == table and row.presence in stored and not row.expires]

    def read_table(self, table: str) -> dict[int, Json]:
        """Returns the items, and fails if they contradict any response."""
        items = by_number(self.api.scan(table, ConsistentRead=True))
        now = time.time()
        wrong: dict[str, list[int]] = {}
        for row in self.rows:
            if row.table != table:
                continue
            if row.number not in items:
                if row.presence is Presence.STORED and not (row.expires and row.expires <= now):
                    wrong.setdefault("acknowledged items are lost", []).append(row.number)
            elif row.presence in (Presence.REJECTED, Presence.DELETED):
                wrong.setdefault(f"{row.presence.value} items are stored", []).append(row.number)
            elif items[row.number] != row.item():
                wrong.setdefault("items have changed", []).append(row.number)
        if wrong:
            faults = (f"{len(numbers)} {what}, such as {numbers[:5]}" for what, numbers in wrong.items())
            raise StepError(f"in {table}, {'; '.join(faults)}")
        return items

    def partial_transactions(self) -> str | None:
        """Valid only before the first delete."""
        stored = {number for table in self.weights for number in self.read_table(table)}
        for rows in self.transactions:
            if len({row.number in stored for row in rows}) > 1:
                return f"a transaction stored only some of {rows}"
        return None

    def inexact_index(self, table: str, indexes: list[str]) -> str | None:
        items = self.read_table(table)
        if expiring := sum("expires" in item for item in items.values()):
            return f"{expiring} items of {table} have yet to expire"
        for index in indexes:
            found = self.api.scan(table, IndexName=index)
            if len(found) != len(items) or by_number(found) != items:
                return f"{table} has {len(items)} items, and its index {index} has {len(found)} or different ones"
        return None

    def missing_records(self, table: str) -> str | None:
        """Reads the table's stream, which must have a record of every acknowledged write."""
        stream = self.api.call("DescribeTable", TableName=table)["Table"]["LatestStreamArn"]
        images: dict[tuple[str, int], Json] = {}
        for shard in self.api.call("DescribeStream", StreamArn=stream)["StreamDescription"]["Shards"]:
            start = {"StreamArn": stream, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
            iterator = self.api.call("GetShardIterator", **start)["ShardIterator"]
            while iterator:
                page = self.api.call("GetRecords", ShardIterator=iterator)
                for record in page["Records"]:
                    image = record["dynamodb"].get("NewImage") or record["dynamodb"]["OldImage"]
                    images[record["eventName"], int(image["number"]["N"])] = image
                iterator = page.get("NextShardIterator") if page["Records"] else None
        for row in self.rows:
            if row.table == table and row.was_stored:
                for event in ["INSERT", "REMOVE"] if row.presence is Presence.DELETED else ["INSERT"]:
                    if images.get((event, row.number)) != row.item():
                        return f"the stream of {table} lacks the {event} of {row}"
        return None
