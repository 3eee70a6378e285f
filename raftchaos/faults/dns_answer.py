"""The fault dns_answer: other answers to lookups. Its parameters are in `model.faults.dns_answer`.

A helper process runs the resolver; rules in nftables, live until the lease ends, redirect the questions to it.
"""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path
from typing import Any

from raftchaos.errors import InjectionFailed, NotFound
from raftchaos.faults.base import Host, Lost, NodeContext
from raftchaos.faults.network import guard, nftables, places, rules, undo, where
from raftchaos.faults.network.dns import matches
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.processes.selecting import target as shortened
from raftchaos.faults.recent import Recent
from raftchaos.faults.resources.helper_fault import HelperFault
from raftchaos.faults.threads import blocking
from raftchaos.faults.undo_records import Step
from raftchaos.files import read_regular
from raftchaos.model.faults.dns_answer import FAULT, DnsAnswerParameters
from raftchaos.model.safety import SELF_HARM

_DEFAULT_SERVER = "127.0.0.1"
"""What resolv.conf(5) says of a file without a name server."""
_RESOLV_CONF = 64 * 1024  # bytes; a container controls its own


class DnsAnswer(HelperFault[DnsAnswerParameters]):
    """The target is `network:<namespace,>dns`: a namespace has one at a time."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, DnsAnswerParameters, host)
        self._table = rules.table_of(host.owner)
        self._places: Recent[Place] = Recent()
        self._rules: dict[tuple[str, str], Step] = {}
        self._beginning: dict[str, dict[str, Any]] = {}
        self._turned: dict[tuple[str, str], float] = {}
        """Where the questions are turned to the resolver, for certain, with the end that the kernel knows."""
        self._lapsed: set[tuple[str, str]] = set()

    def resolve(self, parameters: DnsAnswerParameters, node: NodeContext) -> tuple[str, ...]:
        """The namespaces. Refused if this peer would not find other peers by name any more, unless the experiment
        disarms that check."""
        _, named = guard.split_cluster(self._host.cluster_addresses())
        found = []
        for place in where.places_of(parameters.namespace, node.pods):
            if place.own and SELF_HARM not in node.disarmed:
                guard.check_names({name for name, _ in named if matches(name, parameters.names)})
            target = shortened("network", ",".join([*where.said_of(place), "dns"]))
            self._places[target] = place
            found.append(target)
        return tuple(sorted(found))

    def undo_steps(self, key: str, target: str) -> list[Step]:
        """Delete the rules, end the resolver, and delete the rules again: the resolver may just have made them."""
        place = self._places[target]
        name = rules.name_of(self.type, key, target)
        turned = {"do": "network.rules", "table": self._table, "name": name, "inode": place.inode, "path": place.path}
        self._rules[key, target] = turned
        return [turned, *super().undo_steps(key, target), turned]

    async def inject(self, key: str, target: str, parameters: DnsAnswerParameters, seed: int, lease_end: float) -> None:
        """Start the resolver, which redirects the questions to itself once it listens."""
        step = self._rules[key, target]
        self._lapsed.discard((key, target))
        told = {"comment": rules.comment_of(key, self.type), "deadline": lease_end}
        self._beginning[target] = {**step, **told}
        await super().inject(key, target, parameters, seed, lease_end)
        self._turned[key, target] = lease_end

    def order(self, wanted: DnsAnswerParameters, target: str, files: list[str]) -> dict[str, Any]:
        """What is replaced, and where."""
        return {
            **self._beginning.pop(target),
            "servers": wanted.servers or servers_of(self._places[target]),
            "names": [name.lower() for name in wanted.names],
            "addresses": wanted.addresses or [],
            "error": wanted.error or "",
            "ttlSeconds": wanted.ttl_seconds,
        }

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Delete the rules, end the resolver, and delete the rules that it may just have made."""
        self._turned.pop((key, target), None)
        await self._delete_rules(key, target)
        effect = await super().revert(key, target)
        await self._delete_rules(key, target)
        return effect

    async def _delete_rules(self, key: str, target: str) -> None:
        step = self._rules.get((key, target))
        if step is not None:
            await blocking(undo.delete_use, step)

    async def renew(self, lease_end: float) -> None:
        """Resolvers first; the rules of a dead one expire."""
        await super().renew(lease_end)
        problem = ""
        for pair, step in list(self._rules.items()):
            left = lease_end - time.clock_gettime(time.CLOCK_BOOTTIME)
            due = pair in self._turned and rules.to_renew(self._turned[pair], lease_end)
            if left > 0 and due and self.has_helper(*pair):
                renewal = partial(nftables.renew, step["table"], [step["name"]], left)
                try:
                    gone = await blocking(places.inside, undo.place_of(step), renewal)
                    if pair in self._turned:
                        self._turned[pair] = lease_end
                        self._lapsed.update([pair] if gone else [])
                except CommandFailed as error:  # the others are renewed all the same
                    problem = str(error)
                except PlaceGone:
                    self._lapsed.add(pair)
        if problem:
            raise InjectionFailed(f"the rules of the resolver cannot be renewed: {problem}")

    async def lost(self) -> Lost:
        """Also uses whose questions no longer reach the resolver."""
        gone = dict.fromkeys(self._lapsed, "its rules in nftables, or its network namespace, are gone")
        return {**gone, **await super().lost()}

    async def forget(self, key: str, target: str) -> None:
        """Drop what is kept of one use."""
        self._rules.pop((key, target), None)
        self._lapsed.discard((key, target))
        await super().forget(key, target)


def servers_of(place: Place) -> list[str]:
    """The name servers that programs of a namespace ask, as its resolv.conf says. Raises `NotFound`."""
    named = place.path.removeprefix(f"{places.NAMED}/")
    own = place.path.replace("/ns/net", "/root/etc") if named == place.path else f"/etc/netns/{named}"
    for path in (f"{own}/resolv.conf", "/etc/resolv.conf"):
        try:
            lines = read_regular(Path(path), _RESOLV_CONF).decode(errors="replace").splitlines()
        except OSError:
            continue
        words = [line.split() for line in lines]
        return [each[1] for each in words if len(each) > 1 and each[0] == "nameserver"][:3] or [_DEFAULT_SERVER]
    raise NotFound("found no resolv.conf that names the servers", hint="name them as `servers`")


def make(host: Host) -> DnsAnswer:
    """The fault, done by a resolver of ours and nftables."""
    return DnsAnswer(host)
