"""Adapts the proxy faults of experiments to the `Fault` interface.

These faults are called *managed* because the cluster schedules them. They are implemented in the data plane. This
module resolves the target proxies and forwards requests to the data plane. For a pod or a running program, it also
starts a proxy there and redirects the connections to that proxy.

The target of an injection is a proxy.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.common.errors import InjectionFailed, NotFound, RaftchaosError, Refused
from raftchaos.common.hints import RunCommand
from raftchaos.common.network.address import parse_service, unix_socket_name
from raftchaos.common.schema.fault_type import FaultType, Parameters
from raftchaos.common.system import portability
from raftchaos.faults.base import CatalogFault, EndedInjections, Fault, Host, NodeContext, TargetGone
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.kubernetes.inbound_redirect import PodRedirector
from raftchaos.faults.network import self_isolation_check
from raftchaos.faults.proxy_adapter.bypass import BypassDetector
from raftchaos.faults.redirect import plan as redirect_plan
from raftchaos.faults.redirect.firewall import check_firewall
from raftchaos.faults.redirect.plan import RedirectPlan
from raftchaos.faults.redirect.shared import SharedRedirect, key_directory
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.rules import selection_rules
from raftchaos.faults.selection import host_resolver
from raftchaos.faults.spec.catalog_text import explain_protocol_mismatch
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.faults.spec.traffic_access import NOT_HTTP_HINT, TrafficAccess
from raftchaos.faults.target_cache import TargetCache
from raftchaos.faults.traffic import Selection
from raftchaos.proxy.catalog import REDIRECT, proxy_fault_type
from raftchaos.proxy.catalog.redirect import RedirectParameters
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX, REDIRECT_TARGET_PREFIX
from raftchaos.proxy.spec.fault_parameters import ConnectionOrRequestParameters, ProxyParameters
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD
from raftchaos.proxy.spec.proxy_spec import FaultSpec, encode_for_proxy

_REDIRECT_NEEDS: Final = ("netAdmin", "sysAdmin", "switchUser", "nftables")
"""The rules are compiled in an empty network namespace, and the proxy calls servers as their clients' users."""
_REDIRECT_PURPOSE: Final = "intercept the calls of a running program"


