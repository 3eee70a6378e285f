"""Reads what a MongoDB command writes, and which documents it selects.

See https://www.mongodb.com/docs/manual/reference/operator/update/.
"""

import itertools
from collections.abc import Iterator
from typing import Any, Final

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.writes import (
    COMPUTED,
    HIDDEN_NAME,
    MAX_ASSIGNMENTS,
    MAX_CONDITIONS,
    MAX_TABLES,
    Access,
    ColumnTest,
    Value,
    Write,
)
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.calls import MAX_INSPECTED_UPDATES, MongoDbCommand
from raftchaos.proxy.protocols.mongodb.codec import Document
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import CallKind, ConditionKind, ValueKind, WriteOperation

_MAX_PATH_LENGTH: Final = 64
_TYPE_OFFSET: Final = 4  # The type of a document's first element follows the document's size.
_DECIMAL_TYPE: Final = 0x13
_DOCUMENT_TYPES: Final = (0x03, 0x04)
_TIME_TYPES: Final = (0x09, 0x11)
_ORDER_OPERATORS: Final = ("$lt", "$lte", "$gt", "$gte")
_MAX_LISTED_VALUES: Final = 8  # A longer list after $in would crowd out the other conditions.
_MAX_STAGES: Final = 200  # This bounds the time that a pipeline takes to read.


def read_write(command: MongoDbCommand) -> Write | None:
    """Return what a command writes, or None if it writes nothing or cannot be read."""
    collection = command.name.partition(" ")[2]
    try:
        return _read_write(command, collection) if collection and command.fields else None
    except ProtocolError, ArithmeticError:  # The latter stands for an invalid decimal number.
        return None


def _read_write(command: MongoDbCommand, collection: str) -> Write | None:
    if command.verb == "insert":
        document = next(command.batch("documents"), {})
        return _write(WriteOperation.INSERT, collection, None, {"$set": document})
    statements = command.statements()
    if not statements:
        return None
    may_upsert = len(statements) > MAX_INSPECTED_UPDATES or any(each.upserts for each in statements)
    operation = WriteOperation.UPSERT if may_upsert else WriteOperation.UPDATE
    if statements[0].update is None:
        operation = WriteOperation.DELETE
    if len(statements) != 1:  # The count in the reply would not say whether the first statement had an effect.
        return Write(operation, collection)
    query, update, *_ = statements[0]
    write = _write(operation, collection, query, update if isinstance(update, dict) else {})
    return write._replace(returns_result=command.verb.lower() == "findandmodify")


def _write(operation: WriteOperation, collection: str, query: Document | None, update: Document) -> Write:
    is_replacement = not next(iter(update), "").startswith("$")
    operators = {"$set": update} if is_replacement else update
    changes = (
        (operator, path, argument)
        for operator in operators
        if operator != "$setOnInsert"  # As in SQL, an upsert lists what it does to an existing document.
        for path, argument in codec.subdocument(operators, operator).items()
    )
    assignments = []
    hidden_paths = []
    for operator, path, argument in itertools.islice(changes, MAX_ASSIGNMENTS):
        column = _column(path)
        assignments.append((column, _assigned_value(operator, argument)))
        if column != path:  # Otherwise, writes to different fields would look like writes to the same one.
            hidden_paths.append(path.encode())
    row = b"" if query is None else writes.fingerprint([codec.encode(query), *hidden_paths])
    return Write(operation, collection, row, tuple(assignments))


def _column(path: str) -> str:
    return ".".join(map(writes.public_name, path.split("."))) if len(path) <= _MAX_PATH_LENGTH else HIDDEN_NAME


