"""The implementations of `ProbeAccess`, through which probers obtain sockets, files and privileged data.

A *privileged operation*, such as reading a secret, needs the rights of the OS user that runs raftchaos.

`DirectAccess` performs each operation in the current process, with that process's rights. `SandboxedAccess` is for a
sandboxed process, and delegates each operation to a helper process outside the sandbox. `UnsandboxedAccess` takes its
place on a system that has no sandbox.
"""

from typing import Any

from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import HelperFailed
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.access.unprivileged_ops import ConnectingSocket, start_connect
from raftchaos.probes.runtime.broker import Broker, BrokeredWorker
from raftchaos.probes.runtime.ipc import AnyAssignment, ProbeAssignment, QueryAssignment
from raftchaos.probes.runtime.privileged_ops import OperationOwner, PrivilegedOperation


class DirectAccess:
    """A `ProbeAccess` that performs all operations in this process, for one probe or one load."""

    def __init__(self, policy: ProbePolicy, owner: OperationOwner | None = None) -> None:
        self._policy = policy
        self._privileged_operation = None if owner is None else PrivilegedOperation(owner, policy)

    def start_connect(self, host: str, port: int) -> ConnectingSocket:
        """Start to connect to an IP address, if the policy allows it."""
        return start_connect(host, port, self._policy)

    def create_worker(self, description: str) -> DedicatedThread:
        """Return a worker that runs its calls in a thread."""
        return DedicatedThread(description)

    async def run_privileged(self, key: str) -> Any:
        """Perform the probe's privileged operation in this process."""
        if self._privileged_operation is None:
            raise ProbeUnavailableError(HelperFailed("this peer has no secrets for this request"))
        return await self._privileged_operation.run(key)


def _owners_by_key(assignment: AnyAssignment) -> dict[str, OperationOwner]:
    """Return what an assignment lists. A paused load is included if its writes are still to be verified."""
    if isinstance(assignment, ProbeAssignment):
        return dict(assignment.probes)
    if isinstance(assignment, QueryAssignment):
        return {key: query.parameters for key, query in assignment.queries.items()}
    audited_loads = {key: audit.load_parameters for key, audit in assignment.audits.items()}
    # An audit's parameters take precedence, because those of its load change with the number of sending nodes.
    return {**{key: load.parameters for key, load in assignment.loads.items()}, **audited_loads}


class AssignedOperations:
    """The privileged operations of the probes or loads that the main process has assigned, and of no others."""

    def __init__(self, policy: ProbePolicy) -> None:
        self._policy = policy
        self._owners: dict[str, OperationOwner] = {}
        self._operations: dict[str, PrivilegedOperation] = {}

    def assign(self, assignment: AnyAssignment) -> None:
        """Replace the probes or loads. An unchanged one keeps its operation, which may still be running."""
        new_owners = _owners_by_key(assignment)
        stale_keys = [key for key in self._operations if new_owners.get(key) != self._owners[key]]
        for key in stale_keys:
            del self._operations[key]
        self._owners = new_owners

    async def run(self, key: str) -> Any:
        """Perform the operation of the probe or load with this key. Raises ProbeUnavailableError if there is none."""
        if key not in self._owners:
            raise ProbeUnavailableError(HelperFailed("the probe is no longer running"))
        if key not in self._operations:
            self._operations[key] = PrivilegedOperation(self._owners[key], self._policy)
        return await self._operations[key].run(key)


class UnsandboxedAccess(DirectAccess):
    """A `ProbeAccess` that performs all operations in this process, for all assigned probes or loads."""

    def __init__(self, policy: ProbePolicy, operations: AssignedOperations) -> None:
        super().__init__(policy)
        self._operations = operations

    async def run_privileged(self, key: str) -> Any:
        """Perform the privileged operation of the probe or load with this key."""
        return await self._operations.run(key)


class SandboxedAccess:
    """A `ProbeAccess` that delegates to helper processes. All probers in a sandboxed process share one."""

    def __init__(self, unprivileged_broker: Broker, privileged_broker: Broker) -> None:
        self._unprivileged_broker = unprivileged_broker
        self._privileged_broker = privileged_broker

    def start_connect(self, host: str, port: int) -> ConnectingSocket:
        """Ask the unprivileged helper to connect to an IP address."""
        return self._unprivileged_broker.start_connect(host, port)

    def create_worker(self, description: str) -> BrokeredWorker:
        """Return a worker that runs its calls in the unprivileged helper."""
        return BrokeredWorker(description, self._unprivileged_broker)

    async def run_privileged(self, key: str) -> Any:
        """Ask the privileged helper to perform the privileged operation of the probe or load with this key."""
        return await self._privileged_broker.call("run_privileged", key)
