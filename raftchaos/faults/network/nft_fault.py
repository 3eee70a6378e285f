"""The base classes of the faults that consist of nftables rules.

The rules match packets by host, port and interface, count them, and expire with the *lease*, the time until which the
node may keep faults active.

An *injection* is one fault on one target. Its *effect* is a set of counters, of which `touched` is the number of
affected packets. Its *undo steps* are plain data that let the *reaper*, a watchdog process, revert it. A *peer* is the
raftchaos daemon on a node.

`PacketFilterFault` is the ready-made subclass for faults that only drop or reject packets.
"""

from __future__ import annotations

import os
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Generic, TypeVar

from raftchaos.errors import InjectionFailed, NotFound, Refused, RevertFailed
from raftchaos.faults.base import CatalogueFault, EndedInjections, Host, NodeContext, check_discovered_target
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.network import (
    host_resolver,
    live_rules,
    netns,
    nftables,
    ruleset,
    self_isolation_check,
    target_resolver,
    undo,
)
from raftchaos.faults.network.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.network.nftables import NamespacedScript, install_rules, refill_sets
from raftchaos.faults.network.ruleset import Network, PacketAction, PacketMatch
from raftchaos.faults.runtime import counters
from raftchaos.faults.runtime.target_cache import TargetCache
from raftchaos.model.faults.base import FaultType
from raftchaos.model.faults.network_base import NamespaceParameters, NetworkParameters, port_range
from raftchaos.model.spec.safety import SELF_HARM
from raftchaos.threads import Batcher, run_blocking

P = TypeVar("P", bound=NamespaceParameters)

NetworkParametersT = TypeVar("NetworkParametersT", bound=NetworkParameters)


@dataclass(frozen=True, slots=True)
class TargetLocation:
    """The namespace and interface to which a target was resolved."""

    namespace: NetNamespace
    interface: str
    allows_self_harm: bool
    """Whether the experiment has turned off the `selfHarm` safety check, which keeps the peer reachable."""
    interface_index: int = 0
    """The index of the interface, which survives a rename, or 0 if the fault does not need it."""


@dataclass(slots=True)
class NetworkInjection:
    """The state of one injection of a network fault."""

    location: TargetLocation
    name: str
    """The prefix of the names of the injection's nftables objects."""
    steps: list[UndoStep]
    may_be_active: bool = False
    """Whether the rules may exist in the kernel."""
    is_installed: bool = False
    """Whether the rules are known to exist and their deletion has not begun."""
    expires_at: float = 0.0
    """The time at which the kernel will deactivate the rules, in seconds of CLOCK_BOOTTIME."""
    lost_reason: str = ""
    """The reason why the injection ended without being reverted, or an empty string."""
    namespace_fd: int | None = None
    """A descriptor that keeps a pod's namespace, and thus the rules' counters, alive if the pod is deleted."""
    uses_qdisc: bool = False
    """Whether the injection needs the peer's qdisc on its interface."""
    effect: dict[str, int] = field(default_factory=lambda: {"touched": 0})
    host_watcher: host_resolver.HostWatcher | None = None


