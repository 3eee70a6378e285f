"""Waiting for a service to recover, so that the damage of one trial is not taken for that of the next.

After each trial, its request is sent until it succeeds and calls the dependency again. Other requests are checked
before their next trial and at the end (`health_check`).
A service that does not recover is restarted, and the reason is kept for the report.

A success is no recovery if it has another status than usual *and* lacks usual calls. Either alone is normal, as with a
cache. If a restart does not help, the cause is stored, and the weakness cannot be reproduced. An empty queue looks the
same, so it counts as damage only if the request stops between two writes to one place, as between taking and releasing
a lock. Otherwise the scan continues with the request as it is now.

A request that is still refused after a restart, or without the possibility of one, is dropped (`refusals`).
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from raftchaos.common.system.clock import Backoff
from raftchaos.proxy.results.calls import CONNECT_CALL, Call, CallKind, CallOutcome
from raftchaos.scan.history.deviations import CallOrigin, Deviations, MissingCall, WrongResponse
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import Recovery
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.accepted_entries import FindingScope
from raftchaos.scan.model.cases import Gap, RequestDropped, ScanStopped
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import RequestKind, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import CIRCUIT_BREAKER_FACTOR
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.in_flight import send_once
from raftchaos.scan.procedures.known_damage import FailingRequest, ServiceFailure
from raftchaos.scan.procedures.recovery_watch import RecoveryWatch, background_keys, requests_without_later_work
from raftchaos.scan.procedures.refusals import Refusals
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now
from raftchaos.scan.results.progress import ScanEvent, ServiceRestarting
from raftchaos.scan.results.scan_result import NeededRestart
from raftchaos.scan.targets.base import ServiceTarget, Target

_MAX_RESTARTS: Final = 100
"""The limit on restarts in one scan.

It is high, since a service that exits at a fault needs a restart for each trial that reaches the same code.
"""
_FIRST_PAUSE_SECONDS: Final = 0.05
_MAX_PAUSE_SECONDS: Final = 0.25
"""The pauses after failed requests. They are short enough to use up a pool of 40 broken connections in 10 s."""
_GOOD_RESPONSES_AFTER_FAILURE: Final = 3
"""The number of good responses in a row that show a recovery once a send has failed.

