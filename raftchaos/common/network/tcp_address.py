"""The numeric address of a TCP socket."""

from raftchaos.common.schema.api_body import ApiObject


class TcpAddress(ApiObject, frozen=True, order=True):
    """An IP address and a TCP port."""

    host: str
    """An IP address in its shortest form. An IPv4-mapped address is written as IPv4."""
    port: int

    @property
    def is_wildcard(self) -> bool:
        """Whether the address stands for all addresses of a network namespace."""
        return self.host in ("0.0.0.0", "::")

    @property
    def is_loopback(self) -> bool:
        """Whether the address can be reached only from within its network namespace."""
        return self.host == "::1" or self.host.startswith("127.")

    @property
    def precedence(self) -> int:
        """The rank of a listener among those of its port. The kernel gives a connection to the lowest that fits."""
        return {"0.0.0.0": 1, "::": 2}.get(self.host, 0)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
