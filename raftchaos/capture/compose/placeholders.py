"""Keeps a service at its IP addresses, because a reverse proxy such as nginx resolves its name only once.

Docker gives a container the lowest free address, and accepts no choice in a default subnet. So idle containers
fill the gaps below the service, such as the one that a finished migration has left.
"""

import ipaddress
import itertools
from collections.abc import Sequence
from typing import Final

from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.replacement import Replacement
from raftchaos.capture.compose.sidecar_client import sidecar_image

_MAX_PER_NETWORK: Final = 16
"""A larger gap means that the address was not assigned in this way."""


async def start_placeholders(replacement: Replacement) -> None:
    """Occupy the free addresses below those of the running original. Raises `DockerFailed`."""
    docker = replacement.project.engine.docker
    labels = replacement.project.replacement_labels(replacement.name)
    program = ("--cap-drop=ALL", "--entrypoint=python3", sidecar_image(), "-c", "import signal; signal.pause()")
    numbers = itertools.count(1)
    for name in replacement.original.network_settings.networks or ():
        (network,) = await docker.networks(name)
        # In other networks, the lower addresses may belong to other machines, or are not assigned at all.
        if network.driver != "bridge" or any(pool.ip_range for pool in network.pools):
            continue
        addresses = {
            container_id: ipaddress.IPv4Interface(attachment.ipv4_interface)
            for container_id, attachment in (network.containers or {}).items()
            if attachment.ipv4_interface
        }
        if (own := addresses.get(replacement.original.id)) is None:
            continue
        first_after_gateway = own.network[2]
        gap_count = int(own.ip) - int(first_after_gateway) - sum(other.ip < own.ip for other in addresses.values())
        for _ in range(gap_count if gap_count <= _MAX_PER_NETWORK else 0):
            container_name = f"{replacement.name}-{replacement.service}-placeholder-{next(numbers)}"
            await docker.run("run", "--detach", f"--name={container_name}", f"--network={name}", *labels, *program)


def in_address_order(containers: Sequence[Container]) -> list[Container]:
    """Return running containers in the order in which they must start again in order to get the same addresses.

    If two networks call for different orders, some addresses change.
    """
    remaining = list(containers)
    ordered = []
    while remaining:
        lowest = (entry for entry in remaining if not any(_is_below(other, entry) for other in remaining))
        ordered.append(next(lowest, remaining[-1]))
        remaining.remove(ordered[-1])
    return ordered


def _is_below(first: Container, second: Container) -> bool:
    """Return whether the first container has the lower address in a network that both are in."""
    endpoints = second.network_settings.networks or {}
    return any(
        ipaddress.IPv4Address(endpoint.ipv4) < ipaddress.IPv4Address(endpoints[name].ipv4)
        for name, endpoint in (first.network_settings.networks or {}).items()
        if endpoint.ipv4 and name in endpoints and endpoints[name].ipv4
    )
