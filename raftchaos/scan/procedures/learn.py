"""Learning, which sends each request without faults, and watches the idle service."""

import asyncio
import functools
import math
import operator
import random
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.profiles import (
    SETUP_KINDS,
    WARM_SENDS,
    Background,
    CallKey,
    NextStep,
    Occurrence,
    RequestKind,
    RequestTraits,
    Sample,
    calls_in_flight,
    has_enough_samples,
    needs_another_send,
)
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.observations import ColdStart, IdleTraffic, NormalSends
from raftchaos.scan.planning.paths import makes_whole_path, path_shows_health
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.in_flight import tear_down_flows
from raftchaos.scan.procedures.request import FlowStep, Repeatable, ScanRequest, step_of
from raftchaos.scan.procedures.sampling import Sampler
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.results.progress import LearningStarted, ScanEvent

_IDLE_SECONDS: Final = 0.5
"""How long the idle service is watched. A poller with a longer period cannot follow every send of a quick request."""
_MAX_IDLE_SECONDS: Final = 5.0
_IDLE_FACTOR: Final = 2.0
"""The least time for which the idle service is watched, as a multiple of the duration of the slowest send."""
_IDLE_SLICE_SECONDS: Final = 0.05
_MAX_COUNTED_SLICE_SECONDS: Final = 1.5 * _IDLE_SLICE_SECONDS
"""The most that one slice of the watch counts for. Any further time is attributed to a pause of the machine."""
_COPY_SENDS: Final = 2
"""The number of sends in which the standalone copy of a step must succeed.

The first may only succeed by using up what a run of the flow has left.
"""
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


class Learner:
    """Adds the background traffic and the profiles of requests to the knowledge, one flow at a time."""

    def __init__(
        self, tracer: Tracer, knowledge: Knowledge, on_event: Callable[[ScanEvent], None], rows: RowReader | None = None
    ) -> None:
        self._tracer = tracer
        self._knowledge = knowledge
        self._on_event = on_event
        self._sampler = Sampler(tracer, rows)
        self._calls_before_learning: list[Call] | None = None
        """The calls before the first `learn`.

        They include the first sends of the user's flows, which the trace no longer has when those flows are learned.
        """
        self.idle_since = now()
        """The time at which the last request of `learn` and its later work were over."""
        self._handshakes: list[Call] = []
        self._background: Background | None = None
        self._seconds_for_coincidences = _MAX_BUDGET_SHARE * knowledge.settings.budget_seconds

    async def learn(self, new_requests: Sequence[ScanRequest], first_sends: Mapping[str, Period]) -> list[ScanRequest]:
        """Send requests without faults, and return those that the trials are to send.

        A step that does the same without its flow is replaced by that standalone request, and most of those that only
        fetch a file are left out.
        """
        started_at = now()
        tracer = self._tracer
        await tracer.refresh()
        early_calls = tracer.calls_since(0.0)
        if self._calls_before_learning is None:
            self._calls_before_learning = early_calls
        known_calls = {call.id: call for call in (*self._calls_before_learning, *early_calls)}.values()
        first_calls = {}
        for name, (start, end) in first_sends.items():
            first_calls[name] = tuple(call for call in known_calls if start <= call.started_at <= end)
        requests = {request.name: request for request in new_requests}
        samples_by_traits = await self._take_samples(requests, first_calls)

        # This comes last, because a service that has just started is still busy with migrations and the like.
        self.idle_since = now()
        await self._learn_background(_idle_seconds(samples_by_traits.values(), first_calls.values()))
        assert self._background is not None, "it has just been learned"
        sampled_calls = [call for samples in samples_by_traits.values() for sample in samples for call in sample.calls]
        self._handshakes += [call for call in (*early_calls, *sampled_calls) if call.kind is CallKind.HANDSHAKE]
        client_libraries = {name: client.library for name, client in tracer.clients.items()}
        self._knowledge.observe(
            IdleTraffic(
                background=self._background, handshakes=tuple(self._handshakes), client_libraries=client_libraries
            )
        )
        deadline = started_at + self._seconds_for_coincidences
        if await _rule_out_coincidences(requests, samples_by_traits, self._sampler, self._knowledge, deadline):
            await tear_down_flows(requests.values(), tracer)
            self.idle_since = now()
        self._seconds_for_coincidences = deadline - now()
        for traits, samples in samples_by_traits.items():
            await asyncio.sleep(0)  # Yield to the event loop, which also renews the lease.
            cold_calls = first_calls.get(traits.name, ())
            self._knowledge.observe(NormalSends(traits=traits, samples=tuple(samples), first_calls=cold_calls))
            tracer.expected_work.usual[traits.name] = LaterWork.of(self._knowledge.profiles[traits.name])
        return list(requests.values())

    async def _take_samples(
        self, requests: dict[str, ScanRequest], first_calls: Mapping[str, Sequence[Call]]
    ) -> dict[RequestTraits, list[Sample]]:
        """Return the samples of each request. This replaces and removes steps among `requests`."""
        sampler = self._sampler
        knowledge = self._knowledge
        if any(request.writes for request in requests.values()):
            await sampler.wait_for_earlier_work()
        samples_by_name: dict[str, list[Sample]] = {}
        steps = [request for request in requests.values() if isinstance(request, FlowStep)]
        for request in requests.values():
            if request not in steps:
                samples_by_name |= await _sample_in_turns([request], sampler, knowledge, self._on_event)
        samples_by_name |= await _sample_in_turns(steps, sampler, knowledge, self._on_event)
        await tear_down_flows(steps, self._tracer)
        for step in _steps_without_use(steps, samples_by_name, first_calls):
            steps.remove(step)
            del requests[step.name]
        for step in steps:
            if (copy := await _equivalent_copy(step, samples_by_name[step.name], sampler, knowledge)) is not None:
                requests[step.name] = copy
                samples_by_name |= await _sample_in_turns([copy], sampler, knowledge)
        await self._tracer.wait_for_later_work()
        return {_traits_of(request): samples_by_name[name] for name, request in requests.items()}

    async def _learn_background(self, seconds: float) -> None:
        """Watch the idle service. For a later flow, a brief look is enough if it shows no new kind of call."""
        known = self._background
        if known is not None and known.seconds >= seconds:
            brief_look = await _watch_idle_service(self._tracer, _IDLE_SECONDS)
            if brief_look.keys <= known.keys:
                return
        self._background = await _watch_idle_service(self._tracer, max(seconds, known.seconds if known else 0.0))


