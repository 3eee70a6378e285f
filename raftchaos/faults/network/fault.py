"""Faults made of nftables rules: they match hosts, ports and interfaces, count packets, and expire with the lease."""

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
    """Where a target is, as it was resolved."""

    place: Place
    interface: str
    disarmed: bool
    """The net against harm to the peer itself is off."""
    index: int = 0
    """The number of the interface, which it keeps when it is renamed; 0 if nobody needs it."""


@dataclass(slots=True)
class Use:
    """One use of a fault on one target."""

    spot: Spot
    name: str
    """Of its rules."""
    steps: list[Step]
    on: bool = False
    """Its rules are there, or may be."""
    put: bool = False
    """Its rules are there for certain, and nobody has begun to delete them."""
    until: float = 0.0
    """The end that the kernel knows."""
    lost: str = ""
    """Why it is off although nobody took it back."""
    held: int | None = None
    """Keeps the network of a pod, and what the rules there count, although the pod may go."""
    queued: bool = False
    """It needs our queueing discipline on its interface."""
    counted: dict[str, int] = field(default_factory=lambda: {"touched": 0})
    watch: names.NameWatch | None = None


class RulesFault(CatalogueFault[P], Generic[P]):
    """Subclasses say which packets, and what happens to them."""

    holds_deadline = True

    def __init__(self, catalogue: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalogue, parameters, host)
        self._owner = host.owner
        self._table = rules.table_of(host.owner)
        self._putting: Together[Said, None] = Together(lambda some: put_rules(some, host.inherited))
        self._deleting = Together(_delete)
        self._resolved: Recent[Spot] = Recent()
        self._uses: dict[tuple[str, str], Use] = {}

    # ---- what subclasses say

    @abstractmethod
    def traffic(self, wanted: P, interface: str) -> Traffic:
        """Which packets, apart from the hosts."""

    @abstractmethod
    def deed(self, wanted: P) -> Deed:
        """What happens to them."""

    def spots(self, wanted: P, place: Place, disarmed: bool, networks: Sequence[Network]) -> dict[str, Spot]:
        """Every target in a namespace and where it is; `networks` are the hosts' addresses. Raises `NotFound` and
        `Refused`."""
        interface = wanted.interface or ""
        if interface:
            where.check_interface(place, interface)
        return {where.target("network", place, wanted, wanted.remote_hosts): Spot(place, interface, disarmed)}

    def look_at_net(self, wanted: P, traffic: Traffic, own: bool, cluster: Sequence[tuple[guard.Address, int]]) -> None:
        """Raises `Refused` for traffic that must not be touched."""
        guard.check(traffic, own=own, cluster=cluster, ephemeral=where.ephemeral_ports())

    async def prepare(self, use: Use, wanted: P) -> None:
        """Set up what the rules need."""

    # ---- the fault

    def resolve(self, parameters: P, node: NodeContext) -> tuple[str, ...]:
        """The selected packets, one target for each namespace; all host names must resolve."""
        networks, host_names = names.split(parameters.remote_hosts or ())
        networks += names.look_up_now(host_names)
        spots: dict[str, Spot] = {}
        for place in where.places_of(parameters.namespace, node.pods):
            spots |= self.spots(parameters, place, SELF_HARM in node.disarmed, networks)
        for spot in spots.values():
            known, _ = guard.split_cluster(self._host.cluster_addresses())
            self._check(parameters, spot, networks, known)
        for target, spot in spots.items():
            self._resolved[target] = spot
        return tuple(sorted(spots))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Delete the rules, by their name, the table and the inode of the namespace."""
        spot = self._resolved.get(target)
        if spot is None:
            raise NotFound(f"the target {target} was not resolved before")
        use = self._uses[key, target] = Use(spot, rules.name_of(self.type, key, target), [])
        use.steps = self.steps_of(use)
        return list(use.steps)

    def steps_of(self, use: Use) -> list[Step]:
        """The undo steps of one use, in the order of the injection."""
        place = use.spot.place
        return [
            {"do": "network.rules", "table": self._table, "name": use.name, "inode": place.inode, "path": place.path}
        ]

    async def inject(self, key: str, target: str, parameters: P, seed: int, lease_end: float) -> None:
        """Look up the host names, check the traffic again, and add rules that the kernel ends with the lease."""
        use = self._uses[key, target]
        await self._stop_watch(use)
        use.counted = {"touched": 0}
        networks, host_names = names.split(parameters.remote_hosts or ())
        networks += await names.look_up(host_names)

        async def check(addresses: Sequence[Network]) -> None:
            """A name may lead elsewhere since it was checked."""
            if host_names:
                await check_found(target, parameters.with_remote_hosts(list(map(str, addresses))))

        await check(networks)
        known, cluster_names = guard.split_cluster(self._host.cluster_addresses())
        known += await names.ports_of(cluster_names)
        traffic = replace(self._check(parameters, use.spot, networks, known), named=bool(host_names))
        comment = rules.comment_of(key, self.type)
        use.on, use.lost = True, ""
        if use.spot.place.pod and use.held is None:
            await self._said(blocking(_hold, use))
        await self.prepare(use, parameters)
        said = rules.Use(self._table, use.name, comment, traffic, self.deed(parameters))
        text = rules.rules_text(said, _left(lease_end))
        await self._said(self._putting.do((use.spot.place, text)))
        use.until, use.put = lease_end, True
        if host_names:

            async def take_up(found: list[Network]) -> None:
                self._check(parameters, use.spot, found, known)
                await check(found)
                hosts = rules.hosts_text(self._table, use.name, found)
                await self._said(blocking(refill_sets, use.spot.place, hosts, self._host.inherited))

            use.watch = names.NameWatch(host_names, networks, take_up)

    def _check(
        self, wanted: P, spot: Spot, networks: Sequence[Network], cluster: Sequence[tuple[guard.Address, int]]
    ) -> Traffic:
        """The traffic, hosts included. Raises `Refused`."""
        traffic = self.traffic(wanted, spot.interface)
        if wanted.remote_hosts is not None:
            traffic = replace(traffic, hosts=tuple(networks))
        if not spot.disarmed and not spot.place.pod:  # a pod may be cut off from everything
            self.look_at_net(wanted, traffic, spot.place.own, cluster)
        return traffic

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Carry out the undo steps as the reaper would; what the rules have counted is the effect."""
        use = self._uses.get((key, target))
        if use is None:
            return {"touched": 0}
        use.put = False
        await self._stop_watch(use)
        problems = []
        for step in reversed(use.steps):
            try:
                await self._undo(use, step)
            except RevertFailed as error:
                problems.append(str(error))
        if problems:
            raise RevertFailed("; ".join(problems))
        use.on = False
        return dict(use.counted)

    async def _undo(self, use: Use, step: Step) -> None:
        step = {**step, "path": use.spot.place.path}
        if step["do"] == "network.rules":
            await self._deleting.do((use, step))
        else:
            await blocking(undo.remove_queue, step)

    async def renew(self, lease_end: float) -> None:
        """Extend the rules, those of a namespace together. What has ended stays ended."""
        together: dict[Place, dict[str, Use]] = {}
        for use in self._uses.values():
            if use.put and not use.lost and rules.to_renew(use.until, lease_end):
                together.setdefault(use.spot.place, {})[use.name] = use
        problem = None
        for place, uses in together.items():
            try:
                renewal = partial(nftables.renew, self._table, list(uses), _left(lease_end))
                gone = await blocking(places.inside, place, renewal)
                for name, use in uses.items():
                    use.until = lease_end
                    if name in gone and use.put:
                        use.lost = "its rules in nftables have lapsed, or were deleted"
            except PlaceGone as error:
                for use in uses.values():
                    use.lost = str(error)
            except CommandFailed as error:
                problem = str(error)
        if problem:
            raise InjectionFailed(f"the lease of the rules cannot be extended: {problem}")

    async def lost(self) -> Lost:
        """Uses that could not be renewed because their rules are gone."""
        return {pair: use.lost for pair, use in self._uses.items() if use.lost}

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """The counters as they stand."""
        use = self._uses.get((key, target))
        if use is None or not use.on:
            return {"touched": 0}
        try:
            now = await blocking(undo.counted, use.spot.place, self._table, use.name)
        except (CommandFailed, PlaceGone):
            now = {"touched": 0}
        total = dict(use.counted)
        effects.add(total, now)
        return total

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        use = self._uses.pop((key, target), None)
        if use is not None:
            await self._stop_watch(use)
            if use.held is not None:
                os.close(use.held)

    async def observe(self) -> list[tuple[str, str]] | None:
        """This peer's live rules: in its own namespace, the named ones, and those in use."""
        known = {use.name: pair for pair, use in self._uses.items()}
        used = [use.spot.place for use in self._uses.values()]
        found = await blocking(scan.live_uses, self._table, self.type, used)
        return [known.get(name, (key, f"network:{name}")) for name, key in found.items()]

    @staticmethod
    async def _said(work: Awaitable[object]) -> None:
        try:
            await work
        except PlaceGone as error:
            raise NotFound(str(error)) from None
        except CommandFailed as error:
            raise InjectionFailed(f"nftables did not take the rules: {error}") from None

    @staticmethod
    async def _stop_watch(use: Use) -> None:
        if use.watch is not None:
            await use.watch.stop()
            use.watch = None


def _hold(use: Use) -> None:
    """Here, in the thread, as the caller may be cancelled meanwhile."""
    use.held = places.opened(use.spot.place)
    use.spot = replace(use.spot, place=replace(use.spot.place, path=f"/proc/self/fd/{use.held}"))


def _delete(parts: Sequence[tuple[Use, Step]]) -> list[dict[str, int] | Exception]:
    """Keeps the counts here, in the thread: the caller may be cancelled meanwhile."""
    outcomes = undo.delete_rules([step for _, step in parts])
    for (use, _), outcome in zip(parts, outcomes, strict=True):
        if isinstance(outcome, dict):
            effects.add(use.counted, outcome)
    return list(outcomes)


def _left(lease_end: float) -> float:
    left = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
    if left <= 0:
        raise Refused("the lease has ended")
    return left
