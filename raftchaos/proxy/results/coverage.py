"""The coverage of a fault: how much of its target it affected, did not match, and could not affect.

A fault reports its effect as named counters, because counters can be added up across targets, processes and nodes. This
module is the only place that gives those counters a meaning. Each counter belongs to one of four groups:

- `affected` counts what the fault *affected*.
- `NOT_MATCHED_COUNTERS` count what the fault left alone on purpose, because the experiment did not select it.
- *Measurements* describe the effect in more detail, such as the number of delayed bytes.
- Every other counter is a miss: a part of the target that the fault could not affect.

A miss keeps an experiment from passing. The last group is the default, so a new way to escape from a fault has that
consequence until it is declared harmless here.

The counter `connections`, the number of connections, is reported only if nothing else was counted.
"""

from collections import Counter
from collections.abc import Mapping
from enum import StrEnum
from typing import Final, Self

from raftchaos.common.records.record import Integer, Record
from raftchaos.proxy.results.effects import (
    AFFECTED_COUNTER,
    EXIT_CODE_COUNTER,
    RESTARTS_COUNTER,
    ROOM_LEFT_COUNTER,
    STILL_DOWN_COUNTER,
    WorkloadTrait,
)


class MissCause(StrEnum):
    """The reason why a fault could not affect a part of its target. Each value is also the name of a counter."""

    TLS = "unreadable_tls"
    COMPRESSION = "unreadable_compression"
    PINNED_CERTIFICATE = "pinned_certificate"
    TUNNEL = "unreadable_tunnel"
    UNKNOWN_BYTES = "unreadable_other"
    CERTIFICATE_REJECTED = "certificate_rejected"
    HTTP2 = "skipped_http2"
    COMPRESSED_MESSAGE = "skipped_deflate"
    CONTENT_CODING = "unreadable_encoding"
    AMBIGUOUS_HEAD = "ambiguous_head"
    AMBIGUOUS_LENGTH = "ambiguous_length"
    AMBIGUOUS_LINE_BREAKS = "ambiguous_line_breaks"
    HEAD_TOO_LONG = "head_too_long"
    NOT_HTTP_ANYMORE = "unparsed_http"
    AMQP_FEATURE = "unsupported_amqp"
    KAFKA_MESSAGE = "unparsed_kafka"
    MONGODB_MESSAGE = "unparsed_mongodb"
    UNPROXIED_MEMBERS = "unproxied_member"
    REDIS_COMMAND = "unknown_command"
    REDIS_SCRIPT = "unreadable_script"
    POSSIBLE_WRITE = "possible_write"
    ALREADY_CONNECTED = "already_open"
    NOT_CLOSED = "not_closed"
    OUTBOUND_NOT_REDIRECTED = "not_redirected"
    NOT_HTTP_AS_STATED = "not_http_as_stated"
    PROXY_BYPASSED = "bypassed"
    SIGNAL_IGNORED = "signal_ignored"
    ROOM_LEFT = ROOM_LEFT_COUNTER
    DISRUPTION_BUDGET = "budget_blocked"
    EVICTION_FAILED = "not_evicted"
    OTHER = "missed"
    """Any other cause. Counters that this module does not know are counted here."""


CAUSES_WITH_SOURCES: Final = frozenset(
    {MissCause.PROXY_BYPASSED, MissCause.DISRUPTION_BUDGET, MissCause.EVICTION_FAILED}
)
"""The causes for which a run's reason names the source, such as a process, which a counter cannot do."""

UNMATCHED_COUNTER: Final = "unmatched"
"""The counter of the connections, requests or pods to which a fault does not apply."""

OTHER_PROTOCOL_COUNTERS: Final = {
    "amqp": "skipped_amqp",
    "redis": "skipped_redis",
    "kafka": "skipped_kafka",
    "mongodb": "skipped_mongodb",
    "mysql": "skipped_mysql",
    "postgresql": "skipped_postgresql",
    "smtp": "skipped_smtp",
    "websocket": "skipped_websocket",
}
"""For each protocol, the counter in which a fault for a different protocol counts the connections that use it."""

NOT_HTTP_COUNTER: Final = "skipped_not_http"
"""The counter in which an HTTP fault counts the connections of a protocol that the proxy does not know."""

SUBSCRIBED_COUNTER: Final = "subscribed"
"""The counter of Redis connections that only receive messages, after MONITOR, SYNC or PSYNC."""

