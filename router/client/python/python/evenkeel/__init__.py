"""The native client of Evenkeel, with the names of boto3's resource where they mean the same.

    import evenkeel
    from evenkeel.conditions import Key

    db = evenkeel.connect("evenkeel-data/client.toml")
    berths = db.Table("berths")
    berths.put_item(Item={"port": "Hull", "number": 1, "ship": "Meteor"})
    berths.query(KeyConditionExpression=Key("port").eq("Hull"))["Items"]

Numbers come back as ``Decimal``, binaries as ``bytes``. Other threads go on while a request is under way.
"""

from . import _native
from .conditions import written_out

__all__ = ["ClientError", "Database", "Table", "connect", "connect_regions"]

# As many as boto3 sends at once.
_BATCH_ITEMS = 25


class ClientError(Exception):
    """A request that was refused or not answered. ``response["Error"]`` has ``Code`` and ``Message``."""

    def __init__(self, response, operation_name):
        error = response["Error"]
        super().__init__(f"{operation_name} failed ({error['Code']}): {error['Message']}")
        self.response = response
        self.operation_name = operation_name


def _call(operation, function, *arguments):
    try:
        return function(*arguments)
    except _native.Failure as failure:
        code, message, item = failure.args
    response = {"Error": {"Code": code, "Message": message}}
    if item is not None:
        response["Item"] = item
    raise ClientError(response, operation)


def _check_select(operation: str, request: dict) -> None:
    """Rejects a ``Select`` that contradicts the projection, since one of them would be ignored."""
    select = request.get("Select")
    if select is not None and (select == "SPECIFIC_ATTRIBUTES") != (request.get("ProjectionExpression") is not None):
        message = "Select must be SPECIFIC_ATTRIBUTES if, and only if, there is a ProjectionExpression"
        raise ClientError({"Error": {"Code": "ValidationException", "Message": message}}, operation)


def connect(file="evenkeel-data/client.toml", *, timeout=None):
    """Connects to the cluster that a ``client.toml`` describes. Each request may take ``timeout`` seconds."""
    return Database(_native.Database(file, timeout))


def connect_regions(files, *, timeout=None):
    """Connects to the regions of global tables. ``files`` maps region names to ``client.toml``, in order of preference.

    A request that fails without effect is repeated in the next region. ``timeout`` applies per region.
    """
    return Database(_native.Database.regions(list(dict(files).items()), timeout))


class Database:
    """A connection to a cluster. It may be used by several threads at once, and ends a ``with`` block closed."""

    def __init__(self, native):
        self._native = native

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def Table(self, name):
        """The table of this name. This asks nobody whether there is one."""
        return Table(self._native, name)

    def create_table(self, *, TableName, KeySchema, AttributeDefinitions, BillingMode="PAY_PER_REQUEST"):
        """Makes a table, waits until it can be used, and returns it."""
        if BillingMode != "PAY_PER_REQUEST":
            raise ValueError("only BillingMode PAY_PER_REQUEST is supported")
        types = {one["AttributeName"]: one["AttributeType"] for one in AttributeDefinitions}
        keys = {one["KeyType"]: one["AttributeName"] for one in KeySchema}
        if len(keys) != len(KeySchema) or not set(keys) <= {"HASH", "RANGE"}:
            raise ValueError("KeySchema takes one HASH key and at most one RANGE key")
        if "HASH" not in keys or set(types) != set(keys.values()):
            raise ValueError("KeySchema needs a HASH key, and AttributeDefinitions the types of all keys")
        partition, sort = keys["HASH"], keys.get("RANGE")
        sort = None if sort is None else (sort, types[sort])
        _call("CreateTable", self._native.create_table, TableName, (partition, types[partition]), sort)
        return self.Table(TableName)

    def active_region(self):
        """The region that the next request goes to, or ``None`` for a connection made by ``connect``."""
        return self._native.active_region()

    def latencies(self):
        """How long requests have taken, by kind: ``{"put": {"count": 1, "p50_us": 812.0, …}, …}``."""
        return self._native.latencies()

    def close(self):
        """Waits for requests under way and closes the connections."""
        self._native.close()


class Table:
    """A table. Its methods take the keywords of boto3; what is not supported is refused by name."""

    def __init__(self, native, name):
        self._native = native
        self.name = name

    def __repr__(self):
        return f"evenkeel.Table(name={self.name!r})"

    def _request(self, operation, request):
        return _call(operation, self._native.call, operation, self.name, written_out(request))

    def put_item(self, **request):
        """Puts ``Item``. Also: ``ConditionExpression``, ``ReturnValues``."""
        return self._request("PutItem", request)

    def get_item(self, **request):
        """Reads the item with this ``Key``. Also: ``ConsistentRead``, ``ProjectionExpression``."""
        return self._request("GetItem", request)

    def update_item(self, **request):
        """Changes the item with this ``Key`` by ``UpdateExpression``. Also: ``ConditionExpression``, ``ReturnValues``."""
        return self._request("UpdateItem", request)

    def delete_item(self, **request):
        """Deletes the item with this ``Key``. Also: ``ConditionExpression``, ``ReturnValues``."""
        return self._request("DeleteItem", request)

    def query(self, **request):
        """Reads a page of the items that meet ``KeyConditionExpression``.

        Also: ``FilterExpression``, ``ProjectionExpression``, ``Select``, ``Limit``, ``ScanIndexForward``,
        ``ConsistentRead``, ``ExclusiveStartKey``.
        """
        _check_select("Query", request)
        return self._request("Query", request)

    def scan(self, **request):
        """Reads a page of all items.

        Also: ``FilterExpression``, ``ProjectionExpression``, ``Select``, ``Limit``, ``ConsistentRead``,
        ``ExclusiveStartKey``, ``Segment`` and ``TotalSegments``.
        """
        _check_select("Scan", request)
        return self._request("Scan", request)

    def batch_writer(self):
        """Collects writes and makes them side by side: ``with table.batch_writer() as batch: batch.put_item(…)``."""
        return _BatchWriter(self)

    def delete(self):
        """Deletes the table and its items."""
        _call("DeleteTable", self._native.delete_table, self.name)


class _BatchWriter:
    def __init__(self, table):
        self._table = table
        self._puts = []
        self._deletes = []
        self._is_open = False

    def __enter__(self):
        self._is_open = True
        return self

    def __exit__(self, *_):
        self._is_open = False
        # As in boto3: what was asked for is written, also if an exception ends the block.
        self._flush()

    def put_item(self, Item):
        """Puts an item, soon."""
        self._puts.append(Item)
        self._flush_if_full()

    def delete_item(self, Key):
        """Deletes the item with this key, soon."""
        self._deletes.append(Key)
        self._flush_if_full()

    def _flush_if_full(self):
        # Outside a `with` block, nothing would send the remainder.
        if not self._is_open or len(self._puts) + len(self._deletes) >= _BATCH_ITEMS:
            self._flush()

    def _flush(self):
        puts, deletes = self._puts, self._deletes
        self._puts, self._deletes = [], []
        if puts or deletes:
            _call("BatchWriteItem", self._table._native.write_batch, self._table.name, puts, deletes)
