"""Builders for the calls, profiles and observations that the pure core of a scan works with."""

import dataclasses
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.checks.framework.check import Check, Weakness
from raftchaos.scan.checks.swallowed_error import EffectMissing
from raftchaos.scan.history.effects import with_effect
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import Background, RequestKind, RequestProfile, RequestTraits, Sample, learn_profile
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Impact
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge

CALL_SECONDS = 0.001
RESET = {"fault_ids": ("fault",), "outcome": CallOutcome.CONNECTION_LOST}
"""The fields of a call whose connection a fault has ended, before or after the server saw the call."""
REJECTED = {"fault_ids": ("fault",), "outcome": CallOutcome.ERROR}

_PROTOCOLS = {"postgresql": CallProtocol.POSTGRESQL, "redis": CallProtocol.REDIS, "payments": CallProtocol.HTTP}
_KINDS = {
    **dict.fromkeys(("SELECT", "GET", "HEAD"), CallKind.READ),
    **dict.fromkeys(("INSERT", "UPDATE", "DELETE", "PUT", "POST", "SET", "HSET", "INCR", "LPUSH"), CallKind.WRITE),
    **dict.fromkeys(("EVAL", "CALL", "exchange"), CallKind.UNKNOWN),
    **dict.fromkeys(("WATCH", "SAVEPOINT"), CallKind.CONTROL),
    **dict.fromkeys(("PUBLISH", "DEL"), CallKind.WRITE),
    "MULTI": CallKind.BEGIN,
    "EXEC": CallKind.COMMIT,
    "ROLLBACK": CallKind.ROLLBACK,
    "BEGIN": CallKind.BEGIN,
    "COMMIT": CallKind.COMMIT,
    "connect": CallKind.CONNECT,
    **dict.fromkeys(("SUBSCRIBE", "BRPOP"), CallKind.BLOCKING),
    "UNSUBSCRIBE": CallKind.UNKNOWN,
}


def call(dependency: str, name: str, **fields: Any) -> Call:
    """Return a successful call whose kind follows from its name. `in_sequence` gives it its ID and its times."""
    defaults = {
        "id": 0,
        "connection": 1,
        "protocol": _PROTOCOLS[dependency],
        "kind": _KINDS[name.split()[0]],
        "started_at": 0.0,
        "outcome": CallOutcome.ANSWERED,
        "digest": name,
        "is_idempotent": name in ("SET", "HSET"),
        "is_message": name == "LPUSH",
    }
    return Call(proxy=dependency, name=name, **(defaults | fields))


def in_sequence(calls: Sequence[Call], pause: float = 0.0, duration: float = CALL_SECONDS) -> tuple[Call, ...]:
    """Number calls, and time them one after the other from time 0. A negative pause makes them overlap."""
    interval = duration + pause + 1e-6
    return tuple(
        replace(each, id=index, started_at=index * interval, ended_at=index * interval + duration)
        for index, each in enumerate(calls)
    )


def good(status: int = 200) -> Outcome:
    return Outcome(OutcomeKind.GOOD, status)


def bad(status: int = 503) -> Outcome:
    return Outcome(OutcomeKind.BAD_STATUS, status)


def sample(calls: Sequence[Call], status: int = 200) -> Sample:
    """Return a send that made these calls before its response."""
    responded_at = 2 * CALL_SECONDS * (len(calls) + 1)
    return Sample(good(status), 0.0, responded_at, responded_at + 0.06, in_sequence(calls))


def traits(name: str) -> RequestTraits:
    """Return the traits of an HTTP request, or those of a batch job if the name does not begin with a method."""
    kind = RequestKind.STANDALONE if name.startswith(("GET", "POST", "PUT")) else RequestKind.BATCH_JOB
    return RequestTraits(name, not name.startswith("GET"), kind)


def profile(name: str, calls: Sequence[Call], status: int = 200, later: Sequence[Call] = ()) -> RequestProfile:
    """Return the profile of a request that always makes these calls, and the `later` ones after its response."""
    send = sample([*calls, *later], status)
    if later:
        send = dataclasses.replace(send, responded_at=send.calls[len(calls) - 1].ended_at)
    samples = [send] * 4
    return with_effect(learn_profile(traits(name), samples, Background()), samples, Background())


def knowledge_of(*profiles: RequestProfile) -> Knowledge:
    return Knowledge(ScanSettings(), profiles={each.name: each for each in profiles})


def sql_transaction(*statements: str | Call, connection: int = 1) -> list[Call]:
    """Return BEGIN and the statements that follow it. A name stands for a successful call to PostgreSQL."""
    calls = [call("postgresql", each) if isinstance(each, str) else each for each in ("BEGIN", *statements)]
    return [
        replace(each, connection=connection, in_transaction=each.proxy == "postgresql" and each.name != "BEGIN")
        for each in calls
    ]


def interrupted(
    request: RequestProfile,
    calls: Sequence[Call],
    outcome: Outcome,
    *,
    fault: str = "reset_peer",
    after_response: Sequence[Call] = (),
    later: Sequence[Call] = (),
) -> History:
    """Return the history of a trial whose fault has selected the first affected one of these calls."""
    sequence = in_sequence([*calls, *after_response, *later])
    trace = sequence[: len(calls) + len(after_response)]
    selected = next(request.all_calls[each.proxy, each.name] for each in trace if each.fault_ids)
    trial = faults.trial_at(request, selected, faults.fault_at(selected, fault, {}), Impact.LASTING_FAILURE)
    seconds = trace[len(calls) - 1].started_at + CALL_SECONDS
    return History(trial, outcome, seconds, True, trace, trace=trace, later_calls=sequence[len(trace) :])


def judged(check: Check, request: RequestProfile, *histories: History) -> object:
    """Return the evidence or the other judgment of the last history, in a scan that has seen all of them."""
    knowledge = knowledge_of(request)
    for history in histories:
        knowledge.remember(history)
    judgment = check.judge(histories[-1], request, knowledge)
    return judgment.evidence if isinstance(judgment, Weakness) else judgment


def loss_of(result: object) -> object:
    """Return the kind of loss if a result is the evidence of a swallowed error, and otherwise the result."""
    return result.loss if isinstance(result, EffectMissing) else result
