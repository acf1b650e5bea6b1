"""A program that follows the README of release 0.5.0. Do not edit it to make a change pass: applications would fail too.

EVENKEEL_TEST_CLIENT_FILE names the `client.toml` of `evenkeel dev`.
"""

import os
from decimal import Decimal

import evenkeel
import pytest
from evenkeel.conditions import Attr, Key

FILE = os.environ["EVENKEEL_TEST_CLIENT_FILE"]


def test_the_program_of_the_guide() -> None:
    db = evenkeel.connect(FILE, timeout=30, consistent_index_reads=True)
    berths = db.create_table(
        TableName="guide",
        KeySchema=[{"AttributeName": "port", "KeyType": "HASH"}, {"AttributeName": "number", "KeyType": "RANGE"}],
        AttributeDefinitions=[
            {"AttributeName": "port", "AttributeType": "S"},
            {"AttributeName": "number", "AttributeType": "N"},
        ],
    )
    berths.put_item(Item={"port": "Hull", "number": 1, "ship": "Meteor"})
    berths.update_item(
        Key={"port": "Hull", "number": 1},
        UpdateExpression="SET ship = :s",
        ConditionExpression=Attr("ship").eq("Meteor"),
        ExpressionAttributeValues={":s": "Aurora"},
    )
    first = {"port": "Hull", "number": Decimal(1), "ship": "Aurora"}
    assert berths.query(KeyConditionExpression=Key("port").eq("Hull"))["Items"] == [first]
    assert db.latencies()["put"]["count"] == 1

    with db.Table("guide").batch_writer() as batch:
        batch.put_item(Item={"port": "Hull", "number": 2, "ship": "Meteor"})
    db.batch_write_item(RequestItems={"guide": [{"DeleteRequest": {"Key": {"port": "Oslo", "number": 4}}}]})
    found = db.batch_get_item(RequestItems={"guide": {"Keys": [{"port": "Hull", "number": 1}]}})
    assert found["Responses"]["guide"] == [first]
    assert berths in db.tables.all()
    assert berths.key_schema[0]["AttributeName"] == "port"

    client = db.meta.client
    with pytest.raises(client.exceptions.TransactionCanceledException) as raised:
        client.transact_write_items(TransactItems=[
            {"Delete": {"TableName": "guide", "Key": {"port": "Hull", "number": 1}}},
            {"Put": {"TableName": "guide", "Item": {"port": "Hull", "number": 2, "ship": "Aurora"},
                     "ConditionExpression": "attribute_not_exists(ship)"}},
        ])
    assert isinstance(raised.value, evenkeel.ClientError)
    reasons = raised.value.response["CancellationReasons"]
    assert [reason["Code"] for reason in reasons] == ["None", "ConditionalCheckFailed"]
    assert sum(page["Count"] for page in client.get_paginator("scan").paginate(TableName="guide")) == 2

    with evenkeel.connect_regions({"us-east-1": FILE}) as regions:
        assert regions.active_region() == "us-east-1"
        assert regions.Table("guide").get_item(Key={"port": "Hull", "number": 1}, ConsistentRead=True)["Item"] == first

    berths.delete()
    berths.wait_until_not_exists()
    db.close()
