"""Redirects a pod's connections to a proxy inside the pod, so that proxy faults need no change to the application.

While a fault is active, an nftables TPROXY rule delivers new connections for a port of the pod to a proxy that listens
in the pod's network namespace. The rule applies only until the *lease* (the node's time-limited permission to keep
faults active) expires, and only while the proxy listens. Otherwise connections reach the application directly.
Established connections are never moved.

An *injection* is one fault on one target. It is identified by the fault's *key* and the target's name.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.network.address import format_address
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host, TargetGone
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.port_state import PodPort
from raftchaos.faults.kubernetes.unredirected import UnredirectedConnections
from raftchaos.faults.network import netns as network_netns
from raftchaos.faults.network import nftables, ruleset, target_resolver, undo
from raftchaos.faults.network.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.network.nftables import install_rules
from raftchaos.faults.network.rule_names import NftScriptBuilder, base_chain_spec
from raftchaos.faults.runtime.target_cache import TargetCache
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe
from raftchaos.proxy.spec.proxy_spec import ProxySpec, to_proxy_name

_MANGLE_PRIORITY: Final = -150
"""The priority of the TPROXY rule, which must run before the pod's own NAT."""
_RULES_LOST_REASON: Final = "its nftables rules have expired or were deleted"
_IP_TRANSPARENT: Final = 19
"""From linux/in.h. TPROXY delivers connections only to sockets with this option."""
_IPV6_TRANSPARENT: Final = 75
"""From linux/in6.h."""


@dataclass(slots=True)
class _RedirectRule:
    """The nftables rule that redirects connections for one injection."""

    netns: NetNamespace
    undo_step: UndoStep
    expires_at: float = 0.0
    """The time at which the kernel will deactivate the rule.

    This is 0 until the rule is installed, and is reset to 0 when its removal begins.
    """
    end_reason: str | TargetGone | None = None
    """The reason why the rule disappeared while its fault was active, or None if it did not."""


