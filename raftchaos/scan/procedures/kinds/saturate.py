"""The procedure that fills a service's pool with requests that wait, and then sends other requests.

The number of requests that fills the pool is found by doubling it until the calls stop growing.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.procedures.service import ScannedService

_MAX_REQUESTS: Final = 260
"""The limit on concurrent requests.

It exceeds Tomcat's 200 threads and Apache's 256 workers, and keeps the proxy below 1,024 file descriptors.
"""
_MAX_DATABASE_REQUESTS: Final = 64
"""The limit on concurrent requests if the dependency is a database.

A service without a pool must not use up the 100 connections that PostgreSQL allows by default.
"""
_GROWING_REQUESTS: Final = 2
"""How many of a dependency's requests get more than the usual load. Most of them share one pool."""
_ARRIVAL_SECONDS: Final = 0.6
"""The pause in the arrival of calls after which the remaining requests are taken to wait within the service."""
_BLOCKED_SECONDS: Final = 2.0
"""The delay that counts as being blocked. It is far more than a busy machine adds to a request."""
_NORMAL_TIME_FACTOR: Final = 5.0
"""The multiple of its normal time that a bystander may take in addition, since bystanders compete for processors."""
_QUEUEING_SECONDS: Final = 0.15
"""The time that concurrent requests get to occupy the service's workers before the bystanders are sent."""


class Saturate(Procedure):
    """Sends the request many times at once, and then the trial's bystanders. A control gets the same load."""

    name = ProcedureName.SATURATE

    def __init__(self, service: ScannedService) -> None:
        super().__init__(service)
        self._loads: defaultdict[str, dict[str, int]] = defaultdict(dict)
        """The latest number of concurrent sends, by dependency and request."""
        self._calls_per_send: dict[tuple[str, str], int] = {}
        """The first estimate of the calls that one send makes, by dependency and request.

        It is kept, because a repetition begins with more sends than may reach the dependency.
        """

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        profile = self._knowledge.profiles[trial.request]
        timeout = 2 * self._knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        faults = await self._tracer.inject(trial.faults)
        async with Sends(self._tracer) as sends:
            start_send = partial(sends.start, self._service.requests[trial.request], timeout)
            waiting = [start_send() for _ in range(self._initial_load(trial))]
            await self._tracer.watch(_QUEUEING_SECONDS + 2 * profile.seconds)
            took_effect = await self._tracer.wait_until(
                lambda: all(map(self._tracer.has_affected_traffic, faults)), profile.response_timeout_seconds
            )
            await self._grow(trial, profile, waiting, start_send)
            responses = await self._send_bystanders(trial.bystanders, sends)
            failed_names = [name for name, response in responses.items() if not response.outcome.is_good]
            is_second_attempt_late = False
            if failed_names and trial.faults and len(waiting) > CONCURRENT_REQUESTS:
                # On a busy machine, opening and timing out this many calls can delay the service, its dependencies and
                # the proxies, which the control does not show. Such an overload passes, whereas a full pool stays full.
                responses |= await self._send_bystanders(failed_names, sends)
                is_second_attempt_late = any(send.has_ended for send in waiting[:CONCURRENT_REQUESTS])
            await self._tracer.revert_all()
            await sends.wait(waiting, timeout)
            response = waiting[0].response()
        await self._tracer.watch(grace_seconds)
        return History(
            trial=trial,
            outcome=response.outcome,
            seconds=response.seconds,
            took_effect=took_effect,
            bystanders=tuple(responses.values()),
            concurrent_sends=len(waiting),
            is_second_attempt_late=is_second_attempt_late,
            sent_at=waiting[0].sent_at,
            reported_calls=self._tracer.affected_calls(),
        )

    async def _send_bystanders(self, names: Sequence[str], sends: Sends) -> dict[str, Response]:
        bystanders = [
            sends.start(
                self._service.requests[name], _bystander_timeout(self._knowledge.profiles[name], self._knowledge)
            )
            for name in names
        ]
        await sends.wait(bystanders, math.inf)
        return {name: send.response() for name, send in zip(names, bystanders, strict=True)}

    def _initial_load(self, trial: Trial) -> int:
        """Return the number of sends with which a trial begins. A repetition need not search again."""
        return self._loads[trial.dependency].get(trial.request, CONCURRENT_REQUESTS)

    async def _grow(self, trial: Trial, profile: RequestProfile, waiting: list[Send], send: Callable[[], Send]) -> None:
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


def _bystander_timeout(profile: RequestProfile, knowledge: Knowledge) -> float:
    """Return the seconds after which a bystander counts as blocked."""
    return min(_BLOCKED_SECONDS, knowledge.settings.timeout_seconds / 2) + _NORMAL_TIME_FACTOR * profile.seconds
