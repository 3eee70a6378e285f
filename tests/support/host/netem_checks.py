"""Black-box checks of the faults that need netem in the kernel.

They cover delay, jitter, duplication, reordering, corruption, and the combination of two faults.
"""

import asyncio
import statistics
from pathlib import Path
from typing import Any, Final

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts

SERVER_IPV4, SERVER_IPV6 = TwoHosts.THERE
RATE_KILOBYTES_PER_SECOND = 400


class NetemChecks:
    """The checks listed in `NAMES`. Each reverts its faults and leaves traffic control unchanged."""

    NAMES: Final = ("delay", "jitter", "duplicates", "reordering", "damage", "composition", "reaper")

    def __init__(self, hosts: TwoHosts, folder: Path) -> None:
        self.hosts = hosts
        self.folder = folder

    def fault(self, name: str, **parameters: Any) -> FaultDriver:
        """Return a fault on the link's interface in the client's namespace."""
        location = {"namespace": {"name": self.hosts.here}, "interface": "wire"}
        return FaultDriver(name, {**location, **parameters}, self.folder)

    async def trips(self, host: str, count: int = 20) -> list[float]:
        """Return the durations of TCP round trips, in milliseconds."""
        durations = await asyncio.to_thread(self.hosts.measure, "round_trips", host=host, port=PORT, count=count)
        return [seconds * 1000 for seconds in durations]

    async def delay(self) -> None:
        """Check that only traffic to the selected host is delayed, and that the delayed packets are counted."""
        before = self.hosts.look()
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=80)
        await fault.inject()
        selected_ms = statistics.median(await self.trips(SERVER_IPV4))
        unselected_ms = statistics.median(await self.trips(SERVER_IPV6))
        assert 80 <= selected_ms < 100, selected_ms
        assert unselected_ms < 20, unselected_ms
        effect = await fault.revert()
        assert effect["affected"] >= 20, effect
        assert statistics.median(await self.trips(SERVER_IPV4)) < 20
        assert self.hosts.look() == before

    async def jitter(self) -> None:
        """Check that delays vary within the configured range."""
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=60, jitterMs=30)
        await fault.inject()
        round_trips_ms = await self.trips(SERVER_IPV4, 60)
        await fault.revert()
        assert min(round_trips_ms) >= 29, min(round_trips_ms)
        assert max(round_trips_ms) - min(round_trips_ms) > 25, round_trips_ms
        assert sorted(round_trips_ms)[45] < 130, round_trips_ms

    async def duplicates(self) -> None:
        """Check that more datagrams return than were sent."""
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=0, duplicatePercent=50)
        await fault.inject()
        counts = await asyncio.to_thread(self.hosts.measure, "copies", host=SERVER_IPV4, port=PORT, count=300)
        await fault.revert()
        assert 380 < counts["back"] < 520, counts

    async def reordering(self) -> None:
        """Check that some datagrams overtake earlier ones."""
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=30, reorderPercent=25)
        await fault.inject()
        counts = await asyncio.to_thread(self.hosts.measure, "copies", host=SERVER_IPV4, port=PORT, count=300)
        await fault.revert()
        assert counts["back"] == 300, counts
        assert counts["overtaken"] > 20, counts

    async def damage(self) -> None:
        """Check that corrupted datagrams fail their checksum and are lost."""
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=0, corruptPercent=40)
        await fault.inject()
        counts = await asyncio.to_thread(self.hosts.measure, "copies", host=SERVER_IPV4, port=PORT, count=300)
        await fault.revert()
        assert 120 < counts["back"] < 240, counts

    async def composition(self) -> None:
        """Check a delay and a bandwidth limit on one interface, injected and reverted in both orders."""
        before = self.hosts.look()
        for names in (("network_delay", "network_bandwidth"), ("network_bandwidth", "network_delay")):
            faults = {
                "network_delay": self.fault("network_delay", hosts=SERVER_IPV4, delayMs=50),
                "network_bandwidth": self.fault(
                    "network_bandwidth",
                    hosts=SERVER_IPV4,
                    kilobytesPerSecond=RATE_KILOBYTES_PER_SECOND,
                    direction="outgoing",
                ),
            }
            for name in names:
                await faults[name].inject()
            await self._assert_link(delayed=True, limited=True)
            await faults[names[0]].revert()
            await self._assert_link(delayed=names[1] == "network_delay", limited=names[1] == "network_bandwidth")
            await faults[names[1]].revert()
            assert self.hosts.look() == before, names

    async def reaper(self) -> None:
        """Check that the undo plan alone is enough to revert the fault."""
        before = self.hosts.look()
        fault = self.fault("network_delay", hosts=SERVER_IPV4, delayMs=50)
        await fault.inject()
        await self._assert_link(delayed=True, limited=False)
        assert fault.reap()["affected"] > 0, "the reaper reports the delayed packets"
        assert self.hosts.look() == before, "the reaper restores traffic control"
        assert fault.reap()["affected"] == 0, "a second revert finds nothing to count"
        await fault.revert()

    async def _assert_link(self, *, delayed: bool, limited: bool) -> None:
        """Assert whether round trips are delayed and whether bandwidth is limited."""
        round_trip_ms = statistics.median(await self.trips(SERVER_IPV4, 5))
        bytes_per_second = await asyncio.to_thread(self.hosts.measure, "push", host=SERVER_IPV4, port=PORT, seconds=1.5)
        assert (round_trip_ms > 45) is delayed, f"{round_trip_ms} ms, expected delayed: {delayed}"
        assert (bytes_per_second < RATE_KILOBYTES_PER_SECOND * 1150) is limited, (
            f"{bytes_per_second} bytes/s, expected limited: {limited}"
        )
