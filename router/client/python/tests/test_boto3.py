"""A program written for boto3. Every test runs with boto3's resource and with ours; only the fixture `db` differs.

EVENKEEL_TEST_ENDPOINT and EVENKEEL_TEST_CLIENT_FILE name the router and the `client.toml` of `evenkeel dev`.
"""

import multiprocessing
import os
import pickle
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from decimal import Decimal
from http import HTTPStatus
from typing import Any

import boto3
import evenkeel
import pytest
from boto3.dynamodb.conditions import Attr, Key
from boto3.dynamodb.types import Binary
from botocore.exceptions import ClientError, ParamValidationError, WaiterError

ADD_ONE = {"UpdateExpression": "ADD calls :one", "ExpressionAttributeValues": {":one": 1}}


@pytest.fixture(scope="module", params=["boto3", "evenkeel"])
def db(request: pytest.FixtureRequest) -> Any:
    if request.param == "evenkeel":
        return evenkeel.connect(os.environ["EVENKEEL_TEST_CLIENT_FILE"], timeout=30, consistent_index_reads=True)
    session = boto3.Session("test", "test", region_name="us-east-1")
    resource = session.resource("dynamodb", endpoint_url=os.environ["EVENKEEL_TEST_ENDPOINT"])
    # Forked workers would otherwise share boto3's pooled sockets.
    os.register_at_fork(after_in_child=resource.meta.client.close)
    return resource


def schema(*names: str) -> list[dict[str, str]]:
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"))]


@pytest.fixture(scope="module")
def table(db: Any) -> Iterator[Any]:
    keys_only = {"Projection": {"ProjectionType": "KEYS_ONLY"}}
    types = {"port": "S", "berth": "N", "ship": "S", "tons": "N"}
    # Its name is also that of a member of requests and responses.
    created = db.create_table(
        TableName="Item",
        KeySchema=schema("port", "berth"),
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": of} for name, of in types.items()],
        GlobalSecondaryIndexes=[{"IndexName": "byShip", "KeySchema": schema("ship", "berth"), **keys_only}],
        LocalSecondaryIndexes=[{"IndexName": "byTons", "KeySchema": schema("port", "tons"), **keys_only}],
        VectorIndexes=[
            {
                "IndexName": "near",
                "VectorAttribute": {"AttributeName": "position"},
                "Dimensions": 2,
                "DistanceFunction": "DOT_PRODUCT",
                "SearchSchema": [{"AttributeName": "port", "SearchSchemaElementType": "HASH"}],
                **keys_only,
            }
        ],
        BillingMode="PAY_PER_REQUEST",
    )
    created.wait_until_exists(WaiterConfig={"Delay": 1})
    yield created
    created.delete()
    created.wait_until_not_exists(WaiterConfig={"Delay": 1})


@pytest.fixture
def key() -> dict[str, Any]:
    return {"port": uuid.uuid4().hex, "berth": 0}


def read(table: Any, key: dict[str, Any]) -> Any:
    return table.get_item(Key=key, ConsistentRead=True).get("Item")


def fails(code: str, call: Callable[..., Any], **request: Any) -> Any:
    with pytest.raises(ClientError) as raised:
        call(**request)
    assert raised.value.response["Error"]["Code"] == code
    return raised.value


def test_values_round_trip(table: Any, key: dict[str, Any]) -> None:
    deep: Any = 1
    for _ in range(31):
        deep = {"M": deep}
    item = {
        **key,
        'a "name"\n': "\0\\😀",
        "numbers": [10**37, Decimal("-1E-100"), HTTPStatus.OK],
        "B": Binary(b"\0\xff"),
        "empty": ["", b"", [], {}, None, False],
        "sets": [{Binary(b"a"), b"b"}, frozenset({1, 2}), {"a"}],
        "Item": {"N": "text", "CreationDateTime": 1},
        "deep": deep,
        "large": "x" * 390_000,
    }
    assert table.put_item(Item=item)["ResponseMetadata"]["HTTPStatusCode"] == 200
    found = read(table, key)
    assert found == item and found["B"].value == b"\0\xff" and isinstance(found["berth"], Decimal)
    assert isinstance(found["B"], Binary) and pickle.loads(pickle.dumps(found)) == item
    assert table.get_item(Key=key).pop("ResponseMetadata")["HTTPStatusCode"] == 200
    assert table.put_item(Item=found, ReturnValues="ALL_OLD")["Attributes"] == item
    for value in (set(), [deep], "x" * 410_000):
        fails("ValidationException", table.put_item, Item={**key, "value": value})
    for value in (1.5, {1.5}, {True, "a"}, Decimal("NaN"), object()):
        with pytest.raises(TypeError):
            table.put_item(Item={**key, "value": value})