class ProxyFault(CatalogFault[ProxyParameters]):
    """A fault that a proxy injects. A target is `proxy:<name>`: a proxy of the node, or one inside a pod."""

    # The data plane switches a periodic fault on and off by itself.
    pulses_itself = True
    # The data plane also ends the fault when the lease expires.
    holds_deadline = True
    target_prefix = PROXY_TARGET_PREFIX

    def __init__(self, catalog: FaultType, host: Host) -> None:
        assert issubclass(catalog.parameters, ProxyParameters)
        super().__init__(catalog, catalog.parameters, host)
        self._proxy = host.proxy
        self._proxies_with_own_certificate = host.proxies_with_own_certificate
        self._upstream_cluster_proxies = host.upstream_cluster_proxies
        self._active: dict[tuple[str, str], int] = {}
        """The injections, each with the number of times that the data plane had been restarted before it."""
        self._pod_redirector = PodRedirector(host, catalog.type)
        self._injections_with_pod_proxy: set[tuple[str, str]] = set()
        self._redirect_plans: TargetCache[RedirectPlan] = TargetCache()
        self._upstream_addresses: TargetCache[frozenset[str]] = TargetCache()
        self._redirects: dict[tuple[str, str], SharedRedirect] = {}
        self._bypass_detectors: dict[tuple[str, str], BypassDetector] = {}

    def resolve(self, parameters: ProxyParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the targets: the proxies that the parameters name, or all proxies by default.

        If a proxy's upstream is a cluster of servers, the proxies of the individual servers are included.

        If the parameters select calls by `dependency` or `externalHost`, each target is instead the proxy of a
        redirect. Otherwise, if the fault is aimed at pods, each target is a port of a pod.
        """
        if selection := Selection.of(parameters, node.environment):
            return self._resolve_redirects(selection, parameters, node)
        if node.pods:
            return self._pod_redirector.resolve(
                node.pods, exempt_kubelet=KUBELET_PROBES_SAFEGUARD not in node.disabled_safeguards
            )
        selected = parameters.target_proxies(list(node.proxies))
        missing = [name for name in selected if name not in node.proxies]
        if missing:
            available = ", ".join(node.proxies) or "none"
            raise NotFound(
                f"found no proxy {', '.join(missing)} for the fault {self.type} (the node has {available})",
                hint=RunCommand(
                    "correct the name, let a service under `exec` connect once, or add the proxy",
                    "raftchaos proxy add NAME LISTEN UPSTREAM",
                ),
            )
        without_certificate = (
            sorted(set(selected) - self._proxies_with_own_certificate()) if parameters.needs_issued_certificate else []
        )
        if without_certificate:
            proxy = without_certificate[0]
            raise Refused(
                "the fault needs a certificate that clients trust, but the peer has not issued one for the "
                f"proxy {proxy}",
                hint="add the proxy with `--certificate auto`, and start its clients with `raftchaos exec`",
            )
        # An HTTP fault cannot work on a proxy that relays TLS without decrypting it. Refuse the fault if the user named
        # such a proxy, or if there is no other kind.
        passthrough_proxies = sorted(node.tls_passthrough_proxies.intersection(selected))
        if (
            passthrough_proxies
            and (parameters.proxy or len(passthrough_proxies) == len(selected))
            and self.requires_http(parameters)
        ):
            raise Refused(
                explain_protocol_mismatch("TLS", self.type, f"proxy {passthrough_proxies[0]}"),
                hint="make the proxy terminate TLS (`raftchaos proxy add --certificate`, or `https://…` as its "
                "upstream), or use a TCP-level fault",
            )
        member_proxies = (member for name in selected for member in self._upstream_cluster_proxies().get(name, ()))
        names = {*selected, *member_proxies}
        if not names:
            raise NotFound(
                f"it has no proxy, and {self.type} needs one",
                hint=RunCommand(
                    "add a proxy, and point your service at it", "raftchaos proxy add NAME LISTEN UPSTREAM"
                ),
            )
        for name, addresses in _resolve_upstreams(names, self._host.proxy_upstreams()).items():
            self._upstream_addresses[PROXY_TARGET_PREFIX + name] = addresses
        return tuple(PROXY_TARGET_PREFIX + name for name in sorted(names))

    def _resolve_redirects(
        self, selection: Selection, parameters: ProxyParameters, node: NodeContext
    ) -> tuple[str, ...]:
        if not portability.IS_LINUX:
            raise Refused(f"this node cannot {_REDIRECT_PURPOSE}: it needs Linux")
        capabilities.require(_REDIRECT_NEEDS, _REDIRECT_PURPOSE)
        capabilities.require(["ownedTables", "redirectRules"], _REDIRECT_PURPOSE)
        plans = {self.target_prefix + plan.name: plan for plan in self._plan_redirects(selection, parameters, node)}
        for target, plan in plans.items():
            self._redirect_plans[target] = plan
        return tuple(sorted(plans))

    def _plan_redirects(
        self, selection: Selection, parameters: ProxyParameters, node: NodeContext
    ) -> list[RedirectPlan]:
        plans = redirect_plan.plan_redirects(
            selection, node.pods, self._host.services, fault_types=[self.type], is_poll=node.is_poll
        )
        if not node.pods and selection.service is None and SELF_HARM not in node.disabled_safeguards:
            peers, peer_names = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
            peers += host_resolver.resolve_endpoints_blocking(peer_names)
            for plan in plans:
                self_isolation_check.check_traffic(plan.traffic, peers)
        if parameters.needs_issued_certificate or self.requires_http(parameters):
            for plan in plans:
                redirect_plan.check_readable(plan, self.type, needs_certificate=parameters.needs_issued_certificate)
        for plan in plans:
            if plan.name not in self._host.redirects:
                client = plan.traffic.client
                capabilities.require(selection_rules.requirements(client.owner or client.spared), _REDIRECT_PURPOSE)
                open_connections = plan.direct_connections(self._host.own_pids()).find_closable()
                if open_connections:
                    capabilities.require(["socketDestroy"], f"intercept {plan.connections_label}, as some are open")
                check_firewall(client, open_connections)
        return plans

    def requires_http(self, parameters: Parameters) -> bool:
        """Return whether the fault works only on traffic that the proxy can read as HTTP."""
        return self._catalog.protocol == "http" or (
            isinstance(parameters, ConnectionOrRequestParameters) and parameters.needs_http()
        )

    def traffic_access(self, parameters: ProxyParameters, target: str) -> TrafficAccess:
        """Return what the fault would do to a target's traffic, which depends on how that reaches the proxy."""
        if Selection.of(parameters):
            plan = self._plan_for(self._redirect_plans[target], parameters)
            access = replace(plan.access, disables_tls=self._disables_tls(plan))
        elif self._pod_redirector.is_pod_target(target):
            access = self._pod_redirector.traffic_access(target)
        else:
            access = TrafficAccess(
                connections=f"the connections of the proxy {target.removeprefix(self.target_prefix)}",
                readable_addresses=self._upstream_addresses[target],
            )
        return replace(
            access,
            is_known_http=access.is_known_http or bool(parameters.speaks_http),
            may_be_http=proxy_fault_type(self.type).may_be_http,
        )

    def _disables_tls(self, plan: RedirectPlan) -> bool:
        """Return False, because only the task's own fault `redirect` turns TLS off."""
        return False

    def dry_run(self, parameters: ProxyParameters, target: str) -> str | None:
        """Describe the side effects on a pod, such as kubelet probes that cannot be exempted from the fault."""
        return self._pod_redirector.dry_run(target)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the steps that revert the fault. They run in reverse order, so a pod's redirect is removed first."""
        revert: UndoStep = {"do": "proxy.revert", "socket": self._proxy.socket_path, "key": data_plane_key(key, target)}
        if self._pod_redirector.is_pod_target(target):
            revert["is_redirected"] = True
            return [revert, *self._pod_redirector.undo_steps(key, target)]
        if plan := self._redirect_plans.get(target):
            revert["is_redirected"] = True
            if plan.tls_host is not None:
                return [{"do": "proxy.keys", "folder": str(key_directory(self._host.data_dir, plan))}, revert]
        return [revert]

    async def inject(self, key: str, target: str, parameters: ProxyParameters, seed: int, lease_end: float) -> None:
        """Start the fault in the data plane, which enforces the end of the lease by itself."""
        proxy_name = target.removeprefix(self.target_prefix)
        # Only Linux tells when a connection was last used.
        if portability.IS_LINUX and (route := self._host.proxy_route(proxy_name)):
            # Identify the clients first, because the fault may close their connections.
            detector = BypassDetector(*route, self._host.own_pids)
            await detector.start()
            self._bypass_detectors[key, target] = detector
        encoded_parameters = encode_for_proxy(parameters)
        exempt_probes = self._pod_redirector.exempt_probes(target)
        spec = FaultSpec(
            key=data_plane_key(key, target),
            fault=self.type,
            proxy=proxy_name,
            parameters=encoded_parameters,
            seed=seed,
            lease_end=lease_end,
            exempt_probes=exempt_probes,
            must_be_http=bool(parameters.speaks_http),
            forbids_link_local=not self._host.allows_link_local,
        )
        if plan := self._redirect_plans.get(target):
            self._redirects[key, target] = self._share_redirect(self._plan_for(plan, parameters))
            await self._redirects[key, target].attach(spec)
        elif self._pod_redirector.is_pod_target(target):
            self._injections_with_pod_proxy.add((key, target))
            await self._pod_redirector.attach(target, spec)
            # Redirect last, so that no connection reaches a proxy that is not ready.
            await self._pod_redirector.start_redirect(key, target, lease_end)
        else:
            await self._proxy.inject(spec)
        self._active[key, target] = self._proxy.restarts

    def _plan_for(self, plan: RedirectPlan, parameters: ProxyParameters) -> RedirectPlan:
        """Return the plan for an injection, given the one that was last resolved for its target, by whichever task."""
        return plan

    def _share_redirect(self, plan: RedirectPlan) -> SharedRedirect:
        """Return the redirect that another fault has started for the same selection, or else a new one."""
        host = self._host
        if plan.name not in host.redirects:
            for name, other in host.redirects.items():
                if plan.overlaps(other.plan):
                    raise InjectionFailed(
                        f"some of these calls are already intercepted by the proxy {name}",
                        hint="select them in the same way in both faults, or run one task after the other",
                    )
            host.redirects[plan.name] = SharedRedirect(
                plan, host.proxy, host.services, host.data_dir, host.own_pids, allows_link_local=host.allows_link_local
            )
        return host.redirects[plan.name]

    def needs_draining(self, key: str, target: str) -> bool:
        """Return whether the fault redirects a pod's inbound connections. Outbound ones stay until the task ends."""
        return (key, target) in self._injections_with_pod_proxy

    async def drain(self, key: str, target: str) -> None:
        """Stop affecting a pod's inbound connections, and close them as they become idle."""
        await self._pod_redirector.drain(key, target, data_plane_key(key, target))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """End the fault in the data plane, and return its counters."""
        self._active.pop((key, target), None)
        if redirect := self._redirects.get((key, target)):
            counters = await redirect.detach(data_plane_key(key, target))
            self._redirects.pop((key, target), None)
            if not redirect.counters:
                self._host.redirects.pop(redirect.plan.name, None)
            return counters
        if (key, target) in self._injections_with_pod_proxy:
            await self._pod_redirector.stop_redirect(key, target)
            counters = await self._pod_redirector.detach(target, data_plane_key(key, target))
            self._injections_with_pod_proxy.discard((key, target))
            return counters
        counters = await self._proxy.revert(data_plane_key(key, target))
        if detector := self._bypass_detectors.get((key, target)):
            counters = {**counters, **await detector.finish()}
        return counters

    def miss_sources(self, key: str, target: str) -> Sequence[str]:
        """Return a phrase for each process that bypassed the proxy."""
        detector = self._bypass_detectors.get((key, target))
        return detector.sources if detector else ()

    async def renew(self, lease_end: float) -> None:
        """Extend the expiry time of the redirect rules in pods. The data plane receives the lease separately."""
        await self._pod_redirector.renew(lease_end)

    async def ended_early(self) -> EndedInjections:
        """Return the injections that have ended without being reverted, each with the reason.

        An injection ends this way if its redirect is gone, or if the data plane no longer lists the fault as active.
        """
        expected_injections = dict(self._active)
        if not expected_injections or not self._proxy.ready:
            return self._pod_redirector.ended_early()
        active_faults = await self._proxy.types_and_proxies()
        ended = {}
        for injection_id, earlier_restarts in expected_injections.items():
            redirect = self._redirects.get(injection_id)
            if redirect is not None and redirect.is_other_protocol:
                ended[injection_id] = f"the server does not respond in HTTP, so its connections stay; {NOT_HTTP_HINT}"
            elif data_plane_key(*injection_id) not in active_faults:
                has_restarted = self._proxy.restarts > earlier_restarts
                ended[injection_id] = _explain_end(await self.effects(*injection_id), has_restarted=has_restarted)
        losses = {
            injection_id: TargetGone(loss)
            for injection_id, redirect in list(self._redirects.items())
            if (loss := await redirect.loss())
        }
        absences = {
            injection_id: TargetGone(redirect.absence, may_return=True)
            for injection_id, redirect in self._redirects.items()
            if redirect.absence is not None
        }
        return {**absences, **self._pod_redirector.ended_early(), **losses, **ended}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the data plane's counters for an injection."""
        counters = (await self._proxy.effects()).get(data_plane_key(key, target), {})
        redirect = self._redirects.get((key, target))
        return {**counters, **redirect.counters.get(data_plane_key(key, target), {})} if redirect else counters

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each injection of this fault type that the data plane reports as active."""
        active_faults = await self._proxy.types_and_proxies()
        return [
            (combined_key.rpartition("@")[0] or combined_key, self.target_prefix + proxy_name)
            for combined_key, (fault_type, proxy_name) in active_faults.items()
            if fault_type == self.type
        ]

    async def forget(self, key: str, target: str) -> None:
        """Make the data plane discard the counters of an injection."""
        self._pod_redirector.forget(key, target)
        self._bypass_detectors.pop((key, target), None)
        await self._proxy.forget(data_plane_key(key, target))


class RedirectFault(ProxyFault):
    """The internal fault that holds a task's redirect, and knows all faults that will use it."""

    # Two runs cannot share a target, and the task's other faults have the proxy as theirs.
    target_prefix = REDIRECT_TARGET_PREFIX

    def unsupported_reason(self) -> str | None:
        """Describe what this machine lacks for a redirect, or return None."""
        return capabilities.unsupported_reason(_REDIRECT_NEEDS) if portability.IS_LINUX else "it needs Linux"

    def _disables_tls(self, plan: RedirectPlan) -> bool:
        return redirect_plan.needs_plain_sql(plan, self._host.own_pids())

    def needs_draining(self, key: str, target: str) -> bool:
        """Return whether the redirect is in place, since it ends with this fault."""
        return (key, target) in self._redirects

    async def drain(self, key: str, target: str) -> None:
        """Stop redirecting, and close the connections as they become idle."""
        await self._redirects[key, target].drain(data_plane_key(key, target))

    def _plan_for(self, plan: RedirectPlan, parameters: ProxyParameters) -> RedirectPlan:
        assert isinstance(parameters, RedirectParameters)
        return replace(plan, fault_types=frozenset(parameters.faults or ()), consents=frozenset(parameters.allow or ()))

    def dry_run(self, parameters: ProxyParameters, target: str) -> str | None:
        """Say how many connections would be closed, and whether TLS would be turned off."""
        plan = self._plan_for(self._redirect_plans[target], parameters)
        return redirect_plan.describe_side_effects(plan, self._host.own_pids())


def _explain_end(effect: Mapping[str, int], *, has_restarted: bool) -> str:
    """Say why the proxy process has ended a fault that has these counters."""
    if MissCause.NOT_HTTP_AS_STATED in effect:
        return f"a new connection was neither HTTP nor HTTPS; {NOT_HTTP_HINT}"
    if has_restarted:
        return "the proxy process exited or froze, and was restarted; see the peer's log, and run the experiment again"
    return (
        "its lease expired or its proxy was removed; a lease expires if the machine is too busy to renew it, so run "
        "the experiment again at a lower load"
    )


def _resolve_upstreams(names: Collection[str], upstreams: Mapping[str, str]) -> dict[str, frozenset[str]]:
    """Return the IP addresses of each proxy's upstream. A group, a Unix socket and an unknown host name have none."""
    hosts = {}
    for name in names:
        if name in upstreams and unix_socket_name(upstreams[name]) is None:
            hosts[name], _, _ = parse_service(upstreams[name])
    addresses_by_host = host_resolver.resolve_each_blocking(hosts.values())
    return {name: frozenset(map(str, addresses_by_host.get(hosts.get(name, ""), ()))) for name in names}


def build_proxy_fault(name: str, host: Host) -> ProxyFault:
    """Create the fault of a type that the data plane implements."""
    fault_class = RedirectFault if name == REDIRECT else ProxyFault
    return fault_class(proxy_fault_type(name), host)


async def find_tls_passthrough_proxies(
    proxy: ProxyControl, faults: Iterable[tuple[Fault, Parameters]]
) -> frozenset[str]:
    """Return the proxies that have relayed TLS connections without decrypting them, and have parsed no requests.

    The result is empty if the data plane does not respond, or if none of `faults` has to read HTTP on a proxy.
    """
    reads_http = any(isinstance(fault, ProxyFault) and fault.requires_http(parameters) for fault, parameters in faults)
    if not (proxy.ready and reads_http):
        return frozenset()
    try:
        stats_by_proxy = await proxy.stats()
    except RaftchaosError:
        return frozenset()
    return frozenset(name for name, stats in stats_by_proxy.items() if stats.tls and not stats.requests)


def data_plane_key(key: str, target: str) -> str:
    """Return the key by which the data plane identifies one fault on one proxy."""
    _, _, proxy_name = target.partition(":")
    return f"{key}@{proxy_name}"
