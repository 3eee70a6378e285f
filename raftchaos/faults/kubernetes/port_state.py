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
    """The kubelet's probes that the latest experiment exempts from faults and that the proxy can recognize."""
    has_tls_probes: bool = False
    """Whether there are further exempt probes, which use TLS and so cannot be recognized."""
    outbound_calls: OutboundCalls | None = None
    """Set if the port belongs to a remote host that the pod calls, rather than to the pod itself."""
    redirecting_keys: set[str] = field(default_factory=set)
    """The keys of the faults whose nftables rules currently redirect connections to the proxy."""
