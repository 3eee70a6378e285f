"""Compare the exploration with simpler searches: how soon each finds weak spots, and at what cost.

    python benchmarks/explore.py [--seeds 1000-1011] [--dependencies 5 15 40] [--minutes 30] [--only search]
    python benchmarks/explore.py --errors 200

The simulated services get 500 requests a second, of which 5 % may take part. All searches receive reports and assign
trials four times a second. The exploration's constants were tuned on seeds below 10.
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
    """Yield all single faults, then all pairs."""
    for size in (1, 2):
        sets = list(combinations(range(len(shop.faults)), size))
        yield from random.sample(sets, len(sets))


def at_random(shop: SimulatedShop, random: Random) -> Iterator[FaultSet]:
    """Yield random sets of one or two faults, forever."""
    while True:
        yield tuple(sorted(random.sample(range(len(shop.faults)), random.randint(1, 2))))


class OneAtATime:
    """A baseline search that gives all participants to one fault set at a time.

    It runs the same paired tests as the product, at all endpoints in parallel.
    """

    def __init__(self, shop: SimulatedShop, exploration: Exploration, sets: Iterator[FaultSet], seed: int) -> None:
        self.found_at: dict[FaultSet, float] = {}
        self.done = False
        self._shop = shop
        self._sets = sets
        self._rng = SeededRandom(seed)
        self._error_share = exploration.error_share
        self._shares = allocate_shares(shop.rates, dict.fromkeys(shop.rates, 1.0), exploration.customers_share)
        self._tracker = TrialTracker(0, 30_000)
        self._runners: list[PairedTestRunner] = []
        self._test_count = 0

    def on_report(self, now_ms: float, node: str, report: TrialReport) -> None:
        for trial in self._tracker.on_report(now_ms, node, report):
            # This lets a test be abandoned just as early where the proxies are not used.
            trial.reached_faults = trial.faults
        for runner in self._runners:
            runner.observe_complete_blocks()
            if runner.is_confirmed:
                self.found_at.setdefault(runner.faults, now_ms / 1000)
        self._runners = [
            candidate
            for candidate in self._runners
            if not candidate.is_abandoned and candidate.faults not in self.found_at
        ]
        if not self._runners:
            self._next()

    def _next(self) -> None:
        for faults in self._sets:
            proxies = {self._shop.faults[fault][0] for fault in faults}
            if len(proxies) == len(faults) and not any(set(weak_spot) <= set(faults) for weak_spot in self.found_at):
                for endpoint in self._shop.rates:
                    self._test_count += 1
                    state = PairedTestState.start(endpoint, faults, self._test_count, False, None, self._error_share)
                    self._runners.append(PairedTestRunner(state, self._rng, 2))
                return
        self.done = True

    def next_assignment(self, now_ms: float, node: str) -> Assignment:
        assignments = []
        for runner in self._runners:
            endpoint = runner.state.endpoint
            share = self._shares[endpoint]
            trials = runner.issue_trials(trials_per_assignment(share * self._shop.rates[endpoint]))
            for trial in trials:
                trial.node = node
                trial.issued_ms = now_ms
            assignments.append(
                EndpointAssignment(
                    endpoint, share, tuple(self._tracker.register(trial, trial.faults) for trial in trials)
                )
            )
        return Assignment(tuple(assignments))


class Outcome(NamedTuple):
    """The result of one search of one service."""

    times: list[float]
    """The seconds until each weak spot was found, or infinity if it was not."""
    harmed_until_found: int
    harmed: int
    ended: float
    counts: Counter[str]


def run_search(order: Order | None, dependencies: int, seed: int, seconds: int) -> Outcome:
    """Search one service in the given order, or with the product's search if `order` is None."""
    shop = random_shop(dependencies, seed)
    truth = random_shop(dependencies, seed).weak_spots()
    exploration = shop.exploration(customers_share=0.05, failures_at_most=1_000_000)
    baseline = order and OneAtATime(shop, exploration, order(shop, Random(seed)), seed)
    driver = SearchDriver(exploration, shop, seed, search=baseline)
    found_at: dict[FaultSet, float] = {}
    harmed = {0: 0}
    ended = inf
    started_at = time.process_time()
    while driver.now_ms < 1000 * seconds and ended == inf:
        driver.run(5)
        harmed[driver.now_ms // 5000] = driver.harmed
        if baseline.done if baseline else driver.now_ms % 30_000 == 0 and driver.findings().ending:
            ended = driver.now_ms / 1000
    counts = Counter(cpu=time.process_time() - started_at, participants=driver.participants)
    if baseline:
        found_at = baseline.found_at
    else:
        findings = driver.findings()
        found_at = {spot.faults: spot.after_seconds for spot in findings.weak_spots}
        for cell in findings.cells:
            if len(cell.faults) == 2 and cell.state not in (FaultSetState.BROKEN, FaultSetState.NEVER_TOGETHER):
                counts.update(pairs=1, held=cell.state is FaultSetState.HELD)
                if cell.state is FaultSetState.HELD and cell.faults in truth:
                    worst = max(shop.share(endpoint, cell.faults, touched=True) for endpoint in shop.uses)
                    counts.update(unsound=worst > MAX_TOLERATED_FAILURE_SHARE)
    for faults in found_at:
        counts.update(
            found_at=1, false=not shop.breaks(faults), loose=any(set(weak_spot) < set(faults) for weak_spot in truth)
        )
    # A weak spot does not count as missed if a subset was found that fails too rarely to be in `truth`.
    times = [
        found_at.get(weak_spot, inf)
        for weak_spot in truth
        if not any(set(subset) < set(weak_spot) for subset in found_at)
    ]
    last = min(max(times, default=0), driver.now_ms / 1000)
    return Outcome(times, harmed[int(-(-last // 5))], driver.harmed, ended, counts)


def row(outcomes: list[Outcome], seconds: int) -> list[str]:
    """Return a table row: shares of all weak spots, medians over the services, and totals."""
    times = [found_at for outcome in outcomes for found_at in outcome.times]
    counts = sum((outcome.counts for outcome in outcomes), Counter[str]())

    def minutes(values: list[float]) -> str:
        middle = sorted(values)[len(values) // 2]
        return "–" if middle == inf else f"{middle / 60:.1f}"

    return [
        f"{len(times) / len(outcomes):.1f}",
        *(
            f"{sum(found_at <= limit for found_at in times) / max(1, len(times)):.0%}"
            for limit in (seconds / 10, seconds)
        ),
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
            (scenario.__name__, sum(scenario(seed, 120) for seed in range(1000, 1000 + options.errors)), options.errors)
            for scenario in (reports_false_weak_spot, reports_false_tolerance)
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
        [str(count), name, *row([run_search(SEARCHES[name], count, seed, seconds) for seed in seeds], seconds)]
        for count in options.dependencies
        for name in options.only
    ]
    show(machine(), table(heads, rows))


if __name__ == "__main__":
    main()
