"""Plans the scan of a worker: the size of its backlog, its trials, and the proxy faults of each trial.

The backlog follows from the measured throughput. Batches grow until most of their jobs have to wait, because a worker
that runs many jobs at once fetches ahead only when all of its slots are taken.

A pause holds both directions and then delivers them, so the server carries out a fetch whose client has given up.
Unlike a paused server, the real one still takes the producer's jobs, and may hand one to a fetch that was already
waiting.
"""

import bisect
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftchaos.proxy.results.calls import AMQP_DELIVER_CALL, Call, CallKind, CallProtocol
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrial
from raftchaos.scan.history.writes import resource_of, stored_writes
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.profiles import SETUP_KINDS, CallKey, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.results.scan_result import Dependency

PAUSE_SECONDS: Final = 8.0
"""How long a dependency is paused. This is longer than the usual timeouts of clients, such as the 5 s of redis-py."""
QUIET_SECONDS: Final = 1.5
"""The time without jobs after which a worker is idle. It exceeds the usual second of a poll or a blocking fetch."""
DEMOTION_SECONDS: Final = 2.0
RESTART_SECONDS: Final = (2.0, 6.0)
"""The lengths of the restarts of one trial. A client's own retries may hide the first one from the worker."""
MIN_BACKLOG: Final = 4
MAX_BACKLOG: Final = 400
"""The largest backlog. It exceeds the usual prefetch counts, and a producer enqueues it within about a second."""

_BACKLOG_SECONDS: Final = 1.5
_BACKLOG_LATENCIES: Final = 3
"""The least duration of a backlog, as a multiple of one job's latency.

With it, jobs have to wait even if the worker runs many at once.
"""
_MID_JOB_SHARES: Final = (0.1, 0.6)
"""The part of a job's usual time in which the worker has read the last reply, and is not about to finish."""
_MIN_FURTHER_PHASE_SECONDS: Final = 0.02
_MIN_FURTHER_PHASE_SHARE: Final = 0.1
"""The least share of the longest phase's total time that a second phase must take.

A random freeze is unlikely to hit a phase that takes less, or that is shorter than `_MIN_FURTHER_PHASE_SECONDS`.
"""
_MAX_CALLS_PER_FAULT: Final = 10
"""The number of distinct calls to one dependency that lose a reply, or are rejected. Each takes about five seconds."""
_LOST_REPLY_ORDER: Final = (
    CallKind.BLOCKING,
    CallKind.UNKNOWN,
    CallKind.COMMIT,
    CallKind.WRITE,
    CallKind.READ,
    CallKind.BEGIN,
)
"""The kinds of call that lose a reply, beginning with those that most likely hand over a job."""
_DELIVERY_CALLS: Final = (AMQP_DELIVER_CALL, "basic.get")
"""The calls with which an AMQP broker hands over a message, and counts that against the message's delivery limit."""


@dataclass(frozen=True)
class WorkerSpeed:
    """The speed of a worker without faults."""

    latency_seconds: float
    """The time from enqueuing a single job until the scan sees that it is done."""
    batch_size: int
    batch_seconds: float
    """The time from enqueuing `batch_size` jobs together until the scan sees that all are done."""

    @property
    def jobs_per_second(self) -> float:
        """The throughput. It is too low unless `is_saturated` holds."""
        return self.batch_size / self.batch_seconds

    @property
    def backlog_seconds(self) -> float:
        """The time for which a backlog should keep the worker busy."""
        return max(_BACKLOG_SECONDS, _BACKLOG_LATENCIES * self.latency_seconds)

    @property
    def is_saturated(self) -> bool:
        """Whether most jobs of the batch had to wait for others, or a larger batch would not change `backlog`."""
        return self.batch_seconds >= self.backlog_seconds * 2 / 3 or self.batch_size >= MAX_BACKLOG

    @property
    def backlog(self) -> int:
        """The number of jobs to enqueue before a fault."""
        return min(MAX_BACKLOG, max(MIN_BACKLOG, math.ceil(self.jobs_per_second * self.backlog_seconds)))


