"""The application in the test's pods: boto3 with default settings. Usage: app.py FUNCTION [ARGUMENT...]"""

import itertools
import json
import os
import sys
import time

import boto3
from botocore.exceptions import BotoCoreError, ClientError

db = boto3.client("dynamodb")


def key(number):
    return {"id": {"N": str(number)}}


def outcome(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def load():
    """Writes and reads five items per second, and logs one line per item."""
    for table in ("orders", "payroll", "default-notes"):
        db.create_table(
            TableName=table,
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "N"}],
            BillingMode="PAY_PER_REQUEST",
        )
        db.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1})
    for number in itertools.count():
        began, line = time.monotonic(), {"id": number}
        try:
            put = db.put_item(TableName="orders", Item=key(number))
            get = db.get_item(TableName="orders", Key=key(number), ConsistentRead=True)
            line["retries"] = sum(response["ResponseMetadata"]["RetryAttempts"] for response in (put, get))
            if "Item" not in get:
                line["error"] = "stale read"
        except (BotoCoreError, ClientError) as error:
            line["error"] = str(error)
        print(json.dumps(line | {"seconds": round(time.monotonic() - began, 3)}), flush=True)
        time.sleep(0.2)


def scan():
    pages = db.get_paginator("scan").paginate(TableName="orders", ConsistentRead=True)
    return [int(item["id"]["N"]) for page in pages for item in page["Items"]]


def backup():
    details = db.create_backup(TableName="orders", BackupName="test")["BackupDetails"]
    while details["BackupStatus"] == "CREATING":
        time.sleep(1)
        details = db.describe_backup(BackupArn=details["BackupArn"])["BackupDescription"]["BackupDetails"]
    return details["BackupStatus"]


def permissions():
    assert "assumed-role/reader/" in boto3.client("sts").get_caller_identity()["Arn"]
    assert db.get_item(TableName="orders", Key=key(0))["Item"] == key(0)
    reads = [outcome(db.get_item, TableName=table, Key=key(0)) for table in ("default-notes", "payroll")]
    return [*reads, outcome(db.put_item, TableName="orders", Item=key(0))]


def assume(token):
    call = boto3.client("sts").assume_role_with_web_identity
    return outcome(call, RoleArn=os.environ["AWS_ROLE_ARN"], RoleSessionName="test", WebIdentityToken=token)


def session():
    return boto3.Session().get_credentials().get_frozen_credentials()[:3]


def read_with(*credentials):
    return outcome(boto3.Session(*credentials).client("dynamodb").get_item, TableName="orders", Key=key(0))


if __name__ == "__main__":
    print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
