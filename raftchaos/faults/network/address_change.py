"""The `address_change` fault, which moves a dependency to a new address in the eyes of one service.

It is a partition from the old addresses, plus the rules of `address_rules`. The counter `affected` is the number of
dropped packets and of changed DNS records. Its parameters are defined in `raftchaos.faults.catalog.address_change`.

A move that a sound client could not follow is refused: a name from /etc/hosts or a local cache daemon, a long TTL, or a
new address that a trial connection does not reach.

The revert is a second move. It closes the connections to the new address. A client that got there by a lookup can get
back by one, but may need the same cue, a timeout, which `AddressChange.drain` provides.

These limits remain:

- Only DNS over UDP is changed. A program with its own resolver for TCP, TLS or HTTPS keeps the old address, and is
  blamed. Discovery sees no lookup there.
- IPv6 needs the UDP checksum, so responses that arrive over IPv6 keep their TTL.
- A rule reaches 255 bytes into a packet. A response with more than about eight addresses, or with long aliases, is
  refused.
- Only a regular end drains. After a halt, the end of a lease or a beat of a pulse, a client that waits for a timeout
  may keep the new address.
- If all processes are killed, the connections to the new address stay open until the next start. They keep working by
  a default route, or else time out.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from ipaddress import IPv4Address
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.network.moved_addresses import Address, moved_address
from raftchaos.common.system.threads import run_blocking
from raftchaos.common.text import join_names
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.address_change import FAULT, AddressChangeParameters
from raftchaos.faults.discovery import service_dns
from raftchaos.faults.discovery.service_dns import Answer
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import pods
from raftchaos.faults.machine.procfs import oldest_pid
from raftchaos.faults.netstack import netns, nftables
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.network import temporary_routes, undo
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.rules import address_rules, selection_rules
from raftchaos.faults.rules.address_rules import RETURNED_COUNTER, STALE_COUNTER, Moves
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, RuleSpec, drop_action
from raftchaos.faults.target_cache import TargetCache
from raftchaos.faults.traffic import Selection, Traffic

_MAX_ADDRESSES: Final = 8
"""Each address takes about two hundred rules."""
_TRIAL_TIMEOUT_SECONDS: Final = 0.5
_DOCKER_DNS: Final = IPv4Address("127.0.0.11")
_DOCKER_TTL_SECONDS: Final = 600
"""The TTL that Docker gives every container's name. It is no promise: a new container has a new address at once."""
_MIN_RETURN_SECONDS: Final = 10.0
"""The least time that clients get to leave a new address."""


@dataclass(frozen=True, slots=True)
class _Plan:
    """The addresses that move for one target."""

    moves: Moves
    trial_ports: dict[Address, list[int]]
    """For each new address, the dependency's ports."""


@dataclass(slots=True)
class _Move:
    """The state of one injection, beyond its rules."""

    plan: _Plan
    namespace_inode: int
    routes: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    began_at: float = field(default_factory=time.monotonic)
    return_ends_at: float | None = None
    """The latest end of the return in seconds of `time.monotonic`, or None if it has not begun."""


