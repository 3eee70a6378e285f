"""Stops the service while a request waits for a call, or while it does work that it has accepted."""

import math
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.evidence.timeline import response_text
from raftchaos.scan.history.deployments import DeploymentHistory, DeploymentTrial, RestartHistory, StopHistory
from raftchaos.scan.history.requests import Response
from raftchaos.scan.history.writes import resource_of, stored_writes
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.profiles import SETUP_KINDS, CallKey, call_key
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.deployments import call_to_hold
from raftchaos.scan.procedures.in_flight import Send, Sends
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.shutdown import finish_shutdown
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets.base import ServiceTarget

_MAX_WORK_SECONDS: Final = 5.0
"""How long the writes that follow a response are watched."""
_IDLE_PERIODS: Final = 2
"""The number of idle periods in each of which a write must recur to count as a heartbeat."""
_MAX_SIGNAL_DELAY_SECONDS: Final = 0.3
"""The time in which accepted work begins, and makes the write that marks it as running."""


class _AcceptedWork(NamedTuple):
    """The writes of a request, including those that follow its response."""

    writes: Sequence[Call]
    seconds: float
    """The time from the response to the last write."""
    heartbeats: Collection[tuple[str, str]]
    """The destinations of the periodic writes, which do not belong to the work."""
    possible_heartbeats: Collection[tuple[str, str]]
    """The destinations that either slow work or a slow heartbeat may write.

    A write to them supports neither a pass nor a finding.
    """

    def is_finished_by(self, writes: Sequence[Call]) -> bool:
        """Return whether `writes` contain the last write of the work as often as usual."""
        key = call_key(self.writes[-1])
        return [*map(call_key, writes)].count(key) >= [*map(call_key, self.writes)].count(key)


def _destination(write: Call) -> tuple[str, str]:
    """Return the table or the path of a write. Without one, as in Redis, only the command tells writes apart."""
    dependency, resource = resource_of(write)
    return dependency, resource or write.name


