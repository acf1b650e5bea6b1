"""`evenkeel stream forward` to a handler written with AWS Lambda Powertools."""

import json
import signal
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from aws_lambda_powertools.utilities.batch import (
    BatchProcessor,
    EventType,
    process_partial_response,
)
from aws_lambda_powertools.utilities.data_classes.dynamo_db_stream_event import (
    DynamoDBRecord,
)
from aws_lambda_powertools.utilities.parser import parse
from aws_lambda_powertools.utilities.parser.models import DynamoDBStreamModel
from harness import Cluster, Process, until, writing


def serve(stack: ExitStack, received: list[DynamoDBRecord]) -> str:
    def handle(record: DynamoDBRecord) -> None:
        if record.dynamodb.keys["id"] == "poison":
            raise ValueError("cannot process this record")
        received.append(record)

    class Function(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            parse(event, model=DynamoDBStreamModel)
            processor = BatchProcessor(EventType.DynamoDBStreams, raise_on_entire_batch_failure=False)
            response = process_partial_response(event, handle, processor)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

        def log_message(self, *_: Any) -> None:
            pass

    server = HTTPServer(("127.0.0.1", 0), Function)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}/"


def powertools(stack: ExitStack) -> None:
    cluster = Cluster(stack, "a")
    cluster.load(200, 30_000)
    cluster.run("table", "stream", "items", "new-and-old-images")
    cluster.run("table", "ttl", "items", "expires")
    cluster.api.put_item(TableName="items", Item={"id": {"S": "ttl"}, "expires": {"N": str(int(time.time()) - 600)}})
    received: list[DynamoDBRecord] = []
    forward = ["stream", "forward", "items", "--endpoint", cluster.url, "--to", serve(stack, received)]
    forward += ["--dead-letter", "dead.json", "--retries", "2"]
    with writing(cluster.api, 20) as log:
        first = Process(stack, *forward)
        first.expect("forwarding")
        standby = Process(stack, *forward)
        until(lambda: len(received) > 200, "deliveries")
        assert "forwarding" not in standby.log.read_text()
        first.stop(signal.SIGKILL)
        cluster.api.put_item(TableName="items", Item={"id": {"S": "poison"}})
        cluster.split(6_000_000)
        standby.expect("moved it to dead.json")
        count = len(log)
        until(lambda: len(log) > count + 50, "writes after the split")
    until(lambda: len({record.event_id for record in received}) >= len(log) + 2, "all deliveries")
    assert standby.stop() == 0

    distinct = list({record.event_id: record for record in received}.values())
    changes = [(record.dynamodb.keys["id"], record.dynamodb.new_image.get("version")) for record in distinct]
    for key in {key for key, _ in log}:
        assert [one for one in changes if one[0] == key] == [one for one in log if one[0] == key], key
    identities = [record.user_identity for record in distinct if record.user_identity]
    assert identities == [{"type": "Service", "principalId": "dynamodb.amazonaws.com"}]
    dead = [json.loads(line)["Records"][0]["dynamodb"]["Keys"] for line in Path("dead.json").read_text().splitlines()]
    assert dead == [{"id": {"S": "poison"}}]
    print(f"{len(distinct)} records in order, {len(received) - len(distinct)} repeated")
