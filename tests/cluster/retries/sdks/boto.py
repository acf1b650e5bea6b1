"""boto3 with its default retries."""

import sys

import boto3

endpoint, statement, count = sys.argv[1:]
dynamodb = boto3.client("dynamodb", endpoint_url=endpoint)
for _ in range(int(count)):
    dynamodb.execute_statement(Statement=statement)
