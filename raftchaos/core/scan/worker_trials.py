"""Plans the scan of a worker: the size of its backlog, its trials, and the proxy faults of each trial."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftchaos.core.scan.settings import WorkerSettings
from raftchaos.model.scan.calls import AMQP_DELIVER_CALL, Call, CallKind, CallProtocol
from raftchaos.model.scan.results import Dependency, NotReached, NotReachedReason
from raftchaos.model.scan.trials import TrialFault
from raftchaos.model.scan.workers import WorkerFault, WorkerTrial

PAUSE_SECONDS: Final = 8.0
"""It is longer than the usual timeouts of clients, such as the 5 s of redis-py."""
OUTAGE_SECONDS: Final = 2.0
"""The length of a restart and of a demotion."""
RESET_COUNT: Final = 23
"""A quorum queue of RabbitMQ 4 deletes a message after its 21st delivery. Two more make up for unlucky timing."""
MIN_BACKLOG: Final = 4
MAX_BACKLOG: Final = 400
"""It exceeds the usual prefetch counts, and a producer enqueues it within about a second."""
MIN_BUSY_BACKLOG: Final = 2
"""With fewer open jobs, the worker may be idle by the time the fault takes effect."""

_BACKLOG_SECONDS: Final = 1.5
_BACKLOG_LATENCIES: Final = 3
"""A backlog lasts this many times as long as a single job, so that jobs wait even if the worker runs many at once."""
_MAX_LOST_REPLY_CALLS: Final = 10
"""The number of distinct calls to one dependency that lose a reply. Each takes about three seconds."""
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
_UNPARSED_PROTOCOLS: Final = (CallProtocol.TCP, CallProtocol.TLS)
_DEMOTIONS: Final[dict[str, tuple[str, str]]] = {
    CallProtocol.REDIS: ("redis_error", "readonly"),
    CallProtocol.POSTGRESQL: ("postgresql_error", "read_only_sql_transaction"),
    CallProtocol.MYSQL: ("mysql_error", "read_only"),
    CallProtocol.MONGODB: ("mongodb_error", "not_primary"),
}
"""For each protocol that has replicas, the type and the error of the fault that makes a server one."""


@dataclass(frozen=True)
class WorkerSpeed:
    """The speed of a worker without faults."""

    latency_seconds: float
    """The time from enqueuing a single job until the scan sees that it is done."""
    batch_size: int
    batch_seconds: float
    """The same time for `batch_size` jobs that were enqueued together."""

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


class WorkerSchedule(NamedTuple):
    """The trials to run, in order, and those that cannot be run."""

    trials: tuple[WorkerTrial, ...]
    impossible: tuple[NotReached, ...]


def plan_trials(dependencies: Sequence[Dependency], calls: Sequence[Call], settings: WorkerSettings) -> WorkerSchedule:
    """Return the trials of the kinds that the settings select.

    Args:
        calls: The calls that the worker made while it did jobs without faults.
    """
    trials: list[WorkerTrial] = []
    impossible: list[NotReached] = []
    for dependency in dependencies:
        name = dependency.name
        own_calls = [call for call in calls if call.proxy == name]
        if not own_calls:
            impossible.append(NotReached(NotReachedReason.UNUSED_BY_JOBS, dependency=name))
            continue
        call_names = _lost_reply_calls(own_calls)
        trials += _trials_at(dependency, call_names[:_MAX_LOST_REPLY_CALLS])
        if WorkerFault.LOST_REPLY in settings.faults:
            left_out = (WorkerTrial(WorkerFault.LOST_REPLY, name, call) for call in call_names[_MAX_LOST_REPLY_CALLS:])
            impossible += [not_reached(trial, NotReachedReason.TOO_MANY_CALLS) for trial in left_out]
        if WorkerFault.DEMOTION in settings.faults and dependency.protocol in _UNPARSED_PROTOCOLS:
            demotion = WorkerTrial(WorkerFault.DEMOTION, name)
            impossible.append(not_reached(demotion, NotReachedReason.UNREADABLE_PROTOCOL))
    trials.append(WorkerTrial(WorkerFault.KILL))
    selected = [trial for trial in trials if trial.fault in settings.faults]
    selected.sort(key=lambda trial: list(WorkerFault).index(trial.fault))
    return WorkerSchedule(tuple(selected), tuple(impossible))


def not_reached(trial: WorkerTrial, reason: NotReachedReason) -> NotReached:
    """Return the entry that lists a trial as not reached."""
    return NotReached(reason, request=trial.name, dependency=trial.dependency)


def _trials_at(dependency: Dependency, call_names: Sequence[str]) -> list[WorkerTrial]:
    name = dependency.name
    delivery_call = next((call for call in call_names if call in _DELIVERY_CALLS), "")
    trials = [
        WorkerTrial(WorkerFault.RESTART, name),
        WorkerTrial(WorkerFault.PAUSE, name),
        # A busy worker may send no fetch during the pause, whereas an idle one always has one under way.
        WorkerTrial(WorkerFault.PAUSE, name, is_idle=True),
        *(WorkerTrial(WorkerFault.LOST_REPLY, name, call) for call in call_names),
        WorkerTrial(WorkerFault.HALF_OPEN, name),
        WorkerTrial(WorkerFault.RESETS, name, delivery_call),
    ]
    if dependency.protocol in _DEMOTIONS:
        trials.append(WorkerTrial(WorkerFault.DEMOTION, name))
    if dependency.protocol == CallProtocol.REDIS:
        # Redis ends a blocking command that is already waiting with another error than it gives to a new one.
        trials.append(WorkerTrial(WorkerFault.DEMOTION, name, is_idle=True))
    return trials


def _lost_reply_calls(calls: Iterable[Call]) -> list[str]:
    """Return the names of the calls that should lose a reply, the most important first."""
    counts = Counter((call.kind, call.name) for call in calls if call.kind in _LOST_REPLY_ORDER and _has_result(call))
    ranked = sorted(counts, key=lambda key: (_LOST_REPLY_ORDER.index(key[0]), -counts[key], key[1]))
    return list(dict.fromkeys(name for _, name in ranked))


def _has_result(call: Call) -> bool:
    """Return False for the commands of a Redis transaction, whose results all come in the reply to EXEC."""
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
            return (_fault(name, "lose_reply", call={"name": trial.call, "count": 1}),)
        case WorkerFault.HALF_OPEN:
            return (_fault(name, "half_open"),)
        case WorkerFault.DEMOTION:
            fault_type, error = _DEMOTIONS[protocol]
            return (_fault(name, fault_type, error=error),)
        case WorkerFault.RESETS if trial.call:
            return (_fault(name, "lose_reply", call={"name": trial.call}),)
        case WorkerFault.RESETS:
            return (_fault(name, "reset_peer"),)
        case WorkerFault.KILL:
            return ()


def shutdown(dependency: str) -> TrialFault:
    """Return the fault of a server that shuts down: it reads no more calls, and closes when the fault is reverted."""
    return _fault(dependency, "blackhole", direction="upstream", afterwards="close")


def throttle(dependency: str, delay_seconds: float) -> TrialFault:
    """Return the fault that slows down a worker which would otherwise keep up with the producer."""
    return _fault(dependency, "latency", latencyMs=round(delay_seconds * 1000))