class CallEvent(NamedTuple):
    """The start or the end of a kind of call."""

    dependency: str
    name: str
    committed_statement: str
    is_end: bool


@dataclass(frozen=True)
class JobPhase:
    """The gap in a busy worker's cycle of calls in which it runs a job, such as that between a fetch and an ack."""

    begins_with: CallEvent
    usual_seconds: float

    def includes(self, frozen_at: float, calls: Sequence[Call]) -> bool:
        """Return whether the calls show that a worker was frozen well within this phase, and has not left it."""
        if not calls or any(call.started_at > frozen_at for call in calls):
            return False
        time, event = max(entry for entry in _timeline(calls) if entry[0] <= frozen_at)
        earliest, latest = (share * self.usual_seconds for share in _MID_JOB_SHARES)
        return event == self.begins_with and earliest <= frozen_at - time <= latest


def find_job_phases(calls: Sequence[Call], *, is_throttled: bool) -> list[JobPhase]:
    """Return up to two recurring gaps in which a worker with a backlog spends the most time, the longest first.

    The longest may be a sleep between two jobs.

    Args:
        is_throttled: Whether the scan has delayed the replies, so that waiting for one is no sign of a job.
    """
    gaps: defaultdict[CallEvent, list[float]] = defaultdict(list)
    for (time, event), (next_time, _) in itertools.pairwise(_timeline(calls)):
        if event.is_end or not is_throttled:
            gaps[event].append(next_time - time)
    # The longest gap of each kind is left out, because a busy machine can stall the worker anywhere.
    recurring = {event: sorted(seconds)[:-1] for event, seconds in gaps.items() if len(seconds) > 1}
    events = sorted(recurring, key=lambda event: sum(recurring[event]), reverse=True)[:2]
    phases = [
        JobPhase(event, _time_weighted_median(recurring[event]))
        for event in events
        if sum(recurring[event]) >= _MIN_FURTHER_PHASE_SHARE * sum(recurring[events[0]])
    ]
    return phases[:1] + [phase for phase in phases[1:] if phase.usual_seconds >= _MIN_FURTHER_PHASE_SECONDS]


def _time_weighted_median(sorted_seconds: Sequence[float]) -> float:
    totals = list(itertools.accumulate(sorted_seconds))
    return sorted_seconds[bisect.bisect_left(totals, totals[-1] / 2)]


def _timeline(calls: Iterable[Call]) -> list[tuple[float, CallEvent]]:
    return sorted(
        (time, CallEvent(call.proxy, call.name, _committed_statement(call), is_end))
        for call in calls
        for time, is_end in ((call.started_at, False), (call.ended_at, True))
        if time is not None
    )


class WorkerSchedule(NamedTuple):
    """The trials to run, in order, and those that cannot be run."""

    trials: tuple[WorkerTrial, ...]
    impossible: Mapping[Site, Gap]
    unselected: tuple[WorkerTrial, ...]
    """The trials that apply to the worker, but that the settings leave out."""


@dataclass(frozen=True)
class DependencyUse:
    """The ways in which a worker uses its dependencies without faults."""

    usual_calls: Collection[CallKey] = ()
    job_writes: Collection[CallKey] = ()
    job_dependencies: Collection[str] = ()
    """The dependencies that only jobs use."""
    subscriptions: Collection[CallKey] = ()
    unused_while_idle: Collection[str] = ()
    """The dependencies to which the idle worker has no connection."""


def find_job_dependencies(busy_calls: Sequence[Call], idle_calls: Iterable[Call]) -> set[str]:
    """Return the dependencies that are not the broker, or none if that is unknown.

    A broker is what the idle worker polls or waits at, or what delivers messages to it. A pool's ping does not count.
    """
    brokers = {call.proxy for call in idle_calls if call.kind not in (*SETUP_KINDS, CallKind.CONTROL)}
    brokers |= {call.proxy for call in busy_calls if call.name in _DELIVERY_CALLS}
    return {call.proxy for call in busy_calls} - brokers if brokers else set()


