"""The base classes of the faults that consist of nftables rules.

The rules match packets by host, port and interface, count them, and expire with the lease.
"""

from __future__ import annotations

import os
import time
from abc import abstractmethod
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Generic, TypeVar

from raftchaos.errors import InjectionFailed, NotFound, Refused, RevertFailed
from raftchaos.faults import effects
from raftchaos.faults.base import CatalogueFault, Host, Lost, NodeContext, check_found
from raftchaos.faults.network import guard, names, nftables, places, rules, scan, undo, where
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.putting import Said, put_rules, refill_sets
from raftchaos.faults.network.rules import Deed, Network, Traffic
from raftchaos.faults.recent import Recent
from raftchaos.faults.threads import Together, blocking
from raftchaos.faults.undo_records import Step
from raftchaos.model.faults import FaultType
from raftchaos.model.parameters.network import NamespaceParameters
from raftchaos.model.safety import SELF_HARM

P = TypeVar("P", bound=NamespaceParameters)


@dataclass(frozen=True, slots=True)
class Spot:
    """The namespace and interface to which a target was resolved."""

    place: Place
    interface: str
    disarmed: bool
    """Whether the experiment has disarmed the `selfHarm` safety check."""
    index: int = 0
    """The index of the interface, which survives a rename, or 0 if the fault does not need it."""


@dataclass(slots=True)
class Use:
    """The state of one injection of a network fault."""

    spot: Spot
    name: str
    """The prefix of the names of the injection's nftables objects."""
    steps: list[Step]
    on: bool = False
    """Whether the rules may exist in the kernel."""
    put: bool = False
    """Whether the rules are known to exist and their deletion has not begun."""
    until: float = 0.0
    """The end of the lease that the kernel currently knows (CLOCK_BOOTTIME)."""
    lost: str = ""
    """The reason why the injection ended without being reverted, or an empty string."""
    held: int | None = None
    """A descriptor that keeps a pod's namespace, and thus the rules' counters, alive if the pod is deleted."""
    queued: bool = False
    """Whether the injection needs the peer's qdisc on its interface."""
    counted: dict[str, int] = field(default_factory=lambda: {"touched": 0})
    watch: names.NameWatch | None = None


