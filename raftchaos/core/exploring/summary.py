"""What people read of a search: a cell for each fault and pair, what each proxy sees, what faults multiply."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from math import comb, sqrt
from statistics import median
from typing import Final

from raftchaos.core.exploring.baseline import LOOK
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.memory import Counts
from raftchaos.core.exploring.proofs import SWEPT, Proof
from raftchaos.core.exploring.sets import Field
from raftchaos.core.exploring.traffic import SILENT
from raftchaos.core.judging.duel import good_needed
from raftchaos.model.weak_spots import Cell, Doubt, Faults, Findings, Passing, Reach, State, Strain, WeakSpot, to_settle

_BLIND: Final = (Passing.DROPPED, Passing.REWRITTEN, Passing.NOT_HTTP)
_ORDER: Final = (State.NEVER_TOGETHER, State.HELD, State.UNDECIDED, State.OPEN)
"""Of the states that a set has at the endpoints, its cell has the last."""


def reach(field: Field, counts: Mapping[str, Counts], endpoints: Sequence[Endpoint]) -> tuple[Reach, ...]:
    """What becomes of the header on the way to each proxy; nothing before enough requests had it."""
    found = []
    for proxy in field.at:
        at = counts.get(proxy, Counts())
        if not at.requests:
            passing = Passing.NOT_HTTP if at.other else Passing.UNUSED
        elif not at.marked:
            passing = Passing.REWRITTEN if at.rewritten else Passing.DROPPED
        else:
            passing = Passing.SOMETIMES if _loses(proxy, at, endpoints) else Passing.ARRIVES
        found.append(Reach(proxy, passing, at.requests, at.marked, at.calls))
    return tuple(found)


def _loses(proxy: str, at: Counts, endpoints: Sequence[Endpoint]) -> bool:
    """Whether more requests come without a ticket than the others would send if they did as participants do."""
    if not at.rewritten and any(one.detours.certain and proxy not in one.baseline.untouched for one in endpoints):
        return False  # an open breaker has sent the others there, while participants were not counted
    expected = variance = 0.0
    for baseline in (endpoint.baseline for endpoint in endpoints):
        looked, calls = max(1, baseline.looked), baseline.calls.get(proxy, 0)
        missed = 1 - baseline.users.get(proxy, 0) / looked
        expected += baseline.others * calls / looked
        variance += (baseline.others / looked) ** 2 * (calls * missed + 1)
    beyond = at.requests - at.marked - expected
    return max(beyond - 3 * sqrt(variance), at.rewritten) > 5 + 0.1 * at.requests


def cells(
    field: Field,
    endpoints: Sequence[Endpoint],
    spots: Sequence[WeakSpot],
    suspected: Mapping[Faults, tuple[int, int]],
    passing: Mapping[str, Passing],
    ended: bool,
) -> Iterator[Cell]:
    """`suspected`: with the requests and failures of their duels. `ended`: nothing is open any longer."""
    largest = min(2, field.exploration.at_once)
    proofs: dict[Faults, list[tuple[Endpoint, Proof]]] = {}
    for endpoint in endpoints:
        for faults, proof in _proofs(endpoint, largest):
            proofs.setdefault(faults, []).append((endpoint, proof))
    broken = {spot.faults: spot.arms[0] for spot in spots}
    for faults in (cell.faults for cell in to_settle(field.exploration, Findings(weak_spots=tuple(spots)))):
        if faults in broken:
            yield Cell(faults, State.BROKEN, broken[faults].requests, broken[faults].failed)
        elif field.odd.hit(faults):
            yield Cell(faults, State.UNDECIDED, *_sums(proofs.get(faults, ())), Doubt.ERROR_TEXT)
        elif faults in suspected and not ended:
            yield Cell(faults, State.SUSPECTED, *suspected[faults])
        elif faults in proofs:
            yield _cell(faults, proofs[faults], ended)
        elif passing:
            yield _unmet(field, faults, passing)


def _proofs(endpoint: Endpoint, largest: int) -> Iterator[tuple[Faults, Proof]]:
    """Of its sets up to this size. One that has had no faults yet has settled nothing that it uses."""
    if endpoint.baseline.looked < LOOK:
        return ((faults, Proof()) for faults in takewhile(lambda one: len(one) <= largest, endpoint.routes.sets()))
    return ((faults, proof) for faults, proof in endpoint.proofs.items() if len(faults) <= largest)


def _sums(proofs: Sequence[tuple[Endpoint, Proof]]) -> tuple[int, int]:
    return sum(proof.touched for _, proof in proofs), sum(proof.failed for _, proof in proofs)


def if_injected(injected: Mapping[int, tuple[int, int]], cell: Cell) -> Cell:
    """A set does not hold if one of its faults has changed nothing, or left most requests that drew it as they were."""
    counts = (injected.get(fault, (0, 0)) for fault in cell.faults)
    if cell.state is State.HELD and any(2 * changed <= answered for changed, answered in counts):
        return Cell(cell.faults, State.UNDECIDED, cell.touched, cell.failed, Doubt.NO_EFFECT)
    return cell


def _cell(faults: Faults, proofs: list[tuple[Endpoint, Proof]], ended: bool) -> Cell:
    healthy = [one for one in proofs if one[1].held or not one[0].baseline.sick] or proofs
    rank, doubt = 0, Doubt.NONE
    for endpoint, proof in healthy:
        if proof.held:
            state = State.HELD
        elif not ended and not endpoint.baseline.sick and endpoint.is_open(faults, proof):
            state = State.OPEN
        elif proof.apart and proof.doubt(endpoint.noisy):
            state = State.NEVER_TOGETHER
        else:
            state = State.UNDECIDED
            doubt = endpoint.doubt(proof) if doubt in (Doubt.NONE, Doubt.RARE) else doubt
        rank = max(rank, _ORDER.index(state))
    if _ORDER[rank] is State.NEVER_TOGETHER and len(faults) == 1:  # requests without faults have reached its proxy
        return Cell(faults, State.UNDECIDED, 0, 0, Doubt.RARE)
    return Cell(faults, _ORDER[rank], *_sums(healthy), doubt if _ORDER[rank] is State.UNDECIDED else Doubt.NONE)


def _unmet(field: Field, faults: Faults, passing: Mapping[str, Passing]) -> Cell:
    """The cell of a set that no endpoint examines. Requests may use it unseen, if it cannot be told or dealt."""
    blind = any(fault not in field.everybody and passing[field.proxy[fault]] in _BLIND for fault in faults)
    unused = any(passing[field.proxy[fault]] is Passing.UNUSED for fault in faults)
    if not unused and (blind or field.everybody.issuperset(faults)):
        return Cell(faults, State.UNDECIDED, 0, 0, Doubt.RARE)
    return Cell(faults, State.NEVER_TOGETHER, 0, 0)


def used_together(field: Field, endpoints: Sequence[Endpoint], cell: Cell) -> Cell:
    """The cell of a search that only looks: it counts the requests that reached all of its proxies."""
    if cell.state is not State.OPEN:
        return cell
    proxies = [field.proxy[fault] for fault in cell.faults if fault not in field.everybody]
    count = sum(one.history.reaching(one.history.having(()), proxies) for one in endpoints)
    return Cell(cell.faults, State.OPEN if count else State.NEVER_TOGETHER, count, 0)


def strains(field: Field, endpoints: Sequence[Endpoint]) -> Iterator[Strain]:
    """The faults that bring half as many calls again to their proxy, keep twice as many requests open, or make them
    wait long."""
    weights = [(one.baseline, one.baseline.others + one.baseline.looked) for one in endpoints]
    usual_ms = sum(weight * baseline.usual_ms for baseline, weight in weights)
    for fault, proxy in enumerate(field.proxy):
        without = calls = 1.0
        extra_ms = wait_ms = 0.0
        for baseline, weight in weights:
            samples, users = baseline.alone.get(fault, ()), baseline.users.get(proxy, 0)
            if len(samples) < 2:
                continue
            before, now = baseline.calls[proxy] / users if users else 1.0, median(count for _, count in samples)
            if now / before > calls / without or calls == without:
                without, calls = before, max(before, now)
            # on a busy machine any request may take long, also those without faults that a sample was compared with
            least_ms = sorted(ms for ms, _ in samples)[len(samples) // 4]
            if least_ms >= 20:
                share = 1.0 if fault in field.everybody else users / baseline.looked
                extra_ms += weight * share * baseline.extra_ms(fault)
                if 2 * share * least_ms >= baseline.usual_ms:
                    wait_ms = max(wait_ms, share * least_ms)
        factor = 1 + extra_ms / usual_ms if usual_ms else 1.0
        strain = Strain(fault, round(without, 1), round(float(calls), 1), round(factor, 1), round(wait_ms, 1))
        if calls >= 1.5 * without or factor >= 2 or strain.piles_up:
            yield strain


def unsearched(endpoints: Sequence[Endpoint]) -> tuple[str, ...]:
    """The busiest of the endpoints that get no faults, without those that a stray request has named."""
    left = [one for one in endpoints if not one.usable and one.baseline.others + one.baseline.looked >= 3]
    return tuple(one.name for one in sorted(left, key=lambda one: -one.baseline.others - one.baseline.looked)[:4])


def unsearched_share(endpoints: Sequence[Endpoint], requests: int, participants: int) -> float:
    """Of all requests, those of the endpoints that were never looked at, known or not."""
    looked = sum(one.baseline.others for one in endpoints if one.baseline.looked >= LOOK)
    return round(max(0, requests - participants - looked) / max(1, requests), 2)


def remaining_seconds(field: Field, endpoints: Sequence[Endpoint]) -> float | None:
    """About how long the slowest endpoint needs for its open sets, turn after turn; None if that is unknown."""
    longest: dict[int | None, float] = {}
    for endpoint in endpoints:
        if endpoint.baseline.looked < LOOK or endpoint.baseline.sick or endpoint.participants < SILENT:
            continue
        needs: dict[int | None, list[float]] = {}
        for faults, proof in endpoint.proofs.items():
            if endpoint.is_open(faults, proof):
                need = SWEPT if len(faults) > 2 else good_needed(proof.money, field.goal)
                needs.setdefault(field.turn_of(faults), []).append(need * (proof.drawn + 4) / (proof.touched + 4))
        at_once = min(4, len(endpoint.routes.to)) if field.exploration.at_once > 1 else 1
        per_ticket = 0.6 * (at_once + comb(at_once, 2))
        for turn, some in needs.items():
            tickets = 1.2 * max(*some, sum(some) / max(1.0, per_ticket))
            longest[turn] = max(longest.get(turn, 0.0), tickets / endpoint.participants)
    return float(round(sum(longest.values()))) if longest else None
