"""The base classes of the faults that consist of nftables rules.

The rules match packets by host, port and interface, and count the matches. They expire with the lease.

The counter `affected` is the number of affected packets.

`NftFault` is the abstract base class. `PacketFilterFault` is a concrete subclass for faults that only drop or reject
packets.
"""

import asyncio
import contextlib
import os
import socket
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import NamedTuple

from raftchaos.common.errors import InjectionFailed, NotFound, Refused, RevertFailed
from raftchaos.common.schema.fault_type import FaultType
from raftchaos.common.system.threads import Batcher, run_blocking
from raftchaos.common.text import join_names
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone, check_discovered_target
from raftchaos.faults.catalog.dns_failure import DnsFailureParameters
from raftchaos.faults.discovery.sidecars import find_sidecar
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.netstack import netns, nftables
from raftchaos.faults.netstack.netns import COMMAND_LIMIT, CommandError, CommandLimit, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.nftables import install_rules, refill_sets
from raftchaos.faults.network import exemption_policy, live_rules, open_connections, self_isolation_check, undo
from raftchaos.faults.network.kubelet_exemption import KubeletExemption, find_exemption, may_block_probes
from raftchaos.faults.parameters.network_parameters import NamespaceParameters, NetworkParameters, port_range
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results import counters
from raftchaos.faults.rules import exemptions, ruleset, selection_rules
from raftchaos.faults.rules.ruleset import Network, PacketAction, PacketMatch
from raftchaos.faults.selection import host_resolver, target_resolver
from raftchaos.faults.selection.follower import Follower
from raftchaos.faults.selection.wording import describe_traffic
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.faults.target_cache import TargetCache
from raftchaos.faults.traffic import Selection, Traffic
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD


@dataclass(frozen=True, slots=True)
class TargetLocation:
    """The namespace and interface to which a target was resolved."""

    namespace: NetNamespace
    interface: str
    allows_self_harm: bool
    """Whether the experiment has turned off `selfHarm`, the safety check against isolating this peer."""
    interface_index: int = 0
    """The index of the interface, which survives a rename, or 0 if the fault does not need it."""
    verdict: exemption_policy.VerdictEndpoints = field(default_factory=exemption_policy.VerdictEndpoints)
    kubelet: KubeletExemption | None = None
    sidecar_ports: frozenset[int] = frozenset()
    """The ports of the namespace's sidecar, for a fault that selects no traffic by name."""


@dataclass(slots=True)
class NetworkInjection:
    """The state of one injection of a network fault."""

    location: TargetLocation
    name: str
    """The prefix of the names of the injection's nftables objects."""
    steps: list[UndoStep]
    """The undo steps, in the order in which the injection makes its changes. They are executed in reverse."""
    original_location: TargetLocation
    """The location as it was resolved. Unlike `location`, it does not lead to a namespace that only this peer holds."""
    may_be_active: bool = False
    """Whether the rules may exist in the kernel."""
    is_installed: bool = False
    """Whether the rules are known to exist and their deletion has not begun."""
    lease_end: float = 0.0
    """The latest known end of the lease, in seconds of CLOCK_BOOTTIME. It also moves during a slow injection."""
    renewed_until: float = 0.0
    """The end of the lease for which the kernel has got the rules' deadline."""
    lost_reason: str | None = None
    """The reason why the injection ended without being reverted, or None."""
    namespace_fd: int | None = None
    """An open file descriptor of the network namespace of a pod or a named service.

    It keeps the namespace alive, so that the rules' counters can still be read if the pod is deleted, and so that
    its replacement cannot get the same inode.
    """
    uses_qdisc: bool = False
    """Whether the injection relies on a queueing discipline (qdisc) that the peer installed on the interface."""
    effect: dict[str, int] = field(default_factory=lambda: {"affected": 0})
    host_watcher: host_resolver.HostWatcher | None = None
    """The watcher that adds new addresses to the rules when the remote hosts' names resolve differently."""
    follower: Follower | None = None
    """The follower of the traffic that was selected by name. It keeps running between the beats of a pulse."""
    install_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Keeps the follower's changes from being lost while the rules are installed."""
    probe_tags: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    """Holds the node's table that tags the kubelet's probes, until the revert."""


class _Installation(NamedTuple):
    """The rules of one injection that wait to be installed."""

    injection: NetworkInjection
    script: str
    limit: CommandLimit


