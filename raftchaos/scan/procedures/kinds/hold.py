"""Trials whose calls are held, run at the same time so that all of them together take a single timeout.

The trials are *launched* one after the other: a fault is injected, the request is sent, and the next launch waits until
the fault has caught its call. Each trial whose request is then waiting is launched a second time, as its reproduction.
A step cannot be sent twice at once. It must instead succeed when its call is released, which shows that it was waiting
for that call.

Held calls can block other requests, for example in a single-threaded server, in a small pool or on a shared connection.
That has two consequences:

- A request may not reach its call. Its trial gets no history, and runs in a later batch.
- A request may be waiting at the end for the held call of another trial. The dependencies are therefore released one at
  a time. A request counts as waiting for its own dependency only if the release of that dependency ends its wait.

After the release, the responses are awaited. The history of a writing request gets the calls until then, which show
whether its trial must run once more, and alone (`planning.releases`).
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.history.requests import History, Recovery, Release
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.procedures.events import Interfered
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.kinds.send import SendOnce
from raftchaos.scan.procedures.service import ScannedService

_REACTION_SECONDS: Final = 0.2
_REACTION_FACTOR: Final = 3.0
"""A request counts as blocked if it does not move within this time plus this multiple of its normal time."""
_LATE_CALL_SECONDS: Final = 0.1
"""How long a call that has not come by the time of the response is still awaited."""
_OVERTIME_SHARE: Final = 0.25
"""The share of the scan's timeout by which a hold is extended, to tell a slightly longer timeout from none."""
_SEND_TIMEOUT_FACTOR: Final = 10.0
"""The multiple of the scan's timeout after which a send would give up by itself. The trial ends long before that."""
_HOLDS_AT_ONCE: Final = 8
"""The typical number of held calls that share one wait."""


class Hold(SendOnce):
    """Sends the request, and waits while its call is held. Its control is a plain send."""

    name = ProcedureName.HOLD

    def waiting_seconds(self, trial: Trial) -> float:
        seconds = self._knowledge.expected_hold_seconds(trial.dependency)
        return seconds / _HOLDS_AT_ONCE if trial.impact is Impact.HELD_CALL else seconds

    async def run_together(self, trials: Sequence[Trial], grace_seconds: float) -> list[History]:
        """Hold the calls of several trials at once, and measure the recovery of each request."""
        if not trials[0].faults:
            return await super().run_together(trials, grace_seconds)
        async with Sends(self._tracer) as sends:
            held_calls = HeldCalls(self._service, sends)
            await held_calls.run(trials)
        await self._tracer.watch(grace_seconds)
        histories = await self._with_recoveries(list(held_calls.histories.values()))
        disturbed = [*held_calls.disturbed]
        recovered_keys = {history.trial.key for history in histories}
        disturbed += [history.trial for key, history in held_calls.histories.items() if key not in recovered_keys]
        if len(trials) > 1 and self._health.exit_code() is not None:
            # Any of the trials may have ended the service, and with it the requests of the others.
            histories = []
            disturbed = list(trials)
        await self._service.finish_flows()
        if disturbed:
            await self._service.listener.report(Interfered(tuple(trial for trial in trials if trial in disturbed)))
        return histories

    async def _with_recoveries(self, histories: Sequence[History]) -> list[History]:
        """Return the histories with the recovery of their requests.

        Once a request has stayed broken, the histories of further requests are left out.
        """
        recoveries: dict[str, Recovery] = {}
        recovered = []
        for history in histories:
            request = history.trial.request
            if request not in recoveries and all(recovery.is_complete for recovery in recoveries.values()):
                recoveries[request] = await self._recover(history)
            if request in recoveries:
                recovered.append(replace(history, recovery=recoveries[request]))
        return recovered

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        return history if history.trial.faults else await super().finish(history, may_resend=may_resend)


@dataclass(eq=False)
class _Launch:
    trial: Trial
    faults: list[TrialFault]
    send: Send
    repetition: _Launch | None = None


