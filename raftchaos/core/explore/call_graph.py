"""Learns which proxies an endpoint's requests reach, and which faults make requests reach them.

A *trial* is one request with a chosen set of faults. A fault *touches* the request if the request reaches the fault's
proxy. A group of past trials is represented as a bit mask (see `OutcomeHistory`).

A *route* to a proxy is a minimal set of faults with which requests reach that proxy. Most proxies are reached without
any fault, so their route is the empty set: the *empty route*. A *fallback* is a proxy that is reached only when another
one, its *primary*, fails.

A *weak spot* is a minimal set of faults that breaks the service. The search for weak spots builds its fault sets from
the routes, as in lineage-driven fault injection (Alvaro et al., 2015). It therefore tries only sets whose faults can
all affect the same request. `Exploration.at_once` is the maximum number of faults in such a set.

Routes are inferred from noisy traffic. A *diagnostic trial* tries one set alone to see whether it is a route. Routes
that were learned by coincidence are corrected by periodic calls to `detect_caches`, `detect_fallbacks` and
`prune_routes`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from raftchaos.core.explore.fault_sets import SearchSpace, is_subset, subsets, with_fault, without_fault
from raftchaos.core.explore.outcome_history import OutcomeHistory
from raftchaos.core.explore.trial_tracker import Trial
from raftchaos.model.explore.findings import FaultSet

_MAX_DIAGNOSTICS_PER_ROUTE: Final = 12
_MAX_UNTOUCHED_DIAGNOSTICS: Final = 100
"""The maximum number of times that a diagnostic trial is repeated because none of its faults touched the request.

