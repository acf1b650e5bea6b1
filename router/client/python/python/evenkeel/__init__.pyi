from collections.abc import Iterable, Mapping
from os import PathLike
from typing import Any, Literal, TypedDict

from typing_extensions import Self, TypeAlias, Unpack

from . import _native
from .conditions import Condition

__all__ = ["ClientError", "Database", "Table", "connect"]

_Item: TypeAlias = dict[str, Any]
_Response: TypeAlias = dict[str, Any]
_Table: TypeAlias = Table

class _Expressions(TypedDict, total=False):
    ExpressionAttributeNames: dict[str, str] | None
    ExpressionAttributeValues: _Item | None

class _Write(_Expressions, total=False):
    ConditionExpression: Condition | str | None
    ReturnValues: Literal["NONE", "ALL_OLD", "ALL_NEW", "UPDATED_OLD", "UPDATED_NEW"] | None
    ReturnValuesOnConditionCheckFailure: Literal["NONE", "ALL_OLD"] | None

class _Read(_Expressions, total=False):
    ConsistentRead: bool | None
    ProjectionExpression: str | None

class _Page(_Read, total=False):
    ExclusiveStartKey: _Item | None
    FilterExpression: Condition | str | None
    Limit: int | None
    Select: Literal["ALL_ATTRIBUTES", "SPECIFIC_ATTRIBUTES", "COUNT"] | None

class ClientError(Exception):
    response: _Response
    operation_name: str
    def __init__(self, response: _Response, operation_name: str) -> None: ...

def connect(file: str | PathLike[str] = "evenkeel-data/client.toml", *, timeout: float | None = None) -> Database: ...

class Database:
    def __init__(self, native: _native.Database) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *_: object) -> None: ...
    def Table(self, name: str) -> _Table: ...
    def create_table(
        self,
        *,
        TableName: str,
        KeySchema: Iterable[Mapping[str, str]],
        AttributeDefinitions: Iterable[Mapping[str, str]],
        BillingMode: Literal["PAY_PER_REQUEST"] = "PAY_PER_REQUEST",
    ) -> _Table: ...
    def latencies(self) -> dict[str, dict[str, float]]: ...
    def close(self) -> None: ...

class Table:
    name: str
    def __init__(self, native: _native.Database, name: str) -> None: ...
    def put_item(self, *, Item: _Item, **request: Unpack[_Write]) -> _Response: ...
    def get_item(self, *, Key: _Item, **request: Unpack[_Read]) -> _Response: ...
    def update_item(self, *, Key: _Item, UpdateExpression: str | None = ..., **request: Unpack[_Write]) -> _Response: ...
    def delete_item(self, *, Key: _Item, **request: Unpack[_Write]) -> _Response: ...
    def query(
        self, *, KeyConditionExpression: Condition | str, ScanIndexForward: bool | None = ..., **request: Unpack[_Page]
    ) -> _Response: ...
    def scan(
        self, *, Segment: int | None = ..., TotalSegments: int | None = ..., **request: Unpack[_Page]
    ) -> _Response: ...
    def batch_writer(self) -> _BatchWriter: ...
    def delete(self) -> None: ...

class _BatchWriter:
    def __init__(self, table: Table) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *_: object) -> None: ...
    def put_item(self, Item: _Item) -> None: ...
    def delete_item(self, Key: _Item) -> None: ...
