"""How soon the search finds the hidden weak spots of simulated services, and at what price, beside simpler searches.

    python benchmarks/explore.py [--seeds 1000-1011] [--dependencies 5 15 40] [--minutes 30] [--only search]
    python benchmarks/explore.py --errors 200

500 requests a second, of which 5 % may take part. All searches get reports and deal tickets four times a second. The
constants of the search were chosen on seeds below 10.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import combinations
from math import inf
from pathlib import Path
from random import Random
from statistics import median_low
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.core.explore.confirmation import PairedTestRunner, PairedTestState
from raftchaos.core.explore.messages import Assignment, EndpointAssignment, TrialReport
from raftchaos.core.explore.request_rates import allocate_shares, trials_per_assignment
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.trial_tracker import TrialTracker
from raftchaos.model.explore.findings import MAX_TOLERATED_FAILURE_SHARE, Exploration, FaultSet, FaultSetState
from tests.support.exploration.null_scenarios import reports_false_tolerance, reports_false_weak_spot
from tests.support.exploration.search_driver import SearchDriver
from tests.support.exploration.simulated_services import SimulatedShop, random_shop

Order = Callable[[SimulatedShop, Random], Iterator[FaultSet]]


def in_order(shop: SimulatedShop, random: Random) -> Iterator[FaultSet]:
    """All single faults, then all pairs."""
    for size in (1, 2):
        sets = list(combinations(range(len(shop.faults)), size))
        yield from random.sample(sets, len(sets))


def at_random(shop: SimulatedShop, random: Random) -> Iterator[FaultSet]:
    """One or two faults, for ever."""
    while True:
        yield tuple(sorted(random.sample(range(len(shop.faults)), random.randint(1, 2))))


class OneAtATime:
    """One set after another gets all participants, in the same duels, at all endpoints side by side."""

    def __init__(self, shop: SimulatedShop, exploration: Exploration, sets: Iterator[FaultSet], seed: int) -> None:
        self.found: dict[FaultSet, float] = {}
        self.done = False
        self._shop = shop
        self._sets = sets
        self._chance = SeededRandom(seed)
        self._promise = exploration.error_share
        self._shares = allocate_shares(shop.rates, dict.fromkeys(shop.rates, 1.0), exploration.customers_share)
        self._table = TrialTracker(0, 30_000)
        self._contests: list[PairedTestRunner] = []
        self._duels = 0

    def on_report(self, now_ms: float, node: str, seen: TrialReport) -> None:
        for dealt in self._table.on_report(now_ms, node, seen):
            dealt.reached_faults = dealt.faults  # so that it gives up as soon where the proxies are not used
        for contest in self._contests:
            contest.observe_complete_blocks()
            if contest.is_confirmed:
                self.found.setdefault(contest.faults, now_ms / 1000)
        self._contests = [one for one in self._contests if not one.is_abandoned and one.faults not in self.found]
        if not self._contests:
            self._next()

    def _next(self) -> None:
        for faults in self._sets:
            proxies = {self._shop.faults[fault][0] for fault in faults}
            if len(proxies) == len(faults) and not any(set(known) <= set(faults) for known in self.found):
                for endpoint in self._shop.rates:
                    self._duels += 1
                    standing = PairedTestState.start(endpoint, faults, self._duels, False, None, self._promise)
                    self._contests.append(PairedTestRunner(standing, self._chance, 2))
                return
        self.done = True

    def next_assignment(self, now_ms: float, node: str) -> Assignment:
        hands = []
        for contest in self._contests:
            endpoint = contest.state.endpoint
            share = self._shares[endpoint]
            tickets = contest.issue_trials(trials_per_assignment(share * self._shop.rates[endpoint]))
            for dealt in tickets:
                dealt.node = node
                dealt.issued_ms = now_ms
            hands.append(
                EndpointAssignment(
                    endpoint, share, tuple(self._table.register(dealt, dealt.faults) for dealt in tickets)
                )
            )
        return Assignment(tuple(hands))


class Outcome(NamedTuple):
    """One search of one service."""

    times: list[float]
    """Seconds until each weak spot was found; infinite if it was not."""
    harmed_until_found: int
    harmed: int
    ended: float
    counts: Counter[str]


def searched(order: Order | None, dependencies: int, seed: int, seconds: int) -> Outcome:
    """Without an order, by the search of raftchaos."""
    shop = random_shop(dependencies, seed)
    truth = random_shop(dependencies, seed).weak_spots()
    exploration = shop.exploration(customers_share=0.05, failures_at_most=1_000_000)
    simple = order and OneAtATime(shop, exploration, order(shop, Random(seed)), seed)
    stage = SearchDriver(exploration, shop, seed, search=simple)
    found: dict[FaultSet, float] = {}
    harmed = {0: 0}
    ended = inf
    began = time.process_time()
    while stage.now_ms < 1000 * seconds and ended == inf:
        stage.run(5)
        harmed[stage.now_ms // 5000] = stage.harmed
        if simple.done if simple else stage.now_ms % 30_000 == 0 and stage.findings().ending:
            ended = stage.now_ms / 1000
    counts = Counter(cpu=time.process_time() - began, participants=stage.participants)
    if simple:
        found = simple.found
    else:
        findings = stage.findings()
        found = {spot.faults: spot.after_seconds for spot in findings.weak_spots}
        for cell in findings.cells:
            if len(cell.faults) == 2 and cell.state not in (FaultSetState.BROKEN, FaultSetState.NEVER_TOGETHER):
                counts.update(pairs=1, held=cell.state is FaultSetState.HELD)
                if cell.state is FaultSetState.HELD and cell.faults in truth:
                    worst = max(shop.share(endpoint, cell.faults, touched=True) for endpoint in shop.uses)
                    counts.update(unsound=worst > MAX_TOLERATED_FAILURE_SHARE)
    for faults in found:
        counts.update(found=1, false=not shop.breaks(faults), loose=any(set(one) < set(faults) for one in truth))
    # a set is not missed if a smaller one was found that fails too seldom to be counted as a weak spot
    times = [found.get(one, inf) for one in truth if not any(set(less) < set(one) for less in found)]
    last = min(max(times, default=0), stage.now_ms / 1000)
    return Outcome(times, harmed[int(-(-last // 5))], stage.harmed, ended, counts)


def row(outcomes: list[Outcome], seconds: int) -> list[str]:
    """Shares of all weak spots, medians over the services, and sums."""
    times = [one for outcome in outcomes for one in outcome.times]
    counts = sum((outcome.counts for outcome in outcomes), Counter[str]())

    def minutes(values: list[float]) -> str:
        middle = sorted(values)[len(values) // 2]
        return "–" if middle == inf else f"{middle / 60:.1f}"

    return [
        f"{len(times) / len(outcomes):.1f}",
        *(f"{sum(one <= limit for one in times) / max(1, len(times)):.0%}" for limit in (seconds / 10, seconds)),
        minutes([max(outcome.times, default=0) for outcome in outcomes]),
        str(median_low(outcome.harmed_until_found for outcome in outcomes)),
        str(median_low(outcome.harmed for outcome in outcomes)),
        minutes([outcome.ended for outcome in outcomes]),
        f"{counts['held'] / counts['pairs']:.0%}" if counts["pairs"] else "–",
        f"{counts['false']}, {counts['loose']} of {counts['found']}",
        str(counts["unsound"]),
        f"{1e6 * counts['cpu'] / counts['participants']:.0f}",
    ]


SEARCHES: dict[str, Order | None] = {"search": None, "in order": in_order, "at random": at_random}


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seeds", default="1000-1011", help="the first and the last")
    parser.add_argument("--dependencies", type=int, nargs="+", default=[5, 15, 40])
    parser.add_argument("--minutes", type=int, default=30)
    parser.add_argument("--only", choices=SEARCHES, nargs="+", default=list(SEARCHES))
    parser.add_argument("--errors", type=int, metavar="SEARCHES", help="count wrong answers in this many instead")
    options = parser.parse_args()
    if options.errors:
        counts = [
            (errs.__name__, sum(errs(seed, 120) for seed in range(1000, 1000 + options.errors)), options.errors)
            for errs in (reports_false_weak_spot, reports_false_tolerance)
        ]
        show(machine(), table(["error", "searches with it", "searches"], counts))
        return
    first, _, last = options.seeds.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    seconds = 60 * options.minutes
    heads = [
        "dependencies",
        "search",
        "weak spots",
        f"found after {options.minutes / 10:g} min",
        f"after {options.minutes} min",
        "all found, min",
        "harmed until then",
        "harmed in all",
        "ended, min",
        "pairs held",
        "false, not the least",
        "wrongly held",
        "µs a participant, with the simulation",
    ]
    rows = [
        [str(count), name, *row([searched(SEARCHES[name], count, seed, seconds) for seed in seeds], seconds)]
        for count in options.dependencies
        for name in options.only
    ]
    show(machine(), table(heads, rows))


if __name__ == "__main__":
    main()
