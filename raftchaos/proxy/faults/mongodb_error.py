"""The `mongodb_error` fault, which answers MongoDB commands with the server's own errors.

A *refused* command does not reach the server. A *write concern error* is added to the reply to a write that did.

Two errors stand for a state of the server, which replies to hello report too. Drivers send nothing to a server in such
a state, so the state begins only with the first refused command, which is the evidence that the fault had an effect.

Every error and every changed hello carries the server's real `topologyVersion`. Drivers accept a hello with an equal
version, but draw no conclusion from such an error. They thus learn the role only from hellos, and accept the real role
as soon as the fault ends. A higher version would make them ignore the real server until it had caught up.

An error without a `topologyVersion` would stall a driver until its monitor's next reply, up to 10 s later.
"""

from functools import partial
from typing import Any, ClassVar, Final, NamedTuple

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.catalog.mongodb_error import MongoDbErrorParameters
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.faults.base.refusal import count_non_http_traffic
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.calls import MongoDbCommand
from raftchaos.proxy.protocols.mongodb.codec import Document
from raftchaos.proxy.protocols.mongodb.filter import STREAM_POLL_SECONDS, CommandChange, MongoDbToxic
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, TimedChunks, Toxic, TrafficFault


class _ServerError(NamedTuple):
    """An error as MongoDB 8 sends it."""

    code: int
    name: str
    message: str
    is_state_change: bool = True
    """Whether the server's role is the cause. Only such an error has a `topologyVersion`."""

    def fields(self) -> dict[str, Any]:
        return {"errmsg": self.message, "code": self.code, "codeName": self.name}


_NOT_WRITABLE: Final = _ServerError(10107, "NotWritablePrimary", "not primary")
_NOT_READABLE: Final = _ServerError(13435, "NotPrimaryNoSecondaryOk", "not primary and secondaryOk=false")
_QUIESCING: Final = _ServerError(91, "ShutdownInProgress", "The server is in quiesce mode and will shut down")
_WRITE_CONFLICT: Final = _ServerError(
    112, "WriteConflict", "Write conflict during plan execution and yielding is disabled.", is_state_change=False
)
_REFUSALS: Final = {
    "write_conflict": _WRITE_CONFLICT,
    "not_primary": _NOT_WRITABLE,
    "shutdown": _ServerError(11600, "InterruptedAtShutdown", "interrupted at shutdown"),
    "max_time_expired": _ServerError(50, "MaxTimeMSExpired", "operation exceeded time limit", is_state_change=False),
}
_WRITE_CONCERN_ERRORS: Final = {
    "write_concern_timeout": _ServerError(
        64, "WriteConcernTimeout", "waiting for replication timed out", is_state_change=False
    ),
    "unsatisfiable_write_concern": _ServerError(
        100, "UnsatisfiableWriteConcern", "Not enough data-bearing nodes", is_state_change=False
    ),
    "interrupted_by_step_down": _ServerError(11602, "InterruptedDueToReplStateChange", "operation was interrupted"),
}
_DATA_KINDS: Final = (CallKind.READ, CallKind.WRITE, CallKind.BLOCKING, CallKind.UNKNOWN)
_TRANSACTION_FIELDS: Final = ("lsid", "txnNumber", "autocommit", "apiVersion", "apiStrict", "apiDeprecationErrors")
_CLOCK_FIELDS: Final = ("$clusterTime", "operationTime")
_ANNOUNCEMENT_SECONDS: Final = 6 * STREAM_POLL_SECONDS
"""How long errors are held when a state begins, so that drivers learn of the state before they retry.

The monitors' streams poll for that moment, because connections cannot wake each other.
"""


class MongoDbError(TrafficFault):
    """Refuses commands, or adds a write concern error to their replies."""

    type: ClassVar[str] = "mongodb_error"

    def __init__(self, parameters: MongoDbErrorParameters, seed: int) -> None:
        """Create the fault, or raise ValueError if pymongo is not installed."""
        if not codec.has_bson():
            raise ValueError(codec.MISSING_BSON)
        super().__init__(parameters, seed)
        self.error = parameters.error
        affects_all_commands = self.probability == 1 and self.call_selector is None
        self.imitates_state = affects_all_commands and self.error in ("not_primary", "shutdown")
        self.state_began_at: float | None = None

    def can_affect(self, call: CallDescription) -> bool:
        """Return whether the call can get the error. Calls that manage a session or transaction have to be named."""
        if call.protocol is not CallProtocol.MONGODB:
            return False
        if self.error in _WRITE_CONCERN_ERRORS:
            return _has_write_concern(call.kind, in_transaction=call.in_transaction)
        if self.error == "write_conflict":
            return self._can_conflict(call.kind, in_transaction=call.in_transaction)
        return self.selects_calls_by_name or call.kind in _DATA_KINDS

    def _can_conflict(self, kind: CallKind, *, in_transaction: bool) -> bool:
        """Return whether a command can get a write conflict. Outside a transaction, the server itself retries."""
        return in_transaction and (kind is CallKind.WRITE or (kind is CallKind.COMMIT and self.selects_calls_by_name))

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if not self.samples_connection(connection_number, client):
            return None
        return MongoDbErrorToxic(self, connection_number, client)

    def applies_to(self, command: MongoDbCommand) -> bool:
        """Return whether a real server could give this command the error, or the parameter `call` asks for it."""
        kind = command.kind
        if self.error in _WRITE_CONCERN_ERRORS:
            return command.expects_reply and _has_write_concern(kind, in_transaction=command.in_transaction)
        if self.error == "write_conflict":
            return self._can_conflict(kind, in_transaction=command.in_transaction)
        if self.call_selector is not None:  # Only the selected calls get here.
            return True
        if self.error == "shutdown":
            return kind is not CallKind.HANDSHAKE
        if self.error == "max_time_expired":
            return kind in _DATA_KINDS and command.expects_reply
        needs_primary = codec.subdocument(command.fields, "$readPreference").get("mode", "primary") == "primary"
        return command.in_transaction or kind is CallKind.WRITE or (kind is CallKind.READ and needs_primary)


