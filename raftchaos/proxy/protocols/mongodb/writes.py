"""Reads what a MongoDB command writes. See https://www.mongodb.com/docs/manual/reference/operator/update/."""

from __future__ import annotations

import itertools
from typing import Any, Final

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.writes import COMPUTED, HIDDEN_NAME, MAX_ASSIGNMENTS, Value, Write
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.calls import MAX_INSPECTED_UPDATES, MongoDbCommand
from raftchaos.proxy.protocols.mongodb.codec import Document
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import ValueKind, WriteOperation

_MAX_PATH_LENGTH: Final = 64
_TYPE_OFFSET: Final = 4  # The type of a document's first element follows the document's size.
_DECIMAL_TYPE: Final = 0x13
_KIND_BY_TYPE: Final = {0x03: ValueKind.DOCUMENT, 0x04: ValueKind.DOCUMENT, 0x09: ValueKind.TIME, 0x11: ValueKind.TIME}


def read_write(command: MongoDbCommand) -> Write | None:
    """Return what a command writes, or None if it writes nothing or cannot be read."""
    collection = command.name.partition(" ")[2]
    try:
        return _read_write(command, collection) if collection and command.fields else None
    except (ProtocolError, ArithmeticError):  # The latter stands for an invalid decimal number.
        return None


def _read_write(command: MongoDbCommand, collection: str) -> Write | None:
    fields = command.fields
    if command.verb == "insert":
        document = next(command.batch("documents"), {})
        return _write(WriteOperation.INSERT, collection, None, {"$set": document})
    if command.verb.lower() == "findandmodify":
        operation = _operation(deletes=bool(fields.get("remove")), upserts=bool(fields.get("upsert")))
        return _write(operation, collection, codec.subdocument(fields, "query"), codec.subdocument(fields, "update"))
    if command.verb not in ("update", "delete"):
        return None
    statements = list(itertools.islice(command.batch(f"{command.verb}s"), MAX_INSPECTED_UPDATES + 1))
    may_upsert = len(statements) > MAX_INSPECTED_UPDATES or any(each.get("upsert") for each in statements)
    operation = _operation(deletes=command.verb == "delete", upserts=may_upsert)
    if len(statements) != 1:  # The count in the reply would not say whether the first statement had an effect.
        return Write(operation, collection)
    return _write(operation, collection, codec.subdocument(statements[0], "q"), codec.subdocument(statements[0], "u"))


def _operation(*, deletes: bool, upserts: bool) -> WriteOperation:
    if deletes:
        return WriteOperation.DELETE
    return WriteOperation.UPSERT if upserts else WriteOperation.UPDATE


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
        column = ".".join(map(writes.public_name, path.split("."))) if len(path) <= _MAX_PATH_LENGTH else HIDDEN_NAME
        assignments.append((column, _assigned_value(operator, argument)))
        if column != path:  # Otherwise, writes to different fields would look like writes to the same one.
            hidden_paths.append(path.encode())
    row = b"" if query is None else writes.fingerprint([codec.encode(query), *hidden_paths])
    return Write(operation, collection, row, tuple(assignments))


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
    return writes.opaque_value(encoded, _KIND_BY_TYPE.get(encoded[_TYPE_OFFSET], ValueKind.CONSTANT))
