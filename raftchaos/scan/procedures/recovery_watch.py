"""The comparison of a service with a normal run, which follows any kind of trial.

A normal run has three parts that a fault can change for good: the responses, the later work of requests, and the calls
of the idle service. Each method waits until its part is normal, and returns what still differs when the time is up or
the service has exited. None of them restarts the service, or decides whether a difference is a weakness.
"""

import itertools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from raftchaos.scan.history.deviations import CallOrigin, Deviations, MissingCall, WrongResponse
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import Response
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.profiles import CallKey, RequestProfile
from raftchaos.scan.planning.background import BackgroundCall, cycle_seconds
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import send_once, tear_down_flows
from raftchaos.scan.procedures.request import FlowStep, ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now

RESEND_PAUSE_SECONDS: Final = 0.25
"""The pause before a request is sent again, which keeps the scan from being a load."""
_LOGIN_ROUNDS: Final = frozenset({4, 16, 64, 192})
"""The rounds of sends before which the scan logs in again, since a login fails until the service has recovered."""
_MAX_SIMPLE_REQUESTS: Final = 10


class RecoveryWatch:
    """Waits until a service behaves as in a normal run. No fault may be active.

    Args:
        exit_code: Returns the exit code of the service, or None while it runs.
    """

    def __init__(
        self,
        requests: Mapping[str, ScanRequest],
        tracer: Tracer,
        knowledge: Knowledge,
        exit_code: Callable[[], int | None],
    ) -> None:
        self._requests = requests
        self._tracer = tracer
        self._knowledge = knowledge
        self._exit_code = exit_code
        self.finished_calls: set[CallKey] = set()
        """The background calls that not even a restart has brought back, such as those of a migration."""
        self._starting_work: set[str] = set()
        """The requests whose later work has not come since the latest start. Their worker may still be starting."""

    # ---- Responses

    async def compare_responses(self, normal: Mapping[str, StableContent], seconds: float) -> Deviations:
        """Send requests until each has succeeded with its normal content.

        A value counts as wrong only if it stays the same meanwhile, as a cached one does.

        Args:
            normal: The content of each request, by its name.
        """
        started_at = now()
        first_contents: dict[str, Content] = {}
        names = list(normal)
        for round_number in itertools.count():
            wrong = []
            for name in names:
                if round_number in _LOGIN_ROUNDS:
                    await self._requests[name].prepare()
                outcome = (await self._send(name)).outcome
                if not outcome.is_good:
                    wrong.append(WrongResponse(name, outcome))
                    continue
                first = first_contents.setdefault(name, outcome.content).hashes
                differences = normal[name].differences(outcome.content)
                if paths := tuple(path for path in differences if first.get(path) == outcome.content.hashes.get(path)):
                    wrong.append(WrongResponse(name, outcome, paths))
            if not wrong or self._is_over(started_at + seconds):
                break
            names = [response.request for response in wrong]
            await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return Deviations(now() - started_at, wrong_responses=tuple(wrong)) if wrong else Deviations()

    # ---- Later work

    def note_start(self) -> None:
        """Record that the service is being started again."""
        self._starting_work = set(self._requests)

    def limit_polling(self, name: str, sent_at: float, owed_since: float) -> None:
        """Limit how long the paused flow polls for the missing later work of a step.

        It would otherwise poll until its own timeout.

        The work gets as much time as the service has to recover, and at least as much as it may take on a busy machine.
        A worker that is still starting gets as much as the flow allows.

        Args:
            sent_at: The time of the step's latest send.
        """
        request = self._requests[name]
        work = LaterWork.of(self._knowledge.profiles[name])
        deadline = owed_since + max(self._knowledge.settings.recovery_seconds, work.timeout_seconds)

        def is_missing() -> bool:
            return not work.writes <= count_calls(stored_writes(self._tracer.calls_since(sent_at)))

        if not is_missing():
            self._starting_work.discard(name)
        elif isinstance(request, FlowStep) and name not in self._starting_work:
            request.run.is_work_lost = lambda: now() >= deadline and is_missing()

    async def compare_later_work(self, name: str, seconds: float, sent_at: float | None = None) -> Deviations:
        """Send a request until the usual writes follow its response or its job, whatever their results.

        One send proves little, since a broken connection may lose a job. If the last send fails, no work is expected of
        it, and it is returned as a wrong response instead.

        Args:
            sent_at: The time of a good send whose work may still come, if there is one.
        """
        work = LaterWork.with_quick_jobs(self._knowledge.profiles[name])
        started_at = now()
        while work.writes:
            failure = None
            if sent_at is None:
                response = await self._send(name)
                sent_at = response.sent_at
                failure = None if response.outcome.is_good else WrongResponse(name, response.outcome)
            missing = await self._await_writes(name, work, sent_at)
            if not missing:
                self._starting_work.discard(name)
                break
            self.limit_polling(name, sent_at, started_at)
            if self._is_over(started_at + seconds):
                self._tracer.expected_work.clear()  # The next trial need not wait for the same work.
                if failure is not None:
                    return Deviations(now() - started_at, wrong_responses=(failure,))
                calls = tuple(MissingCall(CallOrigin.LATER_WORK, *key, name) for key in missing)
                return Deviations(now() - started_at, calls)
            sent_at = None
        return Deviations()

    async def _await_writes(self, name: str, work: LaterWork, sent_at: float) -> list[CallKey]:
        def missing() -> list[CallKey]:
            calls = self._knowledge.possible_work(self._tracer.calls_since(sent_at), name)
            return list(work.writes - count_calls(calls))

        await self._tracer.wait_until(lambda: not missing(), work.timeout_seconds)
        return missing()

    # ---- The idle service

    def usual_background_calls(self) -> list[BackgroundCall]:
        """Return the subscriptions, and the periodic calls that are frequent enough to be awaited after any trial."""
        return [
            call
            for call in self._knowledge.background_calls.values()
            if call.key not in self.finished_calls
            and (call.period_seconds or 0.0) <= self._knowledge.settings.timeout_seconds
        ]

    async def compare_background_calls(self, calls: Sequence[BackgroundCall], seconds: float) -> Deviations:
        """Wait for subscriptions and periodic calls, for `seconds` longer than their period.

        Requests are sent meanwhile, as they may revive the work.
        """
        started_at = now()
        deadline = started_at + seconds + cycle_seconds(calls)
        while calls := await self._await_one_cycle(calls):
            if self._is_over(deadline):
                return Deviations(now() - started_at, tuple(map(_as_missing, calls)))
            await self.send_each(self.simple_requests())
        return Deviations()

    async def _await_one_cycle(self, calls: Sequence[BackgroundCall]) -> list[BackgroundCall]:
        """Wait for one period, and return the background calls that have not come.

        No request is sent meanwhile, since its calls could have the same names.
        """
        started_at = now()

        def absent() -> list[BackgroundCall]:
            return self._tracer.background.absent(calls, self._tracer.calls_since(started_at))

        if calls:
            await self._tracer.refresh()
            await self._tracer.wait_until(lambda: not absent(), cycle_seconds(calls))
        return absent()

    # ---- All work

    async def compare_work(self, names: Iterable[str], calls: Sequence[BackgroundCall], seconds: float) -> Deviations:
        """Wait for the later work of requests, and then for background calls. Return the first that stays away."""
        for name in names:
            if deviations := await self.compare_later_work(name, seconds):
                return deviations
        return await self.compare_background_calls(calls, seconds)

    async def compare_work_again(self, earlier: Deviations, seconds: float) -> Deviations:
        """Wait for the work that was missing in an earlier comparison, and return only missing calls."""
        calls = [self._knowledge.background_calls[key] for key in background_keys(earlier)]
        deviations = await self.compare_work(requests_without_later_work(earlier), calls, seconds)
        return deviations if deviations.missing_calls else Deviations()

    # ---- Sending

    def simple_requests(self) -> list[RequestProfile]:
        """Return the requests with the fewest calls, since those are most likely to be answered from memory."""
        profiles = sorted(self._knowledge.available_profiles, key=lambda profile: (profile.writes, len(profile.calls)))
        # A step costs a run of its flow, and its responses show other data each time.
        profiles = [profile for profile in profiles if profile.is_concurrent] or profiles[:1]
        return profiles[:_MAX_SIMPLE_REQUESTS]

    async def send_each(self, profiles: Iterable[RequestProfile]) -> list[Response]:
        """Send requests once each, and leave no flow paused."""
        responses = [await self._send(profile.name) for profile in profiles]
        await self.finish_flows()
        return responses

    async def finish_flows(self) -> None:
        """Let a paused flow end."""
        await tear_down_flows(self._requests.values(), self._tracer)

    async def _send(self, name: str) -> Response:
        timeout = self._knowledge.settings.timeout_seconds + self._knowledge.profiles[name].seconds
        return await send_once(self._tracer, self._requests[name], timeout)

    def _is_over(self, deadline: float) -> bool:
        return now() >= deadline or self._exit_code() is not None


def background_keys(deviations: Deviations) -> list[CallKey]:
    """Return the missing subscriptions and periodic calls."""
    return [(call.dependency, call.name) for call in deviations.missing_calls if call.request is None]


def requests_without_later_work(deviations: Deviations) -> list[str]:
    """Return the names of the requests whose later work is missing."""
    calls = (call for call in deviations.missing_calls if call.origin is CallOrigin.LATER_WORK)
    return list(dict.fromkeys(call.request for call in calls if call.request is not None))


def _as_missing(call: BackgroundCall) -> MissingCall:
    return MissingCall(CallOrigin.SUBSCRIPTION if call.period_seconds is None else CallOrigin.PERIODIC, *call.key)
