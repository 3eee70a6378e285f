"""The two ways in which questions get what they need: with the rights of this process, as for a command at a terminal,
or from the helpers of a sealed one."""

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
    """For one question, or for a load. Implements `asking.Means`."""

    def __init__(self, allowed: Allowed, probe: ResolvedProbe | None = None) -> None:
        self._allowed = allowed
        self._power = None if probe is None else Power(probe, allowed)

    def connecting(self, host: str, port: int) -> Begun:
        """See `Means`."""
        return connecting(host, port, self._allowed)

    def apart(self, what: str) -> Apart:
        """See `Means`."""
        return Apart(what)

    async def power(self, key: str) -> Any:
        """See `Means`."""
        if self._power is None:
            raise CannotAsk(HelperFailed("this peer has no secrets for it"))
        return await self._power.use(key)


class Sealed:
    """For all questions of a process that can open nothing. Implements `asking.Means`."""

    def __init__(self, opener: Broker, powers: Broker | None) -> None:
        self._opener, self._powers = opener, powers

    def connecting(self, host: str, port: int) -> Begun:
        """See `Means`."""
        return self._opener.connecting(host, port)

    def apart(self, what: str) -> Elsewhere:
        """See `Means`."""
        return Elsewhere(what, self._opener)

    async def power(self, key: str) -> Any:
        """See `Means`."""
        assert self._powers is not None  # a load needs none
        return await self._powers.ask("power", key)