class NftFault(CatalogueFault[P], Generic[P]):
    """A fault made of nftables rules. Subclasses define which packets match and what happens to them."""

    holds_deadline = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._owner = host.owner_id
        self._table = ruleset.table_name(host.owner_id)
        self._install_batcher: Batcher[NamespacedScript, None] = Batcher(
            lambda batch: install_rules(batch, host.inherited_fds)
        )
        self._delete_batcher = Batcher(_delete_rules_batch)
        self._resolved: TargetCache[TargetLocation] = TargetCache()
        self._injections: dict[tuple[str, str], NetworkInjection] = {}

    # ---- Hooks for subclasses

    @abstractmethod
    def packet_match(self, parameters: P, interface: str) -> PacketMatch:
        """Return the conditions that select packets, except for the remote hosts."""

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
        """Raise `Refused` if the fault would cut this peer off from its cluster."""
        self_isolation_check.check_packet_match(
            packet_match, own=is_own_namespace, cluster=cluster, ephemeral=target_resolver.ephemeral_ports()
        )

    async def prepare(self, injection: NetworkInjection, parameters: P) -> None:
        """Set up anything that must exist before the rules are installed."""

    # ---- The `Fault` protocol

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Return the targets in each selected namespace. All host names must be resolvable."""
        networks, host_names = host_resolver.split_hosts(parameters.remote_hosts or ())
        networks += host_resolver.resolve_names_blocking(host_names)
        locations: dict[str, TargetLocation] = {}
        for namespace in target_resolver.resolve_namespaces(parameters.namespace, node.pods):
            locations |= self.locate_targets(parameters, namespace, SELF_HARM in node.disarmed, networks)
        for location in locations.values():
            cluster_endpoints, _ = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
            self._checked_match(parameters, location, networks, cluster_endpoints)
        for target, location in locations.items():
            self._resolved[target] = location
        return tuple(sorted(locations))

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Register the injection and return the steps that delete its rules."""
        location = self._resolved.get(target)
        if location is None:
            raise NotFound(f"the target {target} has not been resolved")
        injection = self._injections[key, target] = NetworkInjection(
            location, ruleset.injection_name(self.type, key, target), []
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
        await self._stop_host_watcher(injection)
        injection.effect = {"touched": 0}
        networks, host_names = host_resolver.split_hosts(parameters.remote_hosts or ())
        networks += await host_resolver.resolve_names(host_names)

        async def authorize(addresses: Sequence[Network]) -> None:
            """Check the permission for these addresses. A name may resolve differently than at the last check."""
            if host_names:
                await check_discovered_target(target, parameters.with_remote_hosts(list(map(str, addresses))))

        await authorize(networks)
        cluster_endpoints, cluster_names = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
        cluster_endpoints += await host_resolver.resolve_endpoints(cluster_names)
        packet_match = replace(
            self._checked_match(parameters, injection.location, networks, cluster_endpoints),
            has_host_names=bool(host_names),
        )
        comment = ruleset.format_comment(key, self.type)
        injection.may_be_active = True
        injection.lost_reason = ""
        if injection.location.namespace.pod and injection.namespace_fd is None:
            await self._translate_errors(run_blocking(_pin_namespace, injection))
        await self.prepare(injection, parameters)
        rule_spec = ruleset.RuleSpec(self._table, injection.name, comment, packet_match, self.packet_action(parameters))
        text = ruleset.render_rules(rule_spec, _remaining_lease_seconds(lease_end))
        await self._translate_errors(self._install_batcher.submit((injection.location.namespace, text)))
        injection.expires_at = lease_end
        injection.is_installed = True
        if host_names:

            async def add_addresses(addresses: list[Network]) -> None:
                self._checked_match(parameters, injection.location, addresses, cluster_endpoints)
                await authorize(addresses)
                hosts = ruleset.render_host_sets(self._table, injection.name, addresses)
                await self._translate_errors(
                    run_blocking(refill_sets, injection.location.namespace, hosts, self._host.inherited_fds)
                )

            injection.host_watcher = host_resolver.HostWatcher(host_names, networks, add_addresses)

    def _checked_match(
        self,
        parameters: P,
        location: TargetLocation,
        networks: Sequence[Network],
        cluster: Sequence[tuple[self_isolation_check.Address, int]],
    ) -> PacketMatch:
        """Return the complete packet match, including hosts. Raises `Refused` if it would isolate the peer."""
        packet_match = self.packet_match(parameters, location.interface)
        if parameters.remote_hosts is not None:
            packet_match = replace(packet_match, hosts=tuple(networks))
        if not location.allows_self_harm and not location.namespace.pod:  # A pod may be isolated completely.
            self.check_self_isolation(parameters, packet_match, location.namespace.is_own, cluster)
        return packet_match

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Run the undo steps as the reaper would, and return the rules' counters as the effect."""
        injection = self._injections.get((key, target))
        if injection is None:
            return {"touched": 0}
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
        return dict(injection.effect)

    async def _run_undo_step(self, injection: NetworkInjection, step: UndoStep) -> None:
        step = {**step, "path": injection.location.namespace.path}
        if step["do"] == "network.rules":
            await self._delete_batcher.submit((injection, step))
        else:
            await run_blocking(undo.remove_qdisc, step)

    async def renew(self, lease_end: float) -> None:
        """Extend the lease of the rules, in one batch per namespace. Expired rules are not revived."""
        by_namespace: dict[NetNamespace, dict[str, NetworkInjection]] = {}
        for injection in self._injections.values():
            if (
                injection.is_installed
                and not injection.lost_reason
                and ruleset.needs_renewal(injection.expires_at, lease_end)
            ):
                by_namespace.setdefault(injection.location.namespace, {})[injection.name] = injection
        failure = None
        for namespace, injections in by_namespace.items():
            try:
                renewal = partial(nftables.renew, self._table, list(injections), _remaining_lease_seconds(lease_end))
                expired = await run_blocking(netns.call_in, namespace, renewal)
                for name, injection in injections.items():
                    injection.expires_at = lease_end
                    if name in expired and injection.is_installed:
                        injection.lost_reason = "its nftables rules have expired or were deleted"
            except NamespaceGoneError as error:
                for injection in injections.values():
                    injection.lost_reason = str(error)
            except CommandError as error:
                failure = str(error)
        if failure:
            raise InjectionFailed(f"cannot extend the lease of the nftables rules: {failure}")

    async def ended_early(self) -> EndedInjections:
        """Return the injections that could not be renewed because their rules are gone."""
        return {
            key_and_target: injection.lost_reason
            for key_and_target, injection in self._injections.items()
            if injection.lost_reason
        }

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the current values of the injection's counters."""
        injection = self._injections.get((key, target))
        if injection is None or not injection.may_be_active:
            return {"touched": 0}
        try:
            current = await run_blocking(undo.read_effect, injection.location.namespace, self._table, injection.name)
        except (CommandError, NamespaceGoneError):
            current = {"touched": 0}
        total = dict(injection.effect)
        counters.add(total, current)
        return total

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection and release its namespace."""
        injection = self._injections.pop((key, target), None)
        if injection is not None:
            await self._stop_host_watcher(injection)
            if injection.namespace_fd is not None:
                os.close(injection.namespace_fd)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return this peer's active rules in its own namespace, in named namespaces and in those of its injections."""
        by_name = {injection.name: key_and_target for key_and_target, injection in self._injections.items()}
        namespaces = [injection.location.namespace for injection in self._injections.values()]
        live_keys = await run_blocking(live_rules.find_live_injections, self._table, self.type, namespaces)
        return [by_name.get(name, (key, f"network:{name}")) for name, key in live_keys.items()]

    @staticmethod
    async def _translate_errors(operation: Awaitable[object]) -> None:
        try:
            await operation
        except NamespaceGoneError as error:
            raise NotFound(str(error)) from None
        except CommandError as error:
            raise InjectionFailed(f"nftables rejected the rules: {error}") from None

    @staticmethod
    async def _stop_host_watcher(injection: NetworkInjection) -> None:
        if injection.host_watcher is not None:
            await injection.host_watcher.stop()
            injection.host_watcher = None


def _pin_namespace(injection: NetworkInjection) -> None:
    """Keep the injection's namespace open.

    The descriptor is stored by the worker thread itself, because the awaiting task may be canceled.
    """
    injection.namespace_fd = netns.open_namespace(injection.location.namespace)
    injection.location = replace(
        injection.location,
        namespace=replace(injection.location.namespace, path=f"/proc/self/fd/{injection.namespace_fd}"),
    )


def _delete_rules_batch(batch: Sequence[tuple[NetworkInjection, UndoStep]]) -> list[dict[str, int] | Exception]:
    """Delete the rules of several injections.

    The final counters are stored by the worker thread itself, because the awaiting task may be canceled.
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


class PacketFilterFault(NftFault[NetworkParametersT], Generic[NetworkParametersT]):
    """A fault that needs only nftables rules. Its target is `network:<selected packets>`."""

    def __init__(
        self,
        catalogue: FaultType,
        parameters: type[NetworkParametersT],
        host: Host,
        make_action: Callable[[NetworkParametersT], PacketAction],
    ) -> None:
        """Create the fault. `make_action` derives the packet action from the parameters."""
        super().__init__(catalogue, parameters, host)
        self._make_action = make_action

    def packet_match(self, parameters: NetworkParametersT, interface: str) -> PacketMatch:
        """Return the conditions that the parameters specify."""
        return build_packet_match(parameters, interface, getattr(parameters, "direction", "outgoing"))

    def packet_action(self, parameters: NetworkParametersT) -> PacketAction:
        """Return the action that was configured for this fault type."""
        return self._make_action(parameters)


def build_packet_match(parameters: NetworkParameters, interface: str, direction: str) -> PacketMatch:
    """Convert parameters into the conditions that select packets, except for the remote hosts."""
    return PacketMatch(
        interface=interface,
        protocol=parameters.protocol or "",
        ports=tuple(port_range(port) for port in parameters.ports or ()),
        local_ports=tuple(port_range(port) for port in parameters.local_ports or ()),
        incoming=direction in ("both", "incoming"),
        outgoing=direction in ("both", "outgoing"),
    )