def _idle_seconds(samples_per_request: Collection[Sequence[Sample]], first_calls: Iterable[Sequence[Call]]) -> float:
    """Return how long the idle service must be watched to tell its calls from those of some requests."""
    if _has_sporadic_dependency(samples_per_request, first_calls):
        return _MAX_IDLE_SECONDS
    last_samples = [samples[-1] for samples in samples_per_request if samples[-1].outcome.is_good]
    longest_send = max((sample.watched_until - sample.sent_at for sample in last_samples), default=0.0)
    return min(max(_IDLE_SECONDS, _IDLE_FACTOR * longest_send), _MAX_IDLE_SECONDS)


def _traits_of(request: ScanRequest) -> RequestTraits:
    step = step_of(request)
    return RequestTraits(
        name=request.name,
        writes=request.writes,
        kind=request.kind,
        is_webhook=request.is_webhook,
        has_delivery_id=isinstance(request, Repeatable) and request.has_delivery_id,
        flow=None if step is None else step.flow,
        is_users_step=step is not None and step.flow_name is not None,
        needed_steps=frozenset() if step is None else step.needed_steps,
        next_step=NextStep.NOTHING if step is None else step.next_step,
    )


async def _sample_in_turns(
    requests: Sequence[ScanRequest],
    sampler: Sampler,
    knowledge: Knowledge,
    on_event: Callable[[ScanEvent], None] = lambda _: None,
) -> dict[str, list[Sample]]:
    """Return the samples of requests by their names.

    The requests are sent in turn, so that one run of a flow gives a sample of each step.
    """
    samples: dict[str, list[Sample]] = {request.name: [] for request in requests}
    settings = knowledge.settings
    while pending := [
        each for each in requests if not has_enough_samples(_traits_of(each), samples[each.name], sampler.idle_keys)
    ]:
        for request in pending:
            on_event(LearningStarted(request.name))
            if not samples[request.name]:
                await request.prepare()
            # No client waits for a batch job, so only the budget limits its time.
            timeout = settings.budget_seconds if request.kind is RequestKind.BATCH_JOB else settings.timeout_seconds
            samples[request.name].append(await sampler.take(request, timeout, _MAX_JITTER_SECONDS))
    return samples


