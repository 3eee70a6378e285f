"""Lease renewals are forwarded to the proxy process, which enforces the lease's expiry by itself."""

from __future__ import annotations

from raftchaos.core.ports.components import ProxyControl


class ProxyLeaseListener:
    """A lease listener that forwards renewals to the proxy process."""

    def __init__(self, proxy: ProxyControl) -> None:
        self._proxy = proxy

    def on_renewed(self, end: float, epoch: int) -> None:
        """Send the new end of the lease to the proxy process."""
        self._proxy.set_lease(end)

    def on_lapsed(self, epoch: int) -> None:
        """Do nothing, because the proxy process detects the expiry by itself."""
