"""Decides whether the addresses that a server has announced to a client lead past the proxies.

A replica set that announces members without a proxy is a miss of every later fault on that proxy. The driver may have
left long before the fault, and the wire does not show whether a client uses `directConnection`.
"""

from collections.abc import Sequence

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import is_loopback, is_wildcard, parse_address, parse_port_range, parse_service
from raftchaos.proxy.spec.proxy_spec import ProxySpec


def bypasses_proxies(servers: Sequence[str], proxy: ProxySpec, listen: str) -> bool:
    """Return whether a client that connects to the announced servers escapes the faults of a proxy.

    Args:
        servers: The addresses as the client receives them. It is empty if they could not be decoded.
        listen: The address on which the proxy listens, with its actual port.
    """
    if proxy.is_temporary or proxy.is_transparent:  # The client's connections are redirected, wherever they lead.
        return False
    try:
        addresses = [parse_address(server) for server in servers]
    except UsageError:
        return True
    if proxy.cluster is not None:
        _, spare_ports = parse_port_range(proxy.cluster.ports)
        _, bootstrap_port = parse_address(proxy.cluster.listen)
        return not addresses or any(port not in spare_ports and port != bootstrap_port for _, port in addresses)
    # A replica set may be configured with the addresses of proxies, one for each member.
    listen_host, listen_port = parse_address(listen)
    _, upstream_port, _ = parse_service(proxy.upstream)
    may_have_any_name = is_wildcard(listen_host) and listen_port != upstream_port
    return not any(
        port == listen_port
        and (may_have_any_name or host == listen_host or (host == "localhost" and is_loopback(listen_host)))
        for host, port in addresses
    )
