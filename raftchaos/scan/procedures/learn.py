"""The first phase of a scan, which watches the idle service and then sends each request without faults."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.planning.irregular_calls import with_cold_start, with_irregular_calls
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import (
    SETUP_KINDS,
    Background,
    Occurrence,
    RequestTraits,
    Sample,
    calls_in_flight,
    has_enough_samples,
    learn_profile,
    needs_another_send,
)
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.in_flight import Sends
from raftchaos.scan.procedures.request import ScanRequest, set_up_fixtures
from raftchaos.scan.progress import LearningStarted, ScanEvent
from raftchaos.scan.tracer import Tracer, now

_IDLE_SECONDS: Final = 0.5
"""How long the idle service is watched. A poller with a longer period cannot follow every send of a quick request."""
_MAX_IDLE_SECONDS: Final = 5.0
_IDLE_FACTOR: Final = 2.0
"""For a slow request, the idle service is watched this many times as long as one send takes."""
_IDLE_SLICE_SECONDS: Final = 0.05
_MAX_COUNTED_SLICE_SECONDS: Final = 1.5 * _IDLE_SLICE_SECONDS
"""The time by which a slice exceeds this is attributed to a pause of the machine."""
_QUICK_START_SECONDS: Final = 5.0
"""A service that starts more slowly is restarted only for a dependency that would otherwise get no fault."""
_LINGER_SECONDS: Final = 0.06
"""How long after a response further calls are awaited, such as one that saves the session."""
_MAX_JITTER_SECONDS: Final = 0.06
"""The longest random pause before a send. At a steady pace, each send could coincide with a call of a poller."""
_MAX_JITTER_AMONG_TRAFFIC_SECONDS: Final = _IDLE_SECONDS
"""The longest pause before a send that must rule out a coincidence. It has to span the period of a poller."""
_MAX_BUDGET_SHARE: Final = 0.25
"""The share of the scan's time after which doubtful calls stay unattributed, so that time remains for trials."""


class Period(NamedTuple):
    """A time span on the clock of the calls."""

    start: float
    end: float


@dataclass(frozen=True)
class WarmUp:
    """The start of the service and the first send of each request, which precede learning."""

    seconds: float = 0.0
    first_sends: Mapping[str, Period] = field(default_factory=dict)

    @property
    def boot_seconds(self) -> float:
        """How long a service that listens may still be starting, judging by the duration of the first sends."""
        return _IDLE_SECONDS + _IDLE_FACTOR * max(
            (end - start for start, end in self.first_sends.values()), default=0.0
        )


async def learn(
    requests: Sequence[ScanRequest],
    tracer: Tracer,
    knowledge: Knowledge,
    on_event: Callable[[ScanEvent], None],
    warm_up: WarmUp,
) -> None:
    """Add the background traffic and the profile of each request to `knowledge`."""
    deadline = now() + _MAX_BUDGET_SHARE * knowledge.settings.budget_seconds
    await tracer.refresh()
    early_calls = tracer.calls_since(0.0)
    first_calls = {
        name: [call for call in early_calls if start <= call.started_at <= end]
        for name, (start, end) in warm_up.first_sends.items()
    }
    samples_by_traits: dict[RequestTraits, list[Sample]] = {}
    for request in requests:
        on_event(LearningStarted(request.name))
        await request.prepare()
        traits = RequestTraits(request.name, request.writes, request.is_concurrent)
        # A command may be a whole test suite, so only the budget limits its time.
        timeout = knowledge.settings.timeout_seconds if request.is_concurrent else knowledge.settings.budget_seconds
        samples = samples_by_traits[traits] = []
        while not has_enough_samples(traits, samples):
            samples.append(await _sample(request, timeout, _MAX_JITTER_SECONDS, tracer))

    # This comes last, because a service that has just started is still busy with migrations and the like.
    longest_send = max(
        (
            samples[-1].watched_until - samples[-1].sent_at
            for traits, samples in samples_by_traits.items()
            if traits.is_concurrent and samples[-1].outcome.is_good
        ),
        default=0.0,
    )
    idle_seconds = min(max(_IDLE_SECONDS, _IDLE_FACTOR * longest_send), _MAX_IDLE_SECONDS)
    if _has_sporadic_dependency(samples_by_traits.values(), first_calls.values()):
        idle_seconds = _MAX_IDLE_SECONDS
    knowledge.background = await _watch_idle_service(tracer, idle_seconds)
    knowledge.client_libraries = {name: client.library for name, client in tracer.clients.items()}
    sampled_calls = [call for samples in samples_by_traits.values() for sample in samples for call in sample.calls]
    handshakes = [call for call in (*early_calls, *sampled_calls) if call.kind is CallKind.HANDSHAKE]
    await _rule_out_coincidences(requests, samples_by_traits, tracer, knowledge, deadline)
    for traits, samples in samples_by_traits.items():
        profile = learn_profile(traits, samples, knowledge.background)
        knowledge.profiles[traits.name] = with_irregular_calls(
            profile, samples, first_calls.get(traits.name, ()), handshakes, knowledge.background
        )


