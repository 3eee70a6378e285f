"""The parts of the replicated state, of the service map and of the events that belong to a namespace.

A task or a schedule belongs to the namespace of its document, and a suite or a service to that in its name.
"""

from functools import lru_cache
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.api.scope import NamespaceScope
from raftchaos.cluster.state.cells import StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.problems import WorkKind
from raftchaos.common.events import Event, EventType
from raftchaos.common.records.record import unpack
from raftchaos.faults.results.service_map import ServiceMap

_PUBLIC_FIELDS: Final = ("nodes", "halts", "freezes", "term", "leader", "leader_ms", "autopilot")
"""The fields of the state that a tenant sees in full, because they decide whether and where experiments can run."""
_PUBLIC_EVENTS: Final = frozenset({EventType.HALTED, EventType.RESUMED, EventType.LEADER_CHANGED})
_CACHED_SUMMARIES: Final = 4096  # More than the state keeps.


class _SummaryOwner(Struct):
    """The only field of a `FinishedTask` that has to be decoded here."""

    namespace: str = ""


def state_within(state: ClusterState, scope: NamespaceScope) -> ClusterState:
    """Return the state without the work of other namespaces. For a tenant, any field not named here is empty."""
    tasks = {name: task for name, task in state.tasks.items() if has_task(state, scope, name)}
    finished_tasks = {name: summary for name, summary in state.finished_tasks.items() if has_task(state, scope, name)}
    task_ids = {*tasks, *finished_tasks}
    cells = {key: cell for key, cell in state.cells.items() if _has_cell(scope, cell)}
    judged_ids = task_ids.union(cell.task for cell in cells.values())
    schedules = {
        name: schedule
        for name, schedule in state.schedules.items()
        if schedule.orchestration.namespace == scope.namespace
    }
    own_fields: dict[str, Any] = {
        "tasks": tasks,
        "finished_tasks": finished_tasks,
        "task_revisions": {name: state.revision_of(name) for name in tasks},
        "runs": {run_id: run for run_id, run in state.runs.items() if run_id.task in tasks},
        "unreverted_runs": {run_id: run for run_id, run in state.unreverted_runs.items() if run_id.task in task_ids},
        "cells": cells,
        "judged_cells": {task: cell for task, cell in state.judged_cells.items() if task in judged_ids},
        "schedules": schedules,
        "suites": {name: suite for name, suite in state.suites.items() if scope.has(name)},
        "suite_runs": {run.id: run for run in state.suite_runs.values() if scope.has(run.name)},
        "finished_suite_runs": {run.id: run for run in state.finished_suite_runs.values() if scope.has(run.name)},
        "seen_services": {name: service for name, service in state.seen_services.items() if scope.has(name)},
        "broken_services": {key: broken for key, broken in state.broken_services.items() if scope.has(broken.name)},
        "suspensions": {
            key: suspension
            for key, suspension in state.suspensions.items()
            if (suspension.name in schedules if suspension.work is WorkKind.SCHEDULE else scope.has(suspension.name))
        },
    }
    if scope.tenant is None:
        return replace(state, **own_fields)
    return ClusterState(**own_fields, **{name: getattr(state, name) for name in _PUBLIC_FIELDS})


def has_task(state: ClusterState, scope: NamespaceScope, task: str) -> bool:
    """Return whether a task exists, and belongs to the namespace."""
    if task in state.tasks:
        return state.tasks[task].orchestration.namespace == scope.namespace
    return task in state.finished_tasks and _namespace_of_summary(state.finished_tasks[task]) == scope.namespace


def has_event(state: ClusterState, scope: NamespaceScope, event: Event) -> bool:
    """Return whether an event is about the namespace, or concerns everybody."""
    is_about_suite = scope.has(str(event.data.get("suite", "")))
    return event.type in _PUBLIC_EVENTS or is_about_suite or has_task(state, scope, event.task)


def map_within(service_map: ServiceMap, scope: NamespaceScope) -> ServiceMap:
    """Return the workloads of the namespace with the calls that they make, whatever those lead to."""
    return replace(
        service_map,
        services=tuple(service for service in service_map.services if scope.has(service.name)),
        links=tuple(link for link in service_map.links if link.service is not None and scope.has(link.service)),
        other_names=tuple(filter(scope.has, service_map.other_names)),
    )


def _has_cell(scope: NamespaceScope, cell: StoredCell) -> bool:
    """Return whether a cell belongs to the namespace. It has none of its own if its service lies in the suite's."""
    return cell.namespace == scope.namespace if cell.namespace else scope.has(cell.definition.service)


@lru_cache(_CACHED_SUMMARIES)
def _namespace_of_summary(summary: bytes) -> str:
    return unpack(summary, _SummaryOwner).namespace
