"""The state of a pod's port that all proxy faults on that port share."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import dataclass, field

from raftchaos.faults.kubernetes.outbound_redirect import OutboundCalls
from raftchaos.faults.network.netns import NetNamespace
from raftchaos.model.kubelet_probes import KubeletProbe


@dataclass(slots=True)
class PodPort:
    """A port of a pod, with the proxy that intercepts its connections while it has a fault."""

    netns: NetNamespace
    """The network namespace of the pod."""
    port: int
    listener: socket.socket | None = None
    reference_count: int = 0
    """The number of faults on the port, including those that are waiting to begin."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while the proxy is opened or closed."""
    exempt_probes: tuple[KubeletProbe, ...] = ()
    """The kubelet's plaintext probes of this port, if the latest experiment exempts probes from faults."""
    has_tls_probes: bool = False
    """Whether some probes that should be exempt use TLS, so that the proxy cannot recognize them."""
    outbound_calls: OutboundCalls | None = None
    """Set if the port belongs to a remote host that the pod calls, rather than to the pod itself."""
    redirecting_keys: set[str] = field(default_factory=set)
    """The IDs of the faults whose nftables rules currently redirect connections to the proxy."""
