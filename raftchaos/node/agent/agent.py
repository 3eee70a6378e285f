"""The agent: the reconciliation loop that makes the runs on this node match the replicated state.

The node requests a run, and the cluster grants it. The run's faults may be active only while the node holds a lease.

In each iteration, `raftchaos.node.agent.reconcile` decides what to do, and the agent carries it out: it requests runs
from the cluster, injects and reverts their faults through the executor, and reports their progress. The agent never
delays an injection or a revert to wait for the cluster to acknowledge a report.
"""

import asyncio
import logging
from collections.abc import Coroutine
from typing import Any, Final

from raftchaos.client.messages.faults import ActiveFault
from raftchaos.client.messages.reverts import UnrevertedFault
from raftchaos.cluster.admission.blast_radius import fault_keys
from raftchaos.cluster.leases.interface import Lease
from raftchaos.cluster.state_machine.commands import RunActive, RunFinished, StartRun
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.common.errors import ApiServerFailed, NotFound, RaftchaosError, Refused, TargetNoLongerExists
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.system import logs
from raftchaos.common.system.clock import Backoff
from raftchaos.common.text import shorten_message
from raftchaos.experiments.statuses import InterruptReason
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.runtime.interface import InjectionTimedOut, RevertResult, RunExecutor
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.node.agent import reconcile
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.run_status import LocalRun, LocalRunPhase, RunReporter
from raftchaos.node.agent.start_throttle import StartThrottle
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event
from raftchaos.proxy.results.effects import AFFECTED_COUNTER

REVERT_SLACK: Final = 0.5
"""The allowance for a revert that starts late."""
REVERT_HANG_TIMEOUT: Final = 2 * limits.REVERT_BUDGET
"""A revert that has not returned after this time counts as hung."""
MAX_REVERT_RETRY_DELAY: Final = 5.0
_TICK_SECONDS: Final = 0.25  # The longest pause between two iterations while there are runs.
_REQUEST_RETRY_SECONDS: Final = 1.0  # The delay before a refused run is requested again.
# The delay before a report is sent again if the replicated state does not reflect it yet.
_REPORT_RETRY_SECONDS: Final = 0.7
_INITIAL_REVERT_BACKOFF_SECONDS: Final = 0.2  # It doubles after each failed attempt.
_FINAL_REPORT_TIMEOUT_SECONDS: Final = 1.0  # How long a stopping peer waits to report the end of its runs.

log = logging.getLogger("raftchaos.node.agent")


