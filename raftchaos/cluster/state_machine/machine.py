"""The replicated state machine, which applies committed Raft entries and publishes the resulting state.

Each entry is decoded into a command, and repeated requests are deduplicated.
"""

import hashlib
from collections import deque
from typing import Any

from raftchaos.cluster.state import results
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply.dispatch import ApplyOutcome, apply
from raftchaos.cluster.state_machine.apply.transaction import EntryContext
from raftchaos.cluster.state_machine.audit import AuditSink, build_audit_line
from raftchaos.cluster.state_machine.commands import (
    Command,
    Halt,
    SubmitTask,
    UnknownCommandError,
    decode_with_caller,
    is_before_0_6,
)
from raftchaos.cluster.state_machine.events import EventLog
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.hints import HINT_KEYS
from raftchaos.common.identity.callers import Caller
from raftchaos.common.text import shorten_message
from raftchaos.raft.replicated_log import CommittedEntry

MAX_INTERNAL_ERRORS = 100
"""The number of messages about internal errors that are kept."""


class ReplicatedState:
    """The implementation of `raftchaos.raft.replicated_log.StateMachine`.

    All methods are called from one thread. `state` is immutable, so any thread may keep a reference to it.
    """

    def __init__(self) -> None:
        self.state = ClusterState()
        """The state after `applied_index`."""
        self.previous_state = self.state
        """The state before the last command. If that command ended a task, this state still contains the task."""
        self.applied_index = 0
        """The index of the last entry that was applied, or that the restored snapshot includes."""
        self.events = EventLog()
        self.last_audited_index = 0
        """The index of the newest command that belongs in the audit trail."""
        self.audit_sink: AuditSink | None = None
        """The receiver of audit records."""
        self.incompatibility_reason: str | None = None
        """The reason why this peer cannot continue, or None.

        It is set when the log contains a command from a newer release. Skipping that command would make this peer's
        state diverge, so nothing more is applied, and the peer exits with this message.
        """
        self.internal_errors: deque[str] = deque(maxlen=MAX_INTERNAL_ERRORS)
        """Messages about internal errors (bugs in raftchaos), oldest first, for the peer to log and count."""
        self.kept_state: ClusterState | None = None
        """The state that `keep_state_at` has asked for, or None if this peer cannot know it."""
        self._kept_index = 0
        self.wall_ms = 0
        """The timestamp of the newest entry. It never decreases while a task is unfinished."""
        self._requests = ResultCache()
        self._cached_hash: tuple[int, str] | None = None

    def apply(self, entry: CommittedEntry) -> CommandResult:
        """Apply a committed entry and return its result. A repeated request gets its cached result."""
        if self.incompatibility_reason:
            return results.refuse(results.INTERNAL, self.incompatibility_reason)
        cached_result = self._requests.find(entry.request_id) if entry.request_id else None
        if entry.index <= self.applied_index:
            # The restored snapshot already includes this entry.
            unknown_outcome = results.refuse(results.OUTCOME_UNKNOWN, f"the log entry {entry.index} was applied before")
            return unknown_outcome if cached_result is None else {**cached_result, "repeated": True}
        if self.state.has_unfinished_work:  # A new leader's clock may be slightly behind its predecessor's.
            entry = entry._replace(wall_ms=max(entry.wall_ms, self.wall_ms))
        self.wall_ms = entry.wall_ms
        try:
            command, caller = decode_with_caller(entry.command)
        except UnknownCommandError as error:
            self.incompatibility_reason = (
                f"entry {entry.index} of the log is unknown to this release: {error}; {error.hint}"
            )
            self.kept_state = None
            return results.refuse(results.INTERNAL, self.incompatibility_reason)
        except UsageError as error:
            self.applied_index = entry.index
            return results.refuse(results.USAGE, str(error))
        if cached_result is not None and not _handler_deduplicates(command, cached_result):
            self.applied_index = entry.index
            return _repeated_result(command, cached_result)
        return self._execute(entry, command, caller)

    def snapshot(self, state: ClusterState | None = None) -> bytes:
        """Return the whole state in its canonical encoding, or another `state` in its place.

        Raises:
            HostEnvironmentError: If the log contains a command from a newer release, which the snapshot would omit.
        """
        if self.incompatibility_reason:
            raise HostEnvironmentError(self.incompatibility_reason)
        return self._pack_snapshot(self.state if state is None else state)

    def _pack_snapshot(self, state: ClusterState) -> bytes:
        return snapshot.pack(
            snapshot.Snapshot(self.applied_index, state, self._requests, self.last_audited_index, self.wall_ms)
        )

    def restore(self, data: bytes) -> None:
        """Replace the state with a snapshot. Nothing changes if the snapshot is rejected.

        Raises:
            ValueError: If the snapshot is invalid.
            UnsupportedFormat: If it has another format version.
        """
        restored = snapshot.unpack(data)
        self.state = restored.state
        self.applied_index = restored.applied_index
        self._requests = restored.requests
        self.last_audited_index = restored.last_audited_index
        self.wall_ms = restored.wall_ms
        self._cached_hash = None
        self.keep_state_at(self._kept_index)
        self.events.reset(restored.applied_index)

    def state_hash(self) -> str:
        """Return a hash of the whole state at `applied_index`, for comparison with peers of the same release."""
        if self._cached_hash is not None:
            hashed_index, digest = self._cached_hash
            if hashed_index == self.applied_index:
                return digest
        digest = hashlib.sha256(self._pack_snapshot(self.state)).hexdigest()
        self._cached_hash = (self.applied_index, digest)
        return digest

    def keep_state_at(self, index: int) -> None:
        """Let `kept_state` follow the state up to the log index `index`, and no further.

        Once the log is applied up to that index, `kept_state` is the state at it, even if later entries have followed.
        """
        self._kept_index = index
        self.kept_state = self.state if self.applied_index <= index and not self.incompatibility_reason else None

    def _execute(self, entry: CommittedEntry, command: Command, caller: Caller | None) -> CommandResult:
        context = EntryContext(entry.index, entry.wall_ms, entry.term, caller, is_before_0_6(entry.command))
        try:
            outcome = apply(self.state, command, context)
        except Exception as error:
            # This is a bug in a command handler, so every peer hits it. All peers keep their state and return the same
            # result. Raising the error would crash them one by one, and again after each restart.
            if isinstance(error, MemoryError | RecursionError):
                # Other peers may not hit these errors, so continuing would make this peer's state diverge.
                raise
            message = f"applying {command.kind} at {entry.index} raised {type(error).__name__}: {error}"
            self.internal_errors.append(message)
            outcome = ApplyOutcome(
                self.state,
                results.refuse(results.INTERNAL, f"{command.kind} failed because of a bug in raftchaos"),
                (),
            )
        if caller is not None and not _is_duplicate_halt(command, outcome.result):
            if self.audit_sink is not None:
                self.audit_sink(self.last_audited_index, build_audit_line(entry, command, caller, outcome.result))
            self.last_audited_index = entry.index
        return self._commit(entry, outcome)

    def _commit(self, entry: CommittedEntry, outcome: ApplyOutcome) -> CommandResult:
        self.previous_state = self.state
        self.state = outcome.state
        self.applied_index = entry.index
        if entry.index <= self._kept_index:
            self.kept_state = self.state
        result: dict[str, Any] = outcome.result
        if not self._requests.contains(entry.request_id):
            self._requests.remember(entry.request_id, result)
        self.internal_errors.extend(self.events.add(outcome.events))
        return result


