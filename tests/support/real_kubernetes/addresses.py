"""The addresses in the Kubernetes clusters that the tests start. Nodes are numbered from 1."""

from dataclasses import dataclass
from ipaddress import ip_network
from typing import Final


@dataclass(frozen=True)
class IpFamily:
    """The networks of one IP version."""

    nodes: str
    pods: str
    pod_prefix_length: int
    """The length of the prefix of each node's part of `pods`."""
    services: str
    default_route: str

    def node_address(self, number: int) -> str:
        return str(ip_network(self.nodes)[number])

    def node_interface(self, number: int) -> str:
        """Return a node's address with the length of its prefix."""
        return f"{self.node_address(number)}/{ip_network(self.nodes).prefixlen}"

    def pod_network(self, number: int) -> str:
        return str(list(ip_network(self.pods).subnets(new_prefix=self.pod_prefix_length))[number - 1])

    @property
    def api_service_address(self) -> str:
        """The address at which pods reach the API server. Kubernetes always takes the first for Services."""
        return str(ip_network(self.services)[1])


IPV4: Final = IpFamily("10.77.0.0/24", "10.88.0.0/16", 24, "10.96.0.0/24", "0.0.0.0/0")
IPV6: Final = IpFamily("fd77::/64", "fd88::/56", 64, "fd96::/112", "::/0")
