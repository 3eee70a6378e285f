"""The properties of each protocol that a scan uses. The advice for client libraries is in `advice`."""

from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.model.cases import Gap


class FaultTemplate(NamedTuple):
    """The type and the parameters of a proxy fault."""

    type: str
    parameters: dict[str, Any]


@dataclass(frozen=True, kw_only=True)
class ProtocolTraits:
    """The properties of one protocol."""

    call_unit: str = "calls"
    """The plural word for its calls."""
    is_http: bool = False
    is_database: bool = False
    is_sql: bool = False
    has_routines: bool = False
    """Whether its server runs triggers and procedures for several clients at once."""
    unreadable: Gap | None = None
    """Why its calls of unknown kind cannot be told from each other, or None if they can."""
    error_reply: FaultTemplate | None = None
    """The fault that rejects a call. None of these errors asks for an immediate retry."""
    demotion: FaultTemplate | None = None
    """The fault that turns the server into a replica."""
    write_conflict: FaultTemplate | None = None
    commit_conflict: FaultTemplate | None = None
    """The faults that abort a transaction at a write and at its commit, with an error that asks for a retry."""


_TRAITS: Final[dict[str, ProtocolTraits]] = {
    CallProtocol.HTTP: ProtocolTraits(is_http=True, error_reply=FaultTemplate("http_error", {"statusCode": 503})),
    CallProtocol.HTTP2: ProtocolTraits(is_http=True, unreadable=Gap.UNREADABLE_PROTOCOL),
    CallProtocol.GRPC: ProtocolTraits(is_http=True, error_reply=FaultTemplate("grpc", {"status": "UNAVAILABLE"})),
    CallProtocol.AMQP: ProtocolTraits(error_reply=FaultTemplate("amqp_error", {"error": "nack"})),
    CallProtocol.REDIS: ProtocolTraits(
        call_unit="commands",
        error_reply=FaultTemplate("redis_error", {"error": "loading"}),
        demotion=FaultTemplate("redis_error", {"error": "readonly"}),
        commit_conflict=FaultTemplate("redis_error", {"error": "watch_conflict"}),
    ),
    CallProtocol.POSTGRESQL: ProtocolTraits(
        call_unit="queries",
        is_database=True,
        is_sql=True,
        has_routines=True,
        error_reply=FaultTemplate("postgresql_error", {"error": "query_canceled"}),
        demotion=FaultTemplate("postgresql_error", {"error": "read_only_sql_transaction"}),
        write_conflict=FaultTemplate("postgresql_error", {"error": "deadlock_detected"}),
        commit_conflict=FaultTemplate("postgresql_error", {"error": "serialization_failure"}),
    ),
    CallProtocol.MYSQL: ProtocolTraits(
        call_unit="queries",
        is_database=True,
        is_sql=True,
        has_routines=True,
        error_reply=FaultTemplate("mysql_error", {"error": "interrupted"}),
        demotion=FaultTemplate("mysql_error", {"error": "read_only"}),
        write_conflict=FaultTemplate("mysql_error", {"error": "deadlock"}),
    ),
    CallProtocol.MONGODB: ProtocolTraits(
        call_unit="commands",
        is_database=True,
        error_reply=FaultTemplate("mongodb_error", {"error": "max_time_expired"}),
        demotion=FaultTemplate("mongodb_error", {"error": "not_primary"}),
        write_conflict=FaultTemplate("mongodb_error", {"error": "write_conflict"}),
        commit_conflict=FaultTemplate("mongodb_error", {"error": "write_conflict"}),
    ),
    CallProtocol.SQLITE: ProtocolTraits(call_unit="writes", is_database=True),
    CallProtocol.SMTP: ProtocolTraits(call_unit="mails"),
    CallProtocol.TLS: ProtocolTraits(unreadable=Gap.ENCRYPTED),
    CallProtocol.TCP: ProtocolTraits(unreadable=Gap.UNREADABLE_PROTOCOL),
}


def traits_of(protocol: str) -> ProtocolTraits:
    """Return the properties of a protocol. One that is not listed gets only the faults that suit any connection."""
    return _TRAITS.get(protocol) or ProtocolTraits()
