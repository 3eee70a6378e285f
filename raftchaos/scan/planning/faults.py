"""The trials that checks choose from. Checks that choose the same trial share it.

A fault selects calls by their name, so it may hit a background call instead of the request's. The trace shows which
call was affected, and the trial is then repeated. All Redis scripts share the name `EVALSHA`, so a fault that is meant
for the enqueuing of a job may hit the script of a worker.
"""

import dataclasses
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from raftchaos.proxy.results.calls import AMQP_PUBLISH_CALL, CallKind, CallProtocol
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.sqlite import HOLD_FAULT
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning.sqlite import is_sqlite, with_transaction

MAX_CALLS_PER_NAME: Final = 5
"""The number of calls with the same name up to which each gets its own trial.

More usually come from a loop. Only some of those are tried, so their case cannot pass.
"""
CONCURRENT_REQUESTS: Final = 12
"""The number of requests that saturate a service. It fills the common pools of up to ten."""
MIN_REFUSALS: Final = 3
"""The number of error replies on one connection after which the service is assumed never to replace it."""
_OVERLAP_DELAY_MS: Final = 30
"""The delay that makes the calls of concurrent requests overlap.

It is longer than a service takes to accept a dozen requests, and shorter than the usual timeouts of caches.
"""
_PREPARATIONS: Final = {
    Occurrence.ON_NEW_CONNECTION: Preparation.RECONNECT,
    Occurrence.AFTER_START: Preparation.RESTART,
}


def trial_at(profile: RequestProfile, call: DistinctCall, fault: TrialFault, impact: Impact) -> Trial:
    """Return the trial of a fault at a call, with whatever it takes to make the request reach that call."""
    return Trial(
        request=profile.name,
        dependency=call.dependency,
        faults=(with_transaction(fault, profile.name, profile.last_calls),),
        impact=impact if call.occurrence is Occurrence.ALWAYS else max(impact, Impact.LASTING_FAILURE),
        call=call.name,
        preparation=_PREPARATIONS.get(call.occurrence, Preparation.NONE),
        context=outage(profile, [call.fallback_for]).faults if call.fallback_for else (),
    )


def fault_at(call: DistinctCall, fault_type: str, parameters: dict[str, Any], **selector: int | str) -> TrialFault:
    """Return a fault that selects the calls with the name of `call`. `selector` adds `number`, `count` or `after`.

    If a poller commits too, `number` counts only the request's commits. The fault then selects a commit by the name of
    the call before it.
    """
    if call.previous_names and "after" not in selector:
        names = call.previous_names[: int(selector.pop("number", 1))]
        selector["after"] = names[-1]
        if (number := names.count(names[-1])) > 1:
            selector["number"] = number
    return TrialFault(fault_type, call.dependency, fault_type, {**parameters, "call": {"name": call.name, **selector}})


def single_failure(
    profile: RequestProfile, call: DistinctCall, fault_type: str, parameters: dict[str, Any], **selector: int | str
) -> Trial:
    """Return the trial in which a fault affects a call once."""
    fault = fault_at(call, fault_type, parameters, count=1, **selector)
    return trial_at(profile, call, fault, Impact.SINGLE_FAILURE)


def lasting_failures(profile: RequestProfile, call: DistinctCall, **selector: str) -> list[Trial]:
    """Return the trials in which a call fails whenever it is tried: by a reset and, if possible, by an error reply."""
    faults = [fault_at(call, "reset_peer", {}, **selector)]
    has_error_reply = call.protocol is not CallProtocol.AMQP or call.name == AMQP_PUBLISH_CALL
    error_reply = traits_of(call.protocol).error_reply
    is_sql_routine = call.kind is CallKind.UNKNOWN and traits_of(call.protocol).is_sql
    if error_reply is not None and (call.kind in (CallKind.READ, CallKind.WRITE) or is_sql_routine) and has_error_reply:
        faults.append(fault_at(call, error_reply.type, error_reply.parameters, **selector))
    return [
        dataclasses.replace(trial_at(profile, call, fault, Impact.LASTING_FAILURE), needs_outcome=profile.writes)
        for fault in faults
    ]


