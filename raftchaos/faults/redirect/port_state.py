"""The state that is shared by all proxy faults on one port of a pod."""

import asyncio
from dataclasses import dataclass, field

from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.redirect.unredirected import UnredirectedConnections
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe


@dataclass(slots=True)
class PodPort:
    """A port of a pod, and the proxy that intercepts the port's connections while a fault is active."""

    netns: NetNamespace
    """The network namespace of the pod."""
    port: int
    proxy_port: int | None = None
    """The port on which the proxy listens in the pod, or None if it has not been started."""
    attached_keys: set[str] = field(default_factory=set)
    """The keys of the faults on the port, including those that are waiting to begin."""
    injected_keys: set[str] = field(default_factory=set)
    """The keys of the faults that the proxy has. It ends with the last of them."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Keeps the last fault from ending the proxy while another one is injected."""
    is_known_http: bool = False
    """Whether the kubelet's probes show that the port speaks HTTP."""
    exempt_probes: tuple[KubeletProbe, ...] = ()
    """The kubelet's plaintext health probes of this port, which faults must not affect.

    This is empty if the most recent experiment to target the port does not exempt probes.
    """
    has_tls_probes: bool = False
    """Whether some probes that should be exempt use TLS. The proxy cannot recognize those, so faults affect them."""
    unredirected: UnredirectedConnections | None = None
    """The inbound connections that were open when the proxy started."""