TLS_REQUIRED_COUNTER: Final = "tls_required"
"""1 if the fault's redirect has let its clients go, because they could not log in without TLS."""

NOT_MATCHED_COUNTERS: Final = frozenset(
    {
        UNMATCHED_COUNTER,
        NOT_HTTP_COUNTER,
        *OTHER_PROTOCOL_COUNTERS.values(),
        "control",  # Outside of the fault's `sample`.
        "passed",  # Spared by the fault's `probability`.
        SUBSCRIBED_COUNTER,
    }
)

_MEASUREMENT_SUFFIXES: Final = ("bytes", "_ms", "Ms", "_total")
"""The endings of the names of sizes, durations and other totals. Plug-ins use them to name their measurements."""

CALL_COUNTERS: Final = frozenset({"calls", "commands", "requests", "responses", "statements"})
"""The measurements of faults that affect individual calls to a dependency, as opposed to connections or bytes."""


_TRAFFIC_MEASUREMENTS: Final = CALL_COUNTERS | {
    "bursts",
    "ends",
    "messages",
    "pieces",
}
_CONNECTION_MEASUREMENTS: Final = frozenset(
    {
        "closed",
        "closed_others",
        "closed_before",
        "connections",
        "cut_at_end",
        "refused",
        "tls_ended",
        "tls_refused",
        TLS_REQUIRED_COUNTER,
    }
)
_PACKET_MEASUREMENTS: Final = frozenset({"dropped", "delayed_packets", "packets_in", "packets_out"})
_PROCESS_MEASUREMENTS: Final = frozenset(
    {"requested", "limited", "processes", "reached", "restarted", "signalled", EXIT_CODE_COUNTER, STILL_DOWN_COUNTER}
)
_KUBERNETES_MEASUREMENTS: Final = frozenset({"changed", "deleted", "evicted", RESTARTS_COUNTER, *WorkloadTrait})
_MEASUREMENTS: Final = (
    _TRAFFIC_MEASUREMENTS
    | _CONNECTION_MEASUREMENTS
    | _PACKET_MEASUREMENTS
    | _PROCESS_MEASUREMENTS
    | _KUBERNETES_MEASUREMENTS
)

_CAUSE_BY_COUNTER: Final = {cause.value: cause for cause in MissCause}


def miss_cause(counter: str) -> MissCause | None:
    """Return the cause of the miss that a counter stands for, or None if the counter is declared not to be a miss."""
    is_measurement = counter in _MEASUREMENTS or counter.endswith(_MEASUREMENT_SUFFIXES)
    if counter == AFFECTED_COUNTER or counter in NOT_MATCHED_COUNTERS or is_measurement:
        return None
    return _CAUSE_BY_COUNTER.get(counter, MissCause.OTHER)


def has_selected_calls(effect: Mapping[str, int]) -> bool:
    """Return whether a fault affected nothing but individual calls, and left others alone that did not match."""
    affected_calls = sum(effect.get(counter, 0) for counter in CALL_COUNTERS)
    return effect.get(UNMATCHED_COUNTER, 0) > 0 and affected_calls >= effect.get(AFFECTED_COUNTER, 0)


class Miss(Record, frozen=True):
    """The connections, requests, processes or pods that a fault could not affect for one reason."""

    cause: MissCause
    count: Integer


class Coverage(Record, frozen=True):
    """The result of a fault on its target. The units depend on the fault, and may differ between the fields."""

    affected: Integer
    not_matched: Integer
    """The amount that the fault left alone on purpose, because the experiment did not select it."""
    could_not_be_affected: tuple[Miss, ...]
    """The parts of the target that escaped the fault. If there are any, the experiment cannot pass."""

    @classmethod
    def from_effect(cls, effect: Mapping[str, int]) -> Self:
        """Classify the counters that a fault has reported."""
        miss_counts = Counter[MissCause]()
        for counter, count in effect.items():
            if count > 0 and (cause := miss_cause(counter)):
                miss_counts[cause] += count
        return cls(
            affected=effect.get(AFFECTED_COUNTER, 0),
            not_matched=sum(count for counter, count in effect.items() if counter in NOT_MATCHED_COUNTERS),
            could_not_be_affected=tuple(Miss(cause, miss_counts[cause]) for cause in MissCause if cause in miss_counts),
        )

    @property
    def missed_count(self) -> int:
        """The total amount that the fault could not affect."""
        return sum(miss.count for miss in self.could_not_be_affected)
