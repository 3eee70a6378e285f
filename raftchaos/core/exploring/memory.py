"""What the next leader gets of a search, beyond what people read."""

from __future__ import annotations

import zlib
from math import floor, log2
from typing import Final

from msgspec import Struct
from msgspec.msgpack import encode
from msgspec.structs import replace

from raftchaos.core.exploring.baseline import Baseline
from raftchaos.core.exploring.contests import Numbers, Standing
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.proofs import Proof
from raftchaos.core.exploring.sets import Field
from raftchaos.core.exploring.turns import Schedule
from raftchaos.model.weak_spots import Faults, Findings
from raftchaos.records.record import unpack

_UNLOGGED_DUELS: Final = 4  # that the last leader may have begun after it last wrote


class Counts(Struct, array_like=True):
    """What came to one proxy."""

    requests: int = 0
    marked: int = 0
    rewritten: int = 0
    other: int = 0
    calls: int = 0


class _Endpoint(Struct, array_like=True):
    name: str
    baseline: Baseline
    routes: dict[str, list[Faults]]
    cleared: list[tuple[Faults, int]]
    proofs: list[tuple[Faults, Proof]]


class Memory(Struct, array_like=True):
    """`Findings.memory`, once it is unpacked."""

    dealt: int = 0
    """Tickets, by all leaders."""
    unsure: float = 0.0
    """Failures that faults may have caused, beyond those that are known."""
    numbers: Numbers | None = None
    schedule: Schedule | None = None
    standings: list[Standing] = []
    odd: list[Faults] = []
    proxies: dict[str, Counts] = {}
    endpoints: list[_Endpoint] = []
    injected: dict[int, tuple[int, int]] = {}
    """For each fault, the sums of its `Injected`: changed, and answered."""


def written(memory: Memory, endpoints: list[Endpoint], most: int) -> bytes:
    """At most `most` bytes, if the duels fit: the proofs that are least advanced are left out first."""
    least = 0
    while True:
        kept = [_kept(endpoint, least) for endpoint in endpoints]
        data = zlib.compress(encode(replace(memory, endpoints=kept)), 1)  # `pack` takes no numbers as keys
        if len(data) <= most or not endpoints:
            return data
        least = 4 * least + 8
        if not any(one.proofs for one in kept):
            endpoints = endpoints[: len(endpoints) // 2]


def _kept(endpoint: Endpoint, least: int) -> _Endpoint:
    proofs = [
        # rounded down to few bits, which take little room
        (
            faults,
            replace(proof, money=2.0 ** floor(log2(proof.money)), streak=min(proof.streak, 32), out=0, out_alone=0),
        )
        for faults, proof in endpoint.proofs.items()
        if proof.drawn > least
    ]
    cleared = list(endpoint.suspects.cleared.items())
    return _Endpoint(endpoint.name, endpoint.baseline, endpoint.routes.to, cleared, proofs)


def read(known: Findings, field: Field) -> tuple[Memory, list[Endpoint]]:
    """What the last leader left, less what its unfinished tickets may have lost."""
    try:
        memory = unpack(zlib.decompress(known.memory), Memory) if known.memory else Memory()
    except (ValueError, zlib.error):  # of another release: the weak spots are all that is known
        memory = Memory(numbers=Numbers(taken=100))
    if memory.numbers is not None:
        memory.numbers = Numbers(taken=memory.numbers.taken + _UNLOGGED_DUELS)
    for standing in memory.standings:
        if not standing.duel.won:
            standing.duel.interrupt()
    if memory.schedule is not None and memory.schedule.trial is not None:
        memory.schedule.trial.money /= 2
    endpoints = []
    for kept in memory.endpoints:
        endpoint = Endpoint(kept.name, field, kept.baseline, kept.routes)
        endpoint.suspects.cleared = dict(kept.cleared)
        endpoint.proofs = dict(kept.proofs)
        for proof in endpoint.proofs.values():
            proof.bet(True, field.goal)
        endpoint.plan()
        endpoints.append(endpoint)
    memory.endpoints = []
    return memory, endpoints
