"""A transactional outbox, which keeps notices in the replicated state until every receiver has them.

Node configurations and commands call a receiver a `notifier`. Notices are kept only for the receivers that are
configured on a registered node.

Applying a command enqueues its notices. The leader delivers each notice, and then removes it with the command
`NoticesDelivered`. If the leader dies in between, its successor delivers the notice again with the same ID. Each notice
is therefore delivered at least once.
"""

import itertools
from collections.abc import Iterable

from msgspec.structs import replace

from raftchaos.cluster.state.notices import EndedSuiteRun, Notice, NoticeKind, SuiteTaskOrigin
from raftchaos.cluster.state.open_warnings import EndCause, WordedWarning
from raftchaos.cluster.state.problems import (
    MAX_ANNOUNCED_PROBLEMS,
    MAX_PROBLEMS_OF_NOTICE,
    Announcement,
    BrokenService,
    Problem,
    Suspension,
)
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.results import CommandResult, ok
from raftchaos.cluster.state.unconfirmed import left_behind, node_names
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.commands import AnnounceProblems, NoticesDelivered
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.text import clip
from raftchaos.common.verdict import Verdict


def receiver_names(nodes: Iterable[Node]) -> tuple[str, ...]:
    """Return the sorted names of all receivers that are configured on these nodes."""
    return tuple(sorted({name for node in nodes for name in node.notifiers}))


def enqueue_notices(transaction: Transaction) -> None:
    """Add a notice for each important event of a command."""
    if not transaction.events:
        return
    important_events = [(event, kind) for event in transaction.events if (kind := _notice_kind(event)) is not None]
    if not important_events:
        return
    names = receiver_names(transaction.nodes.values())
    if not names:
        return
    for event, kind in important_events:
        notice = _build_notice(event, kind, names)
        if kind is NoticeKind.VERDICT:
            unconfirmed_nodes = _unconfirmed_nodes(transaction, event.task)
            notice = replace(notice, explanation=event.data["reason"], unconfirmed_nodes=unconfirmed_nodes)
            if not transaction.context.is_before_0_6:
                is_accepted = _is_accepted_failure(transaction, notice)
                notice = replace(notice, is_accepted=is_accepted, origin=_origin(transaction, event.task))
        elif kind is NoticeKind.SUITE_RUN_ENDED:
            notice = replace(notice, suite_run=_ended_suite_run(transaction, event.data["suiteRun"]))
        _enqueue(transaction, notice)


def enqueue_warning(
    transaction: Transaction, kind: NoticeKind, warning: WordedWarning, end_cause: EndCause | None = None
) -> bool:
    """Add a notice about a warning, and return whether it has a receiver. The command must emit no event afterwards."""
    names = receiver_names(transaction.nodes.values())
    if not names:
        return False
    notice = _notice_without_event(transaction, kind, names)
    _enqueue(transaction, replace(notice, node=warning.report.node, warning=warning, end_cause=end_cause))
    return True


def announce_problems(transaction: Transaction, command: AnnounceProblems) -> CommandResult:
    """Add a notice for each problem that has had none. The suspensions with one cause and one owner share theirs."""
    announced = transaction.announced_problems
    for key in command.ended:
        announced.drop(key)
    names = receiver_names(transaction.nodes.values())
    groups: dict[tuple[str, ...], list[Problem]] = {}
    for problem in command.begun:
        if names and problem.key not in announced and len(announced) < MAX_ANNOUNCED_PROBLEMS:
            announced.put(problem.key, None)
            group_key = (problem.cause, problem.owner) if isinstance(problem, Suspension) else (problem.key,)
            groups.setdefault(group_key, []).append(problem)
    for problems in groups.values():
        shown = tuple(problems[:MAX_PROBLEMS_OF_NOTICE])
        task = (shown[0].task or "") if isinstance(shown[0], BrokenService) else ""
        notice = _notice_without_event(transaction, NoticeKind.PROBLEM, names)
        _enqueue(transaction, replace(notice, task=task, announcement=Announcement(shown, len(problems) - len(shown))))
    return ok()


def _notice_without_event(transaction: Transaction, kind: NoticeKind, names: tuple[str, ...]) -> Notice:
    """Return an empty notice with the next free ID of the command."""
    notice_ids = (f"{transaction.context.index}-{number}" for number in itertools.count(len(transaction.events)))
    return Notice(
        id=next(notice_id for notice_id in notice_ids if notice_id not in transaction.notices),
        kind=str(kind),
        wall_ms=transaction.context.wall_ms,
        task="",
        run="",
        node="",
        status="",
        verdict="",
        reason="",
        caller_name="",
        pending_receivers=names,
    )


