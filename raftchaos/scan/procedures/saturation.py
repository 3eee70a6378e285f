"""Finds the number of concurrent requests that fills a service's pool, by doubling it until the calls stop growing."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import Send
from raftchaos.scan.proxies.tracer import Tracer

_MAX_REQUESTS: Final = 260
"""It exceeds Tomcat's 200 threads and Apache's 256 workers, and keeps the proxy below 1,024 file descriptors."""
_MAX_DATABASE_REQUESTS: Final = 64
"""A service without a pool must not use up the 100 connections that PostgreSQL allows by default."""
_GROWING_REQUESTS: Final = 2
"""How many of a dependency's requests get more than the usual load. Most of them share one pool."""
_ARRIVAL_SECONDS: Final = 0.6
"""The pause in the arrival of calls after which the remaining requests are taken to wait within the service."""


class Saturation:
    """Raises the load of the trials that saturate a service, and gives their controls the same load."""

    def __init__(self, tracer: Tracer, knowledge: Knowledge) -> None:
        self._tracer = tracer
        self._knowledge = knowledge
        self._loads: defaultdict[str, dict[str, int]] = defaultdict(dict)
        """The latest number of concurrent sends, by dependency and request."""
        self._calls_per_send: dict[tuple[str, str], int] = {}
        """The first estimate, by dependency and request. A repetition begins with sends that may never arrive."""

    def initial_load(self, trial: Trial) -> int:
        """Return the number of sends with which a trial begins. A repetition need not search again."""
        return self._loads[trial.dependency].get(trial.request, CONCURRENT_REQUESTS)

    async def grow(self, trial: Trial, profile: RequestProfile, waiting: list[Send], send: Callable[[], Send]) -> None:
        """Add to the waiting sends for as long as all of them reach the hanging dependency."""
        loads = self._loads[trial.dependency]
        if not trial.faults:
            # Hanging requests use no processor, so a control has to work off the additional ones first.
            await self._tracer.wait_until(
                lambda: sum(not send.has_ended for send in waiting) <= CONCURRENT_REQUESTS,
                len(waiting) / CONCURRENT_REQUESTS * profile.response_timeout_seconds,
            )
            return
        if trial.request not in loads and len(loads) >= _GROWING_REQUESTS:
            return
        is_database = traits_of(self._tracer.clients[trial.dependency].protocol).is_database
        limit = _MAX_DATABASE_REQUESTS if is_database else _MAX_REQUESTS
        # A request's pipelined calls count once. Otherwise the load would rise faster than the service accepts it.
        own_calls = profile.own_calls(self._calls(trial, waiting), self._knowledge.background)
        estimate = max(1, _count_commands(own_calls) // len(waiting))
        calls_per_send = self._calls_per_send.setdefault((trial.dependency, trial.request), estimate)
        while await self._all_arrive(trial, profile, waiting, calls_per_send) and len(waiting) < limit:
            waiting += [send() for _ in range(min(len(waiting), limit - len(waiting)))]
        loads[trial.request] = len(waiting)

    def _calls(self, trial: Trial, waiting: list[Send]) -> list[Call]:
        return [call for call in self._tracer.calls_since(waiting[0].sent_at) if call.proxy == trial.dependency]

    async def _all_arrive(
        self, trial: Trial, profile: RequestProfile, waiting: list[Send], calls_per_send: int
    ) -> bool:
        def count_arrivals() -> int:
            calls = self._calls(trial, waiting)
            return max(len({call.connection for call in calls}), _count_commands(calls) // calls_per_send)

        arrivals = count_arrivals()

        def has_grown() -> bool:
            return count_arrivals() > arrivals

        while arrivals < len(waiting) and await self._tracer.wait_until(has_grown, _ARRIVAL_SECONDS + profile.seconds):
            arrivals = count_arrivals()
        # A send that has ended shows a short timeout or a bulkhead, so more load would not pile up.
        return arrivals >= len(waiting) and not any(send.has_ended for send in waiting)


def _count_commands(calls: Iterable[Call]) -> int:
    """Return the number of calls that do more than open a connection."""
    return sum(call.kind not in (CallKind.CONNECT, CallKind.HANDSHAKE) for call in calls)
