"""The interface through which probers and loads obtain sockets, files and secrets, and the policy behind it."""

import socket
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import ProbeFailure


class ProbeUnavailableError(Exception):
    """A probe could not be run or its response could not be evaluated, so the state of the service is unknown."""

    def __init__(self, failure: ProbeFailure) -> None:
        super().__init__(failure)
        self.failure = failure


class ProbePolicy(NamedTuple):
    """The limits that the administrator of this peer has set for probes."""

    plugin_dir: Path | None = None
    """The directory of the commands that probes may run."""
    allow_link_local: bool = False
    """Whether probes may reach link-local addresses, such as those of cloud providers' metadata services."""
    secret_dir: Path | None = None
    """The directory of the secrets that requests may carry. It has a subdirectory for each host."""
    blocked_ports: frozenset[int] = frozenset()
    """The ports of this machine that probes must not connect to, because raftchaos itself listens on them."""


class ProbeAccess(Protocol):
    """The interface through which a prober obtains sockets, files and privileged data."""

    def start_connect(self, host: str, port: int) -> socket.socket:
        """Return a socket that has started to connect to an IP address. Raises OSError."""
        ...

    def create_worker(self, description: str) -> DedicatedThread:
        """Return a worker that runs the blocking functions of `raftchaos.probes.access.unprivileged_ops`.

        Args:
            description: The phrase that error messages use to refer to a call of this worker.
        """
        ...

    async def run_privileged(self, key: str) -> Any:
        """Perform the privileged operation of the probe or load with this key, and return its result.

        A privileged operation, such as reading a secret, needs the rights of the OS user that runs raftchaos.
        `raftchaos.probes.runtime.privileged_ops` defines the operation for each probe type. Raises
        ProbeUnavailableError or OSError.
        """
        ...
