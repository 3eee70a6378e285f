"""Learns the background work of a service, disturbs it, and waits until the service is as it was before."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.aftermath import ChangedResponse, IdleAftermath
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.content import WHOLE_BODY
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.background import BackgroundCall, may_poll, periodic_calls
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.observations import BackgroundWork
from raftchaos.scan.procedures.health import CIRCUIT_BREAKER_FACTOR, Health
from raftchaos.scan.procedures.in_flight import send_once, tear_down_flows
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now

_WATCH_SECONDS: Final = 3.0
"""How long the idle service is watched if it has made calls outside of requests."""
_MIN_FAULT_SECONDS: Final = 0.5
"""A fault outlasts an immediate retry or reconnection."""
_PERIOD_MARGIN: Final = 1.5
"""The multiple of its period within which a poller is expected, which allows for jitter."""
_POLLER_FAULT_SHARE: Final = 0.75
"""The share of the timeout for which pollers fail. By default, it covers any period that `_WATCH_SECONDS` can show."""
_MAX_COMPARED_REQUESTS: Final = 10


class IdleService:
    """Carries out the trials of background work."""

    def __init__(
        self, requests: Mapping[str, ScanRequest], tracer: Tracer, health: Health, knowledge: Knowledge
    ) -> None:
        self._requests = requests
        self._tracer = tracer
        self._health = health
        self._knowledge = knowledge
        self._unrepeated_calls: set[CallKey] = set()
        """The calls to dependencies that no request uses. They belong either to the start or to a slow poller."""
        self._finished_calls: set[CallKey] = set()
        """The calls that not even a restart has brought back, such as those of a migration."""

    # ---- Learning

    async def learn(self, warm_up: WarmUp) -> None:
        """Add the background calls to the knowledge, after the requests have been learned."""
        knowledge = self._knowledge
        if all(profile.is_batch_job for profile in knowledge.working_profiles):
            return
        log = self._tracer.background
        regular = {call.key for profile in knowledge.working_profiles for call in profile.calls}
        first_send = min((period.start for period in warm_up.first_sends.values()), default=0.0)
        unexplained = [
            call
            for call in log.early_calls.values()
            if call.started_at < first_send or call_key(call) not in regular - knowledge.background.keys
        ]
        used = {dependency for profile in knowledge.working_profiles for dependency, _ in profile.all_calls}
        unused = {call.proxy for call in unexplained} - used
        subscriptions = log.subscriptions
        started_at = now()
        if unexplained or subscriptions:
            await self._tracer.watch(min(_WATCH_SECONDS, knowledge.settings.timeout_seconds))
            await self._tracer.wait_until(
                lambda: unused <= {call.proxy for call in self._tracer.calls_since(started_at)},
                max(knowledge.settings.timeout_seconds - _WATCH_SECONDS, _WATCH_SECONDS),
            )
        calls = periodic_calls(self._tracer.calls_since(started_at), unexplained, now())
        # A longer period was not watched in full. It may merely be the time since a similar call of the start.
        max_period = _PERIOD_MARGIN * (now() - started_at)
        calls = [
            replace(call, period_seconds=math.inf)
            if call.example.proxy in used and (call.period_seconds or 0.0) > max_period
            else call
            for call in calls
        ]
        calls += [
            BackgroundCall(call, subscribers=log.count_subscribers(key))
            for key, call in log.subscriptions.items()
            if key in subscriptions
        ]
        knowledge.observe(BackgroundWork(tuple(calls)))
        self._unrepeated_calls = {call_key(call) for call in unexplained if call.proxy in unused}

    def notice_slow_pollers(self, calls: Iterable[Call]) -> None:
        """Add the calls of the service's start that it has repeated during a trial."""
        if not self._health.has_restarted:
            for call in filter(may_poll, calls):
                if call_key(call) in self._unrepeated_calls and call_key(call) not in self._knowledge.background_calls:
                    self._knowledge.observe(BackgroundWork((BackgroundCall(call, math.inf),)))

    # ---- Trials

    async def run(self, trial: Trial) -> History:
        """Inject a trial's faults while no request is in progress. The outcome is good if nothing has changed."""
        planned_work = self._knowledge.background_work(trial.dependency)
        work = [call for call in planned_work if call.key not in self._finished_calls]
        profiles = self._compared_profiles()
        names = [profile.name for profile in profiles]
        await self._health.ensure(names)
        self._tracer.forget()
        before = await self._send(profiles)
        absent = await self._await_work(work)
        if absent and self._health.can_restart:  # An earlier trial may have ended it.
            await self._health.restart()
            await self._health.wait_for_start(names)
            absent = await self._await_work(work, self._knowledge.settings.recovery_seconds)
            before = await self._send(profiles)
        self._finished_calls.update(call.key for call in absent)
        work = [call for call in work if call not in absent]
        if not work:
            return History(trial, Outcome(OutcomeKind.NO_RESPONSE), 0.0, took_effect=False)

        self._health.note_faults(trial)
        faults = await self._tracer.inject(trial.faults)
        await self._tracer.watch(fault_seconds(work, self._knowledge.settings.timeout_seconds))
        await self._tracer.revert_all()
        took_effect = all(map(self._tracer.has_had_effect, faults))
        reverted_at = now()
        aftermath = await self._await_previous_state(trial, work, before)
        outcome = Outcome(OutcomeKind.GOOD if aftermath.is_as_before else OutcomeKind.BAD_CONTENT)
        history = History(trial, outcome, now() - reverted_at, took_effect, idle_aftermath=aftermath)
        if (exit_code := self._health.exit_code()) is not None:
            return replace(history, recovery=Recovery(exit_code=exit_code))
        if aftermath.is_as_before:
            return replace(history, took_effect=took_effect and work == planned_work)
        if self._health.can_restart:
            await self._health.restart()
            await self._health.wait_for_start(names)
            # Work that a restart does not bring back has come to its own end.
            if finished := await self._await_work(work, self._knowledge.settings.recovery_seconds):
                self._finished_calls.update(call.key for call in finished)
                return replace(history, took_effect=False)
        return history

    def _compared_profiles(self) -> list[RequestProfile]:
        """Return the requests with the fewest calls, since those are most likely to be answered from memory."""
        profiles = sorted(self._knowledge.working_profiles, key=lambda profile: (profile.writes, len(profile.calls)))
        # A step costs a run of its flow, and its responses show other data each time.
        profiles = [profile for profile in profiles if profile.is_concurrent] or profiles[:1]
        return profiles[:_MAX_COMPARED_REQUESTS]

    async def _send(self, profiles: Iterable[RequestProfile]) -> dict[str, Outcome]:
        outcomes = {}
        for profile in profiles:
            response = await send_once(self._tracer, self._requests[profile.name], profile.response_timeout_seconds)
            outcomes[profile.name] = response.outcome
        await tear_down_flows(self._requests.values(), self._tracer)
        return outcomes

    async def _await_work(self, work: Sequence[BackgroundCall], extra_seconds: float = 0.0) -> list[BackgroundCall]:
        """Wait for each background call, and return those that have not come."""
        started_at = now()

        def absent() -> list[BackgroundCall]:
            calls = list(filter(may_poll, self._tracer.calls_since(started_at)))
            return [
                usual
                for usual in work
                if self._tracer.background.count_subscribers(usual.key) < usual.subscribers
                and not any(map(usual.is_repeated_by, calls))
            ]

        await self._tracer.refresh()
        await self._tracer.wait_until(lambda: not absent(), _cycle_seconds(work) + extra_seconds)
        return absent()

    async def _await_previous_state(
        self, trial: Trial, work: Sequence[BackgroundCall], before: Mapping[str, Outcome]
    ) -> IdleAftermath:
        """Wait for the background work and the responses. Requests are sent meanwhile, as they may revive the work."""
        recovery_seconds = self._knowledge.settings.recovery_seconds + _cycle_seconds(work)
        deadline = now() + CIRCUIT_BREAKER_FACTOR * self._knowledge.settings.recovery_seconds + _cycle_seconds(work)
        profiles = [self._knowledge.profiles[name] for name, outcome in before.items() if outcome.is_good]
        while True:
            work = await self._await_work(work)
            if not work:  # No backoff is left that would explain a long wait.
                deadline = min(deadline, now() + recovery_seconds)
            after = await self._send(profiles)
            changes = [
                change
                for profile in profiles
                if (change := _compare(profile, before[profile.name], after[profile.name]))
                and (not profile.may_use(trial.dependency) or _has_lost_content(before[profile.name], change.outcome))
            ]
            aftermath = IdleAftermath(
                tuple(call.example.name for call in work if call.period_seconds is None),
                tuple(call.example.name for call in work if call.period_seconds is not None),
                tuple(changes),
            )
            if aftermath.is_as_before or now() >= deadline or self._health.exit_code() is not None:
                return aftermath
            if not work:
                await self._tracer.watch(_MIN_FAULT_SECONDS)


