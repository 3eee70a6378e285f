"""Suspends the schedules whose owner's token is gone, and records each suspension that no user has asked for.

The record lasts until a user resumes, suspends or deletes the schedule. It is no part of the schedule, so saving a
suite again cannot lose it. The suspension of an objective is derived from its token, and needs no record.
"""

from msgspec.structs import replace

from raftchaos.cluster.state.ownership import all_schedules
from raftchaos.cluster.state.problems import Suspension, SuspensionCause, WorkKind, suspension_key
from raftchaos.cluster.state_machine.apply import suite_runs
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.experiments.schedules import AnySchedule, Schedule
from raftchaos.experiments.suites import StopReason


def follow_owners(transaction: Transaction) -> None:
    """Suspend the schedules and stop the suite runs whose tokens are gone, and drop the records that are outdated.

    A new leader checks them too, since releases before 0.6.0 have left such schedules active.
    """
    base = transaction.base
    is_unchanged = (
        transaction.access is base.access
        and transaction.leadership == (base.term, base.leader, base.leader_ms)
        and transaction.schedules.to_dict() is base.schedules
        and transaction.suites.to_dict() is base.suites
    )
    if is_unchanged or transaction.context.is_before_0_6:
        return
    tokens = transaction.access.tokens
    suspended_keys = set()
    for kind, schedule in all_schedules(transaction.commit()):
        is_orphaned = schedule.saved_with_token and schedule.token_id not in tokens
        if is_orphaned and not schedule.suspended:
            suspend(transaction, kind, schedule, SuspensionCause.REVOKED)
        if is_orphaned or schedule.suspended:
            suspended_keys.add(suspension_key(kind, schedule.name))
    for key in sorted(transaction.suspensions.keys() - suspended_keys):
        transaction.suspensions.drop(key)
    for run in list(transaction.suite_runs.values()):
        if run.token_id and run.token_id not in tokens:
            suite_runs.stop(transaction, run, StopReason.TOKEN_INVALID)


def suspend(transaction: Transaction, kind: WorkKind, schedule: AnySchedule, cause: SuspensionCause) -> None:
    """Suspend an active schedule. That is recorded as a problem if the schedule would have been due again."""
    name = schedule.name
    if isinstance(schedule, Schedule):
        transaction.schedules.put(name, replace(schedule, suspended=True))
    else:
        transaction.suites.put(name, replace(transaction.suites[name], schedule=replace(schedule, suspended=True)))
    if schedule.next_due_ms:
        now_ms = transaction.context.wall_ms
        suspension = Suspension(name=name, since_ms=now_ms, work=kind, cause=cause, owner=schedule.saved_by)
        transaction.suspensions.put(suspension.key, suspension)
