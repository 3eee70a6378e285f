"""The `tcp` probe, which checks that a service accepts connections."""

from __future__ import annotations

import time

from raftchaos.address import parse_address
from raftchaos.model.probe_failures import PendingOperation, ProbeFailure
from raftchaos.model.probes.tcp import TcpExpected, TcpParameters
from raftchaos.probes.asking import Means, Question
from raftchaos.probes.http import check_latency
from raftchaos.probes.reaching import Unreached, Way


class TcpQuestion(Question):
    """The prober for `tcp` probes. It opens a connection and closes it without sending anything."""

    def __init__(self, parameters: TcpParameters, expect: TcpExpected, access: Means) -> None:
        self._address = parse_address(parameters.address)
        self._expect = expect
        self._way = Way(access)

    async def ask(self) -> ProbeFailure | None:
        """Open one connection and check how long that took."""
        started = time.monotonic()
        try:
            seconds_held_open = await self._way.connect(*self._address, self.patience)
        except Unreached as error:
            return error.failure
        return check_latency(self._expect.below_ms, 1000 * (time.monotonic() - started - seconds_held_open))

    def pending_operation(self) -> PendingOperation | None:
        """Return the local preparation that is still under way, such as a DNS lookup."""
        return self._way.pending_operation
