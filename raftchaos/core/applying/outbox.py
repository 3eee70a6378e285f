"""Notices, kept in the replicated state until every receiver has them.

`apply` puts a notice into the outbox for each event that must not be missed; the leader delivers it to the receivers,
and `NoticesDelivered` removes it. If a leader dies between the two, the next one delivers it again: a receiver gets it
at least once, always with the same id. Notices are kept only for receivers that some node of the registry names, so
that a cluster without any keeps none.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import history
from raftchaos.core.answers import Answer, clip, ok
from raftchaos.core.applying.draft import Draft
from raftchaos.core.commands import NoticesDelivered
from raftchaos.core.notices import Notice, NoticeKind
from raftchaos.model.events import Event, EventType
from raftchaos.model.nodes import Node
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.sentences import describe_explanation
from raftchaos.model.runs import RunStatus

_MAX_REASON_CODES: Final = 4  # bounds the size of a notice; later reasons only add context


def receivers(nodes: Iterable[Node]) -> tuple[str, ...]:
    """The names of all receivers that nodes have, sorted."""
    return tuple(sorted({name for node in nodes for name in node.notifiers}))


def collect(draft: Draft) -> None:
    """Put a notice into the outbox for each event of this command that must not be missed. If it is full, the oldest
    are dropped and counted."""
    if not draft.events:
        return
    found = [(event, kind) for event in draft.events if (kind := _kind(event)) is not None]
    if not found:
        return
    names = receivers(draft.nodes.values())
    if not names:
        return
    for event, kind in found:
        notice = _notice(event, kind, names)
        if kind is NoticeKind.VERDICT:
            notice = _with_explanation(notice, history.load(draft.finished[event.task]).explanation)
        draft.notices.put(notice.id, notice)
    while len(draft.notices) > limits.NOTICES:
        draft.notices.drop(next(iter(draft.notices)))
        draft.notices_dropped += 1


def retain(draft: Draft) -> None:
    """The receivers in the registry have changed: drop what waits for those that no node has any more."""
    known = frozenset(receivers(draft.nodes.values()))
    for notice in list(draft.notices.values()):
        _keep(draft, notice, tuple(name for name in notice.waiting if name in known))


def delivered(draft: Draft, command: NoticesDelivered) -> Answer:
    """Remove notices that a receiver has got."""
    count = 0
    for key in command.ids[: limits.NOTICES]:
        notice = draft.notices.get(key)
        if notice is not None and command.notifier in notice.waiting:
            _keep(draft, notice, tuple(name for name in notice.waiting if name != command.notifier))
            count += 1
    return ok(delivered=count)


def _keep(draft: Draft, notice: Notice, waiting: tuple[str, ...]) -> None:
    if not waiting:
        draft.notices.drop(notice.id)
    elif waiting != notice.waiting:
        draft.notices.put(notice.id, replace(notice, waiting=waiting))


def _kind(event: Event) -> NoticeKind | None:
    if event.type is EventType.HALTED:
        return NoticeKind.HALTED
    if event.type is EventType.RUN_STATUS:
        failed = str(RunStatus.REVERT_FAILED)
        return NoticeKind.REVERT_FAILED if event.data["to"] == failed != event.data["from"] else None
    return NoticeKind.VERDICT if event.type is EventType.TASK_STATUS and "verdict" in event.data else None


def _notice(event: Event, kind: NoticeKind, names: tuple[str, ...]) -> Notice:
    data = event.data
    return Notice(
        id=f"{event.index}-{event.number}",
        kind=str(kind),
        wall_ms=event.wall_ms,
        task=event.task,
        run=event.run,
        node=event.node,
        status="" if kind is NoticeKind.HALTED else str(data["to"]),
        verdict=str(data.get("verdict", "")),
        reason=clip(str(data["reason"]), limits.NOTICE_REASON),
        by=clip(str(data.get("by", {}).get("name", "")), limits.NAME),
        waiting=names,
    )


def _with_explanation(notice: Notice, explanation: Explanation) -> Notice:
    return replace(
        notice,
        plain_reason=clip(describe_explanation(explanation, plain=True), limits.NOTICE_REASON),
        reason_codes=tuple(reason.code for reason in explanation.reasons[:_MAX_REASON_CODES]),
    )
