"""Collects the active faults of several nodes, and decides whose silence leaves them unknown."""

import asyncio
from typing import NamedTuple

from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.common.errors import Forbidden, NotFound, RaftchaosError
from raftchaos.common.hints import InspectWith
from raftchaos.faults.results.observed_faults import ObservedFault
lazy from raftchaos.client.api_client import Client


class FaultListing(NamedTuple):
    """What the nodes and the cluster know about the faults."""

    active_faults: list[tuple[str, ObservedFault]]
    """Each fault with the name of its node."""
    errors_by_node: dict[str, str]
    """The error of each node that should have responded, but did not."""
    failed_observers: list[str]
    """The silent nodes from which no response was expected."""
    unconfirmed_faults: list[UnconfirmedFault]


async def fetch_faults(client: Client, requested_nodes: tuple[str, ...]) -> FaultListing:
    """Ask the nodes for their faults. An empty `requested_nodes` selects all nodes."""
    members = {node.name for node in await client.nodes()}
    status = await client.status(other_nodes=False)
    unconfirmed_faults = [
        fault for fault in status.unconfirmed_faults if not requested_nodes or fault.node in requested_nodes
    ]
    known_nodes = members | {fault.node for fault in unconfirmed_faults}
    unknown_nodes = [name for name in requested_nodes if name not in known_nodes]
    if unknown_nodes:
        raise NotFound(f"there is no node {unknown_nodes[0]!r}", hint=InspectWith("raftchaos node list", "the nodes"))
    names = [name for name in requested_nodes or sorted(members) if name in members]
    # The contacted peer forwards each request to its node, because this command may have no route or token for the
    # other nodes, for example when it runs in a pod.
    responses = await asyncio.gather(*(client.active_faults(node=name) for name in names), return_exceptions=True)
    active_faults: list[tuple[str, ObservedFault]] = []
    errors_by_node: dict[str, str] = {}
    for name, response in zip(names, responses, strict=True):
        if isinstance(response, RaftchaosError) and not isinstance(response, Forbidden):
            errors_by_node[name] = str(response)
        elif isinstance(response, BaseException):
            raise response
        else:
            active_faults += [(name, fault) for fault in response]
    # According to a stale state, a node may be failed although it has returned and runs faults.
    may_be_silent = () if requested_nodes or status.stale else status.failed_observers
    failed_observers = [name for name in errors_by_node if name in may_be_silent]
    unexpected_errors = {name: error for name, error in errors_by_node.items() if name not in may_be_silent}
    return FaultListing(active_faults, unexpected_errors, failed_observers, unconfirmed_faults)
