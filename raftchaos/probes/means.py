"""The two implementations of `ProbeAccess`, through which probers obtain sockets, files and privileged data.

`DirectAccess` uses the rights of the current process, as a command-line tool does. `SandboxedAccess` delegates to the
helper processes of the sandbox.
"""

from __future__ import annotations

from typing import Any

from raftchaos.model.probe_failures import HelperFailed
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.probes.asking import Allowed, CannotAsk
from raftchaos.probes.broker import Broker, Elsewhere
from raftchaos.probes.opening import Begun, connecting
from raftchaos.probes.powers import Power
from raftchaos.subprocesses.apart import Apart


class Own:
    """A `ProbeAccess` that performs all operations in this process, for one probe or one load."""

    def __init__(self, policy: Allowed, probe: ResolvedProbe | None = None) -> None:
        self._allowed = policy
        self._power = None if probe is None else Power(probe, policy)

    def connecting(self, host: str, port: int) -> Begun:
        """Start to connect to an IP address, if the policy allows it."""
        return connecting(host, port, self._allowed)

    def apart(self, description: str) -> Apart:
        """Return a worker that runs its calls in a thread."""
        return Apart(description)

    async def power(self, key: str) -> Any:
        """Perform the probe's privileged operation in this process."""
        if self._power is None:
            raise CannotAsk(HelperFailed("this peer has no secrets for it"))
        return await self._power.use(key)


class Sealed:
    """A `ProbeAccess` that delegates to helper processes. All probers in a sandboxed process share one."""

    def __init__(self, unprivileged_broker: Broker, privileged_broker: Broker | None) -> None:
        self._opener = unprivileged_broker
        self._powers = privileged_broker

    def connecting(self, host: str, port: int) -> Begun:
        """Ask the unprivileged helper to connect to an IP address."""
        return self._opener.connecting(host, port)

    def apart(self, description: str) -> Elsewhere:
        """Return a worker that runs its calls in the unprivileged helper."""
        return Elsewhere(description, self._opener)

    async def power(self, key: str) -> Any:
        """Ask the privileged helper to perform the operation of a probe."""
        assert self._powers is not None  # Only the load process has no such helper, and loads need none.
        return await self._powers.ask("run_privileged", key)
