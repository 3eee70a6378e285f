"""Learns which proxies an endpoint's requests reach, and which faults lead them there.

A *route* to a proxy is a minimal set of faults with which requests reach it. Most proxies have the empty route. A
*fallback* is reached only when something else fails. The search builds its fault sets along these routes, as in
lineage-driven fault injection (Alvaro et al., 2015), and so tries only sets whose faults can all affect one request.

Routes are inferred from noisy traffic. A *diagnostic trial* tries one set alone to see whether it is a route, and
periodic reviews correct the routes that were learned by coincidence.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.sets import Field, minus, parts, plus, within
from raftchaos.core.exploring.table import Dealt
from raftchaos.model.weak_spots import Faults

_MAX_DIAGNOSTICS_PER_ROUTE: Final = 12
_MAX_UNTOUCHED_DIAGNOSTICS: Final = 100
"""How often a diagnostic trial is repeated because its faults touched nothing. A cache may answer most requests."""

# These are shares of the trials with some set of faults that reach a proxy.
_NEGLIGIBLE_SHARE: Final = 0.05
_PLAUSIBLE_SHARE: Final = 0.2
_RARE_SHARE: Final = 0.25
_FREQUENT_SHARE: Final = 0.4

_MIN_TRIALS_TO_COMPARE: Final = 40
_SMOOTHING_TRIALS: Final = 3
"""The number of trials added to a denominator, so that a few trials cannot produce a high share."""


class Routes:
    """The routes to each proxy that the requests of one endpoint have reached."""

    def __init__(self, space: Field, routes: dict[str, list[Faults]]) -> None:
        self._field = space
        self.to = routes
        self.questions: list[Faults] = []
        """The sets that may be routes, and that wait for a diagnostic trial."""
        self._asked: Counter[tuple[str, Faults]] = Counter()
        self._asking: set[Faults] = set()
        self._missed: Counter[Faults] = Counter()
        self._fallbacks: set[str] = set()
        # For each proxy, the faults that touched the last request that reached it by no known route.
        self._latest: dict[str, Faults] = {}

    def lead(self, faults: Faults, fault: int) -> bool:
        """Return whether a request with `faults` can reach the proxy of `fault`."""
        routes = self.to.get(self._field.proxy[fault], ())
        return () in routes or any(within(route, faults) for route in routes)

    def possible(self, faults: Faults) -> bool:
        """Return whether all of these faults can touch a request that has no other faults."""
        return all(self.lead(minus(faults, fault), fault) for fault in faults)

    def _before(self, proxy: str, faults: Iterable[int]) -> Faults:
        """Return the faults that could lead a request to a proxy: all but its own and those of its fallbacks."""
        proxy_of = self._field.proxy

        def depends_on_proxy(other: str) -> bool:
            routes = self.to.get(other) or [()]
            return other == proxy or all(any(proxy_of[fault] == proxy for fault in route) for route in routes)

        return tuple(fault for fault in faults if not depends_on_proxy(proxy_of[fault]))

    def learn(self, trial: Dealt, history: History) -> bool:
        """Record the proxies that a trial reached, and return whether that revealed a new route."""
        changed = False
        max_route_size = self._field.exploration.at_once - 1
        for proxy in trial.calls:
            routes = self.to.get(proxy, [])
            if (
                () in routes
                or proxy not in self._field.at
                or any(within(known_route, trial.touched) for known_route in routes)
            ):
                continue
            # Start from all of the trial's faults, because the report of another proxy may have been lost.
            route = self._before(proxy, trial.faults)
            if not route and proxy in self._fallbacks:
                continue
            self._latest[proxy] = trial.touched
            if len(route) <= max_route_size and within(route, trial.touched):
                self.to[proxy] = [*(other for other in routes if not within(route, other)), route]
                changed = True
            else:
                self._ask(proxy, tuple(fault for fault in route if fault in trial.touched), history)
        return changed

    def widen(self, history: History) -> bool:
        """Give the empty route to proxies that appear to be behind a cache, and return whether there were any.

        Such a proxy is reached occasionally, and the faults that the request happened to have look like a route. If
        none of them leads there often, the proxy needs no fault.
        """
        changed = False
        for proxy, touched in self._latest.items():
            routes = self.to.get(proxy, [])
            if () in routes or proxy in self._fallbacks:
                continue
            causes = self._before(proxy, touched)
            masks = map(history.having, (*routes, *parts(causes, max(2, self._field.exploration.at_once))))
            if causes and all(history.reaching(mask, [proxy]) + 1 < _RARE_SHARE * mask.bit_count() for mask in masks):
                self.to[proxy] = [()]
                changed = True
        return changed

    def seldom(self, history: History) -> dict[str, float]:
        """Return the proxies that need no fault but that few requests reach, each with the share that does."""
        all_trials = history.having(())
        space = self._field
        arrivals = {
            proxy: history.reaching(all_trials, [proxy])
            for proxy, routes in self.to.items()
            if () in routes and space.at[proxy][0] not in space.everybody
        }
        total = all_trials.bit_count()
        return {proxy: count / total for proxy, count in arrivals.items() if count < _RARE_SHARE * total}

    def review(self, rare_proxies: Collection[str], history: History) -> bool:
        """Reclassify the rarely reached proxies that are really fallbacks, and return whether there were any.

        A fallback is occasionally reached without any fault, when its primary fails by itself. With the empty route,
        its sets would remain undecided.
        """
        if self._field.exploration.at_once == 1:
            return False
        changed = False
        for proxy in rare_proxies:
            remaining = history.having(())
            routes: list[Faults] = []
            while (fault := self._likeliest(proxy, remaining, history)) is not None:
                routes.append((fault,))
                remaining &= ~history.having((fault,))
            if not routes or remaining.bit_count() < _MIN_TRIALS_TO_COMPARE:
                continue
            if history.reaching(remaining, [proxy]) < _NEGLIGIBLE_SHARE * remaining.bit_count():
                self.to[proxy] = routes
                self._fallbacks.add(proxy)
                changed = True
        return changed

    def prune(self, history: History) -> bool:
        """Drop routes that hardly ever lead to their proxy while another often does, and return whether there were any.

        Such a route arises when a primary fails by itself during a trial with an unrelated fault.
        """
        changed = False
        for proxy, routes in self.to.items():
            if len(routes) < 2:
                continue
            shares = {}
            for route in routes:
                trials = history.having(route) & history.without(other for other in routes if other != route)
                if trials.bit_count() >= _MIN_TRIALS_TO_COMPARE:
                    shares[route] = history.reaching(trials, [proxy]) / trials.bit_count()
            if shares and min(shares.values()) < _NEGLIGIBLE_SHARE and max(shares.values()) > _FREQUENT_SHARE:
                self.to[proxy] = [route for route in routes if shares.get(route, 1) >= _NEGLIGIBLE_SHARE]
                changed = True
        return changed

    def _likeliest(self, proxy: str, mask: int, history: History) -> int | None:
        """Return the fault that most often leads the trials of `mask` to a proxy, or None if none does so often."""
        best_fault = None
        best_share = _FREQUENT_SHARE
        for fault in self._before(proxy, (fault for other in self.to for fault in self._field.at[other])):
            trials = history.having((fault,)) & mask
            share = history.reaching(trials, [proxy]) / (trials.bit_count() + _SMOOTHING_TRIALS)
            if share > best_share:
                best_fault = fault
                best_share = share
        return best_fault

    def _ask(self, proxy: str, touched: Faults, history: History) -> None:
        """Queue a diagnostic trial for the subset of `touched` that is most likely a route to a proxy."""
        best_subset = None
        best_share = _PLAUSIBLE_SHARE
        for subset in ((), *parts(touched, self._field.exploration.at_once - 1)):
            trials = history.having(subset)
            share = history.reaching(trials, [proxy]) / (trials.bit_count() + 1)
            if share > best_share and self._asked[proxy, subset] < _MAX_DIAGNOSTICS_PER_ROUTE and self.possible(subset):
                best_subset = subset
                best_share = share
        if best_subset is not None and best_subset not in self.questions:
            self._asked[proxy, best_subset] += 1
            self.questions.append(best_subset)

    def ask(self, global_fault: int | None) -> Iterator[Faults]:
        """Yield the sets that need a diagnostic trial under this global fault, and mark each as in flight."""
        self.questions = [route for route in self.questions if not self._field.broken.hit(route)]
        for faults in self.questions:
            if faults not in self._asking and self._field.turn_of(faults) == global_fault:
                self._asking.add(faults)
                yield faults

    def answered(self, trial: Dealt) -> None:
        """Remove a set from the queue once its diagnostic trial was conclusive, or has been repeated too often."""
        faults = trial.faults
        self._asking.discard(faults)
        if trial.ended is not None and faults in self.questions:
            if not trial.touched:
                self._missed[faults] += 1
            if trial.touched or not faults or self._missed[faults] > _MAX_UNTOUCHED_DIAGNOSTICS:
                self.questions.remove(faults)

    def sets(self) -> Iterator[Faults]:
        """Yield all sets that can touch one request and contain no weak spot, smallest first."""
        space = self._field
        faults = [fault for proxy in self.to for fault in space.at[proxy]]
        level: dict[Faults, None] = {(): None}
        for _ in range(space.exploration.at_once):
            previous_level = level
            level = {}
            # Sets behind a fallback come first. They are the likeliest weak spots, and the caller may not take all.
            for base in sorted(previous_level, key=lambda base: all(self.lead((), fault) for fault in base)):
                for fault in faults:
                    if (extended := plus(base, fault)) in level or not space.fits(base, fault):
                        continue
                    if self.lead(base, fault) and not space.broken.completes(base, fault):
                        level[extended] = None
                        yield extended