def _cycle_seconds(work: Iterable[BackgroundCall]) -> float:
    """Return the time within which each of these calls is made."""
    return _MIN_FAULT_SECONDS + _PERIOD_MARGIN * max((call.period_seconds or 0.0 for call in work), default=0.0)


def fault_seconds(work: Sequence[BackgroundCall], timeout_seconds: float) -> float:
    """Return how long a fault of background work lasts.

    A poller may give up after several failures. Its measured period varies, so that must not decide how many it meets.
    """
    has_poller = any(call.period_seconds is not None for call in work)
    return max(_cycle_seconds(work), _POLLER_FAULT_SHARE * timeout_seconds if has_poller else 0.0)


def _has_lost_content(before: Outcome, after: Outcome) -> bool:
    """Judge a request that calls the dependency itself. Its values may change, and another check sees its failures."""
    return after.is_good and after.lacks_content and not before.lacks_content


def _compare(profile: RequestProfile, before: Outcome, after: Outcome) -> ChangedResponse | None:
    """Compare the values that had been stable from learning until the fault."""
    # A number or a page of metrics may count the errors that the fault has caused.
    changed = set(profile.content.changed_in(after.content)) - after.content.number_paths - {WHOLE_BODY}
    changed.update(profile.content.missing_from(after.content))
    changed.difference_update(profile.content.differences(before.content))
    return ChangedResponse(profile.name, after, len(changed)) if changed or not after.is_good else None