class AddressChange(NftFault[AddressChangeParameters]):
    """A fault that changes a dependency's address. Its target is `network:<namespace>,service=<name>,to=<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, AddressChangeParameters, host)
        self._plans: TargetCache[_Plan] = TargetCache()
        self._moves: dict[str, _Move] = {}
        """The state of each injection, by the name of its rules."""

    def packet_match(self, parameters: AddressChangeParameters, interface: str | None) -> PacketMatch:
        """Match both directions. The rules see addresses before NAT, so they spare the connections to a new one."""
        return PacketMatch()

    def packet_action(self, parameters: AddressChangeParameters) -> PacketAction:
        """Drop the packets silently."""
        return drop_action(100)

    def narrow_traffic(
        self,
        parameters: AddressChangeParameters,
        node: NodeContext,
        target: str,
        selection: Selection,
        traffic: Traffic,
    ) -> tuple[Selection, Traffic]:
        """Keep the addresses to which the name leads, and stop following the dependency to others."""
        capabilities.require(["addressRules"], f"change the address of {parameters.name}")
        client = traffic.client
        pids = client.pids or next(pods.pod_pids(pod) for pod in node.pods if str(pod) == client.namespace.pod)
        settings = service_dns.read_resolver_settings(oldest_pid(pids), parameters.name)
        answers = netns.call_in(client.namespace, partial(service_dns.look_up, parameters.name, settings))
        endpoints = traffic.destinations or frozenset()
        moves = plan_moves(parameters, answers, {endpoint.address for endpoint in endpoints})
        old_endpoints = frozenset(endpoint for endpoint in endpoints if endpoint.address in moves)
        ports = {new: sorted(port for address, port in old_endpoints if address == old) for old, new in moves.items()}
        self._plans[target] = _Plan(moves, ports)
        # Behind a sidecar, the rules would follow NAT, and take the new address for the old one.
        return replace(selection, dependency=None), replace(traffic, destinations=old_endpoints, sidecar=None)

    def dry_run(self, parameters: AddressChangeParameters, target: str) -> str:
        """Say which addresses would change."""
        changes = [f"from {old} to {new}" for old, new in self._plans[target].moves.items()]
        return f"moves {parameters.name} {join_names(changes)}, for {parameters.service} only"

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return the step that closes the connections to the new addresses, and deletes the rules."""
        (step,) = super().undo_steps(key, target)
        injection = self._injections[key, target]
        plan = self._plans[target]
        move = _Move(plan, injection.location.namespace.inode)
        # The revert of a second fault with the same addresses would close the connections of the first.
        if not self._is_in_use(move):
            step["closed_addresses"] = list(map(str, plan.moves.values()))
        self._moves[injection.name] = move
        return [step]

    def _is_in_use(self, move: _Move) -> bool:
        """Return whether another injection has one of these new addresses in the same namespace."""
        neighbors = [other for other in self._moves.values() if other.namespace_inode == move.namespace_inode]
        return any(other.plan.trial_ports.keys() & move.plan.trial_ports.keys() for other in neighbors)

    async def prepare(self, injection: NetworkInjection, parameters: AddressChangeParameters) -> None:
        """Add the routes that the new addresses need."""
        move = self._moves[injection.name]
        if "closed_addresses" not in injection.steps[0]:
            raise InjectionFailed(f"another fault has moved {parameters.name} in the same network namespace")
        try:
            await self.call_in_namespace(injection, partial(temporary_routes.add_routes, move.routes, move.plan.moves))
        except OSError as error:
            raise InjectionFailed(
                f"the new address of {parameters.name} needs a route, which cannot be added: {error}",
                hint="load the module tun, and let the peer open /dev/net/tun",
            ) from None

    def extra_rules(self, rule_spec: RuleSpec) -> str:
        """Return the rules that change the DNS responses, and translate the new addresses."""
        assert rule_spec.packet_match.traffic is not None
        traffic = rule_spec.packet_match.traffic
        moves = self._moves[rule_spec.name].plan.moves
        return address_rules.render_moves(
            rule_spec.table, rule_spec.name, traffic.client.owner, moves, traffic.destinations or ()
        )

    async def inject(
        self, key: str, target: str, parameters: AddressChangeParameters, seed: int, lease_end: float
    ) -> None:
        """Install the rules, and check that a new address works. Otherwise the service would be blamed for that."""
        await super().inject(key, target, parameters, seed, lease_end)
        injection = self._injections[key, target]
        trial_ports = self._moves[injection.name].plan.trial_ports
        endpoints = [Endpoint(address, port) for address, ports in trial_ports.items() for port in ports]
        if not await self.call_in_namespace(injection, partial(_accepts_connection, endpoints)):
            raise InjectionFailed(
                f"{parameters.dependency} could not be reached at its new address {endpoints[0].address}",
                hint="a firewall, a service mesh or a load balancer in the service's network namespace may prevent it",
            )

    def needs_draining(self, key: str, target: str) -> bool:
        """Return True, because a new address leads nowhere after the revert."""
        return True

    async def drain(self, key: str, target: str) -> bool:
        """Move the name back, and keep the new addresses silent. Return whether a client may still have one.

        Some clients look a name up again only after a timeout, and a host without a default route would refuse their
        calls at once. They get as long to move back as they had to move.
        """
        injection = self._injections[key, target]
        move = self._moves[injection.name]
        if not injection.is_installed:  # A pulse is dormant.
            return False
        round_ends_at = time.monotonic() + limits.REDIRECT_DRAIN_SECONDS
        if move.return_ends_at is None:
            moved_seconds = time.monotonic() - move.began_at
            return_seconds = min(max(moved_seconds, _MIN_RETURN_SECONDS), limits.MAX_DRAIN_SECONDS)
            move.return_ends_at = time.monotonic() + return_seconds
            await self._begin_return(injection, move)
        await asyncio.sleep(round_ends_at - time.monotonic())
        read = partial(nftables.read_counters, self._table, injection.name, (STALE_COUNTER, RETURNED_COUNTER))
        counted = {name for name, (packets, _) in (await self.call_in_namespace(injection, read)).items() if packets}
        # If one worker has kept the address, then so may the others, which have not called yet.
        has_returned = counted == {RETURNED_COUNTER}
        return not has_returned and time.monotonic() < move.return_ends_at

    async def _begin_return(self, injection: NetworkInjection, move: _Move) -> None:
        """End the partition and the changes to DNS, and make the clients of the new addresses connect again."""
        assert injection.follower is not None  # The parameters name a service.
        await injection.follower.stop()  # It would put the old addresses back into the partition.
        nothing = replace(injection.follower.traffic, destinations=frozenset())
        script = selection_rules.render_sets(self._table, injection.name, nothing)
        script += address_rules.render_return(self._table, injection.name)
        await self._translate_errors(run_blocking(nftables.refill_sets, injection.location.namespace, script))
        new_addresses = set(map(str, move.plan.moves.values()))
        await self.call_in_namespace(injection, partial(undo.close_connections_to, new_addresses))

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Close the connections to the new addresses, and delete the rules and routes."""
        effect = await super().revert(key, target)
        if injection := self._injections.get((key, target)):
            await run_blocking(self._moves[injection.name].routes.close)
        return effect

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection, and delete its routes if the reaper has reverted it."""
        injection = self._injections.get((key, target))
        move = None if injection is None else self._moves.pop(injection.name, None)
        await super().forget(key, target)
        if move is not None:
            await run_blocking(move.routes.close)


