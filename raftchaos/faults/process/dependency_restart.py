"""The part of `process_restart` that concerns a named service or dependency: who restarts it, and when it is back.

Neither is ever stopped and started in two steps. Its supervisor, or the operator's command, gets one request for both,
so it also starts if raftchaos is killed in between. All functions and methods block.

There is no moment at which raftchaos owes a start, so a restart needs no undo record. The request comes from a process
that outlives the peer, though not its container. A bare program, a pod without a controller and a container with `--rm`
are refused, because nothing is known to start them again.

A server counts as back once it listens, or its pod is ready. The time that it needs to load its data counts towards the
service's recovery. A dependency that stays down withdraws the verdict: the run then has the counter `still_down`. The
target of such a restart is the dependency, so the probes have to say themselves where the service is.
"""

import socket
import time
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.network.container_engine import EngineVersion, is_removed_when_stopped, read_engine_version
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.discovery.units import system_unit_of
from raftchaos.faults.machine import containers, procfs, systemd
from raftchaos.faults.machine.procfs import ProcessStatus
from raftchaos.faults.machine.unit_graph import Unit
from raftchaos.faults.process import container_restart
from raftchaos.faults.process.replacement import ProcessSnapshot
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import LocalService, ServiceKind

COMMAND_HINT: Final = (
    "put a command that restarts it into the peer's --plugins folder, and give its name as `command`, "
    "or to `init --restart-command`"
)
_FIRST_ABANDONING_DOCKER: Final = (23,)
_FIRST_REPAIRED_DOCKER: Final = (24, 0, 7)
"""The versions between these two leave a container stopped if their client disconnects (moby/moby#46697)."""
_CONNECT_TIMEOUT_SECONDS: Final = 0.5
_MAX_CONNECTION_AGE_SECONDS: Final = 4.0
"""MySQL and RabbitMQ close a connection that has sent nothing after 10 s, which must not look like a restart."""
_MIN_CONNECTION_AGE_SECONDS: Final = 0.2
"""A relay accepts connections while its server is down, but closes them sooner than this."""
_MAX_FAILED_RENEWALS: Final = 3
"""A host that vanishes closes no connection. But a single attempt may also fail because a packet was lost."""
_MAX_GREETING_BYTES: Final = 65_536


def listening_processes(instances: Sequence[LocalService]) -> list[ProcessStatus]:
    """Return the processes of a dependency that listen, without their workers, which may come and go at any time."""
    processes = _processes_of(instances)
    listening_pids = {pid for pid, listeners in procfs.listeners_by_pid(processes).items() if listeners}
    return [process for process in processes if process.pid in listening_pids and process.parent not in listening_pids]


def main_processes(instances: Sequence[LocalService]) -> list[ProcessStatus]:
    """Return the processes of a service that listen, or else those that no other of its processes has started."""
    processes = _processes_of(instances)
    pids = {process.pid for process in processes}
    return listening_processes(instances) or [process for process in processes if process.parent not in pids]


def _processes_of(instances: Sequence[LocalService]) -> list[ProcessStatus]:
    return list(filter(None, (procfs.read_process(pid) for instance in instances for pid in instance.pids)))


def find_units(instances: Sequence[LocalService], own_pids: frozenset[int], *, has_own_command: bool) -> list[Unit]:
    """Return the systemd units of some running instances, if they have any.

    Raises:
        Refused: systemd is to restart them, but a process has no unit of the system, or has that of the peer.
    """
    if {instance.kind for instance in instances} != {ServiceKind.UNIT}:
        return []
    if has_own_command and capabilities.unsupported_reason(["systemd"]):
        return []
    units = set()
    for process in main_processes(instances):
        unit = system_unit_of(process.pid)
        if unit is not None and (has_own_command or _is_in_unit(process, unit, own_pids)):
            units.add(unit)
        elif not has_own_command:
            raise Refused(
                f"the process {process} of {instances[0].name} belongs to no unit of the system", hint=COMMAND_HINT
            )
    return systemd.read_units(sorted(units))


def _is_in_unit(process: ProcessStatus, unit: str, own_pids: frozenset[int]) -> bool:
    return any(member.pid == process.pid for member in systemd.unit_processes(unit, own_pids))


def engine_command(instances: Sequence[LocalService]) -> list[str]:
    """Return the command with which the container engine restarts some running instances.

    Raises:
        Refused: They are no containers, or nothing is known to start them again.
    """
    name = instances[0].name
    if {instance.kind for instance in instances} <= {ServiceKind.COMPOSE, ServiceKind.CONTAINER}:
        container_ids = sorted({container_id for instance in instances for container_id in instance.container_ids})
        return spawn.python_command("-m", container_restart.__name__, _engine_of(name, container_ids), *container_ids)
    raise Refused(
        f"{name} is neither a systemd unit nor a container, so raftchaos could not start it again", hint=COMMAND_HINT
    )


