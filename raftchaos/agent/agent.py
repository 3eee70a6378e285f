"""The reconciliation loop that makes the runs on this node match the replicated state.

In each iteration, `raftchaos.agent.reconcile` decides what to do, and the agent carries it out: it requests runs from
the cluster, injects and reverts their faults through the executor, and reports their progress. Injecting and reverting
never wait for a report.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine
from typing import Any, Final

from raftchaos import limits, logs
from raftchaos.agent import reconcile as decide
from raftchaos.agent.halts import LocalHalts
from raftchaos.agent.pauses import woken
from raftchaos.agent.records import LocalRun, Phase
from raftchaos.agent.run_statuses import RunStatuses
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.agent.waiting import Waiting
from raftchaos.clock import Backoff
from raftchaos.core import reasons
from raftchaos.core.commands import RunActive, RunFinished, StartRun
from raftchaos.core.counting import types_of
from raftchaos.core.interfaces import Lease, Revert, RunExecutor
from raftchaos.errors import ApiServerFailed, NotFound, RaftchaosError, Refused
from raftchaos.model.api.faults import ActiveFault
from raftchaos.model.resolved import ResolvedStep
from raftchaos.model.runs import TOUCHED, RunId, RunStatus
from raftchaos.model.statuses import InterruptReason

_AGENT_TICK: Final = 0.25  # The longest pause between two iterations while there are runs.
_ASK_INTERVAL: Final = 1.0  # The delay before a refused run is requested again.
_REPORT_INTERVAL: Final = 0.7  # The delay before a report that is not yet in the state is repeated.
_REVERT_RETRY: Final = 0.2  # It doubles after each failed attempt.
_LAST_WORDS: Final = 1.0  # How long a stopping peer waits to report the end of its runs.

log = logging.getLogger("raftchaos.agent")


class Agent:
    """The reconciler of one node. Register it as a listener with `LeaseRenewer.add_listener`."""

    def __init__(self, peer: ThisPeer, *, lease: Lease, executor: RunExecutor, halts: LocalHalts) -> None:
        self._peer = peer
        self._lease = lease
        self._executor = executor
        self._halts = halts
        self._statuses = RunStatuses(peer)
        self._waiting = Waiting(peer.clock)
        self._runs: dict[RunId, LocalRun] = {}
        self._grants: dict[RunId, int] = {}
        self._offered: dict[RunId, float] = {}
        self._not_before: dict[RunId, float] = {}
        self._replayed = False
        self._stopping = False
        self._look_again = asyncio.Event()
        self._quiet = asyncio.Event()  # Set during shutdown, once no fault is active.
        self._told = asyncio.Event()  # Set during shutdown, once the cluster knows how all runs ended.
        self._group: asyncio.TaskGroup | None = None
        peer.log.on_applied(self.wake)
        peer.log.on_change(self.wake)
        halts.on_change(self.wake)

    # ---- Public interface

    def wake(self) -> None:
        """Schedule another reconciliation. This is cheap, and safe at any time on the event loop's thread."""
        self._look_again.set()

    def on_renewed(self, end: float, epoch: int) -> None:
        """Reconcile after a renewal of the lease, unless there are no runs."""
        if not self._idle:
            self.wake()

    def on_lapsed(self, epoch: int) -> None:
        """Reconcile after the lease has expired, which reverts every fault that was injected under it."""
        self.wake()

    def active_faults(self) -> tuple[ActiveFault, ...]:
        """Return the faults that are, or may still be, active on this node."""
        return tuple(
            ActiveFault(str(run), fault, target, local.problem)
            for run, local in sorted(self._runs.items())
            if local.present
            for fault, target in self._executor.uses(str(run))
        )

    def uses_target(self, target: str) -> bool:
        """Return whether a run on this node uses, or is about to use, a target such as `proxy:payments`."""
        if any(local.present and target in local.targets for local in self._runs.values()):
            return True
        return any(
            run.node == self._peer.name and run.live and target in run.targets for run in self._peer.state.runs.values()
        )

    @property
    def settled(self) -> bool:
        """Whether the cluster knows how all runs of this peer's earlier incarnations ended.

        The peer must not register before then, because registering would end those runs without their results.
        """
        if not self._executor.reverted() and not self._executor.unfinished():
            return True  # No earlier incarnation started a run.
        return self._replayed and not any(
            run.node == self._peer.name and run.live and run.incarnation < self._peer.incarnation
            for run in self._peer.state.runs.values()
        )

    def problems(self) -> tuple[str, ...]:
        """Return a message for each run whose revert is stuck."""
        return tuple(
            f"{run} could not be reverted: {local.problem}" for run, local in sorted(self._runs.items()) if local.stuck
        )

    def reverting(self) -> tuple[str, ...]:
        """Return the IDs of the runs whose revert has failed and is being retried."""
        return tuple(
            str(run) for run, local in sorted(self._runs.items()) if local.problem and local.phase is Phase.REVERTING
        )

    async def stop(self, timeout: float = limits.REVERT + limits.LATENESS) -> bool:
        """Revert all faults, start no new ones, and report to the cluster if there is a quorum.

        `run` must keep running meanwhile.

        Returns:
            False if a fault is still active after `timeout` seconds. The reaper then takes over.
        """
        self._stopping = True
        self.wake()
        try:
            async with asyncio.timeout(timeout):
                await self._quiet.wait()
        except TimeoutError:
            return False
        try:
            async with asyncio.timeout(_LAST_WORDS):
                await self._told.wait()
        except TimeoutError:
            log.info("this peer will report the end of its runs to the cluster at its next start")
        return True

    async def run(self) -> None:
        """Reconcile until cancelled."""
        async with asyncio.TaskGroup() as group:
            self._group = group
            while True:
                self._look_again.clear()
                self._look()
                await woken(self._look_again, self._pause())

    # ---- One iteration

    def _look(self) -> None:
        self._replayed = self._replayed or self._peer.log.status().ready
        view = self._view()
        decision = decide.reconcile(view)
        self._grants = decision.grants
        self._offered = decision.offered
        for action in decision.actions:
            self._act(action)
        self._statuses.keep_only({*view.state.runs, *self._runs})
        self._waiting.keep_only(set(view.state.runs))
        self._not_before = {run: due for run, due in self._not_before.items() if run in self._grants}
        if self._stopping and not any(local.present for local in self._runs.values()):
            self._quiet.set()
            if not self._runs:
                self._told.set()

    def _view(self) -> decide.View:
        now = self._peer.clock.boot()
        return decide.View(
            node=self._peer.name,
            incarnation=self._peer.incarnation,
            registered=self._peer.node,
            state=self._peer.state,
            now=now,
            lease_epoch=self._lease.epoch,
            lease_left=self._lease.end - now if self._lease.running(now) else 0.0,
            replayed=self._replayed,
            clean=self._executor.clean,
            ready=self._executor.ready,
            halted=self._halts.halted,
            stopping=self._stopping,
            local=self._runs,
            reverted=self._executor.reverted(),
            happened=self._executor.happened(),
            troubles=self._executor.troubles(),
            unfinished=self._executor.unfinished(),
            grants=self._grants,
            offered=self._offered,
        )

    @property
    def _idle(self) -> bool:
        """Whether there are no runs here or in the cluster, so that only a log entry can bring new work."""
        return self._replayed and not (self._runs or self._peer.state.runs)

    def _pause(self) -> float | None:
        """Return the time until the next deadline, or None if idle. It is capped because timers ignore a suspend."""
        if self._idle:
            return None
        now = self._peer.clock.boot()
        deadlines = [run.started + run.duration for run in self._runs.values() if run.phase is Phase.ON]
        deadlines.append(self._lease.end)
        delays = [deadline - now for deadline in deadlines if deadline > now]
        return min([_AGENT_TICK, *delays])

    def _act(self, action: decide.Action) -> None:
        match action:
            case decide.Revert(run, status, reason):
                self._revert(self._runs[run], status, reason)
            case decide.Start(run):
                self._start(run)
            case decide.Forget(run):
                del self._runs[run]
                self._spawn(run, self._executor.forget(str(run)))
            case decide.Ask(run) if self._statuses.due(run, StartRun) and not self._is_needless(run):
                self._statuses.begin(run, StartRun)
                self._spawn(run, self._ask(run))
            case decide.ReportActive(run) if self._statuses.due(run, RunActive):
                self._statuses.begin(run, RunActive)
                command = RunActive(str(run), self._peer.name, self._peer.incarnation)
                self._spawn(run, self._say(run, command))
            case decide.ReportFinished() if self._statuses.due(action.run, RunFinished):
                self._statuses.begin(action.run, RunFinished)
                self._spawn(action.run, self._report_end(action))
            case _:
                return  # The action is not due yet. A later iteration will decide on it again.

    # ---- Injecting and reverting

    def _start(self, run: RunId) -> None:
        now = self._peer.clock.boot()
        starting_count = sum(1 for local in self._runs.values() if local.phase is Phase.STARTING)
        if now < self._not_before.get(run, 0.0) or starting_count >= limits.RUN_ACTIONS:
            return
        desired = self._peer.state.runs[run]
        fault_types = types_of(self._peer.state, desired)
        (step, _) = self._step_of(run)
        irreversible = step is not None and not step.lasts
        local = LocalRun(
            run, desired.targets, fault_types, desired.duration_seconds, self._lease.epoch, once=irreversible
        )
        self._runs[run] = local
        self._spawn(run, self._inject(local))

    async def _inject(self, local: LocalRun) -> None:
        step, seed = self._step_of(local.id)
        try:
            if step is None:
                raise Refused("its task has ended")
            await self._executor.start(str(local.id), step, local.targets, seed, lambda: self._permit(local))
        except Refused as error:  # Nothing was injected. The next iteration decides whether to retry.
            log.info("did not inject run=%s: %s", local.id, error)
            del self._runs[local.id]
            self._not_before[local.id] = self._peer.clock.boot() + _AGENT_TICK
        except RaftchaosError as error:
            log.warning("could not inject run=%s: %s", local.id, error)
            self._revert(local, *self._why_not_on(local, error, one_shot=step is not None and step.one_shot))
        else:
            local.phase = Phase.ON
            local.started = self._peer.clock.boot()
            log.info("injected run=%s targets=%s", local.id, ",".join(local.targets))
            for fault, _ in self._executor.uses(str(local.id)):
                self._peer.meter.fault_injected(fault)
        self.wake()

    def _why_not_on(self, local: LocalRun, error: RaftchaosError, *, one_shot: bool) -> tuple[RunStatus, str]:
        """Return the final status and reason of a run whose injection failed.

        The run counts as interrupted if it was no longer wanted, and as failed otherwise. A one-shot run always counts
        as failed: it may have taken effect, and an interrupted run could be attempted again.
        """
        desired = self._peer.state.runs.get(local.id)
        if one_shot:
            return RunStatus.FAILED, str(error)
        if self._halts.halted or self._peer.state.halted:
            return RunStatus.INTERRUPTED, str(InterruptReason.HALT)
        if self._stopping:
            return RunStatus.INTERRUPTED, str(InterruptReason.RESTART)
        if desired is not None and desired.status is RunStatus.REVERTING:
            return RunStatus.INTERRUPTED, desired.reason or str(InterruptReason.CANCEL)
        return RunStatus.FAILED, str(error)

    def _permit(self, local: LocalRun) -> float:
        """Return the end of the lease if the injection may begin or be repeated, and raise `Refused` otherwise.

        The executor calls this while it holds the undo journal's lock.
        """
        now = self._peer.clock.boot()
        desired = self._peer.state.runs.get(local.id)
        if self._stopping or self._halts.halted or self._peer.state.halted:
            raise Refused("halted")
        is_first_injection = local.phase is Phase.STARTING
        allowed_statuses = (RunStatus.GRANTED,) if is_first_injection else (RunStatus.GRANTED, RunStatus.ACTIVE)
        if desired is None or desired.status not in allowed_statuses or desired.incarnation != self._peer.incarnation:
            raise Refused("the run is no longer granted")
        if not self._lease.running(now) or self._lease.epoch != local.lease:
            raise Refused("the lease under which it was granted has ended")
        if self._lease.end - now <= limits.START_MARGIN:
            raise Refused("the lease is about to end")
        return self._lease.end

    def _revert(self, local: LocalRun, status: RunStatus, reason: str) -> None:
        local.phase = Phase.REVERTING
        local.status = status
        local.reason = reason
        self._spawn(local.id, self._keep_reverting(local))

    async def _keep_reverting(self, local: LocalRun) -> None:
        """Retry the revert until it succeeds. After `limits.REVERT_GIVE_UP`, the run is reported as stuck."""
        started_at = self._peer.clock.boot()
        backoff = Backoff(_REVERT_RETRY, limits.REVERT_RETRY_MAX)
        while True:
            revert = await self._try_to_revert(local, started_at)
            local.effects = revert.effects or local.effects
            if revert.ok:
                break
            self._still_active(local, revert.error, started_at)
            await asyncio.sleep(backoff.next())
        assert local.status is not None
        self._peer.meter.reverted(self._peer.clock.boot() - started_at)
        if local.stuck:
            self._end(local, RunStatus.FAILED, local.problem)
        else:
            succeeded = local.status in (RunStatus.SUCCEEDED, RunStatus.DONE)
            reason = self._executor.untouched(str(local.id)) if succeeded else local.reason
            self._end(local, local.status, reason or "")
        self.wake()

    async def _try_to_revert(self, local: LocalRun, started_at: float) -> Revert:
        """Make one attempt to revert. A hanging thread cannot be stopped, so it is reported but not started again."""
        assert self._group is not None
        attempt = self._group.create_task(self._executor.revert(str(local.id)))
        while not (await asyncio.wait([attempt], timeout=limits.REVERT_LOOK))[0]:
            self._still_active(local, "reverting it hangs", started_at)
        return attempt.result()

    def _still_active(self, local: LocalRun, problem: str, started_at: float) -> None:
        if problem != local.problem:
            log.warning("could not revert run=%s yet: %s", local.id, problem)
        local.problem = problem
        if not local.stuck and self._peer.clock.boot() - started_at >= limits.REVERT_GIVE_UP:
            local.stuck = True
            self.wake()

    def _end(self, local: LocalRun, status: RunStatus, reason: str) -> None:
        local.phase = Phase.OFF
        local.status = status
        local.reason = reason
        touched = [effect.get(TOUCHED, 0) for effect in local.effects]
        log.info("reverted run=%s status=%s reason=%s touched=%s", local.id, status, reason or "-", touched)
        step, _ = self._step_of(local.id)
        for index, fault in enumerate(step.faults if step is not None else ()):
            if index < len(touched):
                self._peer.meter.fault_effect(fault.type, touched[index])

    # ---- Requests and reports to the cluster

    def _is_needless(self, run: RunId) -> bool:
        return self._waiting.needless(self._peer.state, run, self._peer.name)

    async def _ask(self, run: RunId) -> None:
        step, _ = self._step_of(run)
        targets: tuple[str, ...] = ()
        if step is not None:
            try:
                targets = await self._executor.resolve(step)
            # The cluster performs the same check against the registry, and reports it.
            except RaftchaosError as error:
                log.info("this node has no target for run=%s: %s", run, error)
                if isinstance(error, ApiServerFailed) or (isinstance(error, NotFound) and self._comes_later(run, step)):
                    self._statuses.end(run, StartRun, _ASK_INTERVAL)
                    return
        self._waiting.asks(run, targets)
        command = StartRun(str(run), self._peer.name, self._peer.incarnation, self._peer.directory, list(targets))
        await self._statuses.say(run, command, _ASK_INTERVAL)
        self.wake()

    def _comes_later(self, run: RunId, step: ResolvedStep) -> bool:
        """Return whether a missing target is worth waiting for.

        That is the case if it replaces a target that has ended and may still be starting, or if it is a pod: pods that
        never get a run are looked up again.
        """
        runs = self._peer.state.runs_of(run.task)
        restarted = any(other.id.step == run.step and other.reason == reasons.REPLACED for other in runs)
        return step.retarget and (restarted or bool(step.pods))

    async def _say(self, run: RunId, command: RunActive | RunFinished) -> bool:
        answer = await self._statuses.say(run, command, _REPORT_INTERVAL)
        self.wake()
        return answer is not None

    async def _report_end(self, action: decide.ReportFinished) -> None:
        command = RunFinished(
            str(action.run),
            self._peer.name,
            self._peer.incarnation,
            str(action.status),
            action.reason[: limits.REASON],
            [dict(effect) for effect in action.effects],
        )
        answered = await self._say(action.run, command)
        local = self._runs.get(action.run)
        if answered and local is not None and local.phase is Phase.OFF:
            local.told = True

    # ---- Helpers

    def _step_of(self, run: RunId) -> tuple[ResolvedStep | None, int]:
        """Return the step of a run and the seed of its task, or `(None, 0)` if the task has left the state."""
        task = self._peer.state.tasks.get(run.task)
        if task is None or run.step >= len(task.orchestration.steps):
            return None, 0
        return task.orchestration.for_nodes[run.step], task.seed

    def _spawn(self, run: RunId, coroutine: Coroutine[Any, Any, Any]) -> None:
        assert self._group is not None
        with logs.about(task=run.task, run=str(run)):
            self._group.create_task(coroutine)