def _enqueue(transaction: Transaction, notice: Notice) -> None:
    """Add a notice. If the outbox is full, the oldest is dropped and counted in `notices_dropped`."""
    transaction.notices.put(notice.id, notice)
    while len(transaction.notices) > limits.MAX_PENDING_NOTICES:
        transaction.notices.drop(next(iter(transaction.notices)))
        transaction.notices_dropped += 1


def drop_unknown_receivers(transaction: Transaction) -> None:
    """Stop waiting for receivers that are no longer configured on any registered node."""
    registered = frozenset(receiver_names(transaction.nodes.values()))
    for notice in list(transaction.notices.values()):
        _set_waiting(transaction, notice, tuple(name for name in notice.pending_receivers if name in registered))


def notices_delivered(transaction: Transaction, command: NoticesDelivered) -> CommandResult:
    """Record which notices a receiver got or will never get, and remove each notice for which no receiver is left."""
    delivered_count = _stop_waiting(transaction, command.notifier, command.ids)
    transaction.notices_dropped += _stop_waiting(transaction, command.notifier, command.abandoned_ids)
    return ok(delivered=delivered_count)


def _stop_waiting(transaction: Transaction, receiver: str, notice_ids: list[str]) -> int:
    """Remove a receiver from these notices, and return how many of them were pending for it."""
    pending_count = 0
    for notice_id in notice_ids[: limits.MAX_PENDING_NOTICES]:
        notice = transaction.notices.get(notice_id)
        if notice is not None and receiver in notice.pending_receivers:
            _set_waiting(transaction, notice, tuple(name for name in notice.pending_receivers if name != receiver))
            pending_count += 1
    return pending_count


def _set_waiting(transaction: Transaction, notice: Notice, waiting: tuple[str, ...]) -> None:
    """Set the receivers that have yet to get a notice, or remove the notice if there are none."""
    if not waiting:
        transaction.notices.drop(notice.id)
    elif waiting != notice.pending_receivers:
        transaction.notices.put(notice.id, replace(notice, pending_receivers=waiting))


def _notice_kind(event: Event) -> NoticeKind | None:
    if event.type is EventType.HALTED:
        return NoticeKind.HALTED
    if event.type is EventType.SUITE_RUN_ENDED:
        return NoticeKind.SUITE_RUN_ENDED
    if event.type is EventType.RUN_STATUS:
        revert_failed = str(RunStatus.REVERT_FAILED)
        has_just_failed = event.data["to"] == revert_failed and event.data["from"] != revert_failed
        return NoticeKind.REVERT_FAILED if has_just_failed else None
    return NoticeKind.VERDICT if event.type is EventType.TASK_STATUS and "verdict" in event.data else None


def _is_accepted_failure(transaction: Transaction, notice: Notice) -> bool:
    task = transaction.base.tasks.get(notice.task)
    if task is None or notice.verdict != Verdict.FAILED:
        return False
    return task.orchestration.cell is not None and task.orchestration.cell.acceptance is not None


def _origin(transaction: Transaction, task: str) -> SuiteTaskOrigin | None:
    for run in transaction.suite_runs.values():
        if run.current is not None and run.current_task == task:
            return SuiteTaskOrigin(run.name, run.id, run.current)
    return None


def _ended_suite_run(transaction: Transaction, run_id: str) -> EndedSuiteRun:
    run = transaction.finished_suite_runs[run_id]
    assert run.outcome is not None
    return EndedSuiteRun(run.id, run.name, run.stop_reason, run.outcome)


def _unconfirmed_nodes(transaction: Transaction, task: str) -> NameSample | None:
    """Return the nodes on which a task has left faults behind, or None if there are none."""
    names = node_names(left_behind(unconfirmed_faults(transaction.commit(), task=task)))
    return NameSample.from_names(names) if names else None


def _build_notice(event: Event, kind: NoticeKind, names: tuple[str, ...]) -> Notice:
    """Return the notice of an event. Its reason is already in the state, so it is short enough to be copied."""
    data = event.data
    return Notice(
        id=f"{event.index}-{event.number}",
        kind=str(kind),
        wall_ms=event.wall_ms,
        task=event.task,
        run=event.run,
        node=event.node,
        status=str(data.get("to", "")),
        verdict=str(data.get("verdict", "")),
        reason="" if kind is NoticeKind.VERDICT else data.get("reason", ""),
        caller_name=clip(str(data.get("by", {}).get("name", "")), limits.MAX_NAME_LENGTH),
        pending_receivers=names,
    )
