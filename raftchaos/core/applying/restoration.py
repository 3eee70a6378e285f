"""A saved state as the beginning of a new cluster, without everything that belonged to the old cluster's peers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from raftchaos.core import commands, reasons, snapshot
from raftchaos.core.access import Access
from raftchaos.core.applying import outbox
from raftchaos.core.applying.draft import Context, Draft
from raftchaos.core.applying.tasks import finish, wind_down
from raftchaos.core.request_window import RequestWindow
from raftchaos.model.reasons.execution import RestoredFromBackup
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import TaskStatus

_RESTORED: Final = Explanation.of(None, RestoredFromBackup())


@dataclass(frozen=True, slots=True)
class Restored:
    """The state that a new cluster begins with."""

    state: bytes
    """A snapshot."""
    index: int
    """The Raft index that it belongs to: one after that of the saved state."""
    ended: tuple[str, ...]
    """Ids of the tasks that were unfinished."""
    dropped: tuple[str, ...]
    """Names of the nodes that were in it."""


def restored(data: bytes, wall_ms: int) -> Restored:
    """The state that a new cluster begins with. Raises ValueError if the saved state is invalid.

    Every node is dropped: the new cluster's nodes register anew. Unfinished tasks end as halted (or with the status
    that they were about to get), with the reason. History, halts in force and the ids of earlier tasks are kept; tokens
    and CAs belong to the old cluster, and are dropped. The audit trail continues.
    """
    saved = snapshot.unpack(data)
    index = saved.applied + 1
    draft = Draft(saved.state, Context(index, wall_ms, 0))
    unfinished = tuple(sorted(draft.tasks))
    for key in unfinished:
        _end(draft, key)
    nodes = tuple(sorted(draft.nodes))
    for run in sorted(draft.unreverted):
        draft.unreverted.drop(run)
    for name in nodes:
        draft.nodes.drop(name)
    outbox.retain(draft)
    draft.leadership = (0, "", 0)
    draft.access = Access()
    state = draft.freeze()
    packed = snapshot.pack(snapshot.Snapshot(index, state, RequestWindow(), saved.audited))
    return Restored(packed, index, unfinished, nodes)


def _end(draft: Draft, key: str) -> None:
    task = draft.tasks[key]
    if task.status is not TaskStatus.REVERTING:
        wind_down(draft, task, commands.Halt.kind, TaskStatus.HALTED, _RESTORED, reasons.HALTED)
    for run in draft.runs_of(key):
        if run.live:
            draft.move_run(run, commands.NodeFailed.kind, RunStatus.INTERRUPTED, reason=reasons.NODE_FAILED)
    task = draft.tasks[key]
    finish(draft, task, commands.FinishTask.kind)