class PodRedirector:
    """Manages the pod proxies and redirect rules of one fault type.

    Faults of all types share a target's proxy through `Host.pod_ports`. To inject a fault, call `acquire_proxy` and
    `start_redirect`. To revert it, call `stop_redirect`, `count_unredirected` and `release_proxy`.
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
            Refused: If a pod declares no port.
            NotFound: If a pod is not on this node.
        """
        targets = []
        for pod in pods:
            if not pod.ports:
                raise Refused(f"the pod {pod} declares no port for the fault {self._fault_type}", hint="set `port`")
            (netns,) = target_resolver.resolve_namespaces(None, [pod])
            for port in pod.ports:
                targets.append(_proxy_target(pod, str(port)))
                probes = [probe for probe in pod.probes if exempt_kubelet and probe.port == port]
                plaintext_probes = tuple(probe for probe in probes if not probe.tls)
                self._resolved[targets[-1]] = PodPort(
                    netns, port, exempt_probes=plaintext_probes, has_tls_probes=len(plaintext_probes) < len(probes)
                )
        return tuple(sorted(targets))

    def is_pod_target(self, target: str) -> bool:
        """Return whether a target came from `resolve`, and thus belongs to a pod."""
        return target in self._resolved

    def exempt_probes(self, target: str) -> tuple[KubeletProbe, ...]:
        """Return the kubelet's probes that are exempt from the faults on a target."""
        return self._resolved[target].exempt_probes if self.is_pod_target(target) else ()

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

    async def acquire_proxy(self, target: str) -> None:
        """Start the target's proxy in the pod, or share the one that is running. Raises `RaftchaosError`."""
        pod_port = self._host.pod_ports.setdefault(target, self._resolved[target])
        pod_port.reference_count += 1
        try:
            async with pod_port.lock:
                if pod_port.listener is None:
                    pod_port.unredirected = await UnredirectedConnections.find(pod_port.netns, pod_port.port)
                    pod_port.listener = await self._start_proxy(target, pod_port)
        except BaseException:
            await self.release_proxy(target)
            raise

    async def _start_proxy(self, target: str, port: PodPort) -> socket.socket:
        listeners: list[socket.socket] = []
        try:
            # The thread stores the socket in the list, so that the socket can be closed even if this task is cancelled.
            await run_blocking(lambda: listeners.append(_listen_in_pod(port.netns)))
            name = target.removeprefix(PROXY_TARGET_PREFIX)
            address = format_address(*listeners[0].getsockname()[:2])
            spec = ProxySpec(name, address, f"localhost:{port.port}", is_transparent=True)
            await self._host.proxy.add_proxy(spec, listeners[0])
        except BaseException:
            for listener in listeners:
                listener.close()
            raise
        return listeners[0]

    async def start_redirect(self, key: str, target: str, lease_end: float) -> None:
        """Redirect new connections to the proxy until the lease expires. Raises `InjectionFailed`."""
        pod_port = self._host.pod_ports[target]
        rule = self._rules[key, target]
        assert pod_port.listener is not None
        builder = NftScriptBuilder(self._table, str(rule.undo_step["name"]))
        builder.add_live_set(
            ruleset.format_comment(key, self._fault_type), lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
        )
        proxy_port = pod_port.listener.getsockname()[1]
        live_set = builder.qualified_name("live")
        statement = f'meta nfproto @{live_set} iifname != "lo" tcp dport {pod_port.port} tproxy to :{proxy_port}'
        # The chain `turn` holds the redirect rule. It matches only until the elements of `live_set` expire.
        builder.add_chain("turn", [statement], base_chain_spec("filter", "prerouting", _MANGLE_PRIORITY))
        (problem,) = await run_blocking(install_rules, [(pod_port.netns, builder.render())], self._host.inherited_fds)
        if problem is not None:
            raise InjectionFailed(f"the connections of {target} cannot be redirected to a proxy: {problem}")
        rule.expires_at = lease_end

    async def stop_redirect(self, key: str, target: str) -> None:
        """Stop redirecting new connections. Raises `RevertFailed`."""
        rule = self._rules[key, target]
        rule.expires_at = 0.0
        await run_blocking(undo.delete_injection, rule.undo_step)

    async def count_unredirected(self, target: str) -> dict[str, int]:
        """Return the effect counter of the older connections that clients have kept using, if there are any."""
        unredirected = self._host.pod_ports[target].unredirected
        return await unredirected.count_used() if unredirected else {}

    async def release_proxy(self, target: str) -> None:
        """Stop the target's proxy unless another fault uses it. Established connections stay open.

        Raises `RaftchaosError`.
        """
        pod_port = self._host.pod_ports.get(target)
        if pod_port is None:
            return
        pod_port.reference_count -= 1
        async with pod_port.lock:
            if pod_port.reference_count == 0 and pod_port.listener is not None:
                await self._host.proxy.remove_proxy(target.removeprefix(PROXY_TARGET_PREFIX))
                pod_port.listener.close()
                pod_port.listener = None
            if pod_port.reference_count == 0:  # Another fault may have acquired the proxy in the meantime.
                self._host.pod_ports.pop(target, None)

    async def renew(self, lease_end: float) -> None:
        """Extend the rules that still exist to the new end of the lease.

        Raises:
            InjectionFailed: If a rule cannot be extended. The other rules are extended first.
        """
        problem = None
        for rule in list(self._rules.values()):
            remaining_seconds = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
            if rule.expires_at and remaining_seconds > 0 and ruleset.needs_renewal(rule.expires_at, lease_end):
                renewal = partial(nftables.renew, self._table, [str(rule.undo_step["name"])], remaining_seconds)
                try:
                    expired_rules = await run_blocking(network_netns.call_in, rule.netns, renewal)
                    if expired_rules and rule.expires_at:
                        rule.end_reason = _RULES_LOST_REASON
                except NamespaceGoneError as error:
                    rule.end_reason = TargetGone(str(error))
                except CommandError as error:
                    problem = str(error)
                    continue
                if rule.expires_at:
                    rule.expires_at = lease_end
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
    except NamespaceGoneError as error:
        raise NotFound(str(error)) from None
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