class MongoDbErrorToxic(MongoDbToxic):
    """Changes the commands and hellos of one connection."""

    __slots__ = ("_client", "_command_number", "_connection_number", "_fault", "_holds_until")

    def __init__(self, fault: MongoDbError, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self._fault = fault
        self._client = client
        self._connection_number = connection_number
        self._command_number = -1
        self._holds_until = 0.0

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        count_non_http_traffic(self._fault, self.protocol, kind, count)

    def shapes(self, direction: int) -> bool:
        return direction == DOWNSTREAM and self._fault.imitates_state

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        return [(max(at, self._holds_until), data)]

    def change_command(self, command: MongoDbCommand, now: float) -> CommandChange | None:
        fault = self._fault
        if fault.skips_call(self._client.current_call):
            return None
        if not fault.applies_to(command):
            fault.count_unmatched()
            return None
        self._command_number += 1
        if not fault.is_selected_by_probability(self._connection_number, self._command_number):
            fault.count_unaffected()
            return None
        if (error := _WRITE_CONCERN_ERRORS.get(fault.error)) is not None:
            write_concern = codec.subdocument(command.fields, "writeConcern")
            # Only numbers are repeated in the error, because the pending reply must not retain large values.
            details = {key: value for key in ("w", "wtimeout") if isinstance(value := write_concern.get(key), int)}
            return CommandChange(partial(self._add_write_concern_error, error, _label(command), details))
        fault.effect.add_affected("commands")
        if fault.imitates_state:
            fault.state_began_at = fault.state_began_at or now
            self._holds_until = fault.state_began_at + _ANNOUNCEMENT_SECONDS
        error = _REFUSALS[fault.error]
        if error is _NOT_WRITABLE and command.kind is CallKind.READ and not command.in_transaction:
            error = _NOT_READABLE
        return CommandChange(partial(_refusal, error, _label(command)), _substitute(command))

    def _add_write_concern_error(
        self, error: _ServerError, label: str | None, write_concern: Document, reply: Document, hello: Document
    ) -> Document:
        if self.is_reverted or not reply.get("ok") or "writeConcernError" in reply:
            return reply
        self._fault.effect.add_affected("commands")
        details: dict[str, Any] = {"wtimeout": True} if self._fault.error == "write_concern_timeout" else {}
        details["writeConcern"] = {"w": "majority", "wtimeout": 0, **write_concern}
        # A server sends the version only at the top level, where pymongo does not look for it. pymongo would then wait
        # for the next hello, which follows a real step-down at once, but here could take as long as ten seconds.
        write_concern_error = {**error.fields(), "errInfo": details, **_state_fields(error, "", hello)}
        return {**reply, "writeConcernError": write_concern_error, **_state_fields(error, label, hello)}

    @property
    def may_change_hello_later(self) -> bool:
        return self._fault.imitates_state and self._fault.state_began_at is None

    def change_hello(self, hello: Document) -> Document | None:
        if self._fault.state_began_at is None:
            return None
        if self._fault.error == "shutdown":
            return _refusal(_QUIESCING, None, hello, hello)
        # The legacy command isMaster has another name for the field.
        role_field = "ismaster" if "ismaster" in hello else "isWritablePrimary"
        if "setName" not in hello or not hello.get(role_field):
            return None
        kept_fields = {key: value for key, value in hello.items() if key not in ("primary", "electionId")}
        return {**kept_fields, role_field: False, "secondary": True}


def _has_write_concern(kind: CallKind, *, in_transaction: bool) -> bool:
    return kind is CallKind.COMMIT or (kind is CallKind.WRITE and not in_transaction)


def _label(command: MongoDbCommand) -> str | None:
    """Return the label that tells a driver what it may repeat after a change of the server's state, or None."""
    if command.in_transaction and command.kind not in (CallKind.COMMIT, CallKind.ROLLBACK):
        return "TransientTransactionError"
    return "RetryableWriteError" if "txnNumber" in command.fields else None


def _substitute(command: MongoDbCommand) -> Document:
    """Return the command that the server gets for a refused one. A real error would abort the transaction too."""
    if not command.in_transaction:
        return {"ping": 1, "$db": "admin"}
    transaction = {key: command.fields[key] for key in _TRANSACTION_FIELDS if key in command.fields}
    return {"abortTransaction": 1, **transaction, "writeConcern": {"w": 1}, "$db": "admin"}


def _state_fields(error: _ServerError, label: str | None, hello: Document) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    if error is _WRITE_CONFLICT:
        fields["errorLabels"] = ["TransientTransactionError"]
    elif error.is_state_change and label:
        fields["errorLabels"] = [label]
    if error.is_state_change and "topologyVersion" in hello:
        fields["topologyVersion"] = hello["topologyVersion"]
    return fields


def _refusal(error: _ServerError, label: str | None, reply: Document, hello: Document) -> Document:
    clocks = {key: reply[key] for key in _CLOCK_FIELDS if key in reply}
    return {**_state_fields(error, label, hello), "ok": 0.0, **error.fields(), **clocks}
