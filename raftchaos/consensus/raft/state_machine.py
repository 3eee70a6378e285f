"""The object whose methods the Raft library PySyncObj replicates. Every state change passes through it."""

from __future__ import annotations

from collections.abc import Callable

from pysyncobj import SyncObjConsumer, replicated


class ReplicatedCommands(SyncObjConsumer):
    """The `@replicated` methods of a peer.

    Calling one of them only queues the call. PySyncObj appends the call to the log, or forwards it to the leader, and
    runs the method's body on every peer once the entry is committed. The log identifies a method by its position in
    alphabetical order (see `consensus.entries`), so adding or renaming a method changes the format of the log.
    """

    def __init__(
        self, on_command: Callable[[str, int, bytes], None], on_recovery_confirmed: Callable[[str], None]
    ) -> None:
        super().__init__()
        self._on_command = on_command
        self._on_recovery_confirmed = on_recovery_confirmed

    @replicated
    def apply_command(self, request_id: str, wall_ms: int, command: bytes) -> None:
        """Apply a command of `core.fsm.commands` to the state machine.

        Args:
            request_id: The caller's id, by which the state machine recognizes a repeated command.
            wall_ms: The leader's wall clock when it accepted the command, in milliseconds since 1970.
            command: The encoded command.
        """
        self._on_command(request_id, wall_ms, command)

    @replicated
    def confirm_recovery(self, request_id: str, wall_ms: int, command: bytes) -> None:
        """Mark a point in the log without changing the state.

        A peer that was restored from a backup proposes this call. Once the peer has applied its own call, it has caught
        up with the cluster.
        """
        self._on_recovery_confirmed(request_id)