def test_condition_objects(table: Any, key: dict[str, Any]) -> None:
    table.put_item(Item={**key, "name": "Meteor", "cargo": {"tea": [1, 2]}, "draft": 2})
    for condition in (
        Attr("name").begins_with("Met") & Attr("name").contains("eo"),
        Attr("cargo.tea[1]").eq(Attr("draft")),
        Attr("cargo.tea").size().between(2, 3),
        Attr("draft").is_in(list(range(100))),
        Attr("pilot").exists() | Attr("cargo").attribute_type("M"),
    ):
        table.update_item(Key=key, ConditionExpression=condition, **ADD_ONE)
        fails("ConditionalCheckFailedException", table.delete_item, Key=key, ConditionExpression=~condition)
        assert table.query(KeyConditionExpression=Key("port").eq(key["port"]), FilterExpression=~condition)["Count"] == 0
    assert read(table, key)["calls"] == 5 and ADD_ONE["ExpressionAttributeValues"] == {":one": 1}


def test_indexes_are_read_in_pages(db: Any, table: Any, key: dict[str, Any]) -> None:
    name = key["port"]
    with table.batch_writer(overwrite_by_pkeys=["port", "berth"]) as batch:
        for berth in range(30):
            batch.delete_item(Key={**key, "berth": berth})
            batch.put_item(Item={**key, "berth": berth, "ship": name, "tons": -berth, "cargo": "tea"})
    by_ship = {"IndexName": "byShip", "KeyConditionExpression": Key("ship").eq(name) & Key("berth").gte(10)}
    page = table.query(**by_ship, Limit=1, ScanIndexForward=False)
    assert page["Items"] == [page["LastEvaluatedKey"]] == [{"port": name, "berth": 29, "ship": name}]
    paginator = db.meta.client.get_paginator("query")
    for config, end in (({"PageSize": 7}, 30), ({"PageSize": 7, "MaxItems": 5}, 15)):
        pages = paginator.paginate(TableName=table.name, PaginationConfig=config, **by_ship)
        assert [item["berth"] for page in pages for item in page["Items"]] == list(range(10, end))
    full = paginator.paginate(TableName=table.name, Limit=7, **by_ship).build_full_result()
    assert full["Count"] == len(full["Items"]) == 20
    assert table.scan(IndexName="byShip", Select="COUNT", FilterExpression=Attr("ship").eq(name))["Count"] == 30
    by_tons = {"IndexName": "byTons", "KeyConditionExpression": Key("port").eq(name), "ConsistentRead": True}
    fetched = table.query(**by_tons, Limit=1, ProjectionExpression="berth, cargo")
    assert fetched["Items"] == [{"berth": 29, "cargo": "tea"}]
    fails("ValidationException", table.query, **by_ship, ConsistentRead=True)
    fails("ValidationException", table.scan, IndexName="missing")


def test_vectors_are_searched(db: Any, table: Any, key: dict[str, Any]) -> None:
    for berth in range(3):
        table.put_item(Item={**key, "berth": berth, "position": [berth, Decimal("0.1")]})
    search = {
        "TableName": table.name,
        "IndexName": "near",
        "TopK": 2,
        "SearchConditionExpression": "port = :port",
        "ProjectionExpression": "#position",
        "ExpressionAttributeNames": {"#position": "position"},
        "ExpressionAttributeValues": {":port": key["port"]},
    }
    found = db.meta.client.search_vectors(**search, SearchVector=[Decimal("0.5"), 0])["SearchResults"]
    assert found == [{"Item": {"position": [berth, Decimal("0.1")]}, "Score": berth / 2} for berth in (2, 1)]
    assert isinstance(found[0]["Score"], float) and table.vector_indexes[0]["Dimensions"] == 2
    fails("ValidationException", db.meta.client.search_vectors, **search, SearchVector=[1])


def test_batches(db: Any, table: Any, key: dict[str, Any]) -> None:
    keys = [{**key, "berth": berth} for berth in range(101)]
    puts = [{"PutRequest": {"Item": item}} for item in keys[:25]]
    written = db.batch_write_item(RequestItems={table.name: puts}, ReturnItemCollectionMetrics="SIZE")
    assert written["UnprocessedItems"] == {}
    assert written["ItemCollectionMetrics"][table.name][0]["ItemCollectionKey"] == {"port": key["port"]}
    wanted = {"Keys": keys[:100], "ConsistentRead": True, "ProjectionExpression": "berth"}
    found = db.batch_get_item(RequestItems={table.name: wanted}, ReturnConsumedCapacity="TOTAL")
    assert sorted(item["berth"] for item in found["Responses"][table.name]) == list(range(25))
    assert found["UnprocessedKeys"] == {} and found["ConsumedCapacity"][0]["CapacityUnits"] == 100.0
    for invalid in (keys, [key, key]):
        fails("ValidationException", db.batch_get_item, RequestItems={table.name: {"Keys": invalid}})


