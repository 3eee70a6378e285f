"""Check each task that a suite run starts against the log, without trusting what the run has noted.

A cell gets a second task only if its first could not tell. Only the planned cells of two suites overlap, and only if
they have no service in common. No task starts after a halt or a cancellation, outside its window, or without its lease.
No service is restarted without the consent. A cell starts only if the version of its suite that was saved last lists
it, and a complete run has left out none.
"""

from collections import Counter, defaultdict
from typing import Any

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.suites import SUITE_LEASE_SECONDS, ResolvedSuite
from raftchaos.raft.replicated_log import CommittedEntry
from tests.simulation.suites import RESTART, simulated_cell
lazy from tests.simulation.cluster import Cluster


class SuiteCheck:
    """The checker of suite runs."""

    def __init__(self, cluster: Cluster) -> None:
        self._world = cluster.world
        self._tasks: dict[tuple[str, str], list[str]] = defaultdict(list)
        """The tasks of each run and experiment."""
        self._footprints: dict[str, set[str] | None] = {}
        """The suite and the services of each task, or None for a handwritten cell, which may reach anything."""
        self._stopped: set[str] = set()
        self._renewed_ms: dict[str, int] = {}
        self._suites: dict[str, ResolvedSuite] = {}
        """The suite that each run must follow."""
        self._edited: set[str] = set()
        self._first_terms: dict[str, int] = {}
        self.counts: Counter[str] = Counter()
        """How often each situation has occurred, which shows that the seeds are not trivial."""

    def applied(self, entry: CommittedEntry, result: dict[str, Any], before: ClusterState, after: ClusterState) -> None:
        """Check a command that a peer is the first to apply."""
        if not (before.suite_runs or after.suite_runs) or not result["ok"] or result.get("repeated"):
            return
        try:
            command = c.decode(entry.command)
        except RaftchaosError:
            return
        for run_id in after.suite_runs.keys() - before.suite_runs.keys():
            self._renewed_ms[run_id] = after.suite_runs[run_id].submitted_ms
            name = after.suite_runs[run_id].name
            self._suites[run_id] = command.suite if isinstance(command, c.SubmitSuiteRun) else before.suites[name].suite
        if after.halted:
            self._stopped.update(after.suite_runs)
        match command:
            case c.SaveSuite(saved=saved):
                run_ids = [run.id for run in before.suite_runs.values() if run.name == saved.name]
                self._suites.update(dict.fromkeys(run_ids, saved.suite))
                self._edited.update(run_ids)
            case c.CancelSuiteTask():
                self.counts["task that an edit has cancelled"] += 1
            case c.CancelSuiteRun(id=run_id):
                self._stopped.add(run_id)
            case c.RenewSuiteRun(id=run_id) if run_id in after.suite_runs:
                self._renewed_ms[run_id] = after.suite_runs[run_id].renewed_ms
            case c.StartSuiteTask(id=run_id):
                for task_id in after.tasks.keys() - before.tasks.keys():
                    self._check_start(before, before.suite_runs[run_id], after.tasks[task_id])
            case c.FinishSuiteRun(id=run_id):
                self._check_end(after, after.finished_suite_runs[run_id])

    def _check_start(self, before: ClusterState, run: SuiteRun, task: Task) -> None:
        suite = self._suites[run.id]
        name = task.orchestration.name
        earlier_tasks = self._tasks[run.id, name]
        lease_ends_ms = self._renewed_ms[run.id] + 1000 * SUITE_LEASE_SECONDS
        footprint = _footprint(suite, task)
        others = [self._footprints[other] for other in before.tasks if other in self._footprints]
        is_apart = all(footprint and other and footprint.isdisjoint(other) for other in others)
        problems = {
            "after a halt or a cancellation": run.id in self._stopped,
            "outside its window": run.window_ends_ms is not None and task.submitted_ms >= run.window_ends_ms,
            "without its lease": run.options.is_attended and task.submitted_ms >= lease_ends_ms,
            "beside a task that it may disturb": name != RESTART and not is_apart,
            "without the consent to a restart": name == RESTART and not suite.may_restart_services,
            "although its suite does not list it": name != RESTART and name not in _listed(suite, "slow", "errors"),
            "although its cell needs no further task": name != RESTART and not _may_follow(before, earlier_tasks),
        }
        for problem, is_present in problems.items():
            if is_present:
                self._world.violated("SUITE", f"{run.id} has started {task.id} {problem}")
        self.counts["restart" if name == RESTART else "repetition" if earlier_tasks else "cell"] += 1
        if name != RESTART and suite.experiment(name) is None:
            self.counts["planned cell"] += 1
        if run.id in self._edited:
            self.counts["task after an edit"] += 1
        if self._first_terms.setdefault(run.id, before.term) != before.term:
            self.counts["task of a later leader"] += 1
        earlier_tasks.append(task.id)
        self._footprints[task.id] = footprint
        if others:
            self.counts["task beside another"] += 1

    def _check_end(self, state: ClusterState, run: SuiteRun) -> None:
        self.counts[f"end {run.stop_reason or 'complete'}"] += 1
        has_broken_service = any(entry.broken_service for entry in run.entries)
        for entry in run.entries:
            tasks = self._tasks[run.id, entry.experiment]
            if tasks and (tasks[-1] in state.tasks or entry.result is None or entry.result.task != tasks[-1]):
                self._world.violated("SUITE", f"{run.id} has ended without the result of {tasks[-1]}")
        attempted = {entry.experiment for entry in run.entries if entry.result or entry.refusal}
        left_out = _listed(self._suites[run.id], "slow") - attempted
        if left_out and not (run.stop_reason or has_broken_service):
            self._world.violated("SUITE", f"{run.id} has left out {sorted(left_out)} for no reason")
        has_tested = any(self._tasks[run.id, entry.experiment] for entry in run.entries)
        if run.outcome is not None and run.outcome.exit_code == 0 and not has_tested:
            self._world.violated("SUITE", f"{run.id} has passed without a task of its own")


def _footprint(suite: ResolvedSuite, task: Task) -> set[str] | None:
    experiment = task.orchestration
    if experiment.cell is None:  # A restart.
        return {suite.name}
    is_planned = suite.experiment(experiment.name) is None
    return {suite.name, experiment.cell.service, str(experiment.cell.dependency)} if is_planned else None


def _listed(suite: ResolvedSuite, *events: str) -> set[str]:
    """Return the names of a suite's experiments and of these events at its links, without asking the planner."""
    plan = suite.plan
    names = {experiment.name for experiment in suite.experiments}
    for service in plan.services or ():
        names |= {f"{service.name}-{dependency}-{event}" for dependency in service.dependencies for event in events}
    skipped_services = {selector.service for selector in plan.skip}
    skipped_events = {"down"} if plan.skip else set()
    listed = set()
    for name in names:
        service, dependency, event = name.split("-")
        if (
            {service, dependency}.isdisjoint(plan.never)
            and service not in skipped_services
            and event not in skipped_events
        ):
            listed.add(name)
    return listed


def _may_follow(state: ClusterState, earlier_tasks: list[str]) -> bool:
    """Return whether a cell may get another task: it has had none, or only one that could not tell."""
    if len(earlier_tasks) != 1:
        return not earlier_tasks
    summary = state.finished_tasks.get(earlier_tasks[0])
    return summary is not None and not simulated_cell(decode_summary(summary)).is_conclusive