class HeldCalls:
    """A set of overlapping trials."""

    def __init__(self, service: ScannedService, sends: Sends) -> None:
        self._service = service
        self._tracer = service.tracer
        self._sends = sends
        self._knowledge = service.knowledge
        self._launches: list[_Launch] = []
        """The first launch of each trial whose call was caught."""
        self.histories: dict[bytes, History] = {}
        """The histories by the keys of their trials, without the recovery."""
        self.disturbed: list[Trial] = []
        """The trials whose results may be due to other trials."""

    async def run(self, trials: Sequence[Trial]) -> None:
        await self._launch_all(trials)
        await self._launch_repetitions()
        profiles = [self._knowledge.profiles[trial.request] for trial in trials]
        longest_wait = self._knowledge.settings.timeout_seconds + max(profile.seconds for profile in profiles)
        await self._sends.wait([launch.send for launch in self._launches], longest_wait)
        await self._tracer.refresh()
        for launch in self._launches:
            self.histories[launch.trial.key] = self._observe(launch)
        await self._await_late_responses()
        holding = [launch for launch in self._launches if self._is_call_pending(launch) and not launch.send.has_ended]
        await self._release_in_turn()
        await self._sends.wait(self._sends.started, max(profile.response_timeout_seconds for profile in profiles))
        await self._tracer.refresh()
        for launch in holding:
            if launch.trial.key in self.histories:
                self.histories[launch.trial.key] = self._after_release(launch)

    def _after_release(self, launch: _Launch) -> History:
        """Return the history of a request that has waited for its call until the release, with what has followed."""
        trial = launch.trial
        history = self.histories[trial.key]
        outcome = launch.send.response().outcome
        if launch.repetition is None and outcome.is_good:
            history = replace(history, was_repeated=True)
        if not self._knowledge.profiles[trial.request].writes:
            return history
        calls = [call for call in self._tracer.calls_since(launch.send.sent_at) if call.proxy == trial.dependency]
        return replace(history, release=Release(outcome, tuple(calls)))

    async def _launch_all(self, trials: Sequence[Trial]) -> None:
        blocked_dependencies: set[str] = set()
        for trial in trials:
            if trial.dependency in blocked_dependencies:
                continue
            profile = self._knowledge.profiles[trial.request]
            # Nothing can block the first launch, so it gets as much time as a request may take.
            full_wait = self._knowledge.settings.timeout_seconds + 2 * profile.seconds
            launch = await self._launch(trial, self._reaction_seconds(trial) if self._launches else full_wait)
            if self._held_call(launch) is not None:
                self._launches.append(launch)
                continue
            await self._tracer.revert(launch.faults)
            # While other calls are held, a request may also end early, for example if a circuit breaker has opened.
            if self._launches:
                blocked_dependencies.add(trial.dependency)
            else:
                response = launch.send.response()
                self.histories[trial.key] = History(trial, response.outcome, response.seconds, took_effect=False)

    async def _launch_repetitions(self) -> None:
        """Launch the trials that are still waiting a second time.

        A repetition that does not reach its call counts too, since it is blocked by the same fault.
        """
        is_blocked = False
        for launch in self._launches:
            if not launch.send.has_ended and self._knowledge.profiles[launch.trial.request].is_concurrent:
                wait = 0.0 if is_blocked else self._reaction_seconds(launch.trial)
                launch.repetition = await self._launch(launch.trial, wait)
                is_blocked = is_blocked or self._held_call(launch.repetition) is None

    async def _launch(self, trial: Trial, wait: float) -> _Launch:
        """Inject a trial's fault, send its request, and wait up to `wait` seconds for the fault to catch a call."""
        profile = self._knowledge.profiles[trial.request]
        timeout = _SEND_TIMEOUT_FACTOR * (self._knowledge.settings.timeout_seconds + profile.seconds)
        faults = await self._tracer.inject(trial.faults)
        request = self._service.requests[trial.request]

        def is_caught(send: Send) -> bool:
            return self._held_call(_Launch(trial, faults, send)) is not None

        async def follow(send: Send) -> None:
            await self._tracer.wait_until(lambda: is_caught(send) or send.has_ended, wait)
            if send.has_ended:
                await self._tracer.wait_until(lambda: is_caught(send), _LATE_CALL_SECONDS + profile.late_call_seconds)

        if not self._launches:
            return _Launch(trial, faults, await self._sends.start_admitted(request, timeout, follow))
        send = self._sends.start(request, timeout)  # A wait for a rate limit would prolong the other holds.
        await follow(send)
        return _Launch(trial, faults, send)

    def _held_call(self, launch: _Launch) -> Call | None:
        """Return the call that the launch's fault has caught, unless it is background traffic."""
        own_calls = self._service.own_calls(launch.trial.request, launch.send.sent_at)
        return next((call for fault in launch.faults for call in own_calls if fault.id in call.fault_ids), None)

    def _is_call_pending(self, launch: _Launch) -> bool:
        call = self._held_call(launch)
        return call is not None and call.outcome is CallOutcome.PENDING

    def _observe(self, launch: _Launch) -> History:
        response = launch.send.response()
        calls = self._service.own_calls(launch.trial.request, launch.send.sent_at)
        held_call = self._held_call(launch)
        return History(
            launch.trial,
            response.outcome,
            response.seconds,
            took_effect=True,
            reported_calls=tuple(call for call in calls if held_call is not None and call.id <= held_call.id),
            sent_at=launch.send.sent_at,
            has_pending_call=self._is_call_pending(launch),
            was_repeated=launch.repetition is not None and not launch.repetition.send.has_ended,
        )

    async def _await_late_responses(self) -> None:
        waiting = [launch for launch in self._launches if not launch.send.has_ended]
        overtime = _OVERTIME_SHARE * self._knowledge.settings.timeout_seconds
        await self._sends.wait([launch.send for launch in waiting], overtime)
        await self._tracer.refresh()
        for launch in (launch for launch in waiting if launch.send.has_ended):
            history = self.histories[launch.trial.key]
            self.histories[launch.trial.key] = replace(history, late_response_seconds=launch.send.response().seconds)
            if len({other.trial.dependency for other in self._launches}) > 1:
                # The request may have waited for another dependency, and no release can show that now.
                self._withdraw([launch])

    async def _release_in_turn(self) -> None:
        """Revert the faults, and withdraw the histories of requests that were waiting for other trials."""
        waiting = [launch for launch in self._launches if not launch.send.has_ended]
        holding = [launch for launch in self._launches if self._is_call_pending(launch)]
        if any(launch in holding for launch in waiting):
            # The client has given up on the held call of these requests, so they must be waiting behind another one.
            self._withdraw([launch for launch in waiting if launch not in holding])
            waiting = [launch for launch in waiting if launch in holding]
        # The dependencies for which no request is waiting come first.
        launches = sorted({*holding, *waiting}, key=lambda launch: (launch in waiting, self._launches.index(launch)))
        awaited = {launch.trial.dependency for launch in waiting}
        dependencies = sorted(dict.fromkeys(launch.trial.dependency for launch in launches), key=awaited.__contains__)
        for dependency in dependencies[:-1]:
            if not waiting:
                break
            await self._tracer.revert(self._faults_at(dependency))
            await self._tracer.watch(max(self._reaction_seconds(launch.trial) for launch in waiting))
            self._withdraw(
                [launch for launch in waiting if launch.send.has_ended != (launch.trial.dependency == dependency)]
            )
            waiting = [
                launch for launch in waiting if not launch.send.has_ended and launch.trial.dependency != dependency
            ]
        await self._tracer.revert_all()

    def _faults_at(self, dependency: str) -> list[TrialFault]:
        launches = [each for launch in self._launches for each in (launch, launch.repetition) if each is not None]
        return [fault for launch in launches for fault in launch.faults if fault.proxy == dependency]

    def _withdraw(self, launches: Sequence[_Launch]) -> None:
        for launch in launches:
            del self.histories[launch.trial.key]
            self.disturbed.append(launch.trial)

    def _reaction_seconds(self, trial: Trial) -> float:
        return _REACTION_SECONDS + _REACTION_FACTOR * self._knowledge.profiles[trial.request].seconds
