"""The trials that checks choose from. Checks that choose the same trial share it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from raftchaos.core.scan.learning import DistinctCall, RequestProfile
from raftchaos.core.scan.trials import Procedure, Stage, Trial
from raftchaos.model.scan.calls import AMQP_PUBLISH_CALL, CallKind, CallProtocol
from raftchaos.model.scan.trials import TrialFault

HTTP_PROTOCOLS: Final = frozenset({CallProtocol.HTTP, CallProtocol.HTTP2, CallProtocol.GRPC})
SQL_PROTOCOLS: Final = frozenset({CallProtocol.POSTGRESQL, CallProtocol.MYSQL})
DATABASE_PROTOCOLS: Final = SQL_PROTOCOLS | {CallProtocol.MONGODB}
_DATA_KINDS: Final = frozenset({CallKind.READ, CallKind.WRITE, CallKind.BEGIN, CallKind.COMMIT, CallKind.UNKNOWN})
_SAMPLE_SIZE: Final = 3
"""The number of calls to a database that stand for all. Its timeouts and retries are settings of the client."""
_HTTP_SAMPLE_SIZE: Final = 8
"""The same for HTTP, where each call often has its own timeout and its own retries."""
_OVERLAP_DELAY_MS: Final = 30
"""It is longer than a service takes to accept a dozen requests, and shorter than the usual timeouts of caches."""
_ERROR_REPLIES: Final[dict[CallProtocol, tuple[str, dict[str, Any]]]] = {
    CallProtocol.HTTP: ("http_error", {"statusCode": 503}),
    CallProtocol.GRPC: ("grpc", {"status": "UNAVAILABLE"}),
    CallProtocol.AMQP: ("amqp_error", {"error": "nack"}),
    CallProtocol.REDIS: ("redis_error", {"error": "loading"}),
    CallProtocol.POSTGRESQL: ("postgresql_error", {"error": "query_canceled"}),
    CallProtocol.MONGODB: ("mongodb_error", {"error": "max_time_expired"}),
    CallProtocol.MYSQL: ("mysql_error", {"error": "interrupted"}),
}
"""The fault with which each protocol rejects a call. None of these errors asks for an immediate retry."""


def targets(profile: RequestProfile, dependency: str) -> list[DistinctCall]:
    """Return a request's calls to a dependency that get faults.

    Calls such as PING count only if there are no others, as in a health check. Calls that are meant to wait never do.
    """
    calls = profile.calls_to(dependency)
    data_calls = [call for call in calls if call.kind in _DATA_KINDS]
    return data_calls or [call for call in calls if call.kind is CallKind.CONTROL]


def sample_of_targets(profile: RequestProfile, dependency: str) -> list[DistinctCall]:
    """Return a few of the `targets`, evenly spread from the first to the last.

    The first one alone would not do for a test command, where it usually comes from a fixture with its own client.
    """
    calls = targets(profile, dependency)
    if not calls:
        return []
    size = _HTTP_SAMPLE_SIZE if profile.is_concurrent and calls[0].protocol in HTTP_PROTOCOLS else _SAMPLE_SIZE
    if len(calls) <= size:
        return calls
    return [calls[position * (len(calls) - 1) // (size - 1)] for position in range(size)]


def fault_at(call: DistinctCall, fault_type: str, parameters: dict[str, Any], **selector: int | str) -> TrialFault:
    """Return a fault that selects the calls with the name of `call`. `selector` adds `number`, `count` or `after`."""
    return TrialFault(fault_type, call.dependency, fault_type, {**parameters, "call": {"name": call.name, **selector}})


def single_failure(
    profile: RequestProfile, call: DistinctCall, fault_type: str, parameters: dict[str, Any], **selector: int | str
) -> Trial:
    """Return the trial in which a fault affects a call once."""
    fault = fault_at(call, fault_type, parameters, count=1, **selector)
    return Trial(profile.name, call.dependency, (fault,), Stage.SINGLE_FAILURE, call.name)


def lasting_failures(profile: RequestProfile, call: DistinctCall, **selector: str) -> list[Trial]:
    """Return the trials in which a call fails whenever it is tried: by a reset and, if possible, by an error reply."""
    faults = [fault_at(call, "reset_peer", {}, **selector)]
    has_error_reply = call.protocol is not CallProtocol.AMQP or call.name == AMQP_PUBLISH_CALL
    if call.protocol in _ERROR_REPLIES and call.kind in (CallKind.READ, CallKind.WRITE) and has_error_reply:
        fault_type, parameters = _ERROR_REPLIES[call.protocol]
        faults.append(fault_at(call, fault_type, parameters, **selector))
    needs_outcome = profile.writes or not profile.is_concurrent
    return [
        Trial(profile.name, call.dependency, (fault,), Stage.LASTING_FAILURE, call.name, needs_outcome=needs_outcome)
        for fault in faults
    ]


def held_call(profile: RequestProfile, call: DistinctCall) -> Trial:
    """Return the trial in which the reply to a call is held back."""
    stage = Stage.HELD_CALL if profile.is_concurrent else Stage.SLOW
    fault = fault_at(call, "blackhole", {}, count=1)
    return Trial(profile.name, call.dependency, (fault,), stage, call.name, Procedure.HOLD)


def outage(profile: RequestProfile, dependencies: Sequence[str]) -> Trial:
    """Return the trial in which dependencies are down: all of their connections are reset, even idle and new ones."""
    faults = tuple(TrialFault(f"reset_peer-{index}", name, "reset_peer") for index, name in enumerate(dependencies))
    return Trial(profile.name, dependencies[-1], faults, Stage.OUTAGE)


def half_open(profile: RequestProfile, dependency: str) -> Trial:
    """Return the trial in which the open connections to a dependency go silent, while new ones work."""
    fault = TrialFault("half_open", dependency, "half_open")
    return Trial(profile.name, dependency, (fault,), Stage.SLOW, procedure=Procedure.KEEP_SENDING)


def brief_delay(dependency: str, calls: int) -> TrialFault:
    """Return a fault that delays the next calls just enough for those of concurrent requests to overlap."""
    return TrialFault("latency", dependency, "latency", {"latencyMs": _OVERLAP_DELAY_MS, "call": {"count": calls}})


def hang(profile: RequestProfile, dependency: str) -> Trial:
    """Return the trial in which a dependency replies to no call."""
    return Trial(profile.name, dependency, (TrialFault("blackhole", dependency, "blackhole"),), Stage.SLOW)
