"""Dispatches each command to its handler. This is the only way in which the replicated state changes.

Handlers must be deterministic: they read no clock, use no randomness, iterate in sorted order, and call no library
whose results differ between releases. They refuse a bad command instead of raising, because an exception would crash
every replica in turn.

The order matters wherever it is visible, because a restored state holds its dicts in a different order than one that
was built by applying commands.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from raftchaos.cluster.state import results
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import (
    access,
    autopilot,
    cells,
    damage,
    halts,
    host_settings,
    nodes,
    objectives,
    open_warnings,
    outbox,
    redirects,
    reverts,
    runs,
    schedules,
    seen_services,
    suite_attempts,
    suite_runs,
    suites,
    suspensions,
    tasks,
)
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.cluster.state_machine.commands import Command
from raftchaos.common.events import Event

__all__ = ["ApplyOutcome", "EntryContext", "apply"]

Handler = Callable[[Transaction, Any], CommandResult]

HANDLERS: dict[type[Command], Handler] = {
    commands.LeaderStarted: nodes.leader_started,
    commands.AdmitNode: nodes.admit_node,
    commands.RegisterNode: nodes.register_node,
    commands.UpdateProxies: nodes.update_proxies,
    commands.SaveProxies: host_settings.save_proxies,
    commands.NodeFailed: nodes.node_failed,
    commands.NodeActive: nodes.node_active,
    commands.NodeDegraded: nodes.node_degraded,
    commands.DrainNode: nodes.drain_node,
    commands.RemoveNode: nodes.remove_node,
    commands.RemoveFailedNode: nodes.remove_failed_node,
    commands.RecordVoterChange: autopilot.record_voter_change,
    commands.ConfigureAutopilot: autopilot.configure_autopilot,
    commands.SubmitTask: tasks.submit_task,
    commands.CancelTask: tasks.cancel_task,
    commands.PauseTask: tasks.pause_task,
    commands.ResumeTask: tasks.resume_task,
    commands.ApproveTask: tasks.approve_task,
    commands.CallHooks: tasks.call_hooks,
    commands.HookCalled: tasks.hook_called,
    commands.ReplacePods: tasks.replace_pods,
    commands.WindDownTask: tasks.wind_down_task,
    commands.RecordBaselines: tasks.record_baselines,
    commands.RecordStepEvaluation: tasks.record_step_evaluation,
    commands.PlanRedirects: redirects.plan_redirects,
    commands.EndRedirects: redirects.end_redirects,
    commands.RecordSwitch: redirects.record_switch,
    commands.WatchRecovery: tasks.watch_recovery,
    commands.FinishTask: tasks.finish_task,
    commands.RecordCellResult: cells.record_cell_result,
    commands.PlanRuns: runs.plan_runs,
    commands.OmitRuns: runs.plan_runs,
    commands.SkipRun: runs.skip_run,
    commands.StartRun: runs.start_run,
    commands.RunActive: runs.run_active,
    commands.RunFinished: runs.run_finished,
    commands.DismissFault: reverts.dismiss_fault,
    commands.SaveSchedule: schedules.save_schedule,
    commands.SuspendSchedule: schedules.suspend_schedule,
    commands.DropSchedule: schedules.drop_schedule,
    commands.FireSchedule: schedules.fire_schedule,
    commands.SaveSuite: suites.save_suite,
    commands.RecordSeenServices: seen_services.record_seen_services,
    commands.SuspendSuite: suites.suspend_suite,
    commands.DropSuite: suites.drop_suite,
    commands.FireSuite: suites.fire_suite,
    commands.StartSavedSuite: suites.start_saved_suite,
    commands.SubmitSuiteRun: suite_runs.submit_suite_run,
    commands.RenewSuiteRun: suite_runs.renew_suite_run,
    commands.CancelSuiteRun: suite_runs.cancel_suite_run,
    commands.BeginSuiteRun: suite_runs.begin_suite_run,
    commands.StartSuiteTask: suite_attempts.start_suite_task,
    commands.CancelSuiteTask: suite_attempts.cancel_suite_task,
    commands.RefuseSuiteTask: suite_attempts.refuse_suite_task,
    commands.RecordSuiteResult: suite_attempts.record_suite_result,
    commands.StopSuiteRun: suite_runs.stop_suite_run,
    commands.FinishSuiteRun: suite_runs.finish_suite_run,
    commands.AddFreeze: schedules.add_freeze,
    commands.DropFreeze: schedules.drop_freeze,
    commands.SaveObjectives: objectives.save_objectives,
    commands.DropObjective: objectives.drop_objective,
    commands.ReportObjectiveAccess: objectives.report_objective_access,
    commands.ReportWarnings: open_warnings.report_warnings,
    commands.AnnounceProblems: outbox.announce_problems,
    commands.DeclareRepaired: damage.declare_repaired,
    commands.Halt: halts.halt,
    commands.Resume: halts.resume,
    commands.CreateToken: access.create_token,
    commands.CreateJoinToken: access.create_join_token,
    commands.RevokeToken: access.revoke_token,
    commands.SpendJoinToken: access.spend_join_token,
    commands.TrustAuthority: access.trust_authority,
    commands.SignWith: access.sign_with,
    commands.DropAuthority: access.drop_authority,
    commands.ReportIdentity: access.report_identity,
    commands.NoticesDelivered: outbox.notices_delivered,
}
"""The handler of each command."""


class ApplyOutcome(NamedTuple):
    """The outcome of applying a command: the new state, the result for the command's sender, and the events."""

    state: ClusterState
    result: CommandResult
    events: tuple[Event, ...]


def apply(state: ClusterState, command: Command, context: EntryContext) -> ApplyOutcome:
    """Apply a command to a state.

    A refused command changes nothing, except for `StartRun`, with which a node requests a run. A refused `StartRun`
    records what the run is waiting for, or skips the run if the node has nothing that the step's faults could target.
    """
    current_term = max(state.term, context.term)
    if isinstance(command, commands.LeaderCommand) and command.term < current_term:
        message = f"the command is from term {command.term}, but the current term is {current_term}"
        return ApplyOutcome(state, results.refuse(results.STALE_TERM, message), ())
    transaction = Transaction(state, context)
    # A halt (an emergency stop) takes effect on the nodes before its command reaches the Raft log. The log must
    # therefore record the halt even if the caller's API token has expired in the meantime.
    refusal = access.check_caller(transaction) if not isinstance(command, commands.Halt) else None
    if refusal is not None:
        return ApplyOutcome(state, refusal, ())
    result = HANDLERS[type(command)](transaction, command)
    transaction.update_task_revisions()
    suspensions.follow_owners(transaction)
    objectives.reassign(transaction)
    outbox.enqueue_notices(transaction)
    open_warnings.end_orphaned(transaction)
    return ApplyOutcome(transaction.commit(), result, tuple(transaction.events))