class RulesFault(CatalogueFault[P], Generic[P]):
    """A fault made of nftables rules. Subclasses define which packets match and what happens to them."""

    holds_deadline = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._owner = host.owner
        self._table = rules.table_of(host.owner)
        self._putting: Together[Said, None] = Together(lambda batch: put_rules(batch, host.inherited))
        self._deleting = Together(_delete)
        self._resolved: Recent[Spot] = Recent()
        self._uses: dict[tuple[str, str], Use] = {}

    # ---- Hooks for subclasses

    @abstractmethod
    def traffic(self, parameters: P, interface: str) -> Traffic:
        """Return the conditions that select packets, except for the remote hosts."""

    @abstractmethod
    def deed(self, parameters: P) -> Deed:
        """Return the action to apply to the selected packets."""

    def spots(self, parameters: P, namespace: Place, disarmed: bool, networks: Sequence[Network]) -> dict[str, Spot]:
        """Return the location of each target in a namespace, by target name.

        `networks` holds the addresses of the remote hosts. Raises `NotFound` or `Refused`.
        """
        interface = parameters.interface or ""
        if interface:
            where.check_interface(namespace, interface)
        return {
            where.target("network", namespace, parameters, parameters.remote_hosts): Spot(
                namespace, interface, disarmed
            )
        }

    def look_at_net(
        self, parameters: P, packet_match: Traffic, is_own_namespace: bool, cluster: Sequence[tuple[guard.Address, int]]
    ) -> None:
        """Raise `Refused` if the fault would cut this peer off from its cluster."""
        guard.check(packet_match, own=is_own_namespace, cluster=cluster, ephemeral=where.ephemeral_ports())

    async def prepare(self, injection: Use, parameters: P) -> None:
        """Set up anything that must exist before the rules are installed."""

    # ---- The `Fault` protocol

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """Return the targets in each selected namespace. All host names must be resolvable."""
        networks, host_names = names.split(parameters.remote_hosts or ())
        networks += names.look_up_now(host_names)
        locations: dict[str, Spot] = {}
        for namespace in where.places_of(parameters.namespace, node.pods):
            locations |= self.spots(parameters, namespace, SELF_HARM in node.disarmed, networks)
        for location in locations.values():
            cluster_endpoints, _ = guard.split_cluster(self._host.cluster_addresses())
            self._check(parameters, location, networks, cluster_endpoints)
        for target, location in locations.items():
            self._resolved[target] = location
        return tuple(sorted(locations))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Register the injection and return the steps that delete its rules."""
        location = self._resolved.get(target)
        if location is None:
            raise NotFound(f"the target {target} was not resolved before")
        injection = self._uses[key, target] = Use(location, rules.name_of(self.type, key, target), [])
        injection.steps = self.steps_of(injection)
        return list(injection.steps)

    def steps_of(self, injection: Use) -> list[Step]:
        """Return the undo steps of an injection, in the order in which its changes are made."""
        namespace = injection.spot.place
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
        injection = self._uses[key, target]
        await self._stop_watch(injection)
        injection.counted = {"touched": 0}
        networks, host_names = names.split(parameters.remote_hosts or ())
        networks += await names.look_up(host_names)

        async def check(addresses: Sequence[Network]) -> None:
            """Authorize the addresses, because a name may resolve differently than when it was last checked."""
            if host_names:
                await check_found(target, parameters.with_remote_hosts(list(map(str, addresses))))

        await check(networks)
        cluster_endpoints, cluster_names = guard.split_cluster(self._host.cluster_addresses())
        cluster_endpoints += await names.ports_of(cluster_names)
        packet_match = replace(
            self._check(parameters, injection.spot, networks, cluster_endpoints), named=bool(host_names)
        )
        comment = rules.comment_of(key, self.type)
        injection.on = True
        injection.lost = ""
        if injection.spot.place.pod and injection.held is None:
            await self._said(blocking(_hold, injection))
        await self.prepare(injection, parameters)
        rule_spec = rules.Use(self._table, injection.name, comment, packet_match, self.deed(parameters))
        text = rules.rules_text(rule_spec, _left(lease_end))
        await self._said(self._putting.do((injection.spot.place, text)))
        injection.until = lease_end
        injection.put = True
        if host_names:

            async def add_addresses(addresses: list[Network]) -> None:
                self._check(parameters, injection.spot, addresses, cluster_endpoints)
                await check(addresses)
                hosts = rules.hosts_text(self._table, injection.name, addresses)
                await self._said(blocking(refill_sets, injection.spot.place, hosts, self._host.inherited))

            injection.watch = names.NameWatch(host_names, networks, add_addresses)

    def _check(
        self, parameters: P, location: Spot, networks: Sequence[Network], cluster: Sequence[tuple[guard.Address, int]]
    ) -> Traffic:
        """Return the complete packet match, including hosts. Raises `Refused` if it would isolate the peer."""
        packet_match = self.traffic(parameters, location.interface)
        if parameters.remote_hosts is not None:
            packet_match = replace(packet_match, hosts=tuple(networks))
        if not location.disarmed and not location.place.pod:  # A pod may be isolated completely.
            self.look_at_net(parameters, packet_match, location.place.own, cluster)
        return packet_match

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Run the undo steps as the reaper would, and return the rules' counters as the effect."""
        injection = self._uses.get((key, target))
        if injection is None:
            return {"touched": 0}
        injection.put = False
        await self._stop_watch(injection)
        problems = []
        for step in reversed(injection.steps):
            try:
                await self._undo(injection, step)
            except RevertFailed as error:
                problems.append(str(error))
        if problems:
            raise RevertFailed("; ".join(problems))
        injection.on = False
        return dict(injection.counted)

    async def _undo(self, injection: Use, step: Step) -> None:
        step = {**step, "path": injection.spot.place.path}
        if step["do"] == "network.rules":
            await self._deleting.do((injection, step))
        else:
            await blocking(undo.remove_queue, step)

    async def renew(self, lease_end: float) -> None:
        """Extend the lease of the rules, in one batch per namespace. Expired rules are not revived."""
        by_namespace: dict[Place, dict[str, Use]] = {}
        for injection in self._uses.values():
            if injection.put and not injection.lost and rules.to_renew(injection.until, lease_end):
                by_namespace.setdefault(injection.spot.place, {})[injection.name] = injection
        failure = None
        for namespace, injections in by_namespace.items():
            try:
                renewal = partial(nftables.renew, self._table, list(injections), _left(lease_end))
                expired = await blocking(places.inside, namespace, renewal)
                for name, injection in injections.items():
                    injection.until = lease_end
                    if name in expired and injection.put:
                        injection.lost = "its rules in nftables have lapsed, or were deleted"
            except PlaceGone as error:
                for injection in injections.values():
                    injection.lost = str(error)
            except CommandFailed as error:
                failure = str(error)
        if failure:
            raise InjectionFailed(f"the lease of the rules cannot be extended: {failure}")

    async def lost(self) -> Lost:
        """Return the injections that could not be renewed because their rules are gone."""
        return {key_and_target: injection.lost for key_and_target, injection in self._uses.items() if injection.lost}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the current values of the injection's counters."""
        injection = self._uses.get((key, target))
        if injection is None or not injection.on:
            return {"touched": 0}
        try:
            current = await blocking(undo.counted, injection.spot.place, self._table, injection.name)
        except (CommandFailed, PlaceGone):
            current = {"touched": 0}
        total = dict(injection.counted)
        effects.add(total, current)
        return total

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection and release its namespace."""
        injection = self._uses.pop((key, target), None)
        if injection is not None:
            await self._stop_watch(injection)
            if injection.held is not None:
                os.close(injection.held)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return this peer's active rules in its own namespace, in named ones, and in those that it uses."""
        by_name = {injection.name: key_and_target for key_and_target, injection in self._uses.items()}
        namespaces = [injection.spot.place for injection in self._uses.values()]
        live_keys = await blocking(scan.live_uses, self._table, self.type, namespaces)
        return [by_name.get(name, (key, f"network:{name}")) for name, key in live_keys.items()]

    @staticmethod
    async def _said(operation: Awaitable[object]) -> None:
        try:
            await operation
        except PlaceGone as error:
            raise NotFound(str(error)) from None
        except CommandFailed as error:
            raise InjectionFailed(f"nftables rejected the rules: {error}") from None

    @staticmethod
    async def _stop_watch(injection: Use) -> None:
        if injection.watch is not None:
            await injection.watch.stop()
            injection.watch = None


def _hold(injection: Use) -> None:
    """Keep the injection's namespace open.

    The descriptor is stored by the worker thread itself, because the awaiting task may be canceled.
    """
    injection.held = places.opened(injection.spot.place)
    injection.spot = replace(
        injection.spot, place=replace(injection.spot.place, path=f"/proc/self/fd/{injection.held}")
    )


def _delete(batch: Sequence[tuple[Use, Step]]) -> list[dict[str, int] | Exception]:
    """Delete the rules of several injections.

    The final counters are stored by the worker thread itself, because the awaiting task may be canceled.
    """
    outcomes = undo.delete_rules([step for _, step in batch])
    for (injection, _), outcome in zip(batch, outcomes, strict=True):
        if isinstance(outcome, dict):
            effects.add(injection.counted, outcome)
    return list(outcomes)


def _left(lease_end: float) -> float:
    seconds = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
    if seconds <= 0:
        raise Refused("the lease has ended")
    return seconds