def test_transactions(db: Any, table: Any, key: dict[str, Any]) -> None:
    client = table.meta.client
    on = [{"TableName": table.name, "Key": {**key, "berth": berth}} for berth in range(4)]
    absent = {"ConditionExpression": "attribute_not_exists(port)", "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
    actions = [
        {"Put": {"TableName": table.name, "Item": {**key, "B": b"1"}, **absent}},
        {"Update": {**on[1], **ADD_ONE}},
        {"Delete": on[2]},
        {"ConditionCheck": {**on[3], **absent}},
    ]
    write, token = client.transact_write_items, {"ClientRequestToken": key["port"]}
    for _ in range(2):
        write(TransactItems=actions, **token)
    fails("IdempotentParameterMismatchException", write, TransactItems=actions[1:], **token)
    fails("ValidationException", write, TransactItems=actions * 2)
    with pytest.raises(db.meta.client.exceptions.TransactionCanceledException) as raised:
        write(TransactItems=actions)
    reasons = raised.value.response["CancellationReasons"]
    assert [reason["Code"] for reason in reasons] == ["ConditionalCheckFailed", "None", "None", "None"]
    assert reasons[0]["Item"] == {"port": {"S": key["port"]}, "berth": {"N": "0"}, "B": {"B": b"1"}}
    gets = [{"Get": {**on[1], "ProjectionExpression": "calls"}}, {"Get": on[2]}]
    assert client.transact_get_items(TransactItems=gets)["Responses"] == [{"Item": {"calls": 1}}, {}]


def test_statements_and_legacy_parameters(table: Any, key: dict[str, Any]) -> None:
    table.update_item(Key=key, AttributeUpdates={"Key": {"Value": [1], "Action": "PUT"}})
    select = {"Statement": 'SELECT * FROM "Item" WHERE port = ?', "Parameters": [key["port"]], "ConsistentRead": True}
    assert table.meta.client.execute_statement(**select)["Items"] == [{**key, "Key": [1]}]


def test_errors(db: Any, table: Any, key: dict[str, Any]) -> None:
    client = db.meta.client
    error = fails("ResourceNotFoundException", db.Table("missing").get_item, Key=key)
    assert isinstance(error, client.exceptions.ResourceNotFoundException)
    assert str(error).startswith("An error occurred (ResourceNotFoundException) when calling the GetItem operation: ")
    assert pickle.loads(pickle.dumps(error)).response["ResponseMetadata"]["HTTPStatusCode"] == 400
    misspelled = {"TableName": table.name, "Item": key, "Condition": "attribute_exists(port)"}
    for call, request in (
        (client.put_item, misspelled),
        (client.transact_write_items, {"TransactItems": [{"Put": misspelled}]}),
        (table.get_item, {}),
        (table.scan, {"Limit": "1"}),
    ):
        with pytest.raises(ParamValidationError):
            call(**request)
    with pytest.raises(WaiterError):
        db.Table("missing").wait_until_exists(WaiterConfig={"MaxAttempts": 1})


def test_tables_are_described_and_changed(db: Any, table: Any) -> None:
    client, tags = db.meta.client, [{"Key": "team", "Value": "harbour"}]
    table.reload()
    assert (table.table_status, table.key_schema) == ("ACTIVE", schema("port", "berth"))
    assert table.creation_date_time > datetime(2020, 1, 1, tzinfo=timezone.utc)
    assert table in db.tables.all()
    client.tag_resource(ResourceArn=table.table_arn, Tags=tags)
    assert client.list_tags_of_resource(ResourceArn=table.table_arn)["Tags"] == tags
    client.update_time_to_live(TableName=table.name, TimeToLiveSpecification={"Enabled": True, "AttributeName": "ends"})
    assert client.describe_time_to_live(TableName=table.name)["TimeToLiveDescription"]["AttributeName"] == "ends"
    for is_protected in (True, False):
        assert table.update(DeletionProtectionEnabled=is_protected).deletion_protection_enabled == is_protected


def test_forked_workers_use_the_connection_of_their_parent(table: Any, key: dict[str, Any]) -> None:
    def work(generations: int) -> None:
        own = {**key, "berth": os.getpid()}
        # An item of this size starts further threads, which a child does not inherit.
        put = {"Put": {"TableName": table.name, "Item": {**own, "log": "x" * 100_000}}}
        table.meta.client.transact_write_items(TransactItems=[put])
        fails("ConditionalCheckFailedException", table.put_item, Item=own, ConditionExpression=Attr("log").not_exists())
        fork = multiprocessing.get_context("fork")
        workers = [fork.Process(target=work, args=(generations - 1,)) for _ in range(generations)]
        for worker in workers:
            worker.start()
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(lambda _: table.update_item(Key=key, **ADD_ONE), range(10)))
        for worker in workers:
            worker.join(60 * generations)
            worker.kill()
        assert [worker.exitcode for worker in workers] == [0] * generations

    work(2)
    assert read(table, key)["calls"] == 50


def test_many_names_and_numbers_come_back_as_written(table: Any, key: dict[str, Any]) -> None:
    numbers = [0, -1, 2**63 - 1, 2**63, -(2**63) - 1, Decimal("0.5"), *range(1000)]
    item = {**key, "lines": [{f'"é{at % 300}': number, f"n{at}": {number}} for at, number in enumerate(numbers)]}
    table.put_item(Item=item)
    assert table.get_item(Key=key, ConsistentRead=True)["Item"] == item