async def _rule_out_coincidences(
    requests: Sequence[ScanRequest],
    samples_by_traits: Mapping[RequestTraits, list[Sample]],
    tracer: Tracer,
    knowledge: Knowledge,
    deadline: float,
) -> None:
    """Add samples of the requests whose calls may be background traffic.

    The requests take turns, so the random pauses of a whole round lie between two sends of each. Their variances add
    up, which lets each pause shrink with the square root of their number.
    """
    requests_by_name = {request.name: request for request in requests}
    timeout = knowledge.settings.timeout_seconds
    while now() < deadline:
        doubtful = [
            (requests_by_name[traits.name], samples)
            for traits, samples in samples_by_traits.items()
            if needs_another_send(traits, samples, knowledge.background)
        ]
        if not doubtful:
            return
        random.shuffle(doubtful)  # In a fixed order, a late call of one request would always accompany the next.
        max_jitter_seconds = _MAX_JITTER_AMONG_TRAFFIC_SECONDS / math.sqrt(len(doubtful))
        for request, samples in doubtful:
            samples.append(await _sample(request, timeout, max_jitter_seconds, tracer))


async def learn_cold_start(
    requests: Mapping[str, ScanRequest], tracer: Tracer, knowledge: Knowledge, health: Health, warm_up: WarmUp
) -> None:
    """Restart the service to see which of its occasional calls that brings about, if they are worth a start."""
    profiles = knowledge.working_profiles
    cold_dependencies = {
        call.dependency
        for profile in profiles
        for call in profile.other_calls
        if call.occurrence is Occurrence.SOMETIMES and call.kind is not CallKind.CONTROL
    }
    if warm_up.seconds > _QUICK_START_SECONDS:
        cold_dependencies -= {dependency for profile in profiles for dependency in profile.dependencies}
    if not cold_dependencies or not health.can_restart:
        return
    restarted_at = now()
    await health.restart()
    await tracer.watch(warm_up.boot_seconds)
    startup_calls = tracer.calls_since(restarted_at)
    for profile in profiles:
        await requests[profile.name].prepare()
        sample = await _sample(requests[profile.name], knowledge.settings.timeout_seconds, 0.0, tracer)
        knowledge.profiles[profile.name] = with_cold_start(profile, startup_calls, sample)
    await health.wait_for_start(profile.name for profile in profiles)


def _has_sporadic_dependency(
    samples_per_request: Iterable[Sequence[Sample]], first_calls: Iterable[Sequence[Call]]
) -> bool:
    """Return whether only some sends called a dependency. Only a long watch tells a slow poller from a cold cache."""
    called = {call.proxy for calls in first_calls for call in calls if call.kind not in SETUP_KINDS}
    always_called: set[str] = set()
    for samples in samples_per_request:
        called_per_send = [{call.proxy for call in calls_in_flight(sample)} for sample in samples]
        called.update(*called_per_send)
        always_called |= set.intersection(*called_per_send)
    return bool(called - always_called)


async def _sample(request: ScanRequest, timeout: float, max_jitter_seconds: float, tracer: Tracer) -> Sample:
    await set_up_fixtures(request)
    await tracer.watch(random.uniform(0.0, max_jitter_seconds))
    await tracer.refresh()
    tracer.forget()
    async with Sends(tracer) as sends:
        send = sends.start(request, timeout)
        await sends.wait([send], math.inf)
    response = send.response()
    await tracer.watch(_LINGER_SECONDS)
    calls = tuple(tracer.calls_since(send.sent_at))
    return Sample(response.outcome, send.sent_at, send.sent_at + response.seconds, now(), calls)


async def _watch_idle_service(tracer: Tracer, seconds: float) -> Background:
    """Record the background traffic in short slices, so that a pause of the machine uses up at most one of them.

    A poller stands still during such a pause. Its rate would appear too low, and its calls would be taken for those
    of a request.
    """
    started_at = now()
    watched_seconds = 0.0
    while watched_seconds < seconds:
        slice_started_at = now()
        await tracer.watch(_IDLE_SLICE_SECONDS)
        watched_seconds += min(now() - slice_started_at, _MAX_COUNTED_SLICE_SECONDS)
    return Background(tuple(tracer.calls_since(started_at)), watched_seconds)