def read_access(command: MongoDbCommand) -> Access:
    """Return the collections that a command uses, and the conditions of its first filter."""
    collection = command.name.partition(" ")[2]
    if not collection:
        return Access()
    stages = _documents(command.fields.get("pipeline"))
    query = command.fields.get("filter") or command.fields.get("query") or (stages[0].get("$match") if stages else None)
    try:
        query = query or next((statement.query for statement in command.statements()), None)
        conditions = tuple(itertools.islice(_conditions(collection, query), MAX_CONDITIONS))
    except ProtocolError, ArithmeticError:
        conditions = ()
    if command.kind is CallKind.WRITE and not stages:
        return Access(tables_written=(collection,), conditions=conditions)
    return Access(
        tables_read=tuple(
            dict.fromkeys([collection, *_collections_in(stages, "$lookup", "$graphLookup", "$unionWith")])
        )[:MAX_TABLES],
        tables_written=tuple(_collections_in(stages[-1:], "$out", "$merge")),
        conditions=conditions,
    )


def _documents(array: object) -> list[Document]:
    return [item for item in array if isinstance(item, dict)] if isinstance(array, list) else []


def _collections_in(stages: list[Document], *operators: str) -> Iterator[str]:
    """Yield the collections that some kinds of stage name, also in the pipelines within stages."""
    pending = list(stages)
    for stage in itertools.islice(pending, _MAX_STAGES):
        for operator, argument in itertools.islice(stage.items(), 1):
            options = argument if isinstance(argument, dict) else {"coll": argument}
            name = options.get("from") or options.get("coll") or options.get("into")
            if operator in operators and isinstance(name, str) and name.isascii() and len(name) <= _MAX_PATH_LENGTH:
                yield name
            for pipeline in options.values() if operator == "$facet" else [options.get("pipeline")]:
                pending += _documents(pipeline)


def _conditions(collection: str, query: object) -> Iterator[ColumnTest]:
    pending = _documents([query])
    for part in pending:
        for path, test in part.items():
            if path.startswith("$"):
                pending += _documents(test) if path in ("$and", "$or") else []
                continue
            field, is_nested, _ = path.partition(".")
            column = _column(field) + (f".{HIDDEN_NAME}" if is_nested else "")  # The keys of a map may be data.
            is_operator = isinstance(test, dict) and next(iter(test), "").startswith("$")
            for operator, argument in test.items() if is_operator else [("$eq", test)]:
                values = {"$eq": [argument], "$in": argument}.get(operator)
                if isinstance(values, list):
                    for value in values[:_MAX_LISTED_VALUES]:
                        yield ColumnTest(collection, column, ConditionKind.EQUAL, _value(value).fingerprint)
                else:
                    kind = ConditionKind.ORDER if operator in _ORDER_OPERATORS else ConditionKind.OTHER
                    yield ColumnTest(collection, column, kind)


def _assigned_value(operator: str, argument: Any) -> Value:
    if operator == "$set":
        return _value(argument)
    if operator == "$inc":
        return writes.increment(_value(argument))
    if operator == "$push" and not (isinstance(argument, dict) and argument.get("$each") == []):
        return Value(ValueKind.INCREMENT, _value(argument).fingerprint)
    return writes.NULL if operator == "$unset" else COMPUTED


def _value(value: Any) -> Value:
    if value is None:
        return writes.NULL
    if isinstance(value, bool):
        return writes.TRUE if value else writes.FALSE
    if isinstance(value, int | float):
        return writes.number_value(value.real)  # This turns bson's Int64 into a plain number.
    if isinstance(value, str):
        return writes.text_value(value.encode())
    encoded = codec.encode({"": value})
    if encoded[_TYPE_OFFSET] == _DECIMAL_TYPE:
        return writes.number_value(value.to_decimal())
    if encoded[_TYPE_OFFSET] in _DOCUMENT_TYPES:
        return writes.document_value(encoded, _count_items(value))
    return writes.opaque_value(encoded, ValueKind.TIME if encoded[_TYPE_OFFSET] in _TIME_TYPES else ValueKind.CONSTANT)


def _count_items(document: Any) -> int:
    """Return the number of plain values in a document or an array, at any depth."""
    count = 0
    unvisited = [document]
    while unvisited:
        value = unvisited.pop()
        if isinstance(value, dict | list):
            unvisited += value.values() if isinstance(value, dict) else value
        else:
            count += 1
    return count
