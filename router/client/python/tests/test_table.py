"""The package against a running cluster, whose `client.toml` is the first argument.

Each function named `test_…` is one test. The closing line is `N passed, M failed`.
"""

import sys
import threading
from decimal import Decimal

import harness

import evenkeel
from evenkeel.conditions import Attr, Key

db = evenkeel.connect(sys.argv[1], timeout=30)


def create(name, *keys):
    return db.create_table(
        TableName=name,
        KeySchema=[{"AttributeName": key, "KeyType": kind} for (key, _), kind in zip(keys, ("HASH", "RANGE"))],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": of} for key, of in keys],
    )


def refused(code, call, **arguments):
    """The error with this code that a call must raise."""
    try:
        call(**arguments)
    except evenkeel.ClientError as error:
        assert error.response["Error"]["Code"] == code, error.response
        return error
    raise AssertionError(f"{code} was expected")


def test_all_types_come_back():
    table = create("types", ("pk", "S"))
    item = {
        "pk": "all",
        "text": "Grüße 😀",
        "number": Decimal("-1234567890123456789012345678901234567.8"),
        "bytes": bytes(range(256)),
        "yes": True,
        "nothing": None,
        "map": {"list": [1, "two", {"three": Decimal("3")}], "empty": {}},
        "texts": {"a", "b"},
        "numbers": {1, Decimal("2.5")},
        "blobs": {b"a", b"b"},
    }
    table.put_item(Item=item)
    assert table.get_item(Key={"pk": "all"}, ConsistentRead=True) == {"Item": item}
    part = table.get_item(
        Key={"pk": "all"}, ProjectionExpression="#m.#l[2], yes", ExpressionAttributeNames={"#m": "map", "#l": "list"}
    )
    assert part == {"Item": {"yes": True, "map": {"list": [{"three": 3}]}}}, part
    assert table.get_item(Key={"pk": "none"}) == {}


def test_what_cannot_be_stored_is_refused_with_a_reason():
    table = create("refused", ("pk", "S"))
    deep = []
    deep.append(deep)
    for value, kind, text in [
        (1.5, TypeError, "Decimal"),
        (object(), TypeError, "object"),
        (set(), TypeError, "non-empty"),
        ({1, "a"}, TypeError, "only strings"),
        (deep, evenkeel.ClientError, "levels"),
        (10**200, evenkeel.ClientError, ""),
    ]:
        try:
            table.put_item(Item={"pk": "a", "value": value})
        except kind as error:
            assert text in str(error), error
        else:
            raise AssertionError(f"a {type(value).__name__} was stored")
    error = refused("ValidationException", table.put_item, Item={"pk": "a"}, ReturnItemCollectionMetrics="SIZE")
    assert "ReturnItemCollectionMetrics" in str(error)
    refused("ValidationException", table.put_item, Item={"no": "key"})


def test_the_way_to_a_value_that_cannot_be_stored_is_named():
    table = create("ways", ("pk", "S"))
    cargo = {"tons": [1, 2, 3.5]}
    for item, way in [
        ({"tons": 3.5}, "attribute tons: "),
        ({"ship": {"cargo": cargo}}, "attribute ship.cargo.tons[2]: "),
        ({"tags": {"a", 1}}, "attribute tags: "),
    ]:
        try:
            table.put_item(Item={"pk": "a", **item})
        except TypeError as error:
            assert str(error).startswith(way), error
        else:
            raise AssertionError(f"{item} was stored")


def test_updates_and_conditions():
    table = create("berths", ("port", "S"), ("number", "N"))
    key = {"port": "Hull", "number": 1}
    table.put_item(Item={**key, "ship": "Meteor", "calls": 1})
    changed = table.update_item(
        Key=key,
        UpdateExpression="SET ship = :s ADD calls :one",
        ConditionExpression=Attr("ship").eq("Meteor"),
        ExpressionAttributeValues={":s": "Aurora", ":one": 1},
        ReturnValues="UPDATED_NEW",
    )
    assert changed == {"Attributes": {"ship": "Aurora", "calls": 2}}, changed
    error = refused(
        "ConditionalCheckFailedException",
        table.delete_item,
        Key=key,
        ConditionExpression="ship = :s",
        ExpressionAttributeValues={":s": "Meteor"},
        ReturnValuesOnConditionCheckFailure="ALL_OLD",
    )
    assert error.response["Item"]["ship"] == "Aurora" and error.operation_name == "DeleteItem"
    assert table.delete_item(Key=key, ReturnValues="ALL_OLD")["Attributes"]["calls"] == 2
    assert table.get_item(Key=key, ConsistentRead=True) == {}
    refused("ValidationException", table.update_item, Key=key, UpdateExpression="SET ship =")


