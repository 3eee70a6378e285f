"""Records the trace of a proxy: its calls, without their content."""

import hashlib
import math
from typing import Final

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.calls.destinations import destination_digest, destination_key
from raftchaos.proxy.calls.sql_literals import without_literals
from raftchaos.proxy.calls.value_search import ValueSearch
from raftchaos.proxy.calls.writes import STEP_OF_ONE, Value, Write
from raftchaos.proxy.results.calls import (
    Assignment,
    Call,
    CallKind,
    CallOutcome,
    CallProtocol,
    Change,
    DatabaseLogin,
    ProxyClient,
    RecordedCalls,
    RowCondition,
)
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault

MAX_RECORDED_CALLS: Final = 20_000
"""The number of calls that a proxy keeps during a scan until they are fetched. Most take about 1 KiB."""
_DIGEST_BYTES: Final = 8  # This is enough to tell the requests of one scan apart.
_MAX_LIBRARY_BYTES: Final = 100
_MAX_LOGINS: Final = 8
_UNPARSED_PROTOCOLS: Final = (CallProtocol.TCP, CallProtocol.TLS)
# With the longest names, this many assignments take as many bytes in a message as one call.
_ASSIGNMENTS_PER_CALL: Final = 8


def call_weight(call: Call) -> int:
    """Return the size of a call in a message, as a multiple of the size of a plain call."""
    # A table's name may be as long as an assignment, and a condition has both.
    items = len(call.tables_read) + len(call.tables_written) + 2 * len(call.conditions) + 2 * len(call.further_changes)
    items += sum(len(change.assignments) for change in call.changes)
    return 1 + math.ceil(items / _ASSIGNMENTS_PER_CALL)


class _RecordingToxic(Toxic):
    """Keeps a connection off the fast paths, on which calls are not reported. It does not change any traffic."""

    __slots__ = ("_connection", "_open_connections")

    def __init__(self, connection: int, open_connections: set[int]) -> None:
        super().__init__()
        self._connection = connection
        self._open_connections = open_connections

    def on_close(self) -> None:
        self._open_connections.discard(self._connection)

    @property
    def acts_on_bytes_only(self) -> bool:
        return False


