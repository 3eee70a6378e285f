"""The calls of a request that are not regular: setting up connections, filling caches, and falling back.

A warm service does not make these calls, yet it depends on them after an outage. Each is recorded with its
`Occurrence`.

| occurrence        | how it is learned                                | how a trial reaches it                     |
|-------------------|--------------------------------------------------|--------------------------------------------|
| on new connection | the handshakes of the request's connections      | The open connections are reset.            |
| as fallback       | the calls during an outage that it survives      | That outage is the trial's `context`.      |
| after miss        | the calls during a forced miss in a cache        | That miss is the trial's `context`.        |
| after start       | the very first send, and the first after a start | The service is restarted.                  |
| like background   | a BEGIN or the like that a poller makes too      | It does not, which is a limit of the scan. |
| any other         | any other call during a send                     | It does not, so the case is not tested.    |

The checks for writes, isolation and latency test only regular calls. Only the cache check tests those after a miss,
since it alone removes what a failure leaves in the cache.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from raftchaos.proxy.results.calls import CONNECT_CALL, Call, CallKind, CallProtocol
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import (
    SETUP_KINDS,
    WARM_SENDS,
    Background,
    DistinctCall,
    Occurrence,
    RequestProfile,
    Sample,
    call_key,
    calls_in_flight,
    group_by_key,
)
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.faults import forced_miss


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
    control_keys = background.control_keys
    calls = _setup_calls(profile, samples, handshakes, background)
    cold_calls = [call for call in first_calls if call_key(call) not in background.keys]
    cold_calls += [call for sample in samples for call in sample.calls if call_key(call) in profile.occasional_calls]
    calls += _distinct(cold_calls, Occurrence.SOMETIMES)
    in_every_send = _in_every_send([calls_in_flight(sample) for sample in samples])
    calls += _distinct((call for call in in_every_send if call_key(call) not in control_keys), Occurrence.UNCERTAIN)
    control_calls = (call for call in profile.last_calls if call_key(call) in control_keys)
    calls += _distinct(control_calls, Occurrence.LIKE_BACKGROUND)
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


def forced_misses(profile: RequestProfile, *, has_invariant: bool) -> list[Trial]:
    """Return a forced miss for each Redis from which a request always reads, unless that could damage data.

    Redis may hold the only copy of a value, which a request that misses it would overwrite. That is harmless only if
    the request is meant to read, so that it writes no more than a counter or a session.
    """
    redis_calls = [call for call in profile.calls if call.protocol is CallProtocol.REDIS]
    names = dict.fromkeys(call.dependency for call in redis_calls if call.kind is CallKind.READ)
    written = {call.dependency for call in redis_calls if may_write(call.example)}
    is_harmless = profile.is_concurrent and not profile.writes and not has_invariant
    return [forced_miss(profile, name) for name in names if is_harmless or name not in written]


def with_fallback_calls(profile: RequestProfile, history: History) -> RequestProfile:
    """Return a profile with the further calls by which the request has survived an outage or a forced miss."""
    trial = history.trial
    is_outage = trial.impact is Impact.OUTAGE and len(trial.faults) == 1
    if not history.outcome.is_good or not (is_outage or trial == forced_miss(profile, trial.dependency)):
        return profile
    earlier_calls = (call for call in history.calls if call.started_at <= history.responded_at)
    seen = [call for call in earlier_calls if call.proxy != trial.dependency]
    # Damage by the trial itself would be blamed on the faults at these calls.
    is_harmless = not (history.recovery.needs_restart or history.recovery.failed_requests)
    occurrence = Occurrence.AS_FALLBACK if is_outage else Occurrence.AFTER_MISS
    calls = {call.key: call for call in profile.other_calls}
    for call in _distinct(seen, Occurrence.SOMETIMES):
        # All checks can test a call that an outage brings about, so that way is preferred.
        if profile.all_calls.get(call.key, call).occurrence in (Occurrence.SOMETIMES, Occurrence.AFTER_MISS):
            fallback = replace(call, occurrence=occurrence, fallback_for=trial.dependency)
            calls[call.key] = fallback if is_harmless else call
    return replace(profile, other_calls=tuple(calls.values()))


def _setup_calls(
    profile: RequestProfile, samples: Sequence[Sample], handshakes: Sequence[Call], background: Background
) -> list[DistinctCall]:
    """Return the connects and the handshakes of a request.

    Each server gets a connect, even if its connections were opened before the scan.
    """
    servers = dict.fromkeys(call.dependency for call in profile.calls if call.protocol is not CallProtocol.SQLITE)
    steps = [_connect_to(dependency) for dependency in servers]
    connections = {(call.dependency, number) for call in profile.calls for number in call.connections}
    steps += [call for call in handshakes if (call.proxy, call.connection) in connections]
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
    return [
        DistinctCall(group[0], max_count=len(group), max_repetitions=len(group), occurrence=occurrence)
        for group in group_by_key(calls).values()
    ]