class StopProcedure:
    """Runs the trials that send the stop signal, and their controls."""

    def __init__(self, service: ScannedService, target: ServiceTarget) -> None:
        self._service = service
        self._target = target
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._settings = service.knowledge.settings
        self._work: dict[str, _AcceptedWork | None] = {}
        self._hold_limit_seconds: float | None = None
        self._has_survived_held_call = False

    # ---- A request in flight

    async def stop_during_request(self, trial: DeploymentTrial) -> DeploymentHistory:
        """Hold a call, send the signal, release the call, and wait for the response and the end of the service."""
        if self._hold_limit_seconds is None:
            # A replay has held no call yet, so it does not know whether the client gives up early.
            response = await self._response_without_signal(trial)
            self._has_survived_held_call = response is not None and response.outcome.is_good
            self._hold_limit_seconds = (
                math.inf if response is None or response.outcome.is_good else response.seconds / 2
            )
        await self._service.ensure_working(trial.request)
        await self._service.set_up(trial.request)
        development_server = await self._target.development_server()
        self._target.prepare_signal()
        grace_seconds = self._settings.stop_grace_seconds
        self._tracer.forget()
        async with Sends(self._tracer) as sends:
            send = await self._send_with_held_call(trial, sends, sends_signal=True)
            if send is None:
                return DeploymentHistory(trial=trial, gap=Gap.CALL_NOT_HIT)
            has_ended = await finish_shutdown(self._target, self._tracer, grace_seconds)
            await sends.wait([send], math.inf)
        response = send.response()
        self._tracer.add_milestone(response_text(response.outcome), at=response.sent_at + response.seconds)
        return StopHistory(
            trial=trial,
            signal=self._settings.stop_signal.name,
            outcome=response.outcome,
            has_ended=has_ended,
            grace_seconds=grace_seconds,
            development_server=development_server or "",
        )

    async def survives_held_call(self, trial: DeploymentTrial) -> bool:
        """Return whether the request succeeds if its call is held in the same way, but there is no signal."""
        if self._has_survived_held_call:
            return True
        response = await self._response_without_signal(trial)
        return response is not None and response.outcome.is_good

    async def _response_without_signal(self, trial: DeploymentTrial) -> Response | None:
        await self._service.ensure_working(trial.request)
        await self._service.set_up(trial.request)
        async with Sends(self._tracer) as sends:
            send = await self._send_with_held_call(trial, sends, sends_signal=False)
            await sends.wait(sends.started, math.inf)
        return None if send is None else send.response()

    async def _send_with_held_call(self, trial: DeploymentTrial, sends: Sends, *, sends_signal: bool) -> Send | None:
        """Return the send once its call has been released, or None if it did not wait for the call."""
        tracer = self._tracer
        profile = self._knowledge.profiles[trial.request]
        call, hold_seconds = call_to_hold(profile, self._knowledge)
        hold_seconds = min(hold_seconds, self._hold_limit_seconds or math.inf)
        (fault,) = await tracer.inject([faults.releasable_hold(profile, call)])
        timeout = self._settings.stop_grace_seconds + self._settings.timeout_seconds

        def holds_own_call() -> bool:
            return any(fault.id in each.fault_ids for each in self._service.own_calls(trial.request))

        send = await sends.start_admitted(
            self._service.requests[trial.request],
            timeout,
            lambda _: tracer.wait_until(holds_own_call, profile.response_timeout_seconds),
        )
        is_held = holds_own_call()
        release_at = now() + hold_seconds
        # If a poller has made the call, the service must still have time to accept the request.
        await tracer.watch(min(2 * profile.seconds, hold_seconds / 2))
        is_waiting = is_held and not send.has_ended
        if is_waiting and sends_signal:
            await self._signal()
        signaled_at = now()
        await sends.wait([send], max(release_at - now(), hold_seconds / 2))
        await tracer.revert_all()
        # A client that has given up before the signal arrived responds whether or not its shutdown is graceful.
        has_given_up = all((each.ended_at or math.inf) < signaled_at for each in tracer.calls_affected_by(fault))
        if sends_signal and has_given_up and send.response().outcome.status is not None:
            return None
        return send if is_waiting else None

    async def _signal(self) -> None:
        self._service.needs_start = True
        self._tracer.add_milestone(self._settings.stop_signal.name, is_fault=True)
        await self._target.signal(self._settings.stop_signal)

    # ---- Accepted work

    async def restart_during_work(self, trial: DeploymentTrial, grace_seconds: float) -> DeploymentHistory:
        """Restart the service between a response and the last write that follows it, and wait for some write."""
        tracer = self._tracer
        if trial.request not in self._work or self._service.needs_start:
            self._work[trial.request] = await self._observe_work(trial.request)
        work = self._work[trial.request]
        if work is None:
            return DeploymentHistory(trial=trial, gap=Gap.NO_LATER_WRITE)
        development_server = await self._target.development_server()
        self._target.prepare_signal()
        await self._service.set_up(trial.request)
        tracer.forget()
        sent_at = now()
        outcome = await self._service.send(trial.request)
        tracer.add_milestone(response_text(outcome))
        if not outcome.is_good:
            return DeploymentHistory(trial=trial, gap=Gap.CALL_NOT_HIT)
        await tracer.watch(min(work.seconds / 2, _MAX_SIGNAL_DELAY_SECONDS))
        signaled_at = now()
        await self._signal()
        await finish_shutdown(self._target, tracer, self._settings.stop_grace_seconds)
        restarted_at = now()
        await tracer.refresh()
        resources = set(map(resource_of, work.writes))

        def written_destinations() -> set[tuple[str, str]]:
            writes = (write for write in self._writes_since(signaled_at) if resource_of(write) in resources)
            return set(map(_destination, writes)).difference(work.heartbeats)

        def was_written() -> bool:
            return bool(written_destinations().difference(work.possible_heartbeats))

        if not was_written():
            if work.is_finished_by(self._writes_since(sent_at)):
                return DeploymentHistory(trial=trial, gap=Gap.NO_LATER_WRITE)
            tracer.add_milestone("start")
            await self._service.health.restart()
            await tracer.wait_until(was_written, self._settings.recovery_seconds + grace_seconds)
        later_calls = [call for call in tracer.calls_since(restarted_at) if call.kind not in SETUP_KINDS]
        return RestartHistory(
            trial=trial,
            last_write=work.writes[-1].name,
            was_written=was_written(),
            was_looked_up=bool(written_destinations() or resources.intersection(map(resource_of, later_calls))),
            waited_seconds=now() - restarted_at,
            development_server=development_server or "",
        )

    async def finishes_work(self, history: RestartHistory) -> bool:
        """Return whether the same write follows the response again if there is no restart."""
        work = await self._observe_work(history.trial.request)
        return work is not None and work.writes[-1].name == history.last_write

    async def _observe_work(self, name: str) -> _AcceptedWork | None:
        """Send a request, and return its writes, or None if none follows the response."""
        await self._service.ensure_working(name)
        work_seconds = min(_MAX_WORK_SECONDS, self._settings.recovery_seconds)
        await self._service.set_up(name)
        first_sent_at = now()
        await self._service.send(name)
        first_responded_at = now()
        await self._tracer.watch(work_seconds)  # The work of earlier sends ends meanwhile, too.
        after_each_send = self._destinations_since(first_sent_at)
        await self._service.set_up(name)
        sent_at = now()
        await self._service.send(name)
        responded_at = now()
        await self._tracer.watch(work_seconds)
        after_each_send &= self._destinations_since(sent_at)
        work_ended_at = now()
        heartbeats = self._destinations_since(responded_at)
        # On a busy machine, the sends take time too. The idle periods must last as long as all of this.
        idle_seconds = (work_ended_at - first_sent_at) / _IDLE_PERIODS if heartbeats else 0.0
        for _ in range(_IDLE_PERIODS):
            idle_since = now()
            await self._tracer.watch(idle_seconds)
            heartbeats &= self._destinations_since(idle_since)
        writes = [write for write in self._writes_since(sent_at) if _destination(write) not in heartbeats]
        if not writes or writes[-1].started_at <= responded_at:
            return None
        # A periodic write that falls into both sends, or both periods after them, must also fall into the idle ones.
        idle_keys = set(map(call_key, self._writes_since(work_ended_at)))
        during_each_send = self._destinations_between(first_sent_at, first_responded_at, idle_keys)
        during_each_send &= self._destinations_between(sent_at, responded_at, idle_keys)
        certain = (after_each_send - self._destinations_since(work_ended_at)) | during_each_send
        possible_heartbeats = self._destinations_since(first_sent_at) - certain
        return _AcceptedWork(writes, writes[-1].started_at - responded_at, heartbeats, possible_heartbeats)

    def _destinations_since(self, start: float) -> set[tuple[str, str]]:
        return set(map(_destination, self._writes_since(start)))

    def _destinations_between(self, start: float, end: float, ignored: Collection[CallKey]) -> set[tuple[str, str]]:
        writes = (write for write in self._writes_since(start) if write.started_at <= end)
        return {_destination(write) for write in writes if call_key(write) not in ignored}

    def _writes_since(self, start: float) -> list[Call]:
        """Return the writes that were stored since some time, without those that are known not to be essential."""
        classifier = self._service.knowledge.classifier
        writes = stored_writes(self._tracer.calls_since(start))
        return [write for write in writes if classifier.may_be_essential(write.name)]