class NftFault[P: NamespaceParameters](CatalogFault[P]):
    """A fault made of nftables rules. Subclasses define which packets match and what happens to them."""

    # The kernel deactivates the rules when the lease ends, so `renew` must be called.
    holds_deadline = True
    follows_addresses = True
    """Whether the rules are updated when the selected hosts or programs move. Their loss is noticed either way."""

    def __init__(self, catalog: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalog, parameters, host)
        self._owner = host.owner_id
        self._table = ruleset.table_name(host.owner_id)
        self._install_batcher: Batcher[_Installation, None] = Batcher(self._install_batch)
        self._delete_batcher = Batcher(_delete_rules_batch)
        self._resolved: TargetCache[TargetLocation] = TargetCache()
        self._resolved_traffic: TargetCache[tuple[Selection, Traffic]] = TargetCache()
        self._injections: dict[tuple[str, str], NetworkInjection] = {}

    # ---- Hooks for subclasses

    @abstractmethod
    def packet_match(self, parameters: P, interface: str | None) -> PacketMatch:
        """Return the conditions that select packets. The caller adds the condition on remote hosts."""

    @abstractmethod
    def packet_action(self, parameters: P) -> PacketAction:
        """Return the action to apply to the selected packets."""

    def locate_targets(
        self, parameters: P, namespace: NetNamespace, allows_self_harm: bool, networks: Sequence[Network]
    ) -> dict[str, TargetLocation]:
        """Return the location of each target in a namespace, by target name.

        `allows_self_harm` says whether the experiment has turned off the `selfHarm` safety check. `networks` holds the
        addresses of the remote hosts. Raises `NotFound` or `Refused`.
        """
        interface = parameters.interface or ""
        if interface:
            target_resolver.check_interface(namespace, interface)
        return {
            target_resolver.target_name("network", namespace, parameters, parameters.remote_hosts): TargetLocation(
                namespace, interface, allows_self_harm
            )
        }

    def check_self_isolation(
        self,
        parameters: P,
        packet_match: PacketMatch,
        is_own_namespace: bool,
        cluster: Sequence[tuple[self_isolation_check.Address, int]],
    ) -> None:
        """Raise `Refused` if the fault would cut this peer off from its cluster.

        `cluster` holds the address and port of each endpoint of the cluster's peers.
        """
        self_isolation_check.check_packet_match(
            packet_match, own=is_own_namespace, cluster=cluster, ephemeral=target_resolver.ephemeral_ports()
        )

    def narrow_traffic(
        self, parameters: P, node: NodeContext, target: str, selection: Selection, traffic: Traffic
    ) -> tuple[Selection, Traffic]:
        """Return what to follow, and the part of a target's resolved traffic to affect. The call may block."""
        return selection, traffic

    def describe_selected(self, selection: Selection, traffic: Traffic) -> str:
        """Return a phrase for the packets that the fault affects among the resolved traffic."""
        return describe_traffic(selection, traffic)

    def extra_rules(self, rule_spec: ruleset.RuleSpec) -> str:
        """Return a script of further rules, which are installed in the same transaction."""
        return ""

    def check_followed(self, parameters: P, original: Traffic, changed: Traffic) -> None:
        """Raise `Refused` if what was prepared for `original` cannot affect `changed`. The call may block."""

    async def prepare(self, injection: NetworkInjection, parameters: P) -> None:
        """Set up anything that must exist before the rules are installed."""

    async def install(self, injection: NetworkInjection, parameters: P, rule_spec: ruleset.RuleSpec) -> None:
        """Install the rules, which expire with the lease."""
        rules_script = ruleset.render_rules(rule_spec, _remaining_lease_seconds(injection.lease_end))
        rules_script += self.extra_rules(rule_spec)
        installation = _Installation(injection, rules_script, COMMAND_LIMIT.get())
        await self._translate_errors(self._install_batcher.submit(installation))
        injection.is_installed = True

    def _install_batch(self, batch: Sequence[_Installation]) -> list[Exception | None]:
        """Install rules, and return the error of each installation. This runs in a worker thread.

        The timeouts in a script count from whenever `nft` gets to it, so a renewal follows at once.
        """
        limit = CommandLimit(
            time_factor=max(each.limit.time_factor for each in batch),
            is_cancelled=lambda: all(each.limit.is_cancelled() for each in batch),
        )
        with COMMAND_LIMIT.set(limit):
            scripts = [(each.injection.location.namespace, each.script) for each in batch]
            errors = install_rules(scripts, self._host.inherited_fds)
        installed = [each.injection for each, error in zip(batch, errors, strict=True) if error is None]
        for namespace, injections in _by_namespace(installed).items():
            lease_end = min(injection.lease_end for injection in injections)
            with contextlib.suppress(CommandError, NamespaceGoneError):  # `renew` tries again, and reports it.
                self._renew_rules(namespace, injections, lease_end)
        return errors

    def _renew_rules(
        self, namespace: NetNamespace, injections: Sequence[NetworkInjection], lease_end: float
    ) -> list[NetworkInjection]:
        """Renew rules, and return the injections whose rules have expired. The call blocks.

        Raises `CommandError` or `NamespaceGoneError`.
        """
        names = [injection.name for injection in injections]
        expired_names = netns.call_in(namespace, partial(nftables.renew_for_lease, self._table, names, lease_end))
        for injection in injections:
            if injection.name not in expired_names:
                injection.renewed_until = lease_end
        return [injection for injection in injections if injection.name in expired_names]

    @staticmethod
    async def call_in_namespace[T](injection: NetworkInjection, function: Callable[[], T]) -> T:
        """Run a blocking function in the injection's namespace. Raises `TargetNoLongerExists` or `InjectionFailed`."""
        try:
            return await run_blocking(netns.call_in, injection.location.namespace, function)
        except CommandError as error:
            raise InjectionFailed(f"the network namespace cannot be inspected: {error}") from None

    # ---- The `Fault` protocol

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Return the names of the targets in all selected namespaces. Fails if a host name cannot be resolved."""
        networks, host_names = host_resolver.split_hosts(parameters.remote_hosts or ())
        networks += host_resolver.resolve_names_blocking(host_names)
        locations: dict[str, TargetLocation] = {}
        traffic_by_target: dict[str, Traffic] = {}
        allows_self_harm = SELF_HARM in node.disabled_safeguards
        if selection := Selection.of(parameters, node.environment):
            selection = replace(selection, outlasts_restart=selection.service in node.restarted_services)
            for traffic in self._host.services.resolve(selection, node.pods, is_poll=node.is_poll):
                owner = traffic.client.owner or traffic.client.spared
                capabilities.require(selection_rules.requirements(owner), "select the packets of single programs")
                remote_networks = target_resolver.remote_networks(traffic)
                found = self.locate_targets(parameters, traffic.client.namespace, allows_self_harm, remote_networks)
                locations |= found
                for target in found:
                    followed, narrowed = self.narrow_traffic(parameters, node, target, selection, traffic)
                    traffic_by_target[target] = narrowed
                    self._resolved_traffic[_traffic_key(target, selection)] = (followed, narrowed)
        else:
            for namespace in target_resolver.resolve_namespaces(parameters.namespace, node.pods):
                locations |= self.locate_targets(parameters, namespace, allows_self_harm, networks)
        cluster_endpoints, cluster_names = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
        if any(location.namespace.is_own and not location.allows_self_harm for location in locations.values()):
            cluster_endpoints += host_resolver.resolve_endpoints_blocking(cluster_names)
        for target, location in locations.items():
            # This call is made only for its safety check, which may raise `Refused`.
            self._checked_match(parameters, location, networks, cluster_endpoints, traffic_by_target.get(target))
        verdict = exemption_policy.look_up(parameters, node.verdict_traffic)
        spares_kubelet = bool(self._host.kubernetes_node) and KUBELET_PROBES_SAFEGUARD not in node.disabled_safeguards
        read_inventory = cache(self._host.services.read_local)
        for target, location in locations.items():
            kubelet = None
            is_exposed = may_block_probes(location.namespace, traffic_by_target.get(target))
            if spares_kubelet and is_exposed and isinstance(parameters, NetworkParameters):
                kubelet = find_exemption(location.namespace, read_inventory())
            sidecar = None if selection else find_sidecar(location.namespace)
            sidecar_ports = frozenset() if sidecar is None else sidecar.ports
            self._resolved[target] = replace(location, verdict=verdict, kubelet=kubelet, sidecar_ports=sidecar_ports)
        return tuple(sorted(locations))

    def traffic_access(self, parameters: P, target: str) -> TrafficAccess:
        """Return that `reconnect` closes connections which are not the subject of the fault."""
        if not isinstance(parameters, NetworkParameters | DnsFailureParameters) or parameters.reconnect is None:
            return TrafficAccess()
        reconnect = parameters.reconnect
        return TrafficAccess(
            connections=f"the connections from {parameters.service} to {join_names(reconnect.dependencies, 3)}",
            closes_connections=True,
            closed_by="reconnect",
            is_known_http=reconnect.speaks_http,
        )

    def dry_run(self, parameters: P, target: str) -> str | None:
        """Say to which programs and addresses the names in the parameters lead."""
        selection = Selection.of(parameters)
        if selection is None:
            return None
        return f"affects {self.describe_selected(*self._resolved_traffic[_traffic_key(target, selection)])}"

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Register the injection and return the steps that delete its rules."""
        location = self._resolved.get(target)
        if location is None:
            raise NotFound(f"the target {target} has not been resolved")
        injection = self._injections[key, target] = NetworkInjection(
            location, ruleset.injection_name(self.type, key, target), [], location
        )
        injection.steps = self.build_undo_steps(injection)
        return list(injection.steps)

    def build_undo_steps(self, injection: NetworkInjection) -> list[UndoStep]:
        """Return the undo steps of an injection, in the order in which its changes are made."""
        namespace = injection.location.namespace
        return [
            {
                "do": "network.rules",
                "table": self._table,
                "name": injection.name,
                "inode": namespace.inode,
                "path": namespace.path,
            }
        ]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Resolve the host names, repeat the safety checks, and install rules that expire with the lease."""
        injection = self._injections[key, target]
        injection.lease_end = lease_end
        injection.renewed_until = 0.0
        await self._stop_host_watcher(injection)
        injection.effect = {"affected": 0}
        networks, host_names = host_resolver.split_hosts(parameters.remote_hosts or ())
        networks += await host_resolver.resolve_names(host_names)

        async def authorize(addresses: Sequence[Network]) -> None:
            """Check that the fault may affect these addresses, since DNS answers can change after authorization."""
            if host_names:
                await check_discovered_target(target, parameters.with_remote_hosts(list(map(str, addresses))))

        await authorize(networks)
        cluster_endpoints, cluster_names = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
        cluster_endpoints += await host_resolver.resolve_endpoints(cluster_names)
        selection = Selection.of(parameters)
        if selection is not None and injection.follower is None:
            selection, resolved = self._resolved_traffic[_traffic_key(target, selection)]
            on_change = partial(self._apply_followed, injection, parameters, cluster_endpoints, resolved)
            injection.follower = self._host.services.follow(selection, resolved, on_change)
        traffic = None if injection.follower is None else injection.follower.traffic
        packet_match = replace(
            self._checked_match(parameters, injection.location, networks, cluster_endpoints, traffic),
            has_host_names=bool(host_names),
        )
        if isinstance(parameters, NetworkParameters):
            packet_match = exemption_policy.with_exemptions(
                packet_match,
                parameters,
                injection.location.verdict,
                peers=cluster_endpoints,
                peer_names=[name for name, _ in cluster_names],
                spares_peers=not injection.location.allows_self_harm,
                is_pod=bool(injection.location.namespace.pod),
            )
        comment = ruleset.format_comment(key, self.type)
        injection.may_be_active = True
        injection.lost_reason = None
        namespace = injection.location.namespace
        is_replaceable = bool(namespace.pod) or (selection is not None and not namespace.is_own)
        if is_replaceable and injection.namespace_fd is None:
            await self._translate_errors(run_blocking(_pin_namespace, injection))
        await self.prepare(injection, parameters)
        packet_match = await self._spare_sidecar_and_kubelet(injection, packet_match, cluster_endpoints)
        async with injection.install_lock:
            if injection.follower is not None:
                packet_match = replace(packet_match, traffic=injection.follower.traffic)
            rule_spec = ruleset.RuleSpec(
                self._table, injection.name, comment, packet_match, self.packet_action(parameters)
            )
            await self.install(injection, parameters, rule_spec)
            if traffic is not None and traffic.reconnected:
                others = PacketMatch(traffic=Traffic(traffic.client, traffic.reconnected))
                if closed_count := await self.close_connections(injection, key, others, "others"):
                    injection.effect[counters.CLOSED_OTHERS_COUNTER] = closed_count
        if host_names and self.follows_addresses:

            async def add_addresses(addresses: list[Network]) -> None:
                """Repeat the safety and permission checks for newly resolved addresses, and update the rules."""
                self._checked_match(parameters, injection.location, addresses, cluster_endpoints)
                await authorize(addresses)
                host_sets_script = ruleset.render_host_sets(self._table, injection.name, addresses)
                await self._translate_errors(
                    run_blocking(refill_sets, injection.location.namespace, host_sets_script, self._host.inherited_fds)
                )

            injection.host_watcher = host_resolver.HostWatcher(host_names, networks, add_addresses)

    async def _spare_sidecar_and_kubelet(
        self, injection: NetworkInjection, packet_match: PacketMatch, cluster: Sequence[exemptions.Endpoint]
    ) -> PacketMatch:
        """Return the match without the calls to a sidecar and the kubelet's probes, and start to tag those."""
        location = injection.location
        traffic = packet_match.traffic
        sidecar_ports = location.sidecar_ports if traffic is None else traffic.sidecar_ports
        packet_match = exemption_policy.behind_sidecar(packet_match, sidecar_ports)
        if location.kubelet is None:
            return packet_match
        peers = cluster if location.allows_self_harm and location.namespace.is_own else ()
        open_probes = await self._translate_errors(run_blocking(location.kubelet.start, injection.probe_tags, peers))
        return exemption_policy.sparing_kubelet(packet_match, open_probes)

    async def close_connections(self, injection: NetworkInjection, key: str, selected: PacketMatch, label: str) -> int:
        """Reset the selected connections that are open, and return how many have ended. New ones are left alone.

        The rules for this are never renewed. They have the injection's prefix, so its undo step deletes them too.
        """
        connections = await self.call_in_namespace(injection, partial(open_connections.find_selected, selected))
        if not connections:
            return 0
        rule_spec = ruleset.RuleSpec(
            table=self._table,
            name=f"{injection.name}.{label}",
            comment=ruleset.format_comment(key, "reconnect"),
            packet_match=PacketMatch(connections=tuple(connection.ends for connection in connections)),
            action=ruleset.closing_action(),
        )
        script = ruleset.render_rules(rule_spec, _remaining_lease_seconds(injection.lease_end))
        await self._translate_errors(
            self._install_batcher.submit(_Installation(injection, script, COMMAND_LIMIT.get()))
        )
        return await self.call_in_namespace(injection, partial(open_connections.reset_listed, connections))

    async def _apply_followed(
        self,
        injection: NetworkInjection,
        parameters: P,
        cluster: Sequence[tuple[self_isolation_check.Address, int]],
        original: Traffic,
        changed: Traffic,
    ) -> None:
        """Repeat the safety checks for traffic that has changed, and make the rules match it."""
        self._checked_match(parameters, injection.location, (), cluster, changed)
        await run_blocking(self.check_followed, parameters, original, changed)
        async with injection.install_lock:
            if injection.is_installed and self.follows_addresses:
                script = selection_rules.render_sets(self._table, injection.name, changed)
                await self._translate_errors(run_blocking(refill_sets, injection.location.namespace, script))

    def _checked_match(
        self,
        parameters: P,
        location: TargetLocation,
        networks: Sequence[Network],
        cluster: Sequence[tuple[self_isolation_check.Address, int]],
        traffic: Traffic | None = None,
    ) -> PacketMatch:
        """Return the complete packet match, including hosts. Raises `Refused` if it would isolate the peer."""
        packet_match = self.packet_match(parameters, location.interface or None)
        if parameters.remote_hosts is not None:
            packet_match = replace(packet_match, hosts=tuple(networks))
        if traffic is not None:
            if not location.allows_self_harm:
                self_isolation_check.check_traffic(traffic, cluster)
            if packet_match.includes_relayed and (problem := self._relayed_neighbor_problem(traffic)):
                raise Refused(problem, hint="run this fault in a task of its own, once that interception has ended")
            return replace(packet_match, traffic=traffic)
        # The check is skipped for pods, because isolating a pod completely is allowed.
        if not location.allows_self_harm and not location.namespace.pod:
            self.check_self_isolation(parameters, packet_match, location.namespace.is_own, cluster)
        return packet_match

    def _relayed_neighbor_problem(self, traffic: Traffic) -> str | None:
        """Say for which other programs the proxy calls the same destinations, if any. Its sockets all look alike."""
        client = traffic.client
        if client.owner is None:
            return None
        for redirect in list(self._host.redirects.values()):  # This also runs in the threads that resolve targets.
            plan = redirect.plan
            is_neighbor = plan.namespace.inode == client.namespace.inode and plan.traffic.client.name != client.name
            if is_neighbor and plan.destinations.intersection(traffic.destinations or ()):
                return f"{client.name} cannot be told apart from {plan.client_label}, whose calls are relayed"
        return None

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Run the same undo steps that the reaper would run, and return the injection's effect."""
        injection = self._injections.get((key, target))
        if injection is None:
            return {"affected": 0}
        injection.is_installed = False
        await self._stop_host_watcher(injection)
        problems = []
        for step in reversed(injection.steps):
            try:
                await self._run_undo_step(injection, step)
            except RevertFailed as error:
                problems.append(str(error))
        if problems:
            raise RevertFailed("; ".join(problems))
        injection.may_be_active = False
        await run_blocking(injection.probe_tags.close)
        return dict(injection.effect)

    async def _run_undo_step(self, injection: NetworkInjection, step: UndoStep) -> None:
        # Use the current path, which `_pin_namespace` may have changed since the step was created.
        step = {**step, "path": injection.location.namespace.path}
        if step["do"] == "network.rules":
            await self._delete_batcher.submit((injection, step))
        else:
            await run_blocking(undo.remove_qdisc, step)

    async def renew(self, lease_end: float) -> None:
        """Extend the lease of the rules, in one batch per namespace. Expired rules are not revived."""
        due = []
        for injection in self._injections.values():
            injection.lease_end = lease_end
            is_live = injection.is_installed and not injection.lost_reason
            if is_live and ruleset.needs_renewal(injection.renewed_until, lease_end):
                due.append(injection)
        error_message = None
        for namespace, injections in _by_namespace(due).items():
            try:
                expired = await run_blocking(self._renew_rules, namespace, injections, lease_end)
                for injection in expired:
                    if injection.is_installed:
                        injection.lost_reason = "its nftables rules have expired or were deleted"
            except NamespaceGoneError:
                continue  # `ended_early` reports it.
            except CommandError as error:
                error_message = str(error)
        if error_message:
            raise InjectionFailed(f"cannot extend the lease of the nftables rules: {error_message}")

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose namespace, interface, service or rules are gone."""
        injections = dict(self._injections)
        ended: dict[tuple[str, str], str | TargetGone] = {
            key_and_target: injection.lost_reason
            for key_and_target, injection in injections.items()
            if injection.lost_reason
        }
        locations = {injection.original_location for injection in injections.values()}
        gone_by_location = await run_blocking(_find_gone_locations, locations)
        for key_and_target, injection in injections.items():
            if gone := gone_by_location.get(injection.original_location):
                ended[key_and_target] = gone
            elif injection.follower is not None and injection.follower.loss is not None:
                ended[key_and_target] = TargetGone(injection.follower.loss)
            elif injection.follower is not None and injection.follower.absence is not None:
                ended.setdefault(key_and_target, TargetGone(injection.follower.absence, may_return=True))
        return ended

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the current values of the injection's counters."""
        injection = self._injections.get((key, target))
        if injection is None or not injection.may_be_active:
            return {"affected": 0}
        try:
            current = await run_blocking(undo.read_effect, injection.location.namespace, self._table, injection.name)
        except CommandError, NamespaceGoneError:
            current = {"affected": 0}
        total = dict(injection.effect)
        counters.add(total, current)
        return total

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection and release its namespace."""
        injection = self._injections.pop((key, target), None)
        if injection is not None:
            await self._stop_host_watcher(injection)
            if injection.follower is not None:
                await injection.follower.stop()
            injection.probe_tags.close()
            if injection.namespace_fd is not None:
                os.close(injection.namespace_fd)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each injection of this fault type whose rules are active in the kernel.

        The search covers the peer's own namespace, the namespaces that `ip netns` lists, and the namespaces of known
        injections. Rules that belong to no known injection get the target `network:<injection name>`.
        """
        known_by_name = {injection.name: key_and_target for key_and_target, injection in self._injections.items()}
        namespaces = [injection.location.namespace for injection in self._injections.values()]
        active_keys_by_name = await run_blocking(live_rules.find_live_injections, self._table, self.type, namespaces)
        return [known_by_name.get(name, (key, f"network:{name}")) for name, key in active_keys_by_name.items()]

    @staticmethod
    async def _translate_errors[T](operation: Awaitable[T]) -> T:
        try:
            return await operation
        except CommandError as error:
            raise InjectionFailed(f"nftables rejected the rules: {error}") from None

    @staticmethod
    async def _stop_host_watcher(injection: NetworkInjection) -> None:
        if injection.host_watcher is not None:
            await injection.host_watcher.stop()
            injection.host_watcher = None