def _engine_of(name: str, container_ids: Sequence[str]) -> str:
    """Return the socket of the engine that has the containers, and would start them again in any case."""
    for socket_path in containers.engine_sockets():
        try:
            is_temporary = any(is_removed_when_stopped(socket_path, container_id) for container_id in container_ids)
            version = read_engine_version(socket_path)
        except OSError, ValueError:
            continue
        if is_temporary:
            # A systemd unit or a script usually waits for such a container, and cleans up as soon as it stops.
            raise Refused(f"the container {name} was started with --rm, so it may not start again", hint=COMMAND_HINT)
        if not finishes_restart_alone(version):
            raise Refused(
                f"the engine of the container {name} might leave it stopped if raftchaos were killed in the restart",
                hint=f"use Docker 24.0.7 or later, or {COMMAND_HINT}",
            )
        return socket_path
    raise Refused(f"no container engine responded for the container {name}", hint=COMMAND_HINT)


def finishes_restart_alone(version: EngineVersion) -> bool:
    """Return whether an engine is known to finish a restart after its client has gone. Podman does not promise it."""
    if not (version.is_docker and version.number):
        return False
    return not _FIRST_ABANDONING_DOCKER <= version.number < _FIRST_REPAIRED_DOCKER


class RestartWatch(Protocol):
    """The evidence that a dependency has stopped, and that it is back. A successful command proves neither."""

    def count_stopped(self) -> int:
        """Return how many of its servers are known to have stopped."""
        ...

    def is_back(self) -> bool:
        """Return whether it has stopped, and accepts connections again."""
        ...

    def close(self) -> None:
        """Release the resources of the watch."""
        ...


class ProcessWatch:
    """Watches a service or a dependency on this node by its main processes."""

    def __init__(self, processes: Sequence[ProcessStatus], reselect: Callable[[], Sequence[ProcessStatus]]) -> None:
        self._snapshot = ProcessSnapshot.capture(processes)
        self._reselect = reselect

    def count_stopped(self) -> int:
        """Return how many of the original processes have exited."""
        return sum(not process.is_still_running() for process in self._snapshot.processes)

    def is_back(self) -> bool:
        """Return whether all original processes have exited, and others listen on their ports."""
        pids = [process.pid for process in self._snapshot.processes]
        return not self._snapshot.is_awaiting_replacement(pids, self._reselect, terminating=True)

    def close(self) -> None:
        """Do nothing, since the watch holds nothing open."""


class StartWatch:
    """Watches a service on this node that has no process, until it has one."""

    def __init__(self, select: Callable[[], Sequence[ProcessStatus]]) -> None:
        self._select = select
        self._has_started = False

    def count_stopped(self) -> int:
        """Return 1 once the service has started, since only that shows an effect, and until then 0."""
        return int(self._has_started)

    def is_back(self) -> bool:
        """Return whether the service has a process."""
        is_running = bool(self._select())
        self._has_started |= is_running
        return is_running

    def close(self) -> None:
        """Do nothing, since the watch holds nothing open."""


class ConnectionWatch:
    """Watches a dependency on another host by an idle connection, which ends when the server does.

    Connecting again and again could miss a quick restart, and MySQL blocks a host that does so a hundred times.
    """

    def __init__(self, address: tuple[str, int]) -> None:
        """Connect to the dependency. Raises `InjectionFailed` if it does not keep the connection."""
        self._address = address
        self._connection: socket.socket | None = None
        self._connected_at = 0.0
        self._has_stopped = False
        self._failed_renewals = 0
        self._connect()
        time.sleep(_MIN_CONNECTION_AGE_SECONDS)
        if not self._is_connected():
            self.close()
            host, port = address
            raise InjectionFailed(
                f"{host} keeps no connection from this node to its port {port}, so a restart could not be seen",
                hint="run the command on a node that can reach the dependency",
            )

    def count_stopped(self) -> int:
        """Return 1 if the server has closed a connection, or accepts no new ones, and otherwise 0."""
        return int(self._has_stopped)

    def is_back(self) -> bool:
        """Return whether the server has stopped, and has kept a later connection."""
        age = time.monotonic() - self._connected_at
        if not self._is_connected():
            self._has_stopped = True
            self._connect()
            return False
        if not self._has_stopped and age > _MAX_CONNECTION_AGE_SECONDS:
            self._connect()
        return self._has_stopped and age >= _MIN_CONNECTION_AGE_SECONDS

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _connect(self) -> None:
        """Replace the connection. The old one is closed last, so that no moment is unobserved."""
        try:
            connection = socket.create_connection(self._address, _CONNECT_TIMEOUT_SECONDS)
            connection.setblocking(False)
        except OSError:
            connection = None
        self._failed_renewals = self._failed_renewals + 1 if connection is None else 0
        if 0 < self._failed_renewals < _MAX_FAILED_RENEWALS and self._is_connected():
            return
        self.close()
        self._connection = connection
        self._connected_at = time.monotonic()

    def _is_connected(self) -> bool:
        if self._connection is None:
            return False
        try:
            # The first read may return a greeting or a farewell, which hides the end of the stream.
            return all(self._connection.recv(_MAX_GREETING_BYTES) for _ in range(2))
        except BlockingIOError:
            return True
        except OSError:
            return False
