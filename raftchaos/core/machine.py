"""The state machine that the replicated log drives: decodes, applies, remembers, publishes."""

from __future__ import annotations

import hashlib
from collections import deque
from typing import Any

from raftchaos import limits
from raftchaos.core import answers, snapshot
from raftchaos.core.answers import Answer
from raftchaos.core.applying.apply import Applied, apply
from raftchaos.core.applying.draft import Context
from raftchaos.core.audit import Sink, told
from raftchaos.core.callers import Caller
from raftchaos.core.commands import Command, Halt, RemoveNode, SubmitTask, UnknownCommand, read
from raftchaos.core.events import EventLog
from raftchaos.core.interfaces import Entry
from raftchaos.core.request_window import RequestWindow
from raftchaos.core.state import ClusterState
from raftchaos.errors import MachineUnusable, UsageError
from raftchaos.hints import HINT_KEYS

DEFECTS_KEPT = 100
CHECKPOINT = 16
"""Entries between two hashes of a small state."""


class ReplicatedState:
    """Implements `interfaces.StateMachine`. All methods are called from one thread.

    `state` is immutable: keep the reference and read it at leisure, from any thread.
    """

    def __init__(self) -> None:
        self.state = ClusterState()
        """The state after `applied_index`."""
        self.before = self.state
        """The state before the last command: it still has a task that this one has ended."""
        self.applied_index = 0
        """Index of the last entry that was applied, or that the restored snapshot held."""
        self.events = EventLog()
        self.audited = 0
        """Index of the newest command of a caller that was decided."""
        self.audit: Sink | None = None
        """Takes the records of such commands."""
        self.incompatible = ""
        """Why this peer cannot continue; empty while it can. Set when the log holds a command of a newer release:
        applying what comes after it would make this peer differ from the others, so nothing is applied any more, the
        index stays, and the peer exits with this text."""
        self.defects: deque[str] = deque(maxlen=DEFECTS_KEPT)
        """What went wrong inside, newest last: each is a defect of raftchaos, to be logged and counted."""
        self.checkpoint: tuple[int, str] = (0, "")
        """An index that was passed, and the hash of the cluster's state there: the same on all peers that agree. Index
        0 before the first. They are so far apart, by the size of the state, that they cost little each entry."""
        self.wall_ms = 0
        """The time in the log: that of the newest entry. It does not go back while a task continues."""
        self._requests = RequestWindow()
        self._hash: tuple[int, str] | None = None

    def apply(self, entry: Entry) -> Answer:
        """Apply one committed entry. Never raises, and repeats the remembered answer to a repeated request."""
        if self.incompatible:
            return answers.refuse(answers.INTERNAL, self.incompatible)
        known = self._requests.find(entry.request_id) if entry.request_id else None
        if entry.index <= self.applied_index:
            # Contained in the snapshot already.
            missing = answers.refuse(answers.OUTCOME_UNKNOWN, f"the entry {entry.index} was applied before")
            return missing if known is None else {**known, "repeated": True}
        self._pass_checkpoint(entry.index - 1)
        if self.state.tasks:  # a new leader's time may be slightly behind that of the last one
            entry = entry._replace(wall_ms=max(entry.wall_ms, self.wall_ms))
        self.wall_ms = entry.wall_ms
        try:
            command, caller = read(entry.command)
        except UnknownCommand as error:
            self.incompatible = f"entry {entry.index} of the log is unknown to this release: {error}; {error.hint}"
            return answers.refuse(answers.INTERNAL, self.incompatible)
        except UsageError as error:
            self.applied_index = entry.index
            return answers.refuse(answers.USAGE, str(error))
        if known is not None and not _judges_itself(command, known):
            self.applied_index = entry.index
            return _once_more(command, known)
        return self._apply(entry, command, caller)

    def snapshot(self) -> bytes:
        """The whole state as canonical bytes. Raises MachineUnusable if the log held a command that this release
        does not know: a snapshot would silently omit it."""
        if self.incompatible:
            raise MachineUnusable(self.incompatible)
        return self._packed()

    def _packed(self) -> bytes:
        return snapshot.pack(
            snapshot.Snapshot(self.applied_index, self.state, self._requests, self.audited, self.wall_ms)
        )

    def restore(self, data: bytes) -> None:
        """Take the state of a snapshot. Raises ValueError, and changes nothing, if it is invalid; UnsupportedFormat
        for one of another version."""
        restored = snapshot.unpack(data)
        self.state = restored.state
        self.applied_index = restored.applied
        self._requests = restored.requests
        self.audited = restored.audited
        self.wall_ms = restored.wall_ms
        self._hash = None
        self.events.restart(restored.applied)

    def state_hash(self) -> str:
        """A hash of the whole state at `applied_index`, equal on peers of the same release that agree."""
        if self._hash is None or self._hash[0] != self.applied_index:
            self._hash = (self.applied_index, hashlib.sha256(self._packed()).hexdigest())
        return self._hash[1]

    def _pass_checkpoint(self, index: int) -> None:
        """The state has not changed from `applied_index` to this index."""
        if index < self.checkpoint[0] + CHECKPOINT:
            return
        state = self.state
        size = len(state.nodes) + len(state.tasks) + len(state.runs) + len(state.finished)
        apart = max(CHECKPOINT, 1 << size.bit_length())  # so even peers with different states have some in common
        at = index - index % apart
        if at >= max(self.applied_index, self.checkpoint[0] + 1):
            data = snapshot.pack(snapshot.Snapshot(at, state, RequestWindow()))
            self.checkpoint = at, hashlib.sha256(data).hexdigest()

    def _apply(self, entry: Entry, command: Command, caller: Caller | None) -> Answer:
        context = Context(entry.index, entry.wall_ms, entry.term, caller)
        try:
            applied = apply(self.state, command, context)
        except Exception as error:
            # A defect. Every replica meets the same one, so all give the same answer and keep their state; an exception
            # would kill them one by one, and again after each restart.
            if isinstance(error, MemoryError | RecursionError):
                raise  # only on this machine: continuing would make its state differ from the others
            text = f"applying {command.kind} at {entry.index} raised {type(error).__name__}: {error}"
            self.defects.append(text)
            applied = Applied(
                self.state,
                answers.refuse(answers.INTERNAL, f"{command.kind} failed because of a defect in raftchaos"),
                (),
            )
        if caller is not None and not _is_known_halt(command, applied.result):
            if self.audit is not None:
                self.audit(self.audited, told(entry, command, caller, applied.result))
            self.audited = entry.index
        return self._take(entry, command, applied)

    def _take(self, entry: Entry, command: Command, applied: Applied) -> Answer:
        self.before = self.state
        self.state = applied.state
        self.applied_index = entry.index
        result: dict[str, Any] = applied.result
        if isinstance(command, RemoveNode) and result["ok"]:
            self._requests.forget_node(command.name)
        if not self._requests.holds(entry.request_id):
            self._requests.remember(entry.request_id, result)
        self.defects.extend(self.events.add(applied.events))
        return result


def _judges_itself(command: Command, known: Answer) -> bool:
    """Whether `apply` recognises a repeat itself: for an accepted submit it compares the orchestration with the
    task's."""
    return isinstance(command, SubmitTask) and bool(known["ok"])


def _is_known_halt(command: Command, result: Answer) -> bool:
    """Whether this is a halt that the log had: each peer that obeys one proposes it."""
    return isinstance(command, Halt) and bool(result.get("existing") or result.get("lifted"))


def _once_more(command: Command, known: Answer) -> Answer:
    """The remembered answer. For a refused submit it says that the id is used up, as the reason may be gone."""
    if not isinstance(command, SubmitTask):
        return {**known, "repeated": True}
    told = answers.clip(f"the task id {command.id} was refused before: {known['error']}", limits.ANSWER_TEXT)
    refusal = {key: value for key, value in known.items() if key not in HINT_KEYS}
    return {**refusal, "repeated": True, "error": told, "hint": "a refused id stays refused: submit with another id"}
