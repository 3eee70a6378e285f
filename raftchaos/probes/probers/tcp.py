"""The `tcp` probe, which checks that a service accepts connections."""

from __future__ import annotations

import time

from raftchaos.common.network.address import parse_address
from raftchaos.measurements.probe_failures import PendingOperation, ProbeFailure, check_latency
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.tcp import TcpExpected, TcpParameters
from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
from raftchaos.probes.probers.base import Prober


class TcpProber(Prober):
    """Performs the checks of a `tcp` probe. Each check opens a connection and closes it without sending anything."""

    def __init__(self, parameters: TcpParameters, expect: TcpExpected, access: ProbeAccess) -> None:
        self._address = parse_address(parameters.address)
        self._expect = expect
        self._client = ServiceClient(access)

    async def check(self) -> ProbeFailure | None:
        """Open one connection, and check how long it took to connect."""
        started_at = time.monotonic()
        try:
            # The connection is held open briefly to see whether the server closes it. That time is not latency.
            seconds_held_open = await self._client.check_connection(*self._address, self.timeout)
        except ServiceUnreachableError as error:
            return error.failure
        return check_latency(self._expect.max_latency_ms, 1000 * (time.monotonic() - started_at - seconds_held_open))

    def pending_operation(self) -> PendingOperation | None:
        """Return the operation that must finish before connecting, such as a DNS lookup, or None if there is none."""
        return self._client.pending_operation
