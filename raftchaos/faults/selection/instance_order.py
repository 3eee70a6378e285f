"""Gives numbers to the instances of a dependency, so that an experiment can choose one without naming an address."""

from collections.abc import Sequence

from raftchaos.common.errors import NotFound
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.parameters.network_parameters import MAX_INSTANCES_IN_TURN
from raftchaos.faults.traffic import Client, Selection


def choose(selection: Selection, client: Client, instances: Sequence[frozenset[Endpoint]]) -> frozenset[Endpoint]:
    """Return the endpoints of the instance that a selection names. The call blocks.

    A number beyond the last instance starts again at the first, since the dependency may have been scaled down.

    Raises:
        NotFound: The client would have no other instance to turn to.
    """
    if len(instances) <= 1:
        raise NotFound(
            f"{selection.called} has no two instances that {selection.service} can reach at addresses of their own",
            hint="leave out `instance`, or start the other instances",
        )
    ordered = sorted(instances, key=lambda endpoints: min(map(_sort_key, endpoints)))
    if len(ordered) > MAX_INSTANCES_IN_TURN:
        in_use = {connection.remote for connection in netns.call_in(client.namespace, sock_diag.list_established)}
        ordered.sort(key=in_use.isdisjoint)
    return ordered[((selection.instance or 1) - 1) % len(ordered)]


def _sort_key(endpoint: Endpoint) -> tuple[bool, int, int, int]:
    """Put loopback last, because only the clients on an instance's own node see that address."""
    return endpoint.address.is_loopback, endpoint.address.version, int(endpoint.address), endpoint.port
