"""Learns the subscriptions and the periodic calls of a service, by watching it while it gets no request."""

import math
from collections.abc import Iterable, Mapping, Set
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.model.profiles import CallKey, call_key
from raftchaos.scan.planning.background import PERIOD_MARGIN, BackgroundCall, may_poll, periodic_calls
from raftchaos.scan.planning.observations import BackgroundWork
from raftchaos.scan.procedures.learn import Period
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
        self._watched_dependencies: set[str] = set()
        """The dependencies that no request uses, and for which the idle service has already been watched."""
        self._restart_count = 0
        """The number of restarts before the latest learning.

        After a further restart, a repeated call of the start is no sign of a poller.
        """

    async def learn(self, first_sends: Mapping[str, Period], idle_since: float) -> None:
        """Add the new background calls to the knowledge, after some requests have been learned.

        Args:
            first_sends: The first send of each of those requests.
            idle_since: The time since which the service has had no request, which counts as a part of the watch.
        """
        knowledge = self._knowledge
        if all(profile.is_batch_job for profile in knowledge.working_profiles):
            return
        log = self._tracer.background
        unexplained = self._unexplained_calls(first_sends)
        unused = {call.proxy for call in unexplained} - self._used_dependencies()
        subscriptions = log.subscriptions
        if unexplained or subscriptions:
            await self._watch(unused - self._watched_dependencies, idle_since)
        self._watched_dependencies |= unused
        calls = self._pollers(unexplained, idle_since)
        for key, call in log.subscriptions.items():
            if key in subscriptions:
                calls.append(BackgroundCall(call, subscribers=log.count_subscribers(key)))
        knowledge.observe(BackgroundWork(tuple(call for call in calls if call.key not in knowledge.background_calls)))
        self._unrepeated_calls |= {call_key(call) for call in unexplained if call.proxy in unused}
        self._restart_count = self._health.restart_count

    def _unexplained_calls(self, first_sends: Mapping[str, Period]) -> list[Call]:
        """Return the recent calls that have preceded all requests, or that no request always makes."""
        knowledge = self._knowledge
        regular = {call.key for profile in knowledge.working_profiles for call in profile.calls}
        explained = regular - knowledge.background.keys
        first_sent_at = min((period.start for period in first_sends.values()), default=0.0)
        calls = self._tracer.background.early_calls.values()
        return [call for call in calls if call.started_at < first_sent_at or call_key(call) not in explained]

    def _used_dependencies(self) -> set[str]:
        return {dependency for profile in self._knowledge.working_profiles for dependency, _ in profile.all_calls}

    def _pollers(self, unexplained: Iterable[Call], idle_since: float) -> list[BackgroundCall]:
        earlier_calls = [call for call in unexplained if call.started_at < idle_since]
        used = self._used_dependencies()
        # A longer period cannot have been observed in full. It may only be the time since a similar call at the start.
        max_period = PERIOD_MARGIN * (now() - idle_since)
        pollers = []
        for call in periodic_calls(self._tracer.calls_since(idle_since), earlier_calls, now()):
            is_period_unknown = call.example.proxy in used and (call.period_seconds or 0.0) > max_period
            pollers.append(replace(call, period_seconds=math.inf) if is_period_unknown else call)
        return pollers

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
        """Record as pollers the calls of the service's start that it has repeated during a trial."""
        if self._health.restart_count > self._restart_count or not self._unrepeated_calls:
            return
        # A flow that was learned later may have turned out to use the dependency.
        used = self._used_dependencies()
        self._unrepeated_calls = {
            (dependency, name) for dependency, name in self._unrepeated_calls if dependency not in used
        }
        for call in filter(may_poll, calls):
            if call_key(call) in self._unrepeated_calls and call_key(call) not in self._knowledge.background_calls:
                self._knowledge.observe(BackgroundWork((BackgroundCall(call, math.inf),)))