def _by_namespace(injections: Iterable[NetworkInjection]) -> dict[NetNamespace, list[NetworkInjection]]:
    groups: dict[NetNamespace, list[NetworkInjection]] = {}
    for injection in injections:
        groups.setdefault(injection.location.namespace, []).append(injection)
    return groups


def _traffic_key(target: str, selection: Selection) -> str:
    """Return the key of resolved traffic. The target does not suffice, since it may name only an interface."""
    return f"{target} {selection.label}"


def _find_gone_locations(locations: Iterable[TargetLocation]) -> dict[TargetLocation, TargetGone]:
    """Return the locations whose namespace or interface no longer exists. The call blocks."""
    gone = {}
    for location in locations:
        try:
            indexes = {name: index for index, name in netns.call_in(location.namespace, socket.if_nameindex)}
        except NamespaceGoneError as error:
            gone[location] = TargetGone(str(error))
            continue
        except CommandError:  # The namespace exists, but cannot be inspected now.
            continue
        current_index = indexes.get(location.interface)
        # A new interface with the same name lacks the qdisc, whereas rules match it by that name.
        was_replaced = location.interface_index not in (0, current_index)
        if location.interface and (current_index is None or was_replaced):
            gone[location] = TargetGone(f"the interface {location.interface} was deleted or renamed")
    return gone