def find_job_writes(busy_calls: Iterable[Call], idle_calls: Iterable[Call]) -> list[CallKey]:
    """Return the writes to databases and HTTP services that jobs make. What the idle worker polls is their queue."""
    polled = set(map(resource_of, idle_calls))
    writes = []
    for call in stored_writes(busy_calls):
        traits = traits_of(call.protocol)
        can_be_rejected = call.kind is CallKind.WRITE and traits.error_reply is not None
        if can_be_rejected and (traits.is_http or traits.is_database) and resource_of(call) not in polled:
            writes.append(call_key(call))
    return list(dict.fromkeys(writes))


def plan_trials(
    dependencies: Sequence[Dependency], calls: Sequence[Call], settings: WorkerSettings, use: DependencyUse
) -> WorkerSchedule:
    """Return the trials that the settings select.

    Args:
        calls: The calls that the worker made while it did jobs without faults.
    """
    trials: list[WorkerTrial] = []
    impossible: dict[Site, Gap] = {}
    left_out: list[WorkerTrial] = []
    for dependency in dependencies:
        name = dependency.name
        own_calls = [call for call in calls if call.proxy == name]
        if not own_calls and not any(key[0] == name for key in use.subscriptions):
            impossible[Site(dependency=name)] = Gap.UNUSED_BY_JOBS
            continue
        lost_replies = _lost_reply_trials(name, own_calls)
        failed_writes = [WorkerTrial(WorkerFault.FAILED_WRITE, *key) for key in use.job_writes if key[0] == name]
        trials += [*_trials_at(dependency, lost_replies), *failed_writes]
        for call_trials in (lost_replies, failed_writes):
            left_out += [trial for trial in call_trials if trial.is_selected(settings)][_MAX_CALLS_PER_FAULT:]
        demotion = WorkerTrial(WorkerFault.DEMOTION, name)
        traits = traits_of(dependency.protocol)
        if demotion.is_selected(settings) and traits.unreadable is not None and not traits.is_http:
            impossible[demotion.site] = traits.unreadable
    trials = [
        trial for trial in trials if not (_needs_idle_connection(trial) and trial.dependency in use.unused_while_idle)
    ]
    trials += [WorkerTrial(WorkerFault.STOP), WorkerTrial(WorkerFault.KILL)]
    trials.sort(key=lambda trial: list(WorkerFault).index(trial.fault))
    return WorkerSchedule(
        trials=tuple(trial for trial in trials if trial.is_selected(settings) and trial not in left_out),
        impossible={trial.site: Gap.TOO_MANY_CALLS for trial in left_out} | impossible,
        unselected=tuple(trial for trial in trials if not trial.is_selected(settings)),
    )


def _needs_idle_connection(trial: WorkerTrial) -> bool:
    return trial.is_idle and trial.fault in (WorkerFault.RESTART, WorkerFault.HALF_OPEN)


def _trials_at(dependency: Dependency, lost_replies: Sequence[WorkerTrial]) -> list[WorkerTrial]:
    name = dependency.name
    delivery_call = next((trial.call for trial in lost_replies if trial.call in _DELIVERY_CALLS), "")
    trials = [
        WorkerTrial(WorkerFault.RESTART, name),
        WorkerTrial(WorkerFault.RESTART, name, is_idle=True),
        WorkerTrial(WorkerFault.PAUSE, name),
        # A busy worker may send no fetch during the pause, whereas an idle one always has one under way.
        WorkerTrial(WorkerFault.PAUSE, name, is_idle=True),
        *lost_replies,
        WorkerTrial(WorkerFault.HALF_OPEN, name),
        WorkerTrial(WorkerFault.HALF_OPEN, name, is_idle=True),
        WorkerTrial(WorkerFault.RESETS, name, delivery_call),
    ]
    if traits_of(dependency.protocol).demotion is not None:
        trials.append(WorkerTrial(WorkerFault.DEMOTION, name))
    if dependency.protocol == CallProtocol.REDIS:
        # Redis ends a blocking command that is already waiting with another error than it gives to a new one.
        trials.append(WorkerTrial(WorkerFault.DEMOTION, name, is_idle=True))
    return trials