def at_each_position(call: DistinctCall, make_trial: Callable[..., Trial]) -> list[Trial | Gap]:
    """Return a trial for each call of one name, such as GET in Redis, since each may come from other code.

    Args:
        make_trial: Takes the call's `number` as a keyword argument, and no argument for the first call.
    """
    if call.count > MAX_CALLS_PER_NAME:
        return [make_trial(), make_trial(number=call.count), Gap.TOO_MANY_CALLS]
    return [make_trial(), *(make_trial(number=number) for number in range(call.count, 1, -1))]


def resets(profile: RequestProfile, call: DistinctCall) -> list[Trial | Gap]:
    """Return the mildest trials in which the connection of a call is reset."""
    if not call.is_regular:
        return [lasting_failures(profile, call)[0]]
    return at_each_position(call, partial(single_failure, profile, call, "reset_peer", {}))


def held_calls(profile: RequestProfile, call: DistinctCall) -> list[Trial | Gap]:
    """Return the trials in which a call gets no reply. For a connect, the server accepts and then stays silent."""
    if call.kind is CallKind.CONNECT:
        # A silent server holds the first step of the handshake, so the connect and that step share one trial.
        steps = (step for step in profile.other_calls if step.kind is CallKind.HANDSHAKE)
        call = next((step for step in steps if step.dependency == call.dependency), call)
    if call.occurrence is not Occurrence.ALWAYS:
        return [trial_at(profile, call, fault_at(call, "blackhole", {}), Impact.SLOW)]
    if not profile.is_concurrent:
        return [held_call(profile, call)]
    return at_each_position(call, partial(held_call, profile, call))


def held_call(profile: RequestProfile, call: DistinctCall, **selector: int) -> Trial:
    """Return the trial in which a call that every send makes gets no reply."""
    impact = Impact.HELD_CALL if profile.is_concurrent else Impact.SLOW
    fault = fault_at(call, "blackhole", {}, count=1, **selector)
    return Trial(
        request=profile.name,
        dependency=call.dependency,
        faults=(fault,),
        impact=impact,
        call=call.name,
        procedure=ProcedureName.HOLD,
    )


def releasable_hold(profile: RequestProfile, call: DistinctCall) -> TrialFault:
    """Return a fault that keeps a call waiting until it is reverted."""
    fault_type = HOLD_FAULT if is_sqlite(call.example) else "blackhole"
    return with_transaction(fault_at(call, fault_type, {}), profile.name, profile.last_calls)


def outage(profile: RequestProfile, dependencies: Sequence[str]) -> Trial:
    """Return the trial in which dependencies are down: all of their connections are reset, even idle and new ones."""
    faults = tuple(TrialFault(f"reset_peer-{index}", name, "reset_peer") for index, name in enumerate(dependencies))
    return Trial(profile.name, dependencies[-1], faults, Impact.OUTAGE)


def idle_outage(profile: RequestProfile, dependency: str) -> Trial:
    """Return the trial in which a dependency is down between requests. `profile` may be that of any request."""
    trial = outage(profile, [dependency])
    return dataclasses.replace(trial, impact=Impact.SLOW, procedure=ProcedureName.IDLE, only_for=check_names.BACKGROUND)


def forced_miss(profile: RequestProfile, cache: str) -> Trial:
    """Return the trial in which each lookup in Redis finds nothing."""
    fault = TrialFault("redis_error", cache, "redis_error", {"error": "miss"})
    return Trial(profile.name, cache, (fault,), Impact.LASTING_FAILURE, only_for=check_names.CACHE)


def half_open(profile: RequestProfile, dependency: str) -> Trial:
    """Return the trial in which the open connections to a dependency go silent, while new ones work."""
    fault = TrialFault("half_open", dependency, "half_open")
    return Trial(profile.name, dependency, (fault,), Impact.SLOW, procedure=ProcedureName.KEEP_SENDING)


def brief_delay(dependency: str, calls: int) -> TrialFault:
    """Return a fault that delays the next calls just enough for those of concurrent requests to overlap."""
    return TrialFault("latency", dependency, "latency", {"latencyMs": _OVERLAP_DELAY_MS, "call": {"count": calls}})


def hang(profile: RequestProfile, dependency: str) -> Trial:
    """Return the trial in which a dependency replies to no call."""
    return Trial(profile.name, dependency, (TrialFault("blackhole", dependency, "blackhole"),), Impact.SLOW)
