"""Compares the HTTP API with the service model of the installed botocore.

DynamoDB ignores unknown parameters, so a forgotten one would be dropped silently. Every operation,
parameter and enum value must be either supported or rejected by name:

- a parameter is supported if a value of the wrong JSON type fails to decode;
- an enum value is supported if it gets a different response than a value that does not exist.
"""

import http.client
import json
import sys
from urllib.parse import urlsplit

import botocore.session
import harness
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest

ENDPOINT = sys.argv[1]
SESSION = botocore.session.get_session()
SIGNER = SigV4Auth(SESSION.get_credentials(), "dynamodb", "us-east-1")
CONNECTION = http.client.HTTPConnection(urlsplit(ENDPOINT).netloc)
MODELS = [SESSION.get_service_model(name) for name in ("dynamodb", "dynamodbstreams")]
OPERATIONS = [model.operation_model(name) for model in MODELS for name in model.operation_names]

# These parameters select from a result that is always empty or fits one page.
WITHOUT_EFFECT = {
    "DescribeBulkOperation": {"BulkOperationArn"},
    "DescribeGlobalTable": {"GlobalTableName"},
    "DescribeGlobalTableSettings": {"GlobalTableName"},
    "ListBulkOperations": {"MaxResults", "NextToken"},
    "ListContributorInsights": {"MaxResults", "NextToken"},
    "ListGlobalTables": {"ExclusiveStartGlobalTableName", "Limit", "RegionName"},
    "ListTagsOfResource": {"NextToken"},
}

# Requests change nothing: they use a table that is absent, and create one that exists.
EXISTING = "service-model"
ARN = "arn:aws:dynamodb:us-east-1:000000000000:table/absent"
EXAMPLES = {
    "TableArn": ARN,
    "ResourceArn": ARN,
    "BackupArn": f"{ARN}/backup/01489602797149-73d8d5bc",
    "StreamArn": f"{ARN}/stream/2026-01-01T00:00:00.000",
    "ShardId": "shardId-00000000000000000001-00000001",
    "Statement": "SELECT * FROM absent WHERE pk = 'a'",
    "RegionName": "eu-west-1",
    "BillingMode": "PAY_PER_REQUEST",
}
# Optional in the model, but needed for a valid request.
NEEDED = {"KeySchema", "AttributeDefinitions", "BillingMode", "SourceTableName", "UseLatestRestorableTime"}


def call(operation, body):
    """Returns the error type and message, or an empty type and the response."""
    target = f"{operation.metadata['targetPrefix']}.{operation.name}"
    headers = {"X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.0"}
    request = AWSRequest("POST", ENDPOINT, headers, json.dumps(body).encode())
    SIGNER.add_auth(request)
    CONNECTION.request("POST", "/", request.data, dict(request.headers))
    response = CONNECTION.getresponse()
    text = response.read().decode()
    assert response.status in (200, 400), (target, body, text)
    if response.status == 200:
        return "", text
    error = json.loads(text)
    return error["__type"].split("#")[-1], error.get("message", error.get("Message", ""))


def example(shape, name=""):
    """A value with the required members."""
    if shape.name == "AttributeValue":
        return {"S": "a"}
    if shape.type_name == "structure":
        wanted = {*shape.required_members, *NEEDED}
        body = {name: example(member, name) for name, member in shape.members.items() if name in wanted}
        return {**body, "TableName": EXISTING} if {"TableName", "KeySchema"} <= body.keys() else body
    if shape.type_name == "list":
        return [example(shape.member)]
    if shape.type_name == "map":
        return {"absent": example(shape.value)}
    if shape.type_name == "string":
        return EXAMPLES.get(name, shape.enum[0] if shape.enum else "absent")
    return {"boolean": True, "blob": "YQ=="}.get(shape.type_name, 1)


def children(shape):
    if shape.type_name == "structure":
        return {} if shape.name == "AttributeValue" else shape.members
    if shape.type_name == "list":
        return {0: shape.member}
    return {"absent": shape.value} if shape.type_name == "map" else {}


def request_with(shape, path, value):
    if not path:
        return value
    body = example(shape)
    body[path[0]] = request_with(children(shape)[path[0]], path[1:], value)
    if path == ["ConditionalOperator"]:
        conditions = next(name for name in ("Expected", "QueryFilter", "ScanFilter") if name in shape.members)
        body[conditions] = {name: {"ComparisonOperator": "NULL"} for name in "ab"}
    if "KeyConditions" in children(shape):
        body.setdefault("KeyConditions", {"pk": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]}})
    return body


def is_rejected(response, name):
    return name in response[1] and "not supported" in response[1]


def gaps(operation, shape, path):
    """Yields what is neither supported nor rejected by name, at or below a parameter."""

    def send(value):
        return call(operation, request_with(operation.input_shape, path, value))

    name, label = str(path[-1]), ".".join(map(str, [operation.name, *path]))
    values = getattr(shape, "enum", [])
    if all(is_rejected(send(value), name) for value in values or [example(shape, name)]):
        return
    if send(7 if shape.type_name in ("structure", "map", "list") else {})[0] != "SerializationException":
        yield f"{label} is ignored"
        return
    unknown = values and send("NO_SUCH_VALUE")
    for value in values:
        response = send(value)
        if response == (unknown[0], unknown[1].replace("NO_SUCH_VALUE", value)) and not is_rejected(response, value):
            yield f"{label}={value} is treated like an unknown value: {response}"
    for step, child in children(shape).items():
        yield from gaps(operation, child, [*path, step])


def test_every_operation_parameter_and_enum_value_is_supported_or_rejected_by_name():
    found, supported = [], 0
    create, delete = map(MODELS[0].operation_model, ["CreateTable", "DeleteTable"])
    assert call(create, example(create.input_shape))[0] == ""
    for operation in OPERATIONS:
        response = call(operation, {})
        if response[0] == "UnknownOperationException":
            if not is_rejected(response, operation.name):
                found.append(f"{operation.name} is unknown")
            continue
        supported += 1
        for name, shape in operation.input_shape.members.items():
            if name not in WITHOUT_EFFECT.get(operation.name, ()):
                found.extend(gaps(operation, shape, [name]))
    assert call(delete, {"TableName": EXISTING})[0] == ""
    print(f"    botocore {botocore.__version__}: {supported} of {len(OPERATIONS)} operations are supported")
    assert supported > 0 and not found, "\n".join(found)


sys.exit(harness.run(globals()))