One proves little if the service has several workers, of which only some have recovered.
"""
_GOOD_RESPONSES_AFTER_FAULT: Final = 2
_WORKER_START_FACTOR: Final = 2.0
"""The multiple of the time until a restarted service listens that its workers may take in addition."""
_KNOWN_DAMAGE_FACTOR: Final = 0.1
"""The share of the usual time that is spent on a dependency from whose faults the service is known not to recover."""
_FAILURES_BEFORE_LOGIN: Final = frozenset({4, 16, 64})
"""The numbers of failures after which a request is prepared again, in case the fault has ended its session."""


class Health:
    """Knows which requests have succeeded since the last fault, and restarts a service that stays broken."""

    def __init__(
        self,
        requests: Mapping[str, ScanRequest],
        service: Target | None,
        tracer: Tracer,
        knowledge: Knowledge,
        refusals: Refusals,
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        self._requests = requests
        self._service = service
        self._tracer = tracer
        self._knowledge = knowledge
        self.refusals = refusals
        self._on_event = on_event
        self._faulted_dependencies: dict[str, set[str]] = {}
        """For each request that has not succeeded since the last fault, the dependencies that have had faults."""
        self._latest_dependencies: set[str] = set()
        """The dependencies that have had the latest fault."""
        self._dependencies_since_start: set[str] = set()
        """The dependencies that have had a fault since the service was started."""
        self._working_since_learning: set[str] = set()
        self._bypassed: set[tuple[str, str]] = set()
        """The requests that have stopped calling a dependency without failing, each with that dependency."""
        self._changed_requests: set[str] = set()
        """The requests that skip work for a reason that no fault need have caused, such as an empty queue."""
        self._without_later_work: set[str] = set()
        """The requests whose later work has stopped, and that no restart can help."""
        self.stopped_work = Deviations()
        """The missing later work for which a restart is due.

        The restart waits until the other requests have been checked for damage, which it would hide.
        """
        self.recovery_watch = RecoveryWatch(requests, tracer, knowledge, self.exit_code)
        self._restarted_work = Deviations()
        self.needed_restarts: list[NeededRestart] = []
        self._workers_ready_at = 0.0
        self._last_sent_at = 0.0
        self._may_have_opened_breaker = False
        self.is_broken = False
        """Whether the service has exited, or a request has not recovered, and no restart has followed yet."""
        self.restart_count = 0
        self._last_request = ""
        self._last_recovery = Recovery()
        self._service_failures: set[ServiceFailure] = set()
        self._open_refusals: dict[str, set[ServiceFailure]] = {}
        """The failures of each request that is being refused. They do not count as damage if it is dropped."""
        self._last_recoveries_of_dropped: dict[str, Recovery] = {}
        self.failing_request: FailingRequest | None = None
        self.has_stored_damage = False
        """Whether a request has stayed broken through a restart, so that another one is of no use."""
        self.fatal_dependencies: dict[str, set[FindingScope]] = {}
        """The dependencies from whose faults the service is known not to recover, with the scopes of those findings."""

    @property
    def service_failures(self) -> set[ServiceFailure]:
        """The exits of the service, and the times at which a request has kept failing."""
        return self._service_failures.union(*self._open_refusals.values())

    @property
    def _is_batch_job(self) -> bool:
        first_request = next(iter(self._requests.values()), None)  # A batch job is always the only one.
        return first_request is not None and first_request.kind is RequestKind.BATCH_JOB

    def note_faults(self, trial: Trial) -> None:
        """Record that the faults of a trial are about to be injected."""
        self._tracer.rate_limit.is_only_remedy = not self._may_restart
        if not self._is_batch_job:  # Each of its runs is a new process, with closed circuit breakers.
            self._may_have_opened_breaker |= trial.impact is not Impact.SINGLE_FAILURE
        self._latest_dependencies = set(trial.dependencies)
        self._dependencies_since_start.update(trial.dependencies)
        for profile in self._knowledge.working_profiles:
            self._faulted_dependencies.setdefault(profile.name, set()).update(trial.dependencies)

    def note_success(self, name: str) -> bool:
        """Record that a request has worked, and return whether this is its first success since a fault."""
        self._working_since_learning.add(name)
        return self._faulted_dependencies.pop(name, None) is not None

    def note_learned(self, names: Iterable[str]) -> None:
        """Record that some requests have just been learned.

        The data that they have stored may break the earlier requests.
        """
        self._working_since_learning = set(names)

    def has_worked_since_learning(self, name: str) -> bool:
        """Return whether a request has worked since the latest flow was learned, whose data could have broken it."""
        return name in self._working_since_learning

    def require_proof(self, name: str, dependency: str) -> None:
        """Record that a request must be seen to work, and to call a dependency, before its next trial."""
        self._faulted_dependencies.setdefault(name, set()).add(dependency)

    @property
    def has_overdue_work(self) -> bool:
        """Whether the later work of any request has not come since the last call of `note_overdue_work`."""
        return any(map(self.has_later_work, self._tracer.expected_work.overdue))

    def note_overdue_work(self) -> list[str]:
        """Return the requests whose later work has not come, and have them probed as if they had met a fault."""
        overdue = self._tracer.expected_work.overdue
        names = sorted(filter(self.has_later_work, overdue))
        overdue.clear()
        for name in names:
            self._faulted_dependencies.setdefault(name, set())
        return names

    def has_later_work(self, name: str) -> bool:
        """Return whether a request is still expected to cause its usual later work, if it has any."""
        return not (name in self._without_later_work or name in self._changed_requests or self.is_dropped(name))

    def is_dropped(self, name: str) -> bool:
        """Return whether a request is no longer sent, because the service refuses it or its flow for good."""
        return name in self._knowledge.dropped_requests

    def has_outlasted_restart(self, name: str, outcome: Outcome | None) -> bool:
        """Return whether an outcome of a request is the refusal for which it was dropped after a restart."""
        final = self._last_recoveries_of_dropped.get(name)
        if outcome is None or final is None or final.last_failure is None:
            return False
        return final.survives_restart and outcome.blames_client and outcome.status == final.last_failure.status

    def exit_code(self) -> int | None:
        return None if self._service is None else self._service.exit_code()

    async def recover(self, name: str) -> Recovery:
        """Send a request, right after the faults of its trial, until it works as it did before or the time is up."""
        if self.is_dropped(name):
            return self._last_recoveries_of_dropped[name]
        return await self._probe(name, self._recovery_seconds(name), _GOOD_RESPONSES_AFTER_FAULT)

    def has_excused_slow_recovery(self, name: str, recovery: Recovery) -> bool:
        """Return whether a request has recovered only within the extra time for a circuit breaker."""
        profile = self._knowledge.profiles[name]
        is_slow = recovery.seconds > self._knowledge.settings.recovery_seconds and not recovery.skips_dependency
        may_be_long_flow = not profile.is_concurrent and not recovery.failed_requests
        return is_slow and self._may_have_opened_breaker and recovery.is_complete and not may_be_long_flow

    async def find_damage(self, names: Iterable[str]) -> tuple[str, Recovery] | None:
        """Return the first of these requests that the faults of other requests have left broken, if any."""
        for name in itertools.filterfalse(self.is_dropped, names):
            if not self.is_broken and (name in self._faulted_dependencies or self.exit_code() is not None):
                recovery = await self._probe(name, self._recovery_seconds(name), 1)
                if not recovery.is_complete:
                    return name, recovery
        return None

    async def ensure(self, names: Iterable[str], *, needs_later_work: bool = True) -> None:
        """Make sure that these requests work, by a restart if necessary.

        Args:
            needs_later_work: Whether a restart is also necessary if only the work after a response has stopped.

        Raises:
            RequestDropped: The service refuses one of them for good.
            ScanStopped: The service stays broken.
        """
        names = list(names)
        await self.find_damage(names)
        while self.is_broken and self._is_refused and not self._may_restart:
            await self._drop_refused_request(survives_restart=False)
            await self.find_damage(names)
        if self.is_broken:
            await self._restart_because(_as_reason(self._last_request, self._last_recovery), names)
        elif needs_later_work and self.stopped_work:
            stopped_work = self.stopped_work
            await self._restart_because(NeededRestart(deviations=stopped_work), names)
            if all(map(self.has_later_work, requests_without_later_work(stopped_work))):
                self._restarted_work = structs.replace(stopped_work, is_cured_by_restart=True)
        if any(map(self.is_dropped, names)):
            raise RequestDropped

    def take_restarted_work(self) -> Deviations:
        """Return the work that a restart in `ensure` has brought back since the previous call."""
        work = self._restarted_work
        self._restarted_work = Deviations()
        return work

    async def await_work(self, earlier: Deviations, seconds: float) -> Deviations:
        """Wait for the work that was missing earlier, and return what still is. If nothing is, no restart is due."""
        deviations = await self.recovery_watch.compare_work_again(earlier, seconds)
        if not deviations:
            self.stopped_work = Deviations()
            self._without_later_work.difference_update(requests_without_later_work(earlier))
        return deviations

    async def try_restart(self, deviations: Deviations) -> Deviations:
        """Restart a service that has not returned to normal, if that is possible, and see which calls come back.

        Returns:
            The deviations with only those calls, marked as cured. If there are none, all calls remain.
        """
        if not self._may_restart:
            self.recovery_watch.finished_calls.update(background_keys(deviations))
            return deviations
        reason = NeededRestart(deviations=deviations)
        names = requests_without_later_work(deviations)
        await self._restart_because(
            reason, names or [profile.name for profile in self.recovery_watch.simple_requests()]
        )
        lasting = await self.await_work(deviations, self.work_seconds)
        self.recovery_watch.finished_calls.update(background_keys(lasting))
        if cured := tuple(call for call in deviations.missing_calls if call not in lasting.missing_calls):
            return structs.replace(deviations, missing_calls=cured, is_cured_by_restart=True)
        if not names and not deviations.wrong_responses:  # The calls had come to their own end, as a migration does.
            self.needed_restarts.remove(reason)
        return structs.replace(deviations, is_cured_by_restart=False) if deviations.missing_calls else deviations

    async def _restart_because(self, reason: NeededRestart, names: Sequence[str]) -> None:
        if not self._may_restart:
            raise ScanStopped(self._why_broken())
        self.needed_restarts.append(reason)
        self._on_event(ServiceRestarting(reason))
        self._tracer.rate_limit.is_only_remedy = True
        # Only right after the restart can a refusal be told from the damage of a further fault.
        refused = [self._last_request] if self._is_refused else []
        await self.restart()
        await self.wait_for_start(dict.fromkeys([*refused, *requests_without_later_work(reason.deviations), *names]))

    @property
    def can_restart(self) -> bool:
        """Whether the scan has started the service itself."""
        return self._service is not None

    @property
    def _may_restart(self) -> bool:
        return self.can_restart and len(self.needed_restarts) < _MAX_RESTARTS

    @property
    def is_restart_due(self) -> bool:
        """Whether the service is broken or has exited, or its later work has stopped."""
        return self.is_broken or bool(self.stopped_work) or self.exit_code() is not None

    @property
    def work_seconds(self) -> float:
        """The seconds that work in the background may take to resume. Right after a restart, workers get longer."""
        return self._knowledge.settings.recovery_seconds + max(0.0, self._workers_ready_at - now())

    @property
    def can_kill(self) -> bool:
        """Whether the scan can end the service as a crash would."""
        return isinstance(self._service, ServiceTarget)

    async def count_programs(self) -> int:
        """Return the number of the service's programs that are running, or 0 if the scan cannot see them."""
        return await self._service.count_programs() if isinstance(self._service, ServiceTarget) else 0

    def frozen(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Return a context in which the service is suspended. One that the scan has not started keeps running."""
        return self._service.frozen() if isinstance(self._service, ServiceTarget) else contextlib.nullcontext()

    async def kill(self) -> None:
        """End all processes of the service at once. The caller must restart it."""
        assert isinstance(self._service, ServiceTarget), "the scan has started the service"
        await self._service.kill()

    async def signal_stop(self) -> ServiceTarget:
        """Send the service its stop signal, and return it. The caller must wait for its end, and restart it."""
        assert isinstance(self._service, ServiceTarget), "the scan has started the service"
        self._service.prepare_signal()
        await self._service.signal(self._knowledge.settings.stop_signal)
        return self._service

    async def restart(self) -> None:
        """Restart the service, and send it no request."""
        assert self._service is not None, "the scan has started the service"
        started_at = now()
        self.recovery_watch.note_start()
        await self._service.restart()
        self._workers_ready_at = now() + _WORKER_START_FACTOR * (now() - started_at)
        self.is_broken = False
        self._may_have_opened_breaker = False
        self.stopped_work = Deviations()
        self._bypassed.clear()
        self._dependencies_since_start.clear()
        self.restart_count += 1
        self._faulted_dependencies = {profile.name: set() for profile in self._knowledge.working_profiles}

    async def wait_for_start(self, names: Iterable[str]) -> None:
        """Wait until these requests work after a restart, and drop those that stay refused. Raises `ScanStopped`."""
        for name in itertools.filterfalse(self.is_dropped, names):
            await self._requests[name].prepare()
            recovery = await self._probe(name, self._knowledge.settings.startup_seconds, 1)
            if recovery.deviations.lacks(CallOrigin.REQUEST) and recovery.deviations.lock_dependency is None:
                self._changed_requests.add(name)
                self.is_broken = False
            elif recovery.deviations.lacks(CallOrigin.LATER_WORK):
                self._without_later_work.add(name)
                self.stopped_work = Deviations()
            elif self._is_refused:
                await self._drop_refused_request(survives_restart=True)
            elif not recovery.is_complete:
                reason = self._why_broken()
                self.has_stored_damage = reason is Gap.STORED_DAMAGE
                raise ScanStopped(reason)

    @property
    def _is_refused(self) -> bool:
        """Whether the service has kept refusing the request that was probed last."""
        return self._last_recovery.is_refused and not self.is_dropped(self._last_request)

    async def _drop_refused_request(self, *, survives_restart: bool) -> None:
        recovery = replace(self._last_recovery, survives_restart=survives_restart)
        assert recovery.last_failure is not None, "a refusal is a failure"
        self._open_refusals.pop(self._last_request, None)
        self.is_broken = False
        for name in await self.refusals.drop(self._last_request, recovery.last_failure):
            self._last_recoveries_of_dropped[name] = recovery
            self._open_refusals.pop(name, None)

    def _why_broken(self) -> Gap:
        """Return the reason to end the scan if the service stays as it was last seen."""
        if self._is_batch_job:
            return Gap.BATCH_JOB_FAILS
        recovery = self._last_recovery
        is_new_process = self._may_restart and recovery.exit_code is None
        # If all calls of a new process get replies, the cause is in the stored data, and not a server that is down.
        calls = self._tracer.calls_since(now() - recovery.seconds)
        outcomes = {call.outcome for call in calls if call.kind is not CallKind.CONNECT}
        has_replies = bool(outcomes) and CallOutcome.CONNECTION_LOST not in outcomes
        return Gap.STORED_DAMAGE if is_new_process and has_replies else Gap.SERVICE_DOWN

    def _recovery_seconds(self, name: str) -> float:
        seconds = self._knowledge.settings.recovery_seconds
        disturbed = self._faulted_dependencies.get(name, set())
        scopes = [scope for dependency in disturbed for scope in self.fatal_dependencies.get(dependency, ())]
        expects_damage = any(scope.includes(name) for scope in scopes)
        if self._service is not None and expects_damage:
            return _KNOWN_DAMAGE_FACTOR * seconds
        return CIRCUIT_BREAKER_FACTOR * seconds if self._may_have_opened_breaker else seconds

    async def _probe(self, name: str, limit: float, good_responses: int) -> Recovery:
        """Measure how a request and its later work recover, and remember whether the service needs a restart."""
        recovery = await self._send_until_recovered(name, limit, good_responses)
        if recovery.is_complete and name not in self._changed_requests and not self.stopped_work:
            seconds = 0.0 if name in self._without_later_work else self.work_seconds
            deviations = await self.recovery_watch.compare_later_work(name, seconds, self._last_sent_at)
            self._tracer.expected_work.overdue.discard(name)
            if not deviations:
                self._without_later_work.discard(name)
            elif (exit_code := self.exit_code()) is not None:
                recovery = replace(recovery, exit_code=exit_code)
            elif deviations.wrong_responses:  # The request has begun to fail again.
                recovery = await self._send_until_recovered(name, limit, good_responses)
            else:
                recovery = replace(recovery, deviations=deviations)
        self._note_recovery(name, recovery)
        return recovery

    async def _send_until_recovered(self, name: str, limit: float, good_responses: int) -> Recovery:
        """Send a request until it succeeds repeatedly, does its work, and calls the disturbed dependencies again."""
        profile = self._knowledge.profiles[name]
        must_do_work = name not in self._changed_requests
        unused = self._dependencies_to_call_again(profile) if must_do_work else set()
        skipped_work = Deviations()
        pauses = Backoff(_FIRST_PAUSE_SECONDS, _MAX_PAUSE_SECONDS)
        started_at = now()
        clock = self._tracer.rate_limit.clock
        start = clock()
        failures = 0
        last_failure: Outcome | None = None
        streak = 0
        content = Content()
        deviations = Deviations()
        while (exit_code := self.exit_code()) is None:
            sent_at = now()
            outcome = await self._send(profile, max(start + limit - clock(), profile.response_timeout_seconds))
            content = outcome.content
            self.failing_request = None
            if outcome.is_good:
                streak += 1
                unused = await self._still_unused(profile, unused, started_at)
                if must_do_work:  # One usual send is enough, since a status may rightly vary.
                    skipped_work = await self._skipped_work(profile, outcome, sent_at)
                    must_do_work = bool(skipped_work)
            else:
                streak = 0
                failures += 1
                last_failure = outcome
                if disturbed := self._faulted_dependencies.get(name):
                    self.failing_request = FailingRequest(name, failures, frozenset(disturbed))
                good_responses = _GOOD_RESPONSES_AFTER_FAILURE
            is_expensive = self._is_batch_job or (not profile.is_concurrent and not failures)
            is_unusual = not streak or bool(unused or skipped_work)
            has_recovered = streak >= (1 if is_expensive else good_responses) and not is_unusual
            # Only an outcome that would be a finding is worth the long wait for a circuit breaker.
            deviations = skipped_work or self._missing_connections(profile, unused, started_at, outcome)
            wait = limit if deviations or not streak else min(limit, self._knowledge.settings.recovery_seconds)
            if has_recovered or (clock() - start >= wait and is_unusual):
                break
            if not streak and failures in _FAILURES_BEFORE_LOGIN:
                await self._requests[name].prepare()
            if is_unusual:
                await asyncio.sleep(pauses.next())

        if not streak:
            await self._tracer.refresh()
        self.failing_request = None
        is_changed = deviations and streak and exit_code is None
        calls = profile.own_calls(self._tracer.calls_since(started_at), self._knowledge.background)
        recovery = Recovery(
            seconds=clock() - start,
            failed_requests=failures,
            last_failure=last_failure,
            succeeds=streak > 0,
            exit_code=exit_code,
            content=content,
            skips_dependency=bool(unused),
            deviations=structs.replace(deviations, waited_seconds=clock() - start) if is_changed else Deviations(),
            called_dependencies=frozenset(call.proxy for call in calls),
        )
        self._bypassed.update((name, dependency) for dependency in unused)
        return recovery

    def _dependencies_to_call_again(self, profile: RequestProfile) -> set[str]:
        """Return the dependencies that have had a fault, and that a request must call to count as recovered."""
        disturbed = self._faulted_dependencies.get(profile.name, set()).intersection(profile.dependencies)
        dependencies = {dependency for dependency in disturbed if (profile.name, dependency) not in self._bypassed}
        called_in_time = {call.proxy for call in profile.calls_until_response}
        if self.stopped_work:  # The calls of the stopped work cannot come before the restart.
            return dependencies & called_in_time
        # If a worker is silent after a fault elsewhere, it has stopped, and has not merely failed to reconnect.
        of_later_work = {dependency for dependency, _ in LaterWork.with_quick_jobs(profile).writes} - called_in_time
        return dependencies - (of_later_work - self._latest_dependencies)

    def _note_recovery(self, name: str, recovery: Recovery) -> None:
        self._last_request = name
        self._last_recovery = recovery
        if recovery.succeeds:
            self._service_failures.update(self._open_refusals.pop(name, ()))
        if not (self._is_batch_job or recovery.is_rate_limited):
            self._note_service_failure(name, recovery)
        if recovery.deviations.lacks(CallOrigin.REQUEST) and self._service is None:
            self._changed_requests.add(name)
        # Without a restart, a service that merely does without an optional dependency can still be scanned.
        self.is_broken = not recovery.is_complete and (self._service is not None or not recovery.succeeds)
        if recovery.deviations.lacks(CallOrigin.LATER_WORK):
            if not self._may_restart:
                self._without_later_work.add(name)
            elif name not in self._without_later_work and not self.stopped_work:
                self.stopped_work = recovery.deviations
        if not self.is_broken:
            self.note_success(name)

    def _note_service_failure(self, name: str, recovery: Recovery) -> None:
        has_exited = recovery.exit_code is not None
        if has_exited or not recovery.succeeds:
            # An exit may follow its cause after the request has worked again.
            causes = self._dependencies_since_start if has_exited else self._faulted_dependencies.get(name, set())
            failures = self._open_refusals.setdefault(name, set()) if recovery.is_refused else self._service_failures
            failures.add(ServiceFailure(has_exited, frozenset(causes | self._latest_dependencies)))

    async def _send(self, profile: RequestProfile, timeout: float) -> Outcome:
        response = await send_once(self._tracer, self._requests[profile.name], timeout)
        self._last_sent_at = response.sent_at
        return response.outcome

    async def _skipped_work(self, profile: RequestProfile, outcome: Outcome, sent_at: float) -> Deviations:
        """Return the usual calls that a good send has not made, if its status is unusual too.

        A cache also saves calls, but does not change the status.
        """
        if outcome.status == profile.outcome.status:
            return Deviations()

        def skipped_work() -> Deviations:
            calls = profile.own_calls(self._tracer.calls_since(sent_at), self._knowledge.background)
            return _compare_calls(profile, outcome, calls)

        await self._tracer.refresh()
        await self._tracer.wait_until(lambda: not skipped_work(), profile.late_call_seconds)
        return skipped_work()

    async def _still_unused(self, profile: RequestProfile, dependencies: set[str], since: float) -> set[str]:
        """Return those of the dependencies that have not replied to any of the request's calls."""

        def unused() -> set[str]:
            return dependencies - {
                call.proxy
                for call in self._tracer.calls_since(since)
                if call.outcome in (CallOutcome.ANSWERED, CallOutcome.ERROR) and profile.distinct_call(call)
            }

        if dependencies:
            await self._tracer.refresh()
            await self._tracer.wait_until(lambda: not unused(), profile.late_call_seconds)
        return unused()

    def _missing_connections(
        self, profile: RequestProfile, dependencies: set[str], since: float, outcome: Outcome
    ) -> Deviations:
        """Return a missing connection for each of the dependencies that has had no traffic at all.

        An HTTP dependency counts only if the response lacks content too, since a cache may explain the missing traffic.
        """
        silent = dependencies - {call.proxy for call in self._tracer.calls_since(since)}
        if not outcome.lacks_content:
            silent -= {call.dependency for call in profile.calls if traits_of(call.protocol).is_http}
        calls = (MissingCall(CallOrigin.CONNECTION, name, CONNECT_CALL, profile.name) for name in sorted(silent))
        return Deviations(missing_calls=tuple(calls))


def _as_reason(request: str, recovery: Recovery) -> NeededRestart:
    failure = None if recovery.succeeds else recovery.last_failure
    return NeededRestart(exit_code=recovery.exit_code, deviations=recovery.deviations, request=request, failure=failure)


def _compare_calls(profile: RequestProfile, outcome: Outcome, calls: Iterable[Call]) -> Deviations:
    """Return the usual calls that a send has not made, together with its response. If it made all, return nothing."""
    counts = Counter(map(call_key, calls))
    missing = [call.example for call in profile.calls if counts[call.key] < call.count]
    if not missing:
        return Deviations()
    written = {resource_of(call.example) for call in profile.calls if counts[call.key] and may_write(call.example)}
    return Deviations(
        missing_calls=tuple(MissingCall(CallOrigin.REQUEST, *call_key(call), profile.name) for call in missing),
        wrong_responses=(WrongResponse(profile.name, outcome),),
        lock_dependency=next(
            (call.proxy for call in missing if may_write(call) and resource_of(call) in written), None
        ),
    )
