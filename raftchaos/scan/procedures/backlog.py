"""Carries out one trial of a worker: build a backlog, inject the fault, and wait for the jobs.

The count of the jobs that are not done is final before the worker is replaced or the next fault begins, since either
may release them.

Recovery is probed twice. A worker that catches up when it reconnects does the first job even if it has lost its
subscription, so a second one follows a quiet period.

With AMQP, each connection is reset at its first delivery. A reset at the first acknowledgment would let a worker with
threads finish its prefetched jobs.
"""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from raftchaos.measurements.probe_failures import ResponseTimeout
from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.history.jobs import (
    MIN_BUSY_BACKLOG,
    RESET_COUNT,
    WorkerFault,
    WorkerState,
    WorkerTrial,
    WorkerTrialResult,
)
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning import worker_trials
from raftchaos.scan.planning.worker_trials import (
    MAX_BACKLOG,
    MIN_BACKLOG,
    RESTART_SECONDS,
    DependencyUse,
    JobPhase,
    WorkerSpeed,
)
from raftchaos.scan.procedures.job_write import fail_write
from raftchaos.scan.procedures.shutdown import finish_shutdown
from raftchaos.scan.procedures.worker import Worker, now
from raftchaos.scan.proxies import tracer as tracing
from raftchaos.scan.proxies.tracer import Tracer

_BACKLOG_ATTEMPTS: Final = 4
_WARM_UP_SHARE: Final = 1 / 8
"""The share of a backlog that is done before the fault. By then, the worker has fetched as many jobs as it will."""
_THROTTLE_SECONDS: Final = 0.025
"""The initial delay of calls that slows down a worker which keeps up with the producer.

It is doubled until a backlog builds up.
"""
_MAX_THROTTLE_SECONDS: Final = 0.2
_SHUTDOWN_SECONDS: Final = 0.1
"""The time in which a server that shuts down delivers its last replies. Losing one is the subject of other trials."""
_JOB_INTERVAL_SECONDS: Final = 0.25
"""The time between the single jobs that arrive during a fault."""
_MAX_JOBS_DURING_FAULT: Final = 6
_MAX_LOST_REPLIES: Final = 3
"""The number of single replies that a trial loses.

One name may stand for several calls, such as a script that fetches and one that acknowledges.
"""
_LOST_REPLY_SECONDS: Final = 4.0
"""The time after which a trial loses no further reply."""
_MAX_RESETS_SECONDS: Final = 80.0
"""The time limit for a series of resets. It suffices for a worker that reconnects after 3 s."""
_TEST_JOBS: Final = 3
"""The number of jobs that test whether the worker still works. The first may be handed to a connection that is dead."""
_MAX_RESTARTS: Final = 3
_SIGNAL_ROUNDS: Final = 2
_EXTRA_SIGNAL_ROUNDS: Final = 3
"""The further rounds of signals for the phases of a job that all signals have missed.

On a busy machine, a short phase is hard to hit, and a worker may still leave it before the signal arrives.
"""
_MAX_FREEZES: Final = 100
"""How often a worker is frozen in search of the middle of a job. About one attempt in three finds it."""


class WorkerRecovery(NamedTuple):
    """How a wait for the worker and its jobs has ended."""

    state: WorkerState
    exit_code: int | None
    waited_seconds: float


