"""The demo's leader failover: killing the leader during an experiment, timing the recovery, and restarting the peer.

The leader is one of the cluster's peers. Its data plane survives when the main process is killed, and must then revert
the fault that the peer had injected.
"""

import asyncio
import time
from pathlib import Path

from raftchaos.cli.demo.processes import DemoProcesses
from raftchaos.client.api_client import Client
from raftchaos.common.errors import HostEnvironmentError, ProxyUnavailable
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.proxy.control.protocol import call_all

_POLL_INTERVAL_SECONDS = 0.02
_TIMEOUT_SECONDS = 15.0
_RESTART_DELAY_SECONDS = 1.0  # The killed peer stays down this long after the failover.


class Failover(ApiObject, frozen=True):
    """The measurements of one leader failover. Times are measured from the SIGKILL unless noted otherwise."""

    killed: str
    """The name of the killed peer."""
    leader: str
    """The name of the new leader."""
    without_leader_seconds: float
    """The time until a surviving peer reported a new leader."""
    time_to_revert_seconds: float | None
    """The time until the killed peer's data plane reported no fault, or None if the fault stayed active."""
    restart_seconds: float
    """The time from restarting the killed peer until it was ready."""


async def fail_over(processes: DemoProcesses, client: Client) -> Failover:
    """Kill the leader, wait for a new one, and restart the killed peer.

    Raises:
        HostEnvironmentError: There is no leader, or the election or the restart takes too long.
    """
    killed_name = (await client.status(other_nodes=False)).leader
    if killed_name not in processes.peers:
        raise HostEnvironmentError("there was no leader to kill in the middle of the experiment")
    peer = processes.peers[killed_name]
    async with Client(
        [survivor.listen for name, survivor in processes.peers.items() if name != killed_name], timeout=1.0
    ) as survivors_client:
        # Connect now, so that the measurement does not include connection setup.
        await survivors_client.status(other_nodes=False)
        killed_at = time.monotonic()
        await peer.kill()
        while (leader := (await survivors_client.status(other_nodes=False)).leader) in ("", killed_name):
            if time.monotonic() - killed_at > _TIMEOUT_SECONDS:
                raise HostEnvironmentError(f"no peer named a new leader within {_TIMEOUT_SECONDS:.0f} s of the kill")
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        leaderless_seconds = time.monotonic() - killed_at
    time_to_revert_seconds: float | None = None
    while time_to_revert_seconds is None and time.monotonic() - killed_at < _TIMEOUT_SECONDS:
        if await asyncio.to_thread(_has_fault, peer.data_dir):
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        else:
            time_to_revert_seconds = time.monotonic() - killed_at
    await asyncio.sleep(_RESTART_DELAY_SECONDS)
    restarted_at = time.monotonic()
    await peer.start()
    await peer.wait_ready()
    return Failover(killed_name, leader, leaderless_seconds, time_to_revert_seconds, time.monotonic() - restarted_at)


def _has_fault(data_dir: Path) -> bool:
    """Ask a peer's data plane directly whether it has an active fault. Return False if it is not running."""
    try:
        (hello_response,) = call_all(data_dir / "proxy", [{"operation": "hello"}])
        return bool(hello_response["faults"])
    except ProxyUnavailable:
        return False
