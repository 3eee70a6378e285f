"""The lease, told to the proxy process."""

from __future__ import annotations

from raftchaos.core.interfaces import ProxyControl


class ProxyLease:
    """The lease listener of the proxy process, which knows the end and acts by itself."""

    def __init__(self, proxy: ProxyControl) -> None:
        self._proxy = proxy

    def on_renewed(self, end: float, epoch: int) -> None:
        """Tell the process."""
        self._proxy.set_lease(end)

    def on_lapsed(self, epoch: int) -> None:
        """The process has noticed by itself."""
