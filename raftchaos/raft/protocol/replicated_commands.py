"""The object whose methods the Raft library PySyncObj replicates. Every state change passes through it."""

from collections.abc import Callable

from raftchaos.raft.pysyncobj_import import SyncObjConsumer, replicated


class ReplicatedCommands(SyncObjConsumer):
    """The methods whose calls are stored in the Raft log and run on every peer.

    Calling one of them only queues the call. PySyncObj appends the call to the log, or forwards it to the leader, and
    runs the method's body on every peer once the entry is committed. The log identifies a method by its position in
    alphabetical order (see `raft.entries`), so adding or renaming a method changes the format of the log.
    """

    def __init__(
        self, on_command: Callable[[str, int, bytes], None], on_recovery_confirmed: Callable[[str], None]
    ) -> None:
        super().__init__()
        self._on_command = on_command
        self._on_recovery_confirmed = on_recovery_confirmed

    @replicated
    def apply_command(self, request_id: str, wall_ms: int, command: bytes) -> None:
        """Apply a command to the state machine. The commands are defined in `cluster.state_machine.commands`.

        Args:
            request_id: The ID of the request. The state machine uses it to recognize a repeated command.
            wall_ms: The leader's wall-clock time when it accepted the command, in milliseconds since 1970.
            command: The encoded command.
        """
        self._on_command(request_id, wall_ms, command)

    @replicated
    def confirm_recovery(self, request_id: str, wall_ms: int, command: bytes) -> None:
        """Mark a point in the log without changing the state. Only `request_id` is used.

        A peer that was restored from a backup submits this call to the log. Once the peer has applied that entry, it
        has caught up with the cluster.
        """
        self._on_recovery_confirmed(request_id)