class CallRecorder(TrafficFault):
    """Records the calls through a proxy for as long as it is among the proxy's faults."""

    def __init__(self, proxy: str, digest_key: bytes) -> None:
        """Create a recorder for the proxy with this name.

        Args:
            digest_key: A secret that keeps readers of the trace from guessing a request by its digest.
        """
        super().__init__(ProxyParameters(), seed=0)
        self._proxy = proxy
        self._digest_key = digest_key
        self._destination_key = destination_key(digest_key)
        self._changed_calls: dict[ActiveCall, None] = {}  # An ordered set.
        self._dropped_count = 0
        self._protocol: CallProtocol | None = None
        self._client_library = b""
        self._logins: dict[DatabaseLogin, None] = {}
        self.open_connections: set[int] = set()
        self.sought_patterns: frozenset[bytes] = frozenset()
        """The byte strings for which the calls that begin from now on are searched."""

    @property
    def needs_calls(self) -> bool:
        return True

    @property
    def records_calls(self) -> bool:
        return True

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if client.calls is None:
            return None
        self.open_connections.add(client.calls.connection)
        return _RecordingToxic(client.calls.connection, self.open_connections)

    def on_call_begin(self, call: ActiveCall) -> None:
        # A login is not searched, so that the scan's client cannot test guesses of a password.
        if self.sought_patterns and call.description.kind is not CallKind.HANDSHAKE:
            call.value_search = ValueSearch(self.sought_patterns)

    def on_call_changed(self, call: ActiveCall) -> None:
        description = call.description
        # A connection that could not be parsed says less about the dependency than one that could.
        if description.kind is not CallKind.CONNECT and self._protocol in (None, *_UNPARSED_PROTOCOLS):
            self._protocol = description.protocol
        self._client_library = call.client_library or self._client_library
        if call.login is not None and call.outcome is CallOutcome.ANSWERED and len(self._logins) < _MAX_LOGINS:
            self._logins[call.login] = None
        if call in self._changed_calls or len(self._changed_calls) < MAX_RECORDED_CALLS:
            self._changed_calls[call] = None
        else:
            self._dropped_count += 1

    def on_call_untracked(self) -> None:
        self._dropped_count += 1

    @property
    def has_more(self) -> bool:
        """Whether `take` would return any calls."""
        return bool(self._changed_calls)

    def take(self, max_calls: int = MAX_RECORDED_CALLS) -> RecordedCalls:
        """Return the calls that have started or changed since they were last taken.

        Args:
            max_calls: The total `call_weight` after which no further call is added.
        """
        snapshots = {}
        for call in self._changed_calls:
            if max_calls <= 0:
                break
            snapshots[call] = self._snapshot(call)
            max_calls -= call_weight(snapshots[call])
        for call in snapshots:
            del self._changed_calls[call]
        dropped_count = self._dropped_count
        self._dropped_count = 0
        return RecordedCalls(tuple(snapshots.values()), self._client(), dropped_count)

    def _client(self) -> ProxyClient | None:
        if self._protocol is None:
            return None
        library = self._client_library[:_MAX_LIBRARY_BYTES].decode("ascii", "ignore")
        return ProxyClient(self._proxy, self._protocol, "".join(filter(str.isprintable, library)), tuple(self._logins))

    def _snapshot(self, call: ActiveCall) -> Call:
        description = call.description
        return Call(
            id=call.id,
            proxy=self._proxy,
            connection=call.connection,
            protocol=description.protocol,
            name=description.name,
            kind=description.kind,
            statement=without_literals(description.sql, mysql=description.protocol is CallProtocol.MYSQL),
            started_at=call.started_at,
            ended_at=call.ended_at,
            outcome=call.outcome,
            previous_name=call.previous_name,
            status=call.status,
            digest=self._digest(call.content_hash.digest()),
            is_idempotent=description.is_idempotent,
            idempotency_key_digest=self._digest(description.idempotency_key),
            in_transaction=description.in_transaction,
            commits=description.commits,
            session=self._digest(description.session),
            has_rolled_back=call.has_rolled_back,
            has_unknown_fate=call.has_unknown_fate,
            rows_changed=call.rows_changed,
            change=None if call.write is None else self._change(call.write),
            further_changes=tuple(map(self._change, call.further_writes)),
            tables_read=call.access.tables_read,
            tables_written=call.access.tables_written,
            conditions=tuple(
                RowCondition(test.table, test.column, test.kind, self._digest(test.fingerprint))
                for test in call.access.conditions
            ),
            violation=call.violation,
            takes_lock=call.takes_lock,
            has_matched_rows=call.has_matched_rows,
            is_message=description.is_message,
            destinations=tuple(destination_digest(self._destination_key, each) for each in call.destinations),
            has_request_data=call.value_search is not None and call.value_search.has_found,
            fault_ids=tuple(fault.trial_id for fault in call.affected_by if fault.trial_id),
        )

    def _change(self, write: Write) -> Change:
        return Change(
            operation=write.operation,
            table=write.table,
            row_digest=self._digest(write.row_fingerprint),
            assignments=tuple(self._assignment(column, value) for column, value in write.assignments),
            ttl_seconds=write.ttl_seconds,
            rows_changed=write.rows_changed,
            returns_result=write.returns_result,
            is_conditional=write.is_conditional,
        )

    def _assignment(self, column: str, value: Value) -> Assignment:
        digest = self._digest(value.fingerprint)
        return Assignment(column, value.kind, digest, is_step_of_one=value == STEP_OF_ONE, item_count=value.item_count)

    def _digest(self, content: bytes) -> str:
        if not content:
            return ""
        # BLAKE2 with a key is a message authentication code (RFC 7693), and several times as fast as an HMAC.
        return hashlib.blake2b(content, key=self._digest_key, digest_size=_DIGEST_BYTES).hexdigest()
