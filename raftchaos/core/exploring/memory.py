"""The checkpoint from which a new leader resumes a search.

It is stored compressed in `Findings.memory`, and holds the internal state that the user-visible findings lack. The
outcomes of the previous leader's last trials are unknown, so loading penalizes every statistical test that was in
progress. This keeps the tests valid.
"""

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

_UNLOGGED_TESTS: Final = 4
"""The number of tests that the previous leader may have started after its last checkpoint."""
_ASSUMED_TESTS_IF_UNREADABLE: Final = 100
_MAX_STORED_STREAK: Final = 32
_COMPRESSION_LEVEL: Final = 1


class Counts(Struct, array_like=True):
    """The traffic that has arrived at one proxy during the whole search."""

    requests: int = 0
    marked: int = 0
    """The number of requests that carried a trial token."""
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
    """The decoded contents of `Findings.memory`."""

    dealt: int = 0
    """The number of trials that all leaders together have issued."""
    unsure: float = 0.0
    """An estimate of the failures that faults may have caused in addition to the known ones."""
    numbers: Numbers | None = None
    schedule: Schedule | None = None
    standings: list[Standing] = []
    odd: list[Faults] = []
    proxies: dict[str, Counts] = {}
    endpoints: list[_Endpoint] = []
    injected: dict[int, tuple[int, int]] = {}
    """For each fault, the totals of `InjectionCounts.changed` and `InjectionCounts.answered`."""


def written(checkpoint: Memory, endpoints: list[Endpoint], max_bytes: int) -> bytes:
    """Encode a checkpoint together with as much of the endpoints' state as fits into `max_bytes`.

    The evidence with the fewest trials is dropped first, then whole endpoints. The tests in progress are always
    included, even if they exceed the limit.
    """
    trial_cutoff = 0
    while True:
        stored = [_kept(endpoint, trial_cutoff) for endpoint in endpoints]
        # `pack` cannot be used here, because it rejects integer keys.
        data = zlib.compress(encode(replace(checkpoint, endpoints=stored)), _COMPRESSION_LEVEL)
        if len(data) <= max_bytes or not endpoints:
            return data
        trial_cutoff = 4 * trial_cutoff + 8
        if not any(endpoint.proofs for endpoint in stored):
            endpoints = endpoints[: len(endpoints) // 2]


def _kept(endpoint: Endpoint, trial_cutoff: int) -> _Endpoint:
    """Return an endpoint's checkpoint, with the evidence of the sets that had more than `trial_cutoff` trials."""
    sets = [
        (faults, _compact(evidence)) for faults, evidence in endpoint.proofs.items() if evidence.drawn > trial_cutoff
    ]
    abandoned_tests = list(endpoint.suspects.cleared.items())
    return _Endpoint(endpoint.name, endpoint.baseline, endpoint.routes.to, abandoned_tests, sets)


def _compact(evidence: Proof) -> Proof:
    """Return evidence that compresses well: its e-value is rounded down to a power of two."""
    e_value = 2.0 ** floor(log2(evidence.money))
    return replace(evidence, money=e_value, streak=min(evidence.streak, _MAX_STORED_STREAK), out=0, out_alone=0)


def read(findings: Findings, space: Field) -> tuple[Memory, list[Endpoint]]:
    """Restore the previous leader's state, assuming the worst about the trials that it left unfinished."""
    try:
        checkpoint = unpack(zlib.decompress(findings.memory), Memory) if findings.memory else Memory()
    except (ValueError, zlib.error):
        # Another release wrote the checkpoint, so only the weak spots are known.
        checkpoint = Memory(numbers=Numbers(taken=_ASSUMED_TESTS_IF_UNREADABLE))
    if checkpoint.numbers is not None:
        checkpoint.numbers = Numbers(taken=checkpoint.numbers.taken + _UNLOGGED_TESTS)
    for test in checkpoint.standings:
        if not test.duel.won:
            test.duel.interrupt()
    if checkpoint.schedule is not None and checkpoint.schedule.trial is not None:
        checkpoint.schedule.trial.money /= 2
    endpoints = []
    for stored in checkpoint.endpoints:
        endpoint = Endpoint(stored.name, space, stored.baseline, stored.routes)
        endpoint.suspects.cleared = dict(stored.cleared)
        endpoint.proofs = dict(stored.proofs)
        for evidence in endpoint.proofs.values():
            evidence.bet(True, space.goal)
        endpoint.plan()
        endpoints.append(endpoint)
    checkpoint.endpoints = []
    return checkpoint, endpoints
