"""Detects when a peer must shut down: on request, or because it can no longer take part in the cluster."""

import asyncio

from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import Conflict, HostEnvironmentError, RaftchaosError
from raftchaos.node.data_directory import DataDirectory
from raftchaos.node.joining.join import removed_error
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.joining.residence import mark_duplicate


class ShutdownMonitor:
    """Watches a running peer for reasons to shut down."""

    def __init__(self, directory: DataDirectory, replica: PeerReplica, machine: ReplicatedState) -> None:
        self._directory = directory
        self._replica = replica
        self._machine = machine
        self._is_removal_confirmed = False
        self._wake = asyncio.Event()

    async def wait(self, running: asyncio.Task[None], stop_requested: asyncio.Event) -> None:
        """Return when a shutdown is requested, or raise the error that forces one.

        Args:
            running: The asyncio task that runs the peer's components. If it fails, its error is raised.
            stop_requested: The event that requests a shutdown.
        """
        wake = self._wake
        self._replica.on_change(wake.set)
        self._replica.on_applied(wake.set)
        running.add_done_callback(lambda _: wake.set())
        stop_waiter = asyncio.create_task(stop_requested.wait())
        stop_waiter.add_done_callback(lambda _: wake.set())
        wake.set()  # The replica may have stopped during startup, before these callbacks were registered.
        try:
            while not stop_requested.is_set():
                await wake.wait()
                wake.clear()
                # Call `check` first, because a problem that it finds is the root cause of any error in `running`.
                self.check()
                if running.done():
                    await await_unwrapped(running)
        finally:
            stop_waiter.cancel()

    def check(self) -> None:
        """Raise an error if this peer cannot continue.

        A peer cannot continue if its raftchaos release is incompatible with the cluster, a user has removed it from the
        cluster, it duplicates a running peer, a copy of it has taken its place, or its Raft replica has stopped.
        """
        replica = self._replica
        if self._machine.incompatibility_reason:
            hint = "upgrade this peer to the release that the others run"
            raise HostEnvironmentError(self._machine.incompatibility_reason, hint=hint)
        if self.removed:
            raise removed_error(replica.name)
        if replica.duplicate_reason is not None:
            raise mark_duplicate(self._directory.path, replica.duplicate_reason)
        self._check_superseded()
        if replica.stopped.is_set():
            if isinstance(replica.failure, RaftchaosError):
                raise replica.failure
            raise HostEnvironmentError(
                f"the replica of {replica.name} has stopped: {replica.failure}"
            ) from replica.failure

    def confirm_removal(self) -> None:
        """Note the cluster's answer that a user has removed this peer while it was away."""
        self._is_removal_confirmed = True
        self._wake.set()

    @property
    def removed(self) -> bool:
        """Whether a user has removed this peer. One that was removed automatically keeps running, and may rejoin."""
        identity = self._directory.identity
        if identity is None or not identity.was_admitted:
            return False
        state = self._machine.state
        is_revoked = identity.directory_id in state.access.revoked_directories
        is_removed_by_user = is_revoked and identity.directory_id not in state.autopilot.former_nodes
        return self._is_removal_confirmed or (is_removed_by_user and self._replica.removed)

    def _check_superseded(self) -> None:
        """Raise `Conflict` if a later incarnation of this peer has registered with the cluster.

        An *incarnation* is one start of a peer, and has a number that increases with every start. This process is still
        running, so a later incarnation must have been started from a copy of this data directory. The leader sends the
        log that says so only once that copy no longer responds.

        Before raising, this method advances the stored incarnation number, so that the peer can register again when it
        next starts from this directory. The peer then does not vote until it has caught up with the Raft log.
        """
        identity = self._directory.identity
        registry_entry = self._machine.state.nodes.get(self._replica.name)
        if identity is None or registry_entry is None or registry_entry.data_directory_id != identity.directory_id:
            return
        if registry_entry.incarnation > identity.incarnation:
            self._replica.report_data_loss("a copy of its data directory has been running in its place")
            self._directory.advance_incarnation(registry_entry.incarnation)
            raise Conflict(
                f"a later incarnation of {registry_entry.name} is registered, from a copy of this data directory",
                hint="that peer no longer responds; start this one again to take its place",
            )


async def await_unwrapped(task: asyncio.Task[None]) -> None:
    """Await a task. If it raises an exception group, raise the group's first exception instead."""
    try:
        await task
    except BaseExceptionGroup as group:
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from group
