"""Turns a backup into the initial state of a new cluster, removing everything tied to the old cluster's nodes."""

from dataclasses import dataclass
from typing import Final

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.autopilot import AutopilotState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.host_settings import HostSettings
from raftchaos.cluster.state.ownership import all_schedules
from raftchaos.cluster.state.problems import SuspensionCause, WorkKind
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.task_summary import decode_summary, encode_summary
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.cluster.state_machine import commands, snapshot
from raftchaos.cluster.state_machine.apply import host_settings, objectives, outbox, reverts, suite_runs, suspensions
from raftchaos.cluster.state_machine.apply.tasks import finish, stop_redirects, wind_down
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.cluster.state_machine.version_gate import parse_version
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import RestoredFromBackup
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import StopReason
from raftchaos.leader.planning.ending import summarize
from raftchaos.verdicts.assembly.summarizing import fit_summary

_RESTORED_EXPLANATION: Final = Explanation.of(None, RestoredFromBackup())
_FIRST_RELEASE_WITH_PROXIES: Final = (0, 6, 0)


@dataclass(frozen=True, slots=True)
class RestoredState:
    """The initial state of a new cluster, and what was removed to produce it."""

    state: bytes
    """The encoded snapshot."""
    index: int
    """The Raft index of the new snapshot, which is one more than the backup's index."""
    ended_tasks: tuple[str, ...]
    """The IDs of the tasks that were unfinished."""
    dropped_nodes: tuple[str, ...]
    """The names of the old cluster's nodes."""
    suspended_schedules: tuple[str, ...]
    """The names of the schedules that were active."""
    missing_secrets: dict[str, list[str]]
    """The names of the secret values that the backup has left out, for each schedule that needs some."""
    unconfirmed_faults: tuple[UnconfirmedFault, ...]
    """The faults that may have been active at the time of the backup."""
    suspended_suites: tuple[str, ...]
    """The names of the suites whose schedules were active."""
    missing_suite_secrets: dict[str, list[str]]
    """The same as `missing_secrets`, for each suite that needs some."""
    host_settings: tuple[HostSettings, ...]
    """The proxies and the drains that hosts get back when they join under their names."""
    undefined_proxies: dict[str, list[str]]
    """For each node of a release before 0.6.0, the names of its proxies. Those releases saved no definitions."""


def prepare_restored_state(data: bytes, wall_ms: int) -> RestoredState:
    """Return the initial state of a new cluster, given a snapshot of an old one.

    All nodes, access tokens and certificate authorities are dropped. An unfinished task ends as halted, unless it was
    already ending with another status. The finished tasks, the results of cells, the halts in effect, the IDs of
    earlier tasks, and the proxies and drains of all hosts are kept. The audit trail continues from the position that
    the backup records.

    Faults whose revert the backup does not show stay listed, as those of removed nodes. Schedules are suspended and
    suite runs stopped, because the new cluster would otherwise inject faults before anyone has looked at it. Objectives
    only read, so they continue, except for those that were saved with a token.

    Raises:
        ValueError: If the snapshot is invalid.
    """
    backup = snapshot.unpack(data)
    index = backup.applied_index + 1
    transaction = Transaction(backup.state, EntryContext(index, wall_ms, 0))
    for task_id, encoded in backup.state.finished_tasks.items():
        # The summary of an earlier release may be larger in this release's encoding.
        transaction.finished_tasks.put(task_id, encode_summary(fit_summary(decode_summary(encoded))))
    unfinished_task_ids = tuple(sorted(transaction.tasks))
    for task_id in unfinished_task_ids:
        _halt_task(transaction, task_id)
    node_names = tuple(sorted(transaction.nodes))
    # A former node of an earlier release has its drain only in the autopilot's record, which is dropped below.
    for former_node in backup.state.autopilot.former_nodes.values():
        may_return = former_node.directory not in backup.state.access.revoked_directories
        if former_node.drained and may_return:
            host_settings.keep_for_successor(transaction, former_node.name, drained=True)
    for name in node_names:
        transaction.nodes.drop(name)
        host_settings.keep_for_successor(transaction, name, drained=backup.state.nodes[name].drained)
        reverts.mark_node_removed(transaction, name)
    schedule_names = _suspend_all(transaction, WorkKind.SCHEDULE)
    suite_names = _suspend_all(transaction, WorkKind.SUITE)
    suite_runs.stop_all(transaction, StopReason.RESTORED)
    outbox.drop_unknown_receivers(transaction)
    # The new cluster has no term and no leader yet.
    transaction.leadership = (0, "", 0)
    transaction.access = Access()
    transaction.autopilot = AutopilotState(settings=backup.state.autopilot.settings)
    objectives.reassign(transaction)
    state = transaction.commit()
    encoded_state = snapshot.pack(snapshot.Snapshot(index, state, ResultCache(), backup.last_audited_index))
    return RestoredState(
        state=encoded_state,
        index=index,
        ended_tasks=unfinished_task_ids,
        dropped_nodes=node_names,
        suspended_schedules=schedule_names,
        missing_secrets={
            name: schedule.orchestration.missing_secrets
            for name, schedule in sorted(state.schedules.items())
            if schedule.orchestration.missing_secrets
        },
        unconfirmed_faults=unconfirmed_faults(state),
        suspended_suites=suite_names,
        missing_suite_secrets={
            name: saved.suite.missing_secrets
            for name, saved in sorted(state.suites.items())
            if saved.suite.missing_secrets
        },
        host_settings=tuple(settings for _, settings in sorted(state.host_settings.items())),
        undefined_proxies={
            name: list(node.proxies)
            for name, node in sorted(backup.state.nodes.items())
            if node.proxies and parse_version(node.version) < _FIRST_RELEASE_WITH_PROXIES
        },
    )


def _suspend_all(transaction: Transaction, wanted_kind: WorkKind) -> tuple[str, ...]:
    """Suspend the active schedules of experiments, or those of suites, and return their names."""
    names = []
    for kind, schedule in all_schedules(transaction.base):
        if kind is wanted_kind and not schedule.suspended:
            suspensions.suspend(transaction, kind, schedule, SuspensionCause.RESTORED)
            names.append(schedule.name)
    return tuple(names)


def _halt_task(transaction: Transaction, task_id: str) -> None:
    """Finish a task as if the cluster had been halted and all its nodes had failed."""
    task = transaction.tasks[task_id]
    if task.status is not TaskStatus.REVERTING:
        wind_down(transaction, task, commands.Halt.kind, TaskStatus.HALTED, _RESTORED_EXPLANATION, run_reasons.HALTED)
    stop_redirects(transaction, task_id, commands.Halt.kind)
    for run in transaction.runs_of(task_id):
        if run.live:
            transaction.transition_run(
                run, commands.NodeFailed.kind, RunStatus.INTERRUPTED, reason=run_reasons.NODE_FAILED
            )
            reverts.record_lost_run(transaction, run)
    progress = Progress(transaction.tasks[task_id], transaction.runs_of(task_id))
    finish(transaction, summarize(progress, Evaluation(), transaction.context.wall_ms))