def _handler_deduplicates(command: Command, cached_result: CommandResult) -> bool:
    """Return whether a repeated command is passed to its handler instead of being answered from the cache.

    This is true only for a task submission that was accepted before. Its handler checks whether the resubmitted
    experiment matches the existing task.
    """
    return isinstance(command, SubmitTask) and bool(cached_result["ok"])


def _is_duplicate_halt(command: Command, result: CommandResult) -> bool:
    """Return whether the command repeats a halt that is already in effect (`existing`) or has been lifted (`lifted`).

    Duplicates are normal, because every peer that obeys a halt also proposes that halt to the log.
    """
    return isinstance(command, Halt) and bool(result.get("existing") or result.get("lifted"))


def _repeated_result(command: Command, cached_result: CommandResult) -> CommandResult:
    """Return the result for a repeated request.

    A task submission reaches this function only if it was refused before. Its result also says that the task ID cannot
    be reused, because the original reason for the refusal may no longer apply and could mislead on its own.
    """
    if not isinstance(command, SubmitTask):
        return {**cached_result, "repeated": True}
    message = shorten_message(
        f"the task id {command.id} was refused before: {cached_result['error']}", limits.MAX_RESULT_TEXT_LENGTH
    )
    refusal = {key: value for key, value in cached_result.items() if key not in HINT_KEYS}
    return {
        **refusal,
        "repeated": True,
        "error": message,
        "hint": "a refused id cannot be reused; submit with another id",
    }