This can happen if a cache answers the request, for example.
"""

# Thresholds for the share of a fault set's trials that reach a proxy.
_NEGLIGIBLE_SHARE: Final = 0.05
_PLAUSIBLE_SHARE: Final = 0.2
_RARE_SHARE: Final = 0.25
_FREQUENT_SHARE: Final = 0.4

_MIN_TRIALS_TO_COMPARE: Final = 40
_SMOOTHING_TRIALS: Final = 3
"""The number of trials added to a denominator, so that a few trials cannot produce a high share."""


class CallGraph:
    """The routes to each proxy that the requests of one endpoint have reached."""

    def __init__(self, space: SearchSpace, routes: dict[str, list[FaultSet]]) -> None:
        self._space = space
        self.routes = routes
        self.possible_routes: list[FaultSet] = []
        """The sets that may be routes, and that wait for a diagnostic trial."""
        self._diagnostic_counts: Counter[tuple[str, FaultSet]] = Counter()
        self._in_flight: set[FaultSet] = set()
        self._untouched_counts: Counter[FaultSet] = Counter()
        self._fallbacks: set[str] = set()
        # For each proxy, the faults of the last request that arrived there by an unknown route.
        self._unexplained: dict[str, FaultSet] = {}

    def leads_to(self, faults: FaultSet, fault: int) -> bool:
        """Return whether a request with `faults` can reach the proxy of `fault`."""
        routes = self.routes.get(self._space.proxy_by_fault[fault], ())
        return () in routes or any(is_subset(route, faults) for route in routes)

    def is_feasible(self, faults: FaultSet) -> bool:
        """Return whether all of these faults can touch a request that has no other faults."""
        return all(self.leads_to(without_fault(faults, fault), fault) for fault in faults)

    def _possible_causes(self, proxy: str, faults: Iterable[int]) -> FaultSet:
        """Return the faults that could lead a request to a proxy, excluding faults at that proxy or its fallbacks."""
        proxy_of = self._space.proxy_by_fault

        def depends_on_proxy(other: str) -> bool:
            routes = self.routes.get(other) or [()]
            return other == proxy or all(any(proxy_of[fault] == proxy for fault in route) for route in routes)

        return tuple(fault for fault in faults if not depends_on_proxy(proxy_of[fault]))

    def learn(self, trial: Trial, history: OutcomeHistory) -> bool:
        """Record the proxies that a trial reached, and return whether that revealed a new route."""
        changed = False
        max_route_size = self._space.exploration.at_once - 1
        for proxy in trial.calls:
            routes = self.routes.get(proxy, [])
            if (
                () in routes
                or proxy not in self._space.faults_by_proxy
                or any(is_subset(known_route, trial.reached_faults) for known_route in routes)
            ):
                continue
            # Use all of the trial's faults, not only `reached_faults`. A fault is missing from `reached_faults` if the
            # report from its proxy was lost.
            route = self._possible_causes(proxy, trial.faults)
            if not route and proxy in self._fallbacks:
                continue
            self._unexplained[proxy] = trial.reached_faults
            if len(route) <= max_route_size and is_subset(route, trial.reached_faults):
                self.routes[proxy] = [*(other for other in routes if not is_subset(route, other)), route]
                changed = True
            else:
                self._queue_diagnostic(proxy, tuple(fault for fault in route if fault in trial.reached_faults), history)
        return changed

    def detect_caches(self, history: OutcomeHistory) -> bool:
        """Give the empty route to proxies that appear to be behind a cache, and return whether there were any.

        Such a proxy is reached only on a cache miss, so the faults that the request happened to carry can be mistaken
        for a route. If none of those faults often leads to the proxy, the proxy is assumed to be reachable without any
        fault.
        """
        changed = False
        for proxy, reached_faults in self._unexplained.items():
            routes = self.routes.get(proxy, [])
            if () in routes or proxy in self._fallbacks:
                continue
            causes = self._possible_causes(proxy, reached_faults)
            masks = map(history.touched_by, (*routes, *subsets(causes, max(2, self._space.exploration.at_once))))
            if causes and all(
                history.count_reaching(mask, [proxy]) + 1 < _RARE_SHARE * mask.bit_count() for mask in masks
            ):
                self.routes[proxy] = [()]
                changed = True
        return changed

    def rarely_reached(self, history: OutcomeHistory) -> dict[str, float]:
        """Return the rarely reached proxies that have the empty route, each with its share of the trials."""
        all_trials = history.touched_by(())
        space = self._space
        arrivals = {
            proxy: history.count_reaching(all_trials, [proxy])
            for proxy, routes in self.routes.items()
            if () in routes and space.faults_by_proxy[proxy][0] not in space.global_faults
        }
        total = all_trials.bit_count()
        return {proxy: count / total for proxy, count in arrivals.items() if count < _RARE_SHARE * total}

    def detect_fallbacks(self, rare_proxies: Collection[str], history: OutcomeHistory) -> bool:
        """Reclassify the rarely reached proxies that are really fallbacks, and return whether there were any.

        A fallback is occasionally reached without any injected fault, when its primary fails by itself. The fallback is
        then wrongly given the empty route. With that route, too few trials would reach the fallback to show whether the
        fault sets that involve it are harmful.
        """
        if self._space.exploration.at_once == 1:
            return False
        changed = False
        for proxy in rare_proxies:
            unexplained_trials = history.touched_by(())
            routes: list[FaultSet] = []
            while (fault := self._likeliest_cause(proxy, unexplained_trials, history)) is not None:
                routes.append((fault,))
                unexplained_trials &= ~history.touched_by((fault,))
            if not routes or unexplained_trials.bit_count() < _MIN_TRIALS_TO_COMPARE:
                continue
            if history.count_reaching(unexplained_trials, [proxy]) < _NEGLIGIBLE_SHARE * unexplained_trials.bit_count():
                self.routes[proxy] = routes
                self._fallbacks.add(proxy)
                changed = True
        return changed

    def prune_routes(self, history: OutcomeHistory) -> bool:
        """Drop the routes that rarely lead to their proxy, and return whether any was dropped.

        A route is dropped only if its proxy has another route that often works. A false route is learned when a primary
        fails by itself during a trial with an unrelated fault.
        """
        changed = False
        for proxy, routes in self.routes.items():
            if len(routes) < 2:
                continue
            shares = {}
            for route in routes:
                trials = history.touched_by(route) & history.untouched_by(other for other in routes if other != route)
                if trials.bit_count() >= _MIN_TRIALS_TO_COMPARE:
                    shares[route] = history.count_reaching(trials, [proxy]) / trials.bit_count()
            if shares and min(shares.values()) < _NEGLIGIBLE_SHARE and max(shares.values()) > _FREQUENT_SHARE:
                self.routes[proxy] = [route for route in routes if shares.get(route, 1) >= _NEGLIGIBLE_SHARE]
                changed = True
        return changed

    def _likeliest_cause(self, proxy: str, mask: int, history: OutcomeHistory) -> int | None:
        """Return the fault with the highest share of trials that reach a proxy, among the trials in `mask`.

        Return None if no fault's share exceeds `_FREQUENT_SHARE`.
        """
        best_fault = None
        best_share = _FREQUENT_SHARE
        for fault in self._possible_causes(
            proxy, (fault for other in self.routes for fault in self._space.faults_by_proxy[other])
        ):
            trials = history.touched_by((fault,)) & mask
            share = history.count_reaching(trials, [proxy]) / (trials.bit_count() + _SMOOTHING_TRIALS)
            if share > best_share:
                best_fault = fault
                best_share = share
        return best_fault

    def _queue_diagnostic(self, proxy: str, reached_faults: FaultSet, history: OutcomeHistory) -> None:
        """Queue a diagnostic trial for the subset of `reached_faults` that is most likely a route to a proxy."""
        best_subset = None
        best_share = _PLAUSIBLE_SHARE
        for subset in ((), *subsets(reached_faults, self._space.exploration.at_once - 1)):
            trials = history.touched_by(subset)
            share = history.count_reaching(trials, [proxy]) / (trials.bit_count() + 1)
            if (
                share > best_share
                and self._diagnostic_counts[proxy, subset] < _MAX_DIAGNOSTICS_PER_ROUTE
                and self.is_feasible(subset)
            ):
                best_subset = subset
                best_share = share
        if best_subset is not None and best_subset not in self.possible_routes:
            self._diagnostic_counts[proxy, best_subset] += 1
            self.possible_routes.append(best_subset)

    def take_diagnostics(self, global_fault: int | None) -> Iterator[FaultSet]:
        """Yield the sets that need a diagnostic trial now, and mark each as in flight.

        `global_fault` is the fault that currently affects all requests, if any.
        """
        self.possible_routes = [route for route in self.possible_routes if not self._space.weak_spots.matches(route)]
        for faults in self.possible_routes:
            if faults not in self._in_flight and self._space.global_fault_in(faults) == global_fault:
                self._in_flight.add(faults)
                yield faults

    def on_diagnostic_closed(self, trial: Trial) -> None:
        """Remove a set from the queue once its diagnostic trial was conclusive, or has been repeated too often."""
        faults = trial.faults
        self._in_flight.discard(faults)
        if trial.outcome is not None and faults in self.possible_routes:
            if not trial.reached_faults:
                self._untouched_counts[faults] += 1
            if trial.reached_faults or not faults or self._untouched_counts[faults] > _MAX_UNTOUCHED_DIAGNOSTICS:
                self.possible_routes.remove(faults)

    def feasible_sets(self) -> Iterator[FaultSet]:
        """Yield each set whose faults can all touch the same request and that contains no weak spot, smallest first."""
        space = self._space
        faults = [fault for proxy in self.routes for fault in space.faults_by_proxy[proxy]]
        sets_of_size: dict[FaultSet, None] = {(): None}
        for _ in range(space.exploration.at_once):
            smaller_sets = sets_of_size
            sets_of_size = {}
            # Extend the sets that involve a fallback first. They are the likeliest to lead to weak spots, and the
            # caller may stop iterating early.
            for base in sorted(smaller_sets, key=lambda base: all(self.leads_to((), fault) for fault in base)):
                for fault in faults:
                    if (extended := with_fault(base, fault)) in sets_of_size or not space.can_add(base, fault):
                        continue
                    if self.leads_to(base, fault) and not space.weak_spots.matches_with(base, fault):
                        sets_of_size[extended] = None
                        yield extended
