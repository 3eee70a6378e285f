"""Redirects a pod's connections to a proxy inside the pod, so that proxy faults need no change to the application.

While a fault is active, an nftables TPROXY rule delivers new connections for a port of the pod to a proxy that listens
in the pod's network namespace. The rule applies only until the node's lease expires, and only while the proxy listens.
Otherwise connections reach the application directly. Established connections are never moved. Those that the proxy has
accepted are closed when its last fault ends.

TPROXY needs no connection tracking, so a deleted rule leaves nothing behind. Closing the proxy's connections needs the
same consent as the end of an outbound redirect.
"""

import contextlib
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.network.address import format_address
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host, TargetGone
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.netstack import netns as network_netns
from raftchaos.faults.netstack import nftables
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.nftables import install_rules
from raftchaos.faults.network import undo
from raftchaos.faults.redirect.draining import drain_connections
from raftchaos.faults.redirect.port_state import PodPort
from raftchaos.faults.redirect.unredirected import UnredirectedConnections
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.rules import ruleset
from raftchaos.faults.rules.redirect_rules import render_inbound
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec, to_proxy_name
from raftchaos.proxy.spec.redirects import RedirectSpec

_RULES_LOST_REASON: Final = "its nftables rules have expired or were deleted"
_DRAIN_SECONDS: Final = 1.0
"""How long connections get to become idle at the end. It is short, because this time counts as part of the step."""
_IP_TRANSPARENT: Final = 19
"""From linux/in.h. TPROXY delivers connections only to sockets with this option."""
_IPV6_TRANSPARENT: Final = 75
"""From linux/in6.h."""


@dataclass(slots=True)
class _RedirectRule:
    """The nftables rule that redirects connections for one injection."""

    netns: NetNamespace
    undo_step: UndoStep
    renewed_until: float = 0.0
    """The end of the lease for which the kernel has got the rule's deadline.

    This is 0 until the rule is installed, and is reset to 0 when its removal begins.
    """
    lease_end: float = 0.0
    """The end of the lease at its latest renewal, which may have come during a slow injection."""
    end_reason: str | TargetGone | None = None
    """The reason why the rule disappeared while its fault was active, or None if it did not."""