def _usual_calls(samples: Sequence[Sample]) -> Counter[CallKey]:
    """Count the calls and the stored writes that all of the last samples have. A write thus counts twice."""
    counts = [
        count_calls(call for call in (*sample.calls, *stored_writes(sample.calls)) if call.kind not in SETUP_KINDS)
        for sample in samples[-WARM_SENDS:]
    ]
    return functools.reduce(operator.and_, counts)


def _steps_without_use(
    steps: Sequence[FlowStep], samples: Mapping[str, Sequence[Sample]], first_calls: Mapping[str, Sequence[Call]]
) -> list[FlowStep]:
    """Return the reading steps to leave out because they make no call, such as those for images.

    The first such step is kept, to serve as a bystander.
    """
    without_calls = [
        step
        for step in steps
        if not step.writes
        and samples[step.name][-1].outcome.is_good
        and not first_calls.get(step.name)
        and not _usual_calls(samples[step.name])
    ]
    return without_calls[1:]


async def _equivalent_copy(
    step: FlowStep, samples: Sequence[Sample], sampler: Sampler, knowledge: Knowledge
) -> ScanRequest | None:
    """Return a step as a standalone request, if that gets the same status, and makes the same calls and writes."""
    usual = samples[-1].outcome
    copy = step.standalone_copy() if usual.is_good else None
    if copy is None:
        return None
    for _ in range(_COPY_SENDS):
        sample = await sampler.take(copy, knowledge.settings.timeout_seconds, learns=False)
        if not sample.outcome.is_good or sample.outcome.status != usual.status:
            return None
        if _usual_calls(samples) - _usual_calls([sample]):
            return None
    return copy


async def _rule_out_coincidences(
    requests: Mapping[str, ScanRequest],
    samples_by_traits: Mapping[RequestTraits, list[Sample]],
    sampler: Sampler,
    knowledge: Knowledge,
    deadline: float,
) -> bool:
    """Add samples of the requests whose calls may be background traffic, and return whether any was sent.

    The requests take turns, so the random pauses of a whole round lie between two sends of each. Their variances add
    up, which lets each pause shrink with the square root of their number.
    """
    timeout = knowledge.settings.timeout_seconds
    has_sent = False
    while now() < deadline:
        doubtful = [
            (requests[traits.name], samples)
            for traits, samples in samples_by_traits.items()
            if needs_another_send(traits, samples, knowledge.background)
        ]
        if not doubtful:
            break
        has_sent = True
        random.shuffle(doubtful)  # In a fixed order, a late call of one request would always accompany the next.
        max_jitter_seconds = _MAX_JITTER_AMONG_TRAFFIC_SECONDS / math.sqrt(len(doubtful))
        for request, samples in doubtful:
            samples.append(await sampler.take(request, timeout, max_jitter_seconds))
    return has_sent


def needs_cold_start(knowledge: Knowledge) -> bool:
    """Return whether the requests have occasional calls that a restart may bring about."""
    calls = (call for profile in knowledge.working_profiles for call in profile.other_calls)
    return any(call.occurrence is Occurrence.SOMETIMES and call.kind is not CallKind.CONTROL for call in calls)


async def learn_cold_start(
    requests: Mapping[str, ScanRequest], tracer: Tracer, knowledge: Knowledge, health: Health, warm_up: WarmUp
) -> None:
    """Restart the service to see which of its occasional calls that brings about."""
    profiles = knowledge.available_profiles
    restarted_at = now()
    await health.restart()
    await tracer.watch(warm_up.boot_seconds)
    startup_calls = tuple(tracer.calls_since(restarted_at))
    unproven = []
    for profile in profiles:
        await requests[profile.name].prepare()
        sample = await Sampler(tracer).take(requests[profile.name], knowledge.settings.timeout_seconds, learns=False)
        knowledge.observe(ColdStart(request=profile.name, startup_calls=startup_calls, sample=sample))
        has_worked = sample.outcome.is_good and makes_whole_path(sample.calls, profile, knowledge.background)
        if has_worked and path_shows_health(profile):
            health.note_success(profile.name)
        else:
            unproven.append(profile.name)
    await health.wait_for_start(unproven)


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
