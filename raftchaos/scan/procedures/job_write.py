"""Makes a write of a single job fail, and records what the worker stores in the end.

Only one job is open at a time, so the calls that follow it are its own.

Before that, the write of another job is only delayed. If that job stays open meanwhile, the write is part of its work,
and not its acknowledgment.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.history.classifier import tables_used_by
from raftchaos.scan.history.jobs import FailedWrite, WorkerTrial
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning import worker_trials
from raftchaos.scan.procedures.worker import Worker
from raftchaos.scan.proxies.tracer import Tracer, now

_SETTLE_SECONDS: Final = 0.3
"""The time in which a job that waits for nothing ends. It is shorter than the usual timeouts of clients."""
_MAX_DELAYED_JOBS: Final = 3
"""The number of jobs whose write may be delayed.

On a busy machine, the client may give up on a delayed write before the scan has looked at its job.
"""
_FAILURE_SECONDS: Final = 1.0
"""How long the write keeps failing. This outlasts immediate retries."""


async def fail_write(
    worker: Worker, tracer: Tracer, trial: WorkerTrial, faults: Sequence[TrialFault], use: worker_trials.DependencyUse
) -> FailedWrite | None:
    """Run one job whose write is delayed, and then one whose write fails.

    Return None if either job did not make the write.
    """
    key = (trial.dependency, trial.call)
    are_jobs_done = partial(worker.are_done, worker.next_number)

    def stored_since(start: float) -> list[Call]:
        return stored_writes(tracer.calls_since(start))

    async def disturb_job(fault: TrialFault, seconds: float) -> bool:
        """Inject a fault, enqueue a job, and return whether the fault has hit a call. The fault stays active."""
        (injected,) = await tracer.inject([fault])
        await worker.enqueue(1)
        await worker.wait_until(lambda: are_jobs_done() or tracer.has_affected_traffic(injected))
        await tracer.watch(seconds)
        await worker.poll()
        return tracer.has_affected_traffic(injected)

    for _ in range(_MAX_DELAYED_JOBS):
        delayed_at = now()
        is_delayed = await disturb_job(worker_trials.held_call(trial), _SETTLE_SECONDS)
        is_awaited = not are_jobs_done()  # The revert lets the job end at once.
        await tracer.revert_all()
        if not is_delayed:
            return None
        await worker.wait_until(are_jobs_done)
        if is_awaited or not any(call.outcome is CallOutcome.CLIENT_CLOSED for call in tracer.calls_since(delayed_at)):
            break
    await tracer.watch(_SETTLE_SECONDS)
    usual_keys = {*use.usual_calls, *map(call_key, stored_since(0.0))}
    normal_writes = [call_key(call) for call in stored_since(delayed_at) if call_key(call) in use.job_writes]
    used_tables = tables_used_by(tracer.calls_since(delayed_at))

    failed_at = now()
    is_rejected = await disturb_job(faults[0], _FAILURE_SECONDS)
    await tracer.revert_all()
    if not is_rejected:
        return None
    is_job_done = await worker.wait_until(are_jobs_done)
    await tracer.watch(_SETTLE_SECONDS)
    has_written_elsewhere = not usual_keys.issuperset(map(call_key, stored_since(failed_at)))

    def was_repeated() -> bool:
        # A repetition counts even if it changes no row.
        return any(call_key(call) == key and not call.fault_ids for call in tracer.calls_since(failed_at))

    if is_job_done and is_awaited:
        await worker.wait_until(was_repeated)
    return FailedWrite(
        is_awaited=is_awaited,
        is_job_done=is_job_done,
        was_repeated=was_repeated(),
        has_written_elsewhere=has_written_elsewhere,
        normal_writes=tuple(name for _, name in dict.fromkeys(normal_writes)),
        stored_writes=tuple(call.name for call in stored_since(failed_at) if call_key(call) in use.job_writes),
        waited_seconds=now() - failed_at,
        used_tables=tuple(sorted(used_tables)),
    )