def plan_moves(parameters: AddressChangeParameters, answers: Sequence[Answer], servers: Iterable[Address]) -> Moves:
    """Return a new address for each of the dependency's addresses, `servers`, that DNS gives for its name.

    Raises:
        NotFound: The name does not lead to the dependency.
        Refused: A sound client could not follow the change.
    """
    name = parameters.name
    server_addresses = set(servers)
    moves: dict[Address, Address] = {}
    for server, records in answers:
        last_offset = max(record.offset for record in records)  # A name server may rotate the records.
        for old, ttl_seconds, _ in records:
            if old not in server_addresses or old in moves:
                continue
            is_container = (server, ttl_seconds) == (_DOCKER_DNS, _DOCKER_TTL_SECONDS)
            if ttl_seconds > parameters.max_ttl_seconds and not is_container:
                raise Refused(
                    f"DNS allows clients to keep the address of {name} for {ttl_seconds} s, "
                    f"expected at most {parameters.max_ttl_seconds} s",
                    hint="lower its TTL, or give address_change a larger maxTtlSeconds, and its step as much more time",
                )
            if old.is_loopback or old.is_link_local:
                raise Refused(f"{name} resolves to {old}, which cannot move", hint="name a server on another address")
            new = moved_address(old, moves.values())
            if new is None or len(moves) == _MAX_ADDRESSES or last_offset > address_rules.MAX_ADDRESS_OFFSET:
                raise Refused(
                    f"the DNS response for {name} has too many addresses or aliases to be changed",
                    hint="use `partition` to test the loss of single servers",
                )
            moves[old] = new
    if not moves:
        addresses = sorted({str(record.address) for answer in answers for record in answer.records})
        raise NotFound(
            f"the name servers of {parameters.service} give {join_names(addresses, 3) or 'no address'} for {name}, "
            f"expected an address of {parameters.dependency}",
            hint="give the name that is in the service's configuration",
        )
    return moves


def _accepts_connection(endpoints: Sequence[Endpoint]) -> bool:
    """Return whether any of the endpoints accepts a connection. A firewall may close the other ports of a server."""
    for address, port in endpoints:
        with contextlib.suppress(OSError), socket.create_connection((str(address), port), _TRIAL_TIMEOUT_SECONDS):
            return True
    return False


def make(host: Host) -> AddressChange:
    """Create the fault."""
    return AddressChange(host)