class Agent:
    """The reconciler of one node. Register it as a listener with `LeaseRenewer.add_listener`."""

    def __init__(self, peer: PeerContext, *, lease: Lease, executor: RunExecutor, halts: LocalHalts) -> None:
        self._peer = peer
        self._lease = lease
        self._executor = executor
        self._halts = halts
        self._reporter = RunReporter(peer)
        self._throttle = StartThrottle(peer.clock)
        self._runs: dict[RunId, LocalRun] = {}
        # The lease epoch in which each run's grant was first seen.
        self._grant_epochs: dict[RunId, int] = {}
        # The time at which each offered run was first seen. An offered run is one that any node may request.
        self._offered_at: dict[RunId, float] = {}
        # The earliest time at which each refused injection may be attempted again.
        self._retry_start_at: dict[RunId, float] = {}
        self._started_at = peer.clock.boot()
        self._is_log_replayed = False
        self._is_stopping = False
        self._wakeup = asyncio.Event()
        self._all_reverted = asyncio.Event()  # Set during shutdown, once no fault is active.
        self._all_reported = asyncio.Event()  # Set during shutdown, once the cluster knows how all runs ended.
        self._group: asyncio.TaskGroup | None = None
        peer.log.on_applied(self.wake)
        peer.log.on_change(self.wake)
        halts.on_change(self.wake)

    # ---- Public interface

    def wake(self) -> None:
        """Schedule another reconciliation. This is cheap, and safe at any time on the event loop's thread."""
        self._wakeup.set()

    def on_renewed(self, end: float, epoch: int) -> None:
        """Reconcile after a renewal of the lease, unless there are no runs."""
        if not self._is_idle:
            self.wake()

    def on_lapsed(self, epoch: int) -> None:
        """Reconcile after the lease has expired. The reconciliation reverts every fault injected under that lease."""
        self.wake()

    def active_faults(self) -> tuple[ActiveFault, ...]:
        """Return the faults that are, or may still be, active on this node, including those from before a restart."""
        faults = [
            ActiveFault(str(run), fault, target, local.problem or "")
            for run, local in sorted(self._runs.items())
            if local.may_be_active
            for fault, target in self._executor.injections(str(run))
        ]
        # This process has not injected the leftovers of the undo journal, so only the cluster knows what they are.
        if leftover_runs := self._executor.unfinished_runs() - set(map(str, self._runs)):
            faults += [
                ActiveFault(unconfirmed.run, fault, ", ".join(unconfirmed.targets), unconfirmed.problem or "")
                for unconfirmed in unconfirmed_faults(self._peer.state, node=self._peer.name)
                if unconfirmed.run in leftover_runs
                for fault in unconfirmed.faults
            ]
        return tuple(faults)

    def unreverted_faults(self) -> list[UnrevertedFault]:
        """Return every fault on this node that is not known to be reverted.

        Besides the runs of this process, the undo journal lists the faults of the toxiproxy API, and those that were
        left over when the peer restarted.
        """
        problems = {str(run): local.problem for run, local in self._runs.items() if local.may_be_active}
        faults = []
        for run in sorted(self._executor.unfinished_runs() | problems.keys()):
            error = problems.get(run)
            problem = shorten_message(error, limits.MAX_REASON_LENGTH) if error else None
            injections = self._executor.injections(run)
            faults += [UnrevertedFault(run, fault, target, problem) for fault, target in injections]
            if not injections:
                faults.append(UnrevertedFault(run, problem=problem))
        return faults

    def uses_target(self, target: str) -> bool:
        """Return whether a run on this node uses, or is about to use, a target such as `proxy:payments`."""
        if any(local.may_be_active and target in local.targets for local in self._runs.values()):
            return True
        return any(
            run.node == self._peer.name and run.live and target in run.targets for run in self._peer.state.runs.values()
        )

    @property
    def previous_runs_reported(self) -> bool:
        """Whether the cluster knows how all runs of this peer's earlier incarnations ended.

        The peer must not register its new incarnation with the cluster until this is true. Registering would make the
        cluster mark those runs as ended, without their results.
        """
        if not self._executor.reverted_runs() and not self._executor.unfinished_runs():
            return True  # No earlier incarnation started a run.
        return self._is_log_replayed and not any(
            run.node == self._peer.name and run.live and run.incarnation < self._peer.incarnation
            for run in self._peer.state.runs.values()
        )

    def problems(self) -> tuple[str, ...]:
        """Return a message for each stuck run. A run is stuck if reverting it has kept failing for too long."""
        return tuple(
            f"{run} could not be reverted: {local.problem}" for run, local in sorted(self._runs.items()) if local.stuck
        )

    def reverting(self) -> tuple[str, ...]:
        """Return the IDs of the runs whose revert has failed and is being retried."""
        return tuple(
            str(run)
            for run, local in sorted(self._runs.items())
            if local.problem and local.phase is LocalRunPhase.REVERTING
        )

    def drained(self) -> tuple[str, ...]:
        """Return the IDs of the runs that this node has begun to drain."""
        return tuple(str(run) for run, local in sorted(self._runs.items()) if local.has_begun_draining)

    async def stop(self, timeout: float = limits.REVERT_BUDGET + REVERT_SLACK) -> bool:
        """Revert all faults and start no new ones. If there is a quorum, report the end of the runs to the cluster.

        The coroutine `Agent.run` must keep running until this method returns.

        Returns:
            False if a fault is still active after `timeout` seconds. The reaper, a watchdog process, then reverts it.
        """
        self._is_stopping = True
        self.wake()
        try:
            async with asyncio.timeout(timeout):
                await self._all_reverted.wait()
        except TimeoutError:
            return False
        try:
            async with asyncio.timeout(_FINAL_REPORT_TIMEOUT_SECONDS):
                await self._all_reported.wait()
        except TimeoutError:
            log.info("this peer will report the end of its runs to the cluster at its next start")
        return True

    async def run(self) -> None:
        """Reconcile until cancelled."""
        async with asyncio.TaskGroup() as group:
            self._group = group
            while True:
                self._wakeup.clear()
                self._reconcile()
                await wait_for_event(self._wakeup, self._seconds_until_next_tick())

    # ---- One iteration

    def _reconcile(self) -> None:
        self._is_log_replayed = self._is_log_replayed or self._peer.log.status().ready
        view = self._build_view()
        decision = reconcile.reconcile(view)
        self._grant_epochs = decision.grant_epochs
        self._offered_at = decision.offered_at
        for action in decision.actions:
            self._perform(action)
        self._reporter.keep_only(view.state.runs, view.state.unreverted_runs, self._runs)
        self._retry_start_at = {run: due for run, due in self._retry_start_at.items() if run in self._grant_epochs}
        if self._is_stopping and not any(local.may_be_active for local in self._runs.values()):
            self._all_reverted.set()
            if not self._runs:
                self._all_reported.set()

    def _build_view(self) -> reconcile.View:
        now = self._peer.clock.boot()
        return reconcile.View(
            node=self._peer.name,
            incarnation=self._peer.incarnation,
            registry_entry=self._peer.node,
            state=self._peer.state,
            now=now,
            lease_epoch=self._lease.epoch,
            lease_seconds_left=self._lease.end - now if self._lease.is_valid(now) else 0.0,
            log_replayed=self._is_log_replayed,
            earlier_faults_reverted=self._executor.has_reverted_leftovers,
            executor_ready=self._executor.ready,
            uptime_seconds=now - self._started_at,
            halted=self._halts.halted,
            stopping=self._is_stopping,
            local_runs=self._runs,
            reverted_runs=self._executor.reverted_runs(),
            one_shot_injected=self._executor.one_shot_outcomes(),
            early_end_reasons=self._executor.early_end_reasons(),
            target_losses=self._executor.target_losses(),
            retargetable_runs=self._executor.retargetable_runs(),
            undrained_runs=self._executor.undrained_runs(),
            unfinished_runs=self._executor.unfinished_runs(),
            grant_epochs=self._grant_epochs,
            offered_at=self._offered_at,
            waiting_runs=self._throttle.waiting_runs(self._peer.state, self._peer.name),
        )

    @property
    def _is_idle(self) -> bool:
        """Whether there are no runs here or in the cluster, so that only a log entry can bring new work."""
        state = self._peer.state
        has_runs = self._runs or state.runs or reconcile.runs_to_confirm(state, self._peer.name)
        return self._is_log_replayed and not has_runs

    def _seconds_until_next_tick(self) -> float | None:
        """Return the seconds until the next deadline, or None if the agent is idle.

        Deadlines use the boot clock, which keeps advancing while the system is suspended, but asyncio's timers do not.
        The result is therefore capped at `_TICK_SECONDS`, so that a missed deadline is noticed soon after the system
        resumes.
        """
        if self._is_idle:
            return None
        now = self._peer.clock.boot()
        deadlines = [
            run.started_at + run.duration_seconds for run in self._runs.values() if run.phase is LocalRunPhase.ACTIVE
        ]
        deadlines.append(self._lease.end)
        delays = [deadline - now for deadline in deadlines if deadline > now]
        return min([_TICK_SECONDS, *delays])

    def _perform(self, action: reconcile.Action) -> None:
        match action:
            case reconcile.Revert(run, status, reason):
                self._revert(self._runs[run], status, reason)
            case reconcile.Drain(run, is_urgent):
                self._runs[run].has_begun_draining = True
                self._executor.drain(str(run), is_urgent=is_urgent)
            case reconcile.Start(run):
                self._start(run)
            case reconcile.Forget(run):
                del self._runs[run]
                self._spawn(run, self._executor.forget(str(run)))
            case reconcile.RequestRun(run) if self._reporter.is_due(run, StartRun):
                self._reporter.begin(run, StartRun)
                self._spawn(run, self._request_run(run))
            case reconcile.ReportActive(run) if self._reporter.is_due(run, RunActive):
                self._reporter.begin(run, RunActive)
                target_loss = self._executor.target_losses().get(str(run))
                command = RunActive(str(run), self._peer.name, self._peer.incarnation, target_loss)
                self._spawn(run, self._report(run, command))
            case reconcile.ReportFinished() if self._reporter.is_due(action.run, RunFinished):
                self._reporter.begin(action.run, RunFinished)
                self._spawn(action.run, self._report_end(action))
            case _:
                return  # The action is not due yet. A later iteration will decide on it again.

    # ---- Injecting and reverting

    def _start(self, run: RunId) -> None:
        now = self._peer.clock.boot()
        starting_count = sum(1 for local in self._runs.values() if local.phase is LocalRunPhase.STARTING)
        if now < self._retry_start_at.get(run, 0.0) or starting_count >= limits.MAX_RUN_ACTIONS:
            return
        replicated_run = self._peer.state.runs[run]
        fault_types = fault_keys(self._peer.state, replicated_run)
        step, _ = self._step_and_seed(run)
        irreversible = step is not None and not step.runs_full_duration
        local = LocalRun(
            id=run,
            targets=replicated_run.targets,
            fault_types=fault_types,
            duration_seconds=replicated_run.duration_seconds,
            lease_epoch=self._lease.epoch,
            irreversible=irreversible,
        )
        self._runs[run] = local
        self._spawn(run, self._inject(local))

    async def _inject(self, local: LocalRun) -> None:
        step, seed = self._step_and_seed(local.id)
        try:
            if step is None:
                raise Refused("the run's task has ended")
            await self._executor.start(
                str(local.id), step, local.targets, seed, lambda: self._authorize_injection(local)
            )
        except Refused as error:  # Nothing was injected. The next iteration decides whether to retry.
            log.info("did not inject run=%s: %s", local.id, error)
            del self._runs[local.id]
            self._retry_start_at[local.id] = self._peer.clock.boot() + _TICK_SECONDS
        except RaftchaosError as error:
            log.warning("could not inject run=%s: %s", local.id, error)
            self._revert(local, *self._injection_failure_status(local, error, step))
        else:
            local.phase = LocalRunPhase.ACTIVE
            local.started_at = self._peer.clock.boot()
            log.info("injected run=%s targets=%s", local.id, ",".join(local.targets))
            for fault, _ in self._executor.injections(str(local.id)):
                self._peer.meter.fault_injected(fault)
        self.wake()

    def _injection_failure_status(
        self, local: LocalRun, error: RaftchaosError, step: ResolvedStep | None
    ) -> tuple[RunStatus, str]:
        """Return the final status and reason of a run whose injection failed.

        The run counts as interrupted after a halt, a shutdown or a cancellation, or if its pod is gone and the step may
        move to the replacement. It counts as failed otherwise. A one-shot run, whose faults act only once, always
        counts as failed. The cluster may retry an interrupted run, and that could repeat a one-shot fault that has
        already taken effect.
        """
        replicated_run = self._peer.state.runs.get(local.id)
        if step is not None and step.one_shot:
            return RunStatus.FAILED, error.message_with_remedy
        if self._halts.halted or self._peer.state.halted:
            return RunStatus.INTERRUPTED, str(InterruptReason.HALT)
        if self._is_stopping:
            return RunStatus.INTERRUPTED, str(InterruptReason.RESTART)
        if replicated_run is not None and replicated_run.status is RunStatus.REVERTING:
            return RunStatus.INTERRUPTED, replicated_run.reason or str(InterruptReason.CANCEL)
        # During a rolling update, a pod can end between the request for the run and the injection.
        if isinstance(error, TargetNoLongerExists) and step is not None and step.may_move_to_new_pods(local.id.attempt):
            return RunStatus.INTERRUPTED, early_end_reasons.TARGET_REPLACED
        if isinstance(error, InjectionTimedOut):
            return RunStatus.FAILED, early_end_reasons.NOT_ACTIVE_IN_TIME
        return RunStatus.FAILED, error.message_with_remedy

    def _authorize_injection(self, local: LocalRun) -> float:
        """Return the end of the lease if the injection may begin or be repeated, and raise `Refused` otherwise.

        The executor calls this while it holds the lock of the undo journal, the file that records how to revert faults.
        """
        now = self._peer.clock.boot()
        replicated_run = self._peer.state.runs.get(local.id)
        if self._is_stopping or self._halts.halted or self._peer.state.halted:
            raise Refused("halted")
        is_first_injection = local.phase is LocalRunPhase.STARTING
        allowed_statuses = (RunStatus.GRANTED,) if is_first_injection else (RunStatus.GRANTED, RunStatus.ACTIVE)
        if (
            replicated_run is None
            or replicated_run.status not in allowed_statuses
            or replicated_run.incarnation != self._peer.incarnation
        ):
            raise Refused("the run is no longer granted")
        if not self._lease.is_valid(now) or self._lease.epoch != local.lease_epoch:
            raise Refused("the lease under which the run was granted has expired")
        if self._lease.end - now <= limits.MIN_LEASE_TO_INJECT:
            raise Refused("the lease is about to end")
        return self._lease.end

    def _revert(self, local: LocalRun, status: RunStatus, reason: str | None) -> None:
        local.phase = LocalRunPhase.REVERTING
        local.status = status
        local.reason = reason
        self._spawn(local.id, self._revert_until_done(local))

    async def _revert_until_done(self, local: LocalRun) -> None:
        """Retry the revert until it succeeds. After `limits.REVERT_FAILURE_TIMEOUT`, the run is reported as stuck."""
        started_at = self._peer.clock.boot()
        backoff = Backoff(_INITIAL_REVERT_BACKOFF_SECONDS, MAX_REVERT_RETRY_DELAY)
        while True:
            revert_result = await self._try_to_revert(local, started_at)
            local.effects = revert_result.effects or local.effects
            if revert_result.error is None:
                break
            self._record_revert_failure(local, revert_result.error, started_at)
            await asyncio.sleep(backoff.next())
        assert local.status is not None
        self._peer.meter.reverted(self._peer.clock.boot() - started_at)
        if local.stuck:
            self._finish(local, RunStatus.FAILED, local.problem)
        else:
            succeeded = local.status in (RunStatus.SUCCEEDED, RunStatus.DONE)
            reason = self._executor.describe_ineffective_faults(str(local.id)) if succeeded else local.reason
            self._finish(local, local.status, reason)
        self.wake()

    async def _try_to_revert(self, local: LocalRun, started_at: float) -> RevertResult:
        """Make one attempt to revert a run.

        If the attempt hangs, record a failure but keep waiting, because the thread that performs the revert cannot be
        stopped.
        """
        assert self._group is not None
        attempt = self._group.create_task(self._executor.revert(str(local.id)))
        while not (await asyncio.wait([attempt], timeout=REVERT_HANG_TIMEOUT))[0]:
            self._record_revert_failure(local, "the revert is hanging", started_at)
        return attempt.result()

    def _record_revert_failure(self, local: LocalRun, problem: str, started_at: float) -> None:
        if problem != local.problem:
            log.warning("could not revert run=%s yet: %s", local.id, problem)
        local.problem = problem
        if not local.stuck and self._peer.clock.boot() - started_at >= limits.REVERT_FAILURE_TIMEOUT:
            local.stuck = True
            self.wake()

    def _finish(self, local: LocalRun, status: RunStatus, reason: str | None) -> None:
        local.phase = LocalRunPhase.REVERTED
        local.status = status
        local.reason = reason
        # The "affected" counter says how often a fault actually affected its target.
        affected_counts = [effect.get(AFFECTED_COUNTER, 0) for effect in local.effects]
        log.info("reverted run=%s status=%s reason=%s affected=%s", local.id, status, reason or "-", affected_counts)
        step, _ = self._step_and_seed(local.id)
        for index, fault in enumerate(step.faults if step is not None else ()):
            if index < len(affected_counts):
                self._peer.meter.fault_effect(fault.type, affected_counts[index])

    # ---- Requests and reports to the cluster

    async def _request_run(self, run: RunId) -> None:
        step, _ = self._step_and_seed(run)
        targets: tuple[str, ...] = ()
        if step is not None:
            try:
                targets = await self._executor.resolve(step, is_poll=self._target_was_replaced(run))
            # Unless the request is postponed below, it is sent without targets. The cluster then checks its node
            # registry and reports the problem.
            except RaftchaosError as error:
                log.info("this node has no target for run=%s: %s", run, error)
                # `ApiServerFailed` refers to the Kubernetes API server.
                if isinstance(error, ApiServerFailed) or (
                    isinstance(error, NotFound) and self._target_may_appear(run, step)
                ):
                    self._reporter.end(run, StartRun, _REQUEST_RETRY_SECONDS)
                    return
        self._throttle.record_request(self._peer.state, run, targets)
        command = StartRun(str(run), self._peer.name, self._peer.incarnation, self._peer.directory, list(targets))
        deferred_ms = self._deferred_ms(run)
        await self._reporter.propose(run, command, _REQUEST_RETRY_SECONDS)
        if self._deferred_ms(run) > deferred_ms:  # From now on, the throttle times the requests.
            self._reporter.make_due(run, StartRun)
        self.wake()

    def _deferred_ms(self, run: RunId) -> int:
        replicated_run = self._peer.state.runs.get(run)
        return 0 if replicated_run is None else replicated_run.deferred_ms

    def _target_may_appear(self, run: RunId, step: ResolvedStep) -> bool:
        """Return whether a missing target is worth waiting for.

        This requires `step.retarget`, which lets a fault move on to the replacement of a process or pod that has ended.
        Waiting then helps if the previous target has exited, because its replacement may still be starting. Waiting
        also helps if the step targets pods, because the leader repeats its pod lookup if no run starts on the pods that
        it found.
        """
        return step.retarget and (self._target_was_replaced(run) or bool(step.pods))

    def _target_was_replaced(self, run: RunId) -> bool:
        state = self._peer.state
        runs = state.redirects_of(run.task) if run.is_redirect else state.runs_of(run.task)
        return any(other.id.step == run.step and other.reason == early_end_reasons.TARGET_REPLACED for other in runs)

    async def _report(self, run: RunId, command: RunActive | RunFinished) -> bool:
        """Send a report to the cluster, and return whether the cluster answered."""
        answer = await self._reporter.propose(run, command, _REPORT_RETRY_SECONDS)
        self.wake()
        return answer is not None

    async def _report_end(self, action: reconcile.ReportFinished) -> None:
        command = RunFinished(
            run=str(action.run),
            node=self._peer.name,
            incarnation=self._peer.incarnation,
            status=str(action.status),
            reason=shorten_message(action.reason or "", limits.MAX_REASON_LENGTH),
            effects=[dict(effect) for effect in action.effects],
            target_loss=self._executor.target_losses().get(str(action.run)),
        )
        was_answered = await self._report(action.run, command)
        local = self._runs.get(action.run)
        if was_answered and local is not None and local.phase is LocalRunPhase.REVERTED:
            local.end_reported = True

    # ---- Helpers

    def _step_and_seed(self, run: RunId) -> tuple[ResolvedStep | None, int]:
        """Return the step of a run and the seed of its task, or `(None, 0)` if the task has left the state."""
        task = self._peer.state.tasks.get(run.task)
        if task is None or not task.orchestration.has_step_of(run):
            return None, 0
        return task.orchestration.step_of(run), task.orchestration.seed

    def _spawn(self, run: RunId, coroutine: Coroutine[Any, Any, Any]) -> None:
        assert self._group is not None
        with logs.log_context(task=run.task, run=str(run)):
            self._group.create_task(coroutine)