def test_queries_and_scans_go_on_where_the_page_before_ended():
    table = create("pages", ("port", "S"), ("number", "N"))
    with table.batch_writer() as batch:
        for port in ("Hull", "Oslo"):
            for number in range(40):
                batch.put_item(Item={"port": port, "number": number, "even": number % 2 == 0})
        batch.delete_item(Key={"port": "Hull", "number": 100})

    def all_of(read, **request):
        found = []
        while True:
            page = read(ConsistentRead=True, **request)
            assert page["Count"] == len(page["Items"]) <= page["ScannedCount"]
            found += page["Items"]
            if "LastEvaluatedKey" not in page:
                return found
            request["ExclusiveStartKey"] = page["LastEvaluatedKey"]

    condition = Key("port").eq("Hull") & Key("number").between(10, 29)
    found = all_of(
        table.query, KeyConditionExpression=condition, FilterExpression=Attr("even").eq(True), Limit=7,
        ScanIndexForward=False,
    )
    assert [item["number"] for item in found] == list(range(28, 9, -2))
    assert len(all_of(table.scan)) == 80
    assert table.scan(Select="COUNT", ConsistentRead=True) == {"Count": 80, "ScannedCount": 80}
    refused("ValidationException", table.scan, Select="ALL_PROJECTED_ATTRIBUTES")
    parts = [all_of(table.scan, Segment=part, TotalSegments=3, Limit=11) for part in range(3)]
    assert sum(len(part) for part in parts) == 80
    refused("ValidationException", table.query, KeyConditionExpression="port = :p")
    refused("ValidationException", table.query, KeyConditionExpression=Key("ship").eq("Meteor"))


def test_a_batch_has_an_item_once():
    table = create("batch", ("pk", "S"))

    def twice():
        with table.batch_writer() as batch:
            batch.put_item(Item={"pk": "a"})
            batch.delete_item(Key={"pk": "a"})

    assert "duplicates" in str(refused("ValidationException", twice))


def test_a_batch_writer_outside_a_block_writes_at_once() -> None:
    table = create("unbuffered", ("pk", "S"))
    with table.batch_writer() as batch:
        batch.put_item(Item={"pk": "a"})
    batch.put_item(Item={"pk": "b"})
    table.batch_writer().put_item(Item={"pk": "c"})
    assert table.scan(ConsistentRead=True)["Count"] == 3


def test_arguments_that_would_be_ignored_are_rejected() -> None:
    table = create("ignored", ("pk", "S"))
    refused("ValidationException", table.scan, Select="SPECIFIC_ATTRIBUTES")
    refused("ValidationException", table.scan, Select="ALL_ATTRIBUTES", ProjectionExpression="pk")
    assert table.scan(Select="SPECIFIC_ATTRIBUTES", ProjectionExpression="pk")["Items"] == []
    try:
        db.create_table(
            TableName="mistyped",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "SORT"}],
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "sk")],
        )
    except ValueError as error:
        assert "RANGE" in str(error)
    else:
        raise AssertionError("the sort key was ignored")


def test_a_batch_that_an_exception_ends_is_written_all_the_same():
    table = create("ended", ("pk", "S"))
    try:
        with table.batch_writer() as batch:
            batch.put_item(Item={"pk": "a"})
            raise KeyError("b")
    except KeyError:
        pass
    assert table.scan(ConsistentRead=True)["Count"] == 1


def test_tables_are_made_once_and_deleted():
    table = create("life", ("pk", "S"))
    refused("ResourceInUseException", lambda: create("life", ("pk", "S")))
    table.delete()
    refused("ResourceNotFoundException", table.get_item, Key={"pk": "a"})
    refused("ResourceNotFoundException", table.scan)


def test_threads_share_a_connection_and_requests_are_timed():
    table = create("threads", ("pk", "N"))
    before = db.latencies().get("put", {"count": 0})["count"]

    def write(first):
        for number in range(first, first + 50):
            table.put_item(Item={"pk": number})

    threads = [threading.Thread(target=write, args=(first,)) for first in range(0, 200, 50)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert table.scan(ConsistentRead=True)["Count"] == 200
    told = db.latencies()["put"]
    assert told["count"] == before + 200
    assert 0 < told["p50_us"] <= told["p99_us"] <= told["max_us"]


def test_a_connection_to_regions_serves_items_but_deletes_no_table():
    create("regions", ("pk", "S"))
    with evenkeel.connect_regions({"us": sys.argv[1], "eu": sys.argv[1]}, timeout=30) as regions:
        table = regions.Table("regions")
        table.put_item(Item={"pk": "a"})
        refused("ValidationException", table.delete)
        assert table.scan(ConsistentRead=True)["Items"] == [{"pk": "a"}]
        refused("ResourceNotFoundException", regions.Table("nowhere").scan)
        assert (regions.active_region(), db.active_region()) == ("us", None)


def test_a_missing_file_is_named():
    try:
        evenkeel.connect("/nowhere/client.toml")
    except ConnectionError as error:
        assert "/nowhere/client.toml" in str(error)
    else:
        raise AssertionError("there is no such file")


status = harness.run(dict(globals()))
db.close()
sys.exit(status)
