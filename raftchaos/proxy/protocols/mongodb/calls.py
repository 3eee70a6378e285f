"""Classifies MongoDB commands, and describes them as calls.

See https://www.mongodb.com/docs/manual/reference/command/.
"""

import contextlib
import itertools
import re
from collections.abc import Iterator
from functools import cached_property
from typing import Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.codec import Document, Message
from raftchaos.proxy.protocols.mongodb.idempotence import Statement, is_idempotent
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.calls import CallKind, CallProtocol, ConstraintKind, ConstraintViolation

_FIRST_ELEMENT: Final = re.compile(rb"....(?:\x02(\w{1,40})\0....([ -~]{1,80})\0|.(\w{1,40})\0)", re.DOTALL)
"""The first element of a body: the command with a string (groups 1 and 2), or with another value (group 3)."""
_HELLO_COMMANDS: Final = frozenset({"hello", "isMaster", "ismaster"})
_SCHEMA_COMMANDS: Final = ("collMod", "create", "createIndexes", "drop", "dropDatabase", "dropIndexes")
_READ_COMMANDS: Final = ("aggregate", "count", "distinct", "find", "listCollections", "listDatabases", "listIndexes")
_WRITE_COMMANDS: Final = ("bulkWrite", "delete", "findAndModify", "findandmodify", "insert", "update")
_CONTROL_COMMANDS: Final = ("buildInfo", "buildinfo", "endSessions", "killCursors", "ping", "serverStatus")
_KIND_BY_COMMAND: Final = {
    **dict.fromkeys(_READ_COMMANDS, CallKind.READ),
    **dict.fromkeys((*_WRITE_COMMANDS, *_SCHEMA_COMMANDS), CallKind.WRITE),
    **dict.fromkeys((*_CONTROL_COMMANDS, *_HELLO_COMMANDS), CallKind.CONTROL),
    **dict.fromkeys(("authenticate", "saslContinue", "saslStart"), CallKind.HANDSHAKE),
    "getMore": CallKind.BLOCKING,  # Change streams wait in it, and the command does not reveal its kind of cursor.
    "commitTransaction": CallKind.COMMIT,
    "abortTransaction": CallKind.ROLLBACK,
}
_COLLECTION_COMMANDS: Final = frozenset({*_READ_COMMANDS, *_WRITE_COMMANDS, *_SCHEMA_COMMANDS})
"""The commands whose string is a collection. That of other commands may be a value, such as the name of a user."""
_ATTEMPT_FIELDS: Final = frozenset({"$clusterTime", "lsid", "maxTimeMS", "readConcern", "recoveryToken", "txnNumber"})
"""The fields that may differ when a command is repeated."""
_MAX_KEY_BYTES: Final = 256  # A session ID and a transaction number take about 60.
MAX_INSPECTED_UPDATES: Final = 100
"""A longer batch of updates counts as unknown, because decoding it would hold up other connections."""
_CONSTRAINT_KIND_BY_CODE: Final = {11000: ConstraintKind.UNIQUE, 121: ConstraintKind.CHECK}
_INDEX_NAME: Final = re.compile(r"E11000 duplicate key error (?:collection: \S+ )?index: (\S{1,128}) ")


