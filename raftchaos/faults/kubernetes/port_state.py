"""The state that is shared by all proxy faults on one port of a pod."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import dataclass, field

from raftchaos.faults.kubernetes.unredirected import UnredirectedConnections
from raftchaos.faults.network.netns import NetNamespace
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe


@dataclass(slots=True)
class PodPort:
    """A port of a pod, and the proxy that intercepts the port's connections while a fault is active."""

    netns: NetNamespace
    """The network namespace of the pod."""
    port: int
    listener: socket.socket | None = None
    """The proxy's listening socket, or None while the proxy is not running."""
    reference_count: int = 0
    """The number of faults on the port, including those that are waiting to begin."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while the proxy is being started or stopped."""
    exempt_probes: tuple[KubeletProbe, ...] = ()
    """The kubelet's plaintext health probes of this port, which faults must not affect.

    This is empty if the most recent experiment to target the port does not exempt probes.
    """
    has_tls_probes: bool = False
    """Whether some probes that should be exempt use TLS. The proxy cannot recognize those, so faults affect them."""
    unredirected: UnredirectedConnections | None = None
    """The inbound connections that were open when the proxy started."""
