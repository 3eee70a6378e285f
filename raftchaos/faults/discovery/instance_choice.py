"""Finds out whether the clients of a link can themselves choose among several instances of their dependency.

That a dependency has several instances does not suffice. A client may be given only one of them, and a virtual address,
such as that of a Kubernetes Service, hides them all.
"""

from collections import defaultdict
from collections.abc import Collection
from ipaddress import ip_address
from typing import Final

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.network.well_known_services import SERVICES_BY_PORT
from raftchaos.faults.results.inventory import OutboundCall
from raftchaos.faults.results.service_map import InstanceChoice, MappedService

_QUORUM_PRODUCTS: Final = frozenset({"Redis Sentinel", "etcd", "ZooKeeper"})
_MIN_QUORUM_SIZE: Final = 3
"""Fewer members cannot outlast the loss of one, so two such servers are more likely to be unrelated."""


def find_choice(
    calls: Collection[tuple[str, OutboundCall]], server: MappedService | None, product: str | None, port: int
) -> tuple[int, InstanceChoice | None]:
    """Return the number of instances that a client can dial, and the evidence that it knows several.

    Args:
        calls: The calls of one link, each with its node.
        server: The dependency, or None if only its addresses are known.
        product: The well-known server that the dependency's program is.
    """
    remote_calls = [(node, call) for node, call in calls if not call.destination.is_loopback]
    is_quorum = (product or SERVICES_BY_PORT.get(port)) in _QUORUM_PRODUCTS
    if not remote_calls:
        return 1, None
    if server is None:
        address_count = max(len(_addresses_of_name(call)) for _, call in remote_calls)
        if address_count > 1:
            return address_count, InstanceChoice.QUORUM if is_quorum else InstanceChoice.NAME
        return 1, InstanceChoice.QUORUM if is_quorum else None

    instances = [each for each in server.instances if any(address.port == port for address in each.addresses)]
    numbers = {address: number for number, each in enumerate(instances) for address in each.addresses}
    called_by_client: dict[tuple[str, int], set[int]] = defaultdict(set)
    has_common_name = False
    for node, call in remote_calls:
        if call.destination in numbers:
            called_by_client[node, call.namespace].add(numbers[call.destination])
            has_common_name |= len({numbers[each] for each in _addresses_of_name(call) if each in numbers}) > 1
    if not called_by_client:
        return 1, None
    if is_quorum and len(instances) >= _MIN_QUORUM_SIZE:
        return len(instances), InstanceChoice.QUORUM
    if has_common_name:
        return len(instances), InstanceChoice.NAME
    calls_several = any(len(called) > 1 for called in called_by_client.values())
    return len(instances), InstanceChoice.CALLS if calls_several else None


def _addresses_of_name(call: OutboundCall) -> set[TcpAddress]:
    """Return the dialed address and the others of its name. One of another IP version may be the same host."""
    version = ip_address(call.destination.host).version
    return {call.destination, *(each for each in call.other_addresses if ip_address(each.host).version == version)}