class WorkerTrialRunner:
    """Runs trials, one at a time. `protocols` has the protocol of each dependency by its name."""

    def __init__(
        self,
        worker: Worker,
        tracer: Tracer,
        speed: WorkerSpeed,
        protocols: Mapping[str, str],
        use: DependencyUse,
        settings: ScanSettings,
    ) -> None:
        self._worker = worker
        self._tracer = tracer
        self._use = use
        self._speed = speed
        self._protocols = protocols
        self._settings = settings
        self._recovery_seconds = worker.recovery_seconds
        self._throttle_seconds = 0.0
        self._throttles: list[TrialFault] = []
        self._first_number = 1  # The number of the current trial's first job.
        self._may_have_missed_jobs = False
        self._was_overdue = False
        self._missed_phases: set[JobPhase] = set()

    async def prepare(self, trial: WorkerTrial) -> bool:
        """Make the worker busy or idle, as the trial demands. Return False if it turns out to do no jobs."""
        worker = self._worker
        self._first_number = worker.next_number
        self._tracer.forget()
        if not trial.needs_backlog:
            await worker.enqueue(1)
            is_working = await worker.wait_until(lambda: worker.are_done(self._first_number))
            await self._tracer.watch(_JOB_INTERVAL_SECONDS)  # The job is acknowledged after it is done.
            if trial.is_idle:
                await worker.wait_until_idle()
            return is_working and self._is_running()
        size = self._speed.backlog
        for _ in range(_BACKLOG_ATTEMPTS):
            if not await self._enqueue_backlog(size):
                return False
            if worker.open_count(self._first_number) >= max(MIN_BUSY_BACKLOG, self._speed.backlog * _WARM_UP_SHARE):
                break
            size = min(2 * size, MAX_BACKLOG)
            self._throttle_seconds = min(2 * self._throttle_seconds or _THROTTLE_SECONDS, _MAX_THROTTLE_SECONDS)
        return True

    async def _enqueue_backlog(self, size: int) -> bool:
        worker = self._worker
        await self._tracer.revert(self._throttles)
        if self._throttle_seconds:
            throttles = (worker_trials.throttle(name, self._throttle_seconds) for name in self._protocols)
            self._throttles = await self._tracer.inject(throttles)
        first_number = worker.next_number
        await worker.enqueue(size)
        await worker.jobs.refresh()
        return await worker.wait_until(lambda: worker.done_count(first_number) >= math.ceil(size * _WARM_UP_SHARE))

    async def run(self, trial: WorkerTrial) -> WorkerTrialResult:
        """Run a trial that has been prepared. The result's counts are those at its end.

        Raises:
            UsageError, FaultRefused: The proxy cannot inject the fault.
        """
        backlog = self._worker.open_count(self._first_number)
        self._may_have_missed_jobs = trial.fault in (WorkerFault.STOP, WorkerFault.KILL, WorkerFault.LOST_REPLY)
        self._was_overdue = False
        failed_write = None
        faults = worker_trials.trial_faults(trial, self._protocols.get(trial.dependency, ""))
        if trial.fault is WorkerFault.HALF_OPEN:
            # Reverting the fault resets the connections, which would free a worker that waits forever.
            injected = await self._inject(faults)
            recovery = await self.wait_for_recovery(self._first_number)
            await self._tracer.revert_all()
            injections = self._count_effects(injected)
        elif trial.fault is WorkerFault.FAILED_WRITE:
            failed_write = await fail_write(self._worker, self._tracer, trial, faults, self._use)
            injections = int(failed_write is not None)
            recovery = await self.wait_for_recovery(self._first_number)
        else:
            injections = await self._disturb(trial, faults)
            await self._tracer.revert_all()
            recovery = await self.wait_for_recovery(self._first_number)
        summary = self._worker.ledger.summarize(self._worker.numbers_from(self._first_number))
        if self._was_overdue and recovery.state is WorkerState.WORKING and not summary.not_done.count:
            # The rest of the trial was left out, so a late recovery must not make it pass.
            recovery = WorkerRecovery(WorkerState.STALLED, None, self._recovery_seconds)
        is_working = recovery.state is WorkerState.WORKING
        lost_subscriptions = await self._wait_for_subscriptions(trial.dependency) if is_working else None
        return WorkerTrialResult(
            trial=trial,
            injections=injections,
            may_have_missed_jobs=self._may_have_missed_jobs,
            backlog=backlog,
            enqueued=summary.accepted,
            not_done=summary.not_done.count,
            not_done_examples=summary.not_done.examples,
            waited_seconds=recovery.waited_seconds,
            worker=recovery.state,
            exit_code=recovery.exit_code,
            is_outside_queue=trial.dependency in self._use.job_dependencies,
            failed_write=failed_write,
            lost_subscriptions=lost_subscriptions,
        )

    # ---- The faults

    async def _disturb(self, trial: WorkerTrial, faults: Sequence[TrialFault]) -> int:
        """Carry out a fault that ends by itself, and return how often it took effect."""
        match trial.fault:
            case WorkerFault.STOP | WorkerFault.KILL:
                phases = await self._observe_job_phases()
                self._missed_phases = set(phases)
                return await self._interrupt_while_working(
                    partial(self._end_during_job, trial.fault, phase) for phase in self._phases_to_interrupt(phases)
                )
            case WorkerFault.LOST_REPLY:
                return await self._interrupt_while_working(
                    [partial(self._lose_first_replies, trial), partial(self._lose_replies, trial)]
                )
            case WorkerFault.RESETS if trial.call:
                return await self._reset_at_deliveries(faults)
            case WorkerFault.RESETS:
                return await self._reset_after_jobs(trial.dependency, faults)
            case WorkerFault.RESTART if trial.is_idle:
                return await self._restart_server(trial, faults, min(RESTART_SECONDS))
            case WorkerFault.RESTART:
                restart = partial(self._restart_server, trial, faults)
                return await self._interrupt_while_working([partial(restart, seconds) for seconds in RESTART_SECONDS])
            case _:
                injected = await self._inject(faults)
                is_pause = trial.fault is WorkerFault.PAUSE
                await self._hold_faults(worker_trials.PAUSE_SECONDS if is_pause else worker_trials.DEMOTION_SECONDS)
                return self._count_effects(injected)

    async def _inject(self, faults: Sequence[TrialFault]) -> list[TrialFault]:
        """Inject faults, and only then let the worker run at its full speed."""
        injected = await self._tracer.inject(faults)
        await self._tracer.revert(self._throttles)
        return injected

    def _count_effects(self, faults: Sequence[TrialFault]) -> int:
        return int(any(map(self._tracer.has_had_effect, faults)))

    async def _hold_faults(self, seconds: float) -> None:
        """Keep the faults active for some time while a few jobs arrive, and then revert them."""
        end = now() + seconds
        for _ in range(min(_MAX_JOBS_DURING_FAULT, self._speed.backlog // 2)):
            await self._tracer.watch(min(_JOB_INTERVAL_SECONDS, end - now()))
            await self._offer_job()
        await self._tracer.watch(end - now())
        await self._tracer.revert_all()

    async def _offer_job(self) -> None:
        """Submit a job, and do not retry. The fault may block the producer too, and must still end on time."""
        await self._worker.jobs.submit(_JOB_INTERVAL_SECONDS)

    async def _interrupt_while_working(self, interruptions: Iterable[Callable[[], Awaitable[int]]]) -> int:
        """Carry out the interruptions, and make the worker busy between them. Return how many took effect."""
        effect_count = 0
        for index, interrupt in enumerate(interruptions):
            if index > 0 and not await self._enqueue_backlog(self._speed.backlog):
                self._was_overdue = True
                break
            effect_count += await interrupt()
        return effect_count

    async def _restart_server(self, trial: WorkerTrial, faults: Sequence[TrialFault], seconds: float) -> int:
        shutdown = await self._inject([worker_trials.shutdown(trial.dependency)])
        await self._tracer.watch(_SHUTDOWN_SECONDS)
        refusal = await self._inject(faults)
        await self._tracer.revert(shutdown)
        if trial.is_idle:  # A job would end the wait whose error handling is being tested.
            await self._tracer.watch(seconds)
        else:
            await self._hold_faults(seconds)
        return self._count_effects([*shutdown, *refusal])

    async def _observe_job_phases(self) -> list[JobPhase]:
        """Watch the calls of the worker while it does one backlog, and has further jobs waiting."""
        worker = self._worker
        waiting_count = worker.open_count(self._first_number)
        await worker.enqueue(self._speed.backlog)
        started_at = tracing.now()
        await worker.wait_until(lambda: worker.open_count(self._first_number) <= waiting_count)
        calls = self._tracer.calls_since(started_at)
        return worker_trials.find_job_phases(calls, is_throttled=self._throttle_seconds > 0)

    def _phases_to_interrupt(self, phases: Sequence[JobPhase]) -> Iterator[JobPhase | None]:
        """Yield the phase of a job at which to send each signal, or None if no phase is known.

        The phases that all signals have missed are yielded again.
        """
        for _ in range(_SIGNAL_ROUNDS):
            yield from phases
            if not phases:
                yield None
        for _ in range(_EXTRA_SIGNAL_ROUNDS):
            yield from tuple(self._missed_phases)

    async def _end_during_job(self, fault: WorkerFault, phase: JobPhase | None) -> int:
        """Stop or kill the worker, and start it again.

        This counts as an effect even if the signal has missed the jobs, since it can still reveal a weakness.
        """
        command = self._worker.command
        send_signal = command.kill if fault is WorkerFault.KILL else partial(command.signal, self._settings.stop_signal)
        if phase is None:
            await send_signal()
        elif await self._signal_in_phase(phase, send_signal):
            self._missed_phases.discard(phase)
            self._may_have_missed_jobs = bool(self._missed_phases)
        signal_name = "SIGKILL" if fault is WorkerFault.KILL else self._settings.stop_signal.name
        self._tracer.add_milestone(signal_name, is_fault=True)
        if fault is WorkerFault.STOP:
            await finish_shutdown(command, self._tracer, self._settings.stop_grace_seconds)
        await self._worker.start_again()
        return 1

    async def _signal_in_phase(self, phase: JobPhase, send_signal: Callable[[], Awaitable[None]]) -> bool:
        """Freeze the worker at random moments until it is in a phase, and signal it.

        Return whether the signal has hit the phase. The worker gets the signal in any case.
        """
        worker = self._worker
        first_number = worker.next_number
        for _ in range(_MAX_FREEZES):
            await worker.jobs.refresh()
            # Only new jobs are sure to keep the worker busy, since an earlier kill may have stranded the others.
            await worker.enqueue(self._speed.backlog - worker.open_count(first_number))
            await asyncio.sleep(random.uniform(0, 1 / self._speed.jobs_per_second))
            async with worker.command.frozen():
                frozen_at = tracing.now()
                await self._tracer.refresh()
                if phase.includes(frozen_at, self._tracer.calls_since(0.0)):
                    await send_signal()
                    await self._tracer.refresh()  # A call may have been on its way to the proxy.
                    return phase.includes(frozen_at, self._tracer.calls_since(0.0))
        await send_signal()
        return False

    async def _lose_first_replies(self, trial: WorkerTrial) -> int:
        """Enqueue jobs for the frozen worker, and lose all replies to the trial's call. Return how many were lost.

        The worker has nothing to acknowledge, and no error makes it back off. So if a call of this name fetches jobs,
        that call is among those that lose their reply, whatever else has the same name.
        """
        worker = self._worker
        timeout = self._speed.backlog_seconds
        async with worker.command.frozen():
            for _ in range(MIN_BACKLOG):
                if await worker.jobs.submit(timeout) is not None:
                    return 0  # The producer may depend on the worker's process.
            (fault,) = await self._inject([worker_trials.withheld_replies(trial)])
        are_jobs_done = partial(worker.are_done, self._first_number)
        if await worker.wait_until(lambda: are_jobs_done() or self._tracer.has_affected_traffic(fault)):
            self._may_have_missed_jobs = not self._tracer.has_affected_traffic(fault)
            await worker.wait_until(are_jobs_done, timeout)  # The first call may have polled another queue.
        await self._tracer.revert([fault])
        return len(self._tracer.calls_affected_by(fault))

    async def _lose_replies(self, trial: WorkerTrial) -> int:
        """Lose single replies, and let the worker finish a job between two of them.

        The first call after a job is the same one each time, so each round lets one more call pass.
        """
        worker = self._worker
        end = now() + _LOST_REPLY_SECONDS
        lost_count = 0
        while lost_count < _MAX_LOST_REPLIES:
            (fault,) = await self._inject([worker_trials.lost_reply(trial, lost_count + 1)])
            await self._wait_for_call(fault)
            await self._tracer.revert([fault])
            if not self._tracer.has_affected_traffic(fault):
                break
            lost_count += 1
            await worker.jobs.refresh()
            open_count = worker.open_count(self._first_number)
            while now() < end and 0 < worker.open_count(self._first_number) == open_count:
                await worker.poll()
            if now() >= end or worker.are_done(self._first_number):
                break
        return lost_count

    async def _wait_for_call(self, fault: TrialFault) -> None:
        """Wait until a fault has hit its call.

        Once the backlog is done, single jobs are enqueued, because some calls come only from an idle worker.
        """
        end = now() + 3 * self._speed.backlog_seconds
        next_job_at = now()
        while now() < end and not self._tracer.has_affected_traffic(fault) and self._is_running():
            if now() >= next_job_at and self._worker.are_done(self._first_number):
                next_job_at = now() + _JOB_INTERVAL_SECONDS
                await self._offer_job()
            await self._worker.poll()

    async def _reset_at_deliveries(self, faults: Sequence[TrialFault]) -> int:
        """Reset each connection at its first delivery, so that the worker can acknowledge none."""
        (fault,) = await self._inject(faults)
        end = now() + _MAX_RESETS_SECONDS
        reset_count = 0
        give_up_at = now() + self._recovery_seconds
        next_job_at = now()
        while reset_count < RESET_COUNT and now() < min(end, give_up_at) and self._is_running():
            if now() >= next_job_at:  # The worker may have fetched the whole backlog, or the broker has deleted it.
                next_job_at = now() + self._speed.backlog_seconds
                await self._offer_job()
            await self._worker.poll()
            connections = {call.connection for call in self._tracer.calls_affected_by(fault)}
            if len(connections) > reset_count:
                reset_count = len(connections)
                give_up_at = now() + self._recovery_seconds
                next_job_at = now() + self._speed.backlog_seconds
        return reset_count

    async def _reset_after_jobs(self, dependency: str, faults: Sequence[TrialFault]) -> int:
        """Reset all connections whenever the worker has reconnected and finished a job."""
        end = now() + _MAX_RESETS_SECONDS
        reset_count = 0
        while now() < end:
            injected = await self._inject(faults)
            reset_at = tracing.now()
            await self._tracer.revert(injected)
            reset_count += self._count_effects(injected)
            if reset_count >= RESET_COUNT or not await self._wait_until_working(dependency, reset_at):
                break
        return reset_count

    async def _wait_until_working(self, dependency: str, reset_at: float) -> bool:
        worker = self._worker

        def has_called() -> bool:
            calls = self._tracer.calls_since(reset_at)
            return any(call.proxy == dependency and call.kind is not CallKind.CONNECT for call in calls)

        # The open jobs may all be stranded, so each round has a job of its own.
        own_job = worker.next_number
        await worker.enqueue(1)
        if not await worker.wait_until(has_called):
            return False
        done_count = worker.done_count(self._first_number)
        return await worker.wait_until(
            lambda: worker.done_count(own_job) > 0 or worker.done_count(self._first_number) > done_count
        )

    def _is_running(self) -> bool:
        return self._worker.command.exit_code() is None

    # ---- After the fault

    async def wait_for_recovery(self, first_number: int) -> WorkerRecovery:
        """Wait until the worker has done a new job and all jobs from a number on, or has been idle for too long.

        A worker that exits is started again, as a supervisor would do.
        """
        worker = self._worker
        started_at = now()
        is_working = False
        exit_code = None
        for restart_count in range(_MAX_RESTARTS + 1):
            is_working = await self._wait_for_new_job()
            if is_working:
                await worker.wait_until(partial(worker.are_done, first_number))
                # A worker may catch up when it reconnects, and yet never notice a job that arrives later.
                await worker.wait_until_idle()
                first_late_job = worker.next_number
                is_working = await self._wait_for_new_job()
                if is_working:
                    await worker.wait_until(partial(worker.are_done, first_late_job))
            if self._is_running():
                break
            exit_code = worker.command.exit_code() if exit_code is None else exit_code
            await self._tracer.revert_all()
            if restart_count < _MAX_RESTARTS:
                await worker.start_again()
        state = WorkerState.WORKING if is_working else WorkerState.STALLED
        return WorkerRecovery(state if exit_code is None else WorkerState.EXITED, exit_code, now() - started_at)

    async def _wait_for_subscriptions(self, dependency: str) -> tuple[str, ...] | None:
        """Return the names of the subscriptions that do not return, or None if there are none or the worker exits."""
        expected = {key for key in self._use.subscriptions if key[0] == dependency}

        def missing() -> tuple[str, ...]:
            return tuple(sorted(name for _, name in expected - self._tracer.background.subscriptions.keys()))

        await self._worker.wait_until(lambda: not missing())
        return missing() if expected and self._is_running() else None

    async def _wait_for_new_job(self) -> bool:
        """Enqueue test jobs until one is done, and return whether one was.

        The last job gets half of the recovery time, and the others share the rest.
        """
        worker = self._worker
        first_number = worker.next_number
        short_wait = self._recovery_seconds / 2 / (_TEST_JOBS - 1)
        for max_idle_seconds in (*[short_wait] * (_TEST_JOBS - 1), self._recovery_seconds / 2):
            refusal = await worker.jobs.submit(self._recovery_seconds)
            if isinstance(refusal, ResponseTimeout):
                await self._tracer.revert_all()  # The producer waits on a half-open connection.
            if refusal is not None:
                await worker.enqueue(1)
            if await worker.wait_until(lambda: worker.done_count(first_number) > 0, max_idle_seconds):
                return True
            if not self._is_running():
                break
        return False