def _lost_reply_trials(dependency: str, calls: Iterable[Call]) -> list[WorkerTrial]:
    """Return a trial for each kind of call that should lose a reply, the most important first."""
    counts = Counter(
        (_LOST_REPLY_ORDER.index(call.kind), call.name, _committed_statement(call))
        for call in calls
        if call.kind in _LOST_REPLY_ORDER and _has_result(call)
    )
    ranked = sorted(counts, key=lambda key: (key[0], -counts[key], key))
    trials = (WorkerTrial(WorkerFault.LOST_REPLY, dependency, name, after=after) for _, name, after in ranked)
    return list(dict.fromkeys(trials))


def _committed_statement(call: Call) -> str:
    """Return the statement before an SQL commit, which tells the commit of a fetch from that of an acknowledgment."""
    return call.previous_name if call.kind is CallKind.COMMIT and traits_of(call.protocol).is_sql else ""


def _has_result(call: Call) -> bool:
    """Return whether the reply to a call holds its result.

    The results of the commands in a Redis transaction all come in the reply to EXEC.
    """
    if call.protocol is not CallProtocol.REDIS or call.kind is CallKind.COMMIT:
        return True
    return not call.in_transaction and call.kind is not CallKind.BEGIN


def _fault(dependency: str, fault_type: str, **parameters: Any) -> TrialFault:
    return TrialFault(fault_type, dependency, fault_type, parameters)


def trial_faults(trial: WorkerTrial, protocol: str) -> tuple[TrialFault, ...]:
    """Return the proxy faults of a trial. `protocol` is that of its dependency."""
    name = trial.dependency
    match trial.fault:
        case WorkerFault.RESTART:
            return (_fault(name, "connection_refused"),)
        case WorkerFault.PAUSE:
            return (_fault(name, "blackhole", direction="both"),)
        case WorkerFault.LOST_REPLY:
            return (lost_reply(trial, 1),)
        case WorkerFault.FAILED_WRITE:
            error_reply = traits_of(protocol).error_reply
            assert error_reply is not None, "the trial is planned only for a protocol that has error replies"
            return (_fault(name, error_reply.type, **error_reply.parameters, call=_call_selection(trial)),)
        case WorkerFault.HALF_OPEN:
            return (_fault(name, "half_open"),)
        case WorkerFault.DEMOTION:
            demotion = traits_of(protocol).demotion
            assert demotion is not None, "the trial is planned only for a protocol that has replicas"
            return (_fault(name, demotion.type, **demotion.parameters),)
        case WorkerFault.RESETS if trial.call:
            return (_fault(name, "lose_reply", call={"name": trial.call}),)
        case WorkerFault.RESETS:
            return (_fault(name, "reset_peer"),)
        case WorkerFault.STOP | WorkerFault.KILL:
            return ()


def lost_reply(trial: WorkerTrial, number: int) -> TrialFault:
    """Return the fault that loses the reply to one of a trial's calls. The next such call has the number 1."""
    return _fault(trial.dependency, "lose_reply", call={**_call_selection(trial), "number": number, "count": 1})


def withheld_replies(trial: WorkerTrial) -> TrialFault:
    """Return the fault that loses the replies to all of a trial's calls. The worker sees no error until the revert."""
    return _fault(trial.dependency, "lose_reply", call=_call_selection(trial), ending="silent")


def held_call(trial: WorkerTrial) -> TrialFault:
    """Return the fault that holds the replies to a trial's calls until the revert."""
    return _fault(trial.dependency, "blackhole", call=_call_selection(trial))


def _call_selection(trial: WorkerTrial) -> dict[str, str]:
    return {"name": trial.call, "after": trial.after} if trial.after else {"name": trial.call}


def shutdown(dependency: str) -> TrialFault:
    """Return the fault of a server that shuts down: it reads no more calls, and closes when the fault is reverted."""
    return _fault(dependency, "blackhole", direction="upstream", afterwards="close")


def throttle(dependency: str, delay_seconds: float) -> TrialFault:
    """Return the fault that slows down a worker which would otherwise keep up with the producer."""
    return _fault(dependency, "latency", latencyMs=round(delay_seconds * 1000))