class PodRedirector:
    """Manages the pod proxies and redirect rules of one fault type.

    Faults of all types share a target's proxy through `Host.pod_ports`. To inject a fault, call `attach` and
    `start_redirect`. To revert it, call `stop_redirect` and `detach`.
    """

    def __init__(self, host: Host, fault: str) -> None:
        self._host = host
        self._fault_type = fault
        self._table = ruleset.table_name(host.owner_id)
        self._resolved: TargetCache[PodPort] = TargetCache()
        self._rules: dict[tuple[str, str], _RedirectRule] = {}

    def resolve(self, pods: Sequence[Pod], *, exempt_kubelet: bool = True) -> tuple[str, ...]:
        """Return a target `proxy:<pod>.<namespace>:<port>` for each port of the pods.

        Args:
            exempt_kubelet: Whether the kubelet's health probes are exempt from the faults.

        Raises:
            Refused: If a pod declares no port, or this machine cannot redirect connections.
            NotFound: If a pod is not on this node.
        """
        targets = []
        for pod in pods:
            if not pod.ports:
                raise Refused(f"the pod {pod} declares no port for the fault {self._fault_type}", hint="set `port`")
            (netns,) = target_resolver.resolve_namespaces(None, [pod])
            capabilities.require(["transparentProxy"], f"put a proxy in front of the pod {pod}")
            for port in pod.ports:
                targets.append(_proxy_target(pod, str(port)))
                probes = [probe for probe in pod.probes if exempt_kubelet and probe.port == port]
                plaintext_probes = tuple(probe for probe in probes if not probe.tls)
                self._resolved[targets[-1]] = PodPort(
                    netns=netns,
                    port=port,
                    is_known_http=port in pod.http_ports,
                    exempt_probes=plaintext_probes,
                    has_tls_probes=len(plaintext_probes) < len(probes),
                )
        return tuple(sorted(targets))

    def is_pod_target(self, target: str) -> bool:
        """Return whether a target came from `resolve`, and thus belongs to a pod."""
        return target in self._resolved

    def exempt_probes(self, target: str) -> tuple[KubeletProbe, ...]:
        """Return the kubelet's probes that are exempt from the faults on a target."""
        return self._resolved[target].exempt_probes if self.is_pod_target(target) else ()

    def traffic_access(self, target: str) -> TrafficAccess:
        """Return what redirecting a target does to its traffic."""
        return TrafficAccess(
            connections=f"the connections to {target.removeprefix(PROXY_TARGET_PREFIX)}",
            closes_connections=True,
            is_known_http=self._resolved[target].is_known_http,
        )

    def dry_run(self, target: str) -> str | None:
        """Describe the side effects of a fault on a target, or return None if there are none."""
        if not (self.is_pod_target(target) and self._resolved[target].has_tls_probes):
            return None
        return f"also affects the kubelet's probes at {target.removeprefix(PROXY_TARGET_PREFIX)}, as they use TLS"

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step that removes the redirect rule, and remember the rule for `start_redirect`."""
        netns = self._resolved[target].netns
        name = ruleset.injection_name(self._fault_type, key, target)
        step = {"do": "network.rules", "table": self._table, "name": name, "inode": netns.inode, "path": netns.path}
        self._rules[key, target] = _RedirectRule(netns, step)
        return [step]

    async def attach(self, target: str, fault: FaultSpec) -> None:
        """Inject a fault, and start the proxy if it is the first. Call `detach` even after a `RaftchaosError`."""
        pod_port = self._host.pod_ports.setdefault(target, self._resolved[target])
        pod_port.attached_keys.add(fault.key)
        async with pod_port.lock:
            if not pod_port.injected_keys:
                pod_port.unredirected = await UnredirectedConnections.find(pod_port.netns, pod_port.port)
                pod_port.proxy_port = await self._start_proxy(fault.proxy, pod_port)
            await self._host.proxy.inject(fault)
            pod_port.injected_keys.add(fault.key)

    async def _start_proxy(self, name: str, pod_port: PodPort) -> int:
        """Start a proxy in the pod, and return its port. Only the proxy process keeps the socket open."""
        with contextlib.ExitStack() as stack:
            # The thread registers the socket, so that it is closed even if this task is cancelled.
            listener = await run_blocking(lambda: stack.enter_context(_listen_in_pod(pod_port.netns)))
            host, port = listener.getsockname()[:2]
            spec = ProxySpec(name, format_address(host, port), f"localhost:{pod_port.port}", is_transparent=True)
            await self._host.proxy.add_redirect(RedirectSpec(spec), listener)
        return int(port)

    async def start_redirect(self, key: str, target: str, lease_end: float) -> None:
        """Redirect new connections to the proxy until the lease expires. Raises `RaftchaosError`."""
        pod_port = self._host.pod_ports[target]
        rule = self._rules[key, target]
        assert pod_port.proxy_port is not None
        lease_end = max(lease_end, rule.lease_end)
        script = render_inbound(
            self._table,
            str(rule.undo_step["name"]),
            ruleset.format_comment(key, self._fault_type),
            lease_end - time.clock_gettime(time.CLOCK_BOOTTIME),
            port=pod_port.port,
            proxy_port=pod_port.proxy_port,
        )
        (problem,) = await run_blocking(install_rules, [(pod_port.netns, script)], self._host.inherited_fds)
        if isinstance(problem, NamespaceGoneError):
            raise problem
        if problem is not None:
            raise InjectionFailed(f"the connections of {target} cannot be intercepted: {problem}")
        rule.renewed_until = lease_end - nftables.LEASE_GRACE_SECONDS  # The next renewal adds the grace.

    async def stop_redirect(self, key: str, target: str) -> None:
        """Stop redirecting new connections. Raises `RevertFailed`."""
        rule = self._rules[key, target]
        rule.renewed_until = 0.0
        await run_blocking(undo.delete_injection, rule.undo_step)

    async def drain(self, key: str, target: str, fault_key: str) -> None:
        """Stop redirecting, and close the connections as they become idle. Raises `RaftchaosError`."""
        await self.stop_redirect(key, target)
        await drain_connections(self._host.proxy, fault_key, _DRAIN_SECONDS)

    async def detach(self, target: str, fault_key: str) -> dict[str, int]:
        """Revert a fault, and return its counters. The proxy ends if it was the last. Raises `RaftchaosError`."""
        pod_port = self._host.pod_ports[target]
        async with pod_port.lock:
            counters = await self._host.proxy.revert(fault_key)
            pod_port.injected_keys.discard(fault_key)
            if pod_port.unredirected is not None:
                counters = {**counters, **await pod_port.unredirected.count_used()}
        pod_port.attached_keys.discard(fault_key)
        if not pod_port.attached_keys:
            del self._host.pod_ports[target]
        return counters

    async def renew(self, lease_end: float) -> None:
        """Extend the rules that still exist to the new end of the lease.

        Raises:
            InjectionFailed: If a rule cannot be extended. The other rules are extended first.
        """
        problem = None
        for rule in list(self._rules.values()):
            rule.lease_end = lease_end
            if rule.renewed_until and ruleset.needs_renewal(rule.renewed_until, lease_end):
                renewal = partial(nftables.renew_for_lease, self._table, [str(rule.undo_step["name"])], lease_end)
                try:
                    expired_rules = await run_blocking(network_netns.call_in, rule.netns, renewal)
                    if expired_rules and rule.renewed_until:
                        rule.end_reason = _RULES_LOST_REASON
                except NamespaceGoneError as error:
                    rule.end_reason = TargetGone(str(error))
                except CommandError as error:
                    problem = str(error)
                    continue
                if rule.renewed_until:
                    rule.renewed_until = lease_end
        if problem is not None:
            raise InjectionFailed(f"cannot extend the lease of the nftables rules: {problem}")

    def ended_early(self) -> EndedInjections:
        """Return the injections whose rules or pod have disappeared, each with the reason."""
        return {injection_id: rule.end_reason for injection_id, rule in self._rules.items() if rule.end_reason}

    def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._rules.pop((key, target), None)


def _proxy_target(pod: Pod, port: str) -> str:
    """Return the target name for a pod's port."""
    return PROXY_TARGET_PREFIX + to_proxy_name(f"{pod.name}.{pod.namespace}:{port}")


def _listen_in_pod(netns: NetNamespace) -> socket.socket:
    """Return a transparent listening socket in a pod's network namespace.

    Raises:
        NotFound: If the namespace no longer exists.
        InjectionFailed: If the socket cannot be created.
    """
    try:
        return network_netns.call_in(netns, _create_transparent_listener)
    except (CommandError, OSError) as error:
        raise InjectionFailed(f"cannot open a listening socket in the pod: {error}") from None


def _create_transparent_listener() -> socket.socket:
    family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_IP, _IP_TRANSPARENT, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_TRANSPARENT, 1)
        sock.bind(("", 0))
        sock.listen(limits.PROXY_BACKLOG)
        sock.setblocking(False)
    except OSError:
        sock.close()
        raise
    return sock
