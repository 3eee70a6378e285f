"""The counters that the proxy process reports for each proxy, and that the API passes on to its clients."""

from msgspec import Struct, structs


class ProxyStatistics(Struct, frozen=True, kw_only=True, rename="camel"):
    """Counters of one proxy since its process started.

    "Up" is the direction from the client to the service, and "down" is the reverse.
    """

    protocol: str = ""
    """The protocol that was last recognized, such as `postgresql` or `http`, or empty if there is none."""
    connections: int = 0
    """Connections that were accepted."""
    active: int = 0
    """Connections that are open now."""
    refused: int = 0
    """Connections that were turned away because too many were open."""
    requests: int = 0
    bytes_up: int = 0
    """Bytes received from clients."""
    bytes_down: int = 0
    """Bytes received from the service."""
    forwarded_bytes_up: int = 0
    """Bytes passed on to the service: `bytes_up` minus the bytes that a fault is holding back or has dropped."""
    forwarded_bytes_down: int = 0
    """Bytes passed on to clients."""
    upstream_errors: int = 0
    """Failed attempts to connect to the service."""
    tls: int = 0
    """Connections with end-to-end TLS between client and service. The proxy cannot see their requests."""
    certificate_rejections: int = 0
    """TLS handshakes that a client aborted because it rejected the proxy's certificate."""
    passthrough_connections: int = 0
    """Connections that were relayed without decryption, because their client had rejected the proxy's certificate."""

    def plus(self, other: ProxyStatistics) -> ProxyStatistics:
        """Return the sum of the counters that two processes have for the same proxy."""
        other_values = structs.asdict(other)
        sums = {name: value + other_values[name] for name, value in structs.asdict(self).items() if name != "protocol"}
        return ProxyStatistics(protocol=self.protocol or other.protocol, **sums)