def _pin_namespace(injection: NetworkInjection) -> None:
    """Keep the injection's namespace alive by opening it, and refer to it through the descriptor from now on.

    This function runs in a worker thread. It stores the descriptor instead of returning it, because a result would be
    lost if the awaiting task were cancelled.
    """
    injection.namespace_fd = netns.open_namespace(injection.location.namespace)
    injection.location = replace(
        injection.location,
        namespace=replace(injection.location.namespace, path=f"/proc/self/fd/{injection.namespace_fd}"),
    )


def _delete_rules_batch(batch: Sequence[tuple[NetworkInjection, UndoStep]]) -> list[dict[str, int] | Exception]:
    """Delete the rules of several injections, and return the final counters or the error of each.

    This function runs in a worker thread. It also adds the counters to each injection's effect, because the result
    would be lost if the awaiting task were cancelled.
    """
    outcomes = undo.delete_rules([step for _, step in batch])
    for (injection, _), outcome in zip(batch, outcomes, strict=True):
        if isinstance(outcome, dict):
            counters.add(injection.effect, outcome)
    return list(outcomes)


def _remaining_lease_seconds(lease_end: float) -> float:
    seconds = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
    if seconds <= 0:
        raise Refused("the lease has ended")
    return seconds


class PacketFilterFault[NetworkParametersT: NetworkParameters](NftFault[NetworkParametersT]):
    """A fault that only drops or rejects packets. Its target is `network:<description of the matched packets>`."""

    def __init__(
        self,
        catalog: FaultType,
        parameters: type[NetworkParametersT],
        host: Host,
        make_action: Callable[[NetworkParametersT], PacketAction],
    ) -> None:
        """Create the fault. `make_action` derives the packet action from the parameters."""
        super().__init__(catalog, parameters, host)
        self._make_action = make_action

    def packet_match(self, parameters: NetworkParametersT, interface: str | None) -> PacketMatch:
        """Return the conditions that the parameters specify."""
        return build_packet_match(parameters, interface, getattr(parameters, "direction", "outgoing"))

    def packet_action(self, parameters: NetworkParametersT) -> PacketAction:
        """Return the action that was configured for this fault type."""
        return self._make_action(parameters)


def build_packet_match(parameters: NetworkParameters, interface: str | None, direction: str) -> PacketMatch:
    """Convert parameters into the conditions that select packets. The condition on remote hosts is left unset."""
    return PacketMatch(
        interface=interface,
        protocol=parameters.protocol,
        ports=tuple(port_range(port) for port in parameters.ports or ()),
        local_ports=tuple(port_range(port) for port in parameters.local_ports or ()),
        incoming=direction in ("both", "incoming"),
        outgoing=direction in ("both", "outgoing"),
    )
