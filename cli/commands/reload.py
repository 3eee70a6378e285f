"""`raftchaos reload`: restart or upgrade a peer without interrupting the traffic through its proxies."""

import time
from typing import Final

import click

from raftchaos.cli.options import client_options
from raftchaos.cli.peers.connection import call_peer, select_cluster
from raftchaos.cli.views.output import escape, show
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts
from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Unreachable, UsageError
from raftchaos.common.text import join_names
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.cluster import ClusterStatus, ReloadResponse
lazy from raftchaos.cluster.state.unconfirmed import UnconfirmedFault

_RETURN_TIMEOUT_SECONDS: Final = 60.0
"""How long the peer may take to be ready again, in addition to the time in which its machine loads the code."""
_POLL_INTERVAL_SECONDS: Final = 0.2


@click.command("reload")
@client_options
def command(peers: str, output: str) -> int:
    """Restart a peer with the code and the configuration file that are installed now, and wait until it is ready.

    The proxies keep their ports and their connections. The peer reverts its faults first, so let running tasks end,
    or pause them. The new code first checks the settings and reserves the new ports. If that fails, the peer continues
    unchanged. If a fault cannot be reverted, the peer does not become ready, and the exit code is 6.

    If the new release has another protocol than most voters, the peer relays traffic and waits for their upgrade. The
    command then says so, and exits with 0.

    \b
    Example:
      raftchaos reload
    """

    addresses, _ = select_cluster(peers, allow_fallback=False)
    if len(addresses) > 1:
        raise UsageError(
            f"found {len(addresses)} peer addresses, expected the one of the peer to reload",
            hint="give --peer HOST:PORT",
        )
    started_at = time.monotonic()
    reload = call_peer(peers, lambda client: client.reload(), warn_if_stale=False, allow_fallback=False)
    # The start loads the same code as the check has, and then starts the helper processes.
    timeout = _RETURN_TIMEOUT_SECONDS + 2 * (time.monotonic() - started_at)
    status = _wait_for_return(addresses[0], reload, timeout)
    if status.ready:
        show(output, status, f"{escape(status.name)} is ready again, with release {escape(status.version)}")
        return 0
    faults = _own_faults_left_behind(status)
    if status.incompatible_voters and not faults:
        summary = (
            f"{status.name} runs release {status.version}, and its proxies relay. It rejoins the cluster when most "
            f"voters have its protocol. These have another one: {join_names(list(status.incompatible_voters))}"
        )
        show(output, status, escape(summary))
        return 0
    summary = f"{escape(status.name)} is running, but is not ready: {escape('; '.join(status.reasons))}"
    show(output, status, summary, *unconfirmed_parts(faults))
    return unconfirmed_exit_code(faults)


def _own_faults_left_behind(status: ClusterStatus) -> list[UnconfirmedFault]:
    faults = left_behind(status.unconfirmed_faults)
    return [fault for fault in faults if fault.node == status.name and not fault.is_node_removed]


def _wait_for_return(address: str, reload: ReloadResponse, timeout: float) -> ClusterStatus:
    """Return the status of the peer once it has started again and is ready, or waits for the upgrade of other voters.

    A peer that has left a fault behind has until the timeout to revert it.

    Raises:
        Unreachable: If the peer is not ready in time for another reason.
    """

    async def read_status(client: Client) -> tuple[ClusterStatus, int]:
        # The registry is read first, so that the status is certain to come from the incarnation that it shows.
        incarnation = (await client.node(reload.name)).incarnation
        return await client.status(other_nodes=False), incarnation

    deadline = time.monotonic() + timeout
    while True:
        time.sleep(_POLL_INTERVAL_SECONDS)
        is_overdue = time.monotonic() > deadline
        try:
            status, incarnation = call_peer(address, read_status, warn_if_stale=False, allow_fallback=False)
        except RaftchaosError as error:
            problem = error.message
        else:
            if status.ready and incarnation > reload.incarnation:
                return status
            # The process before the reload may have been refused too, but it has been in contact with a majority.
            if status.incompatible_voters and not status.last_quorum_contact_ms:
                return status
            if is_overdue and not status.ready and _own_faults_left_behind(status):
                return status
            problem = "; ".join(status.reasons) or "the cluster has not registered its new start"
        if is_overdue:
            raise Unreachable(
                f"{reload.name} is not ready {timeout:.0f} s after its reload: {problem}",
                hint="read the peer's log. If the peer has exited, start it again: its proxies relay without it for "
                f"only {limits.PROXY_ORPHAN_TIMEOUT / 60:g} minutes",
            )
