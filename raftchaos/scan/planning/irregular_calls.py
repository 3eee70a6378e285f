"""The calls of a request that are not regular: setting up connections, filling caches, and falling back.

A warm service hides them, yet they are what it depends on after an outage. Each is recorded with its `Occurrence`.

| occurrence        | how it is learned                                | how a trial reaches it                     |
|-------------------|--------------------------------------------------|--------------------------------------------|
| on new connection | the handshakes of the request's connections      | The open connections are reset.            |
| as fallback       | the calls during an outage that it survives      | That outage is the trial's `context`.      |
| after start       | the very first send, and the first after a start | The service is restarted.                  |
| any other         | any other call during a send                     | It does not, so the case is not tested.    |

The checks for writes, isolation and latency test only regular calls.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from raftchaos.proxy.results.calls import CONNECT_CALL, Call, CallKind, CallProtocol
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import (
    SETUP_KINDS,
    WARM_SENDS,
    Background,
    CallKey,
    DistinctCall,
    Occurrence,
    RequestProfile,
    Sample,
    call_key,
    calls_in_flight,
)


def with_irregular_calls(
    profile: RequestProfile,
    samples: Sequence[Sample],
    first_calls: Sequence[Call],
    handshakes: Sequence[Call],
    background: Background,
) -> RequestProfile:
    """Return a profile with its `other_calls`.

    Args:
        first_calls: The calls during the very first send, which precedes the samples.
        handshakes: The steps of the handshakes of all connections so far.
    """
    if not profile.outcome.is_good:
        return profile
    background_keys = background.keys
    calls = _setup_calls(profile, samples, handshakes, background)
    cold_calls = [
        call for call in first_calls if call.kind not in SETUP_KINDS and call_key(call) not in background_keys
    ]
    cold_calls += [call for sample in samples for call in sample.calls if call_key(call) in profile.occasional_calls]
    calls += _distinct(cold_calls, Occurrence.SOMETIMES)
    calls += _distinct(_in_every_send([calls_in_flight(sample) for sample in samples]), Occurrence.UNCERTAIN)
    return replace(profile, other_calls=tuple(call for call in calls if call.key not in profile.all_calls))


def with_cold_start(profile: RequestProfile, startup_calls: Sequence[Call], sample: Sample) -> RequestProfile:
    """Return a profile that accounts for a restart: the calls of the start itself, and the first send after it."""
    startup_keys = set(map(call_key, startup_calls))
    cold_calls = {call.key: call for call in _distinct(calls_in_flight(sample), Occurrence.AFTER_START)}
    calls = []
    for call in profile.other_calls:
        if call.occurrence is not Occurrence.SOMETIMES:
            calls.append(call)
        elif call.key in cold_calls and sample.outcome.is_good:
            calls.append(cold_calls[call.key])
        elif call.key not in startup_keys or call.key in profile.occasional_calls:
            calls.append(call)
    return replace(profile, other_calls=tuple(calls))


def with_fallback_calls(profile: RequestProfile, outage: History) -> RequestProfile:
    """Return a profile with the further calls by which the request has survived the outage of one dependency."""
    dependency = outage.trial.dependency
    responded_at = outage.sent_at + outage.seconds
    seen = [
        call
        for call in outage.calls
        if call.proxy != dependency and call.kind not in SETUP_KINDS and call.started_at <= responded_at
    ]
    # Damage by the outage itself would be blamed on the faults at these calls.
    is_harmless = outage.recovery.is_complete and not outage.recovery.failed_requests
    calls = {call.key: call for call in profile.other_calls}
    for call in _distinct(seen, Occurrence.SOMETIMES):
        if profile.all_calls.get(call.key, call).occurrence is Occurrence.SOMETIMES:
            fallback = replace(call, occurrence=Occurrence.AS_FALLBACK, fallback_for=dependency)
            calls[call.key] = fallback if is_harmless else call
    return replace(profile, other_calls=tuple(calls.values()))


def _setup_calls(
    profile: RequestProfile, samples: Sequence[Sample], handshakes: Sequence[Call], background: Background
) -> list[DistinctCall]:
    """Return the connects and handshakes. Each dependency has a connect, even if that preceded the scan."""
    steps = [_connect_to(dependency) for dependency in profile.dependencies]
    steps += [call for call in handshakes if (call.proxy, call.connection) in profile.connections]
    calls = {call_key(call): DistinctCall(call, occurrence=Occurrence.ON_NEW_CONNECTION) for call in steps}
    background_keys = set(map(call_key, background.calls))
    for call in _in_every_send([sample.calls for sample in samples]):
        if call.kind in SETUP_KINDS and call_key(call) not in background_keys:
            calls[call_key(call)] = DistinctCall(call)
    return list(calls.values())


def _connect_to(dependency: str) -> Call:
    return Call(
        id=0,
        proxy=dependency,
        connection=0,
        protocol=CallProtocol.TCP,
        name=CONNECT_CALL,
        kind=CallKind.CONNECT,
        started_at=0.0,
    )


def _in_every_send(calls_per_send: Sequence[Sequence[Call]]) -> list[Call]:
    """Return the calls of the last send whose names all warm sends have."""
    keys = set.intersection(*(set(map(call_key, calls)) for calls in calls_per_send[-WARM_SENDS:]))
    return [call for call in calls_per_send[-1] if call_key(call) in keys]


def _distinct(calls: Iterable[Call], occurrence: Occurrence) -> list[DistinctCall]:
    groups: defaultdict[CallKey, list[Call]] = defaultdict(list)
    for call in calls:
        groups[call_key(call)].append(call)
    return [
        DistinctCall(group[0], max_count=len(group), max_repetitions=len(group), occurrence=occurrence)
        for group in groups.values()
    ]