class MongoDbCommand:
    """A request. Its body is decoded only on demand."""

    def __init__(self, message: Message) -> None:
        self.message = message
        element = _FIRST_ELEMENT.match(message.body)
        self.verb = (element[1] or element[3]).decode() if element else "unknown"
        """The name of the command itself, such as `find`."""
        collection = element[2] if element and self.verb in _COLLECTION_COMMANDS else None
        self.name = f"{self.verb} {collection.decode()}" if collection else self.verb
        """The name of the call, such as `find orders`."""
        self.is_hello = self.verb in _HELLO_COMMANDS
        self.expects_reply = not message.flags & codec.MORE_TO_COME

    @cached_property
    def fields(self) -> Document:
        """The decoded body. It is empty if the message is too large or is malformed."""
        with contextlib.suppress(ProtocolError):  # The server, not the proxy, rejects a malformed command.
            return codec.decode(self.message.body) if self.message.is_complete else {}
        return {}

    @property
    def is_monitoring(self) -> bool:
        """Whether this is a hello that the driver sends by itself. One from the application has a session."""
        return self.is_hello and "lsid" not in self.fields

    @property
    def in_transaction(self) -> bool:
        return "autocommit" in self.fields

    @property
    def kind(self) -> CallKind:
        stages = self.fields.get("pipeline") if self.verb == "aggregate" else None
        last_stage = stages[-1] if isinstance(stages, list) and stages else None
        if isinstance(last_stage, dict) and ("$out" in last_stage or "$merge" in last_stage):
            return CallKind.WRITE
        return _KIND_BY_COMMAND.get(self.verb, CallKind.UNKNOWN)

    @property
    def client_library(self) -> bytes:
        """The name and version of the driver, which the first hello of a connection has, or b""."""
        driver = codec.subdocument(codec.subdocument(self.fields, "client"), "driver")
        parts = [part for key in ("name", "version") if isinstance(part := driver.get(key), str)]
        return " ".join(parts).encode(errors="replace")

    def describe(self) -> CallDescription:
        """Return the description of the call.

        The idempotency key of a *retryable write* is its session and its transaction number. The driver repeats both in
        a retry, and the server then does not apply the write again.
        """
        key = b""
        if "txnNumber" in self.fields:
            with contextlib.suppress(ProtocolError):
                key = codec.encode({name: self.fields.get(name) for name in ("txnNumber", "lsid")})[:_MAX_KEY_BYTES]
        return CallDescription(
            protocol=CallProtocol.MONGODB,
            name=self.name,
            kind=self.kind,
            is_idempotent=self._is_idempotent(),
            in_transaction=self.in_transaction,
            idempotency_key=b"" if self.in_transaction else key,
            session=key if self.in_transaction else b"",
        )

    def content(self) -> bytes:
        """Return the bytes that are equal in a repetition of the command."""
        body = self.message.body
        if self.fields:
            with contextlib.suppress(ProtocolError):
                body = codec.encode({key: value for key, value in self.fields.items() if key not in _ATTEMPT_FIELDS})
        return b"".join((body, *self.message.sequences))

    def _is_idempotent(self) -> bool | None:
        """Return whether the application may repeat the command. A repeated insert usually gets a new `_id`."""
        if self.kind is not CallKind.WRITE:
            return None if self.kind is CallKind.UNKNOWN else True
        if self.verb == "insert" or self.verb in _SCHEMA_COMMANDS:
            return self.verb != "insert"
        try:
            statements = self.statements()
        except ProtocolError:
            return None
        return is_idempotent(statements) if 0 < len(statements) <= MAX_INSPECTED_UPDATES else None

    def statements(self) -> list[Statement]:
        """Return the updates or deletions of the command, but at most one more than `MAX_INSPECTED_UPDATES`.

        Raises:
            ProtocolError: One of them is malformed.
        """
        if self.verb.lower() == "findandmodify" and self.fields:
            update = None if self.fields.get("remove") else self.fields.get("update", {})
            return [
                Statement(
                    query=codec.subdocument(self.fields, "query"),
                    update=update,
                    is_single=True,
                    upserts=bool(self.fields.get("upsert")),
                    sort=codec.subdocument(self.fields, "sort"),
                )
            ]
        items = self.batch(f"{self.verb}s") if self.verb in ("update", "delete") else ()
        return [
            Statement(
                query=codec.subdocument(item, "q"),
                update=item.get("u", {}) if self.verb == "update" else None,
                is_single=not item.get("multi") if self.verb == "update" else bool(item.get("limit")),
                upserts=bool(item.get("upsert")),
                sort=codec.subdocument(item, "sort"),
            )
            for item in itertools.islice(items, MAX_INSPECTED_UPDATES + 1)
        ]

    def batch(self, name: str) -> Iterator[Document]:
        """Yield the documents or statements of a write, which are in the field `name` or in a document sequence."""
        if isinstance(items := self.fields.get(name), list):
            yield from (item for item in items if isinstance(item, dict))
        for sequence in self.message.sequences:
            _, _, documents = sequence.partition(b"\0")
            yield from codec.decode_all(documents)


def is_error(reply: Document) -> bool:
    """Return whether a driver reports this reply as an error."""
    return not reply.get("ok") or "writeErrors" in reply or "writeConcernError" in reply


def read_violation(reply: Document) -> ConstraintViolation | None:
    """Return the unique index or the validator that has rejected a write, or None."""
    write_errors = reply.get("writeErrors")
    error = write_errors[0] if isinstance(write_errors, list) and write_errors else reply
    code = error.get("code") if isinstance(error, dict) else None
    if not isinstance(code, int) or code not in _CONSTRAINT_KIND_BY_CODE:
        return None
    index = _INDEX_NAME.search(str(error.get("errmsg")))
    return ConstraintViolation(_CONSTRAINT_KIND_BY_CODE[code], index[1] if index else "")


def changed_documents(reply: Document) -> int | None:
    """Return the number of documents that a write has changed, or None if its reply does not say."""
    if "n" in reply and "nModified" in reply:
        modified = reply["nModified"]
        upserted = reply.get("upserted", [])
        return max(0, modified) + len(upserted) if isinstance(modified, int) and isinstance(upserted, list) else None
    count = reply.get("n", codec.subdocument(reply, "lastErrorObject").get("n"))
    return max(0, count) if isinstance(count, int) else None
