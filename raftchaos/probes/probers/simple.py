"""The prober for the probe types whose declarations have a `check` function."""

import time

from raftchaos.common.network.address import parse_address
from raftchaos.common.schema.base import SpecModel
from raftchaos.measurements.probe_failures import PendingOperation, ProbeFailure
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.base import Check
from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
from raftchaos.probes.probers.base import Prober


class SimpleProber(Prober):
    """Calls a type's `check` function, and is the `Network` through which that function reaches the service."""

    def __init__(self, check: Check, parameters: SpecModel, expect: SpecModel, access: ProbeAccess) -> None:
        self._check = check
        self._parameters = parameters
        self._expect = expect
        self._client = ServiceClient(access)

    async def check(self) -> ProbeFailure | None:
        """Call the function once. A service that it cannot reach has failed."""
        try:
            return await self._check(self._parameters, self._expect, self)
        except ServiceUnreachableError as error:
            return error.failure

    def pending_operation(self) -> PendingOperation | None:
        """Return the operation that must finish before connecting, such as a DNS lookup, or None if there is none."""
        return self._client.pending_operation

    async def resolve(self, host: str) -> list[str]:
        """Implement `Network.resolve`."""
        with self._client.attributing_errors():
            return [str(socket_address[0]) for *_, socket_address in await self._client.resolve(host, 0)]

    async def time_connection(self, address: str) -> float:
        """Implement `Network.time_connection`."""
        started_at = time.monotonic()
        # The connection is held open briefly to see whether the server closes it. That time is not latency.
        seconds_held_open = await self._client.check_connection(*parse_address(address), self.timeout)
        return 1000 * (time.monotonic() - started_at - seconds_held_open)

    async def exchange(self, address: str, request: bytes, *, until: bytes) -> bytes:
        """Implement `Network.exchange`."""
        return await self._client.exchange(*parse_address(address), request, until)
