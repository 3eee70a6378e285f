"""The rules for a service's processes.

An exit alone is no failure: it may be deliberate, and a supervisor may make up for it. It is one if clients were cut
off, or if the process stays dead.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from signal import SIGTERM
from statistics import median_low
from typing import Final, NamedTuple

from raftchaos.cluster.state.damage import MissingProcesses
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LASTING_PROCESS_MS, LinkRole, ProcessEvent
from raftchaos.verdicts.evaluation.service.records import Evidence, Recovery, Second, between

_ORDERLY_STATUSES: Final = (0, -SIGTERM)
"""The statuses with which a server ends a worker that it no longer needs."""
_CUT_OFF_BEFORE_MS: Final = 2000
"""How long before an exit is noticed its clients may be cut off."""
_CUT_OFF_AFTER_MS: Final = 10_000
_MIN_ABSENCE_MS: Final = 10_000
"""For how long processes must have been missing, so that a restart at that very moment is not taken for a death."""
_FAILED_START_SECONDS: Final = 10
"""A service that has no lasting process for this long after its restart has tried to start, and failed."""


class ProcessBaseline(NamedTuple):
    """The processes of a service before the first fault."""

    lasting: int
    """The usual number of lasting processes."""
    routine_exits: frozenset[tuple[str, int | None]]
    """The names and statuses of the lasting processes that ended without any fault."""


def learn_processes(baseline: Sequence[Second]) -> ProcessBaseline:
    """Return what is usual in these seconds, of which there is at least one."""
    return ProcessBaseline(
        lasting=median_low(second.activity.lasting_processes for second in baseline),
        routine_exits=frozenset((event.name, event.status) for _, event in _lasting_exits(baseline)),
    )


def _lasting_exits(seconds: Sequence[Second]) -> Iterator[tuple[int, ProcessEvent]]:
    for second in seconds:
        for event in second.activity.ended:
            if event.age_ms >= LASTING_PROCESS_MS:
                yield second.end_ms, event


def _unusual_exits(seconds: Sequence[Second], usual: ProcessBaseline) -> list[tuple[int, ProcessEvent]]:
    """Return the exits that are neither routine nor the orderly end of a worker."""
    return [
        (at_ms, event)
        for at_ms, event in _lasting_exits(seconds)
        if (event.name, event.status) not in usual.routine_exits
        and (event.is_main or event.status not in _ORDERLY_STATUSES)
    ]


def _has_failed(event: ProcessEvent) -> bool:
    return event.status is not None and event.status not in _ORDERLY_STATUSES


def count_restarts(seconds: Sequence[Second]) -> int:
    """Return how often a main process or a failed worker was followed by a new process of the same name."""
    restarts = 0
    awaited_names: list[str] = []
    restarted_names: set[str] = set()
    for second in seconds:
        for event in second.activity.ended:
            # In a loop of crashes, only the first process has lasted.
            is_part_of_service = event.age_ms >= LASTING_PROCESS_MS or event.name in restarted_names
            if is_part_of_service and (event.is_main or _has_failed(event)):
                awaited_names.append(event.name)
        for event in second.activity.started:
            if event.name in awaited_names:
                awaited_names.remove(event.name)
                restarted_names.add(event.name)
                restarts += 1
    return restarts


def find_exit(seconds: Sequence[Second], usual: ProcessBaseline) -> Evidence | None:
    """Return the first exit that cut off clients or, if none did, the first exit. None if no process crashed."""
    first_exit = None
    for at_ms, event in _unusual_exits(seconds, usual):
        if not (event.is_main or _has_failed(event)):
            continue  # A worker with an unknown status may have been recycled.
        around_exit = between(seconds, at_ms - _CUT_OFF_BEFORE_MS, at_ms + _CUT_OFF_AFTER_MS)
        clients = sum(_cut_off_clients(second) for second in around_exit)
        evidence = Evidence(ServiceCause.RESTARTED, event.name, clients, exit_status=event.status, at_ms=at_ms)
        if clients:
            return replace(evidence, cause=ServiceCause.CRASHED)
        first_exit = first_exit or evidence
    return first_exit


def _cut_off_clients(second: Second) -> int:
    refused = sum(link.refused for link in second.activity.links if link.role is LinkRole.CLIENTS)
    return refused + sum(route.cut_off for route in second.activity.routes)


def has_started_under_fault(under_fault: Sequence[Second]) -> bool:
    """Return whether a service that a step has restarted has met the step's other faults in these seconds.

    It has if its new process made calls. One that exits at once may go unseen, but then none of them lasts.
    """
    stop_ms = next((at_ms for at_ms, event in _lasting_exits(under_fault) if event.is_main), None)
    after_stop = () if stop_ms is None else between(under_fault, stop_ms)
    has_called = any(second.link().attempts for second in after_stop)
    latest = after_stop[-_FAILED_START_SECONDS:]
    is_failing = len(latest) == _FAILED_START_SECONDS and not any(
        second.activity.lasting_processes for second in latest
    )
    return has_called or is_failing


def judge_recovery(
    seconds: Sequence[Second], usual: ProcessBaseline, start_ms: int, *, was_restarted: bool = False
) -> Recovery:
    """Return whether the service has its processes again after the fault that began at `start_ms`."""
    since_fault = between(seconds, start_ms)
    exits = [event for _, event in _unusual_exits(since_fault, usual)]
    # A pool may shrink on its own, and may start small, so without an unusual exit, one process is enough.
    needed = usual.lasting if exits and not was_restarted else min(usual.lasting, 1)
    if seconds[-1].activity.lasting_processes >= needed:
        times_without_ms = (second.end_ms for second in since_fault if second.activity.processes < needed)
        return Recovery(well_since_ms=max(times_without_ms, default=0))

    recent = between(seconds, seconds[-1].end_ms - _MIN_ABSENCE_MS)
    most_lasting = max(second.activity.lasting_processes for second in recent)
    has_failed = most_lasting < needed and any(map(_has_failed, exits))
    cause = ServiceCause.EXITED if has_failed or not most_lasting else ServiceCause.PROCESS_MISSING
    event = max(exits, key=_has_failed, default=None)
    evidence = Evidence(cause, event.name, exit_status=event.status) if event else Evidence(cause)
    return Recovery(evidence, damage=(MissingProcesses(needed),) if cause is ServiceCause.EXITED else ())
