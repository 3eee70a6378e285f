"""Learns the subscriptions and the periodic calls of a service, by watching it while it gets no request."""

from __future__ import annotations

import math
from collections.abc import Iterable, Set
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.model.profiles import CallKey, call_key
from raftchaos.scan.planning.background import PERIOD_MARGIN, BackgroundCall, may_poll, periodic_calls
from raftchaos.scan.planning.observations import BackgroundWork
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now

_WATCH_SECONDS: Final = 3.0
"""How long the idle service is watched if it has made calls outside of requests."""


class BackgroundLearner:
    """Adds the background calls of a service to the knowledge."""

    def __init__(self, service: ScannedService) -> None:
        self._tracer = service.tracer
        self._health = service.health
        self._knowledge = service.knowledge
        self._unrepeated_calls: set[CallKey] = set()
        """The calls to dependencies that no request uses. They belong either to the start or to a slow poller."""

    async def learn(self, warm_up: WarmUp, idle_since: float) -> None:
        """Add the background calls to the knowledge, after the first requests, and before any fault.

        Args:
            idle_since: The time since which the service has had no request, which counts as a part of the watch.
        """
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
        if unexplained or subscriptions:
            await self._watch(unused, idle_since)
        calls = periodic_calls(self._tracer.calls_since(idle_since), unexplained, now())
        # A longer period was not watched in full. It may merely be the time since a similar call of the start.
        max_period = PERIOD_MARGIN * (now() - idle_since)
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

    async def _watch(self, unused_dependencies: Set[str], idle_since: float) -> None:
        """Watch for a few seconds, and for longer until each dependency that no request uses has had a call."""
        timeout_seconds = self._knowledge.settings.timeout_seconds
        short_watch_end = idle_since + min(_WATCH_SECONDS, timeout_seconds)
        long_watch_end = short_watch_end + max(timeout_seconds - _WATCH_SECONDS, _WATCH_SECONDS)
        await self._tracer.watch(short_watch_end - now())
        await self._tracer.wait_until(
            lambda: unused_dependencies <= {call.proxy for call in self._tracer.calls_since(idle_since)},
            long_watch_end - now(),
        )

    def notice_slow_pollers(self, calls: Iterable[Call]) -> None:
        """Add the calls of the service's start that it has repeated during a trial."""
        if self._health.restart_count or not self._unrepeated_calls:
            return
        # A flow that was learned later may have turned out to use the dependency.
        used = {dependency for profile in self._knowledge.working_profiles for dependency, _ in profile.all_calls}
        self._unrepeated_calls = {
            (dependency, name) for dependency, name in self._unrepeated_calls if dependency not in used
        }
        for call in filter(may_poll, calls):
            if call_key(call) in self._unrepeated_calls and call_key(call) not in self._knowledge.background_calls:
                self._knowledge.observe(BackgroundWork((BackgroundCall(call, math.inf),)))
