"""Simulated services with known weak spots, either written by hand or generated from a seed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations, product
from math import inf
from random import Random
from typing import Any, NamedTuple

from raftchaos.core.explore.messages import ResponseClass
from raftchaos.model.explore.findings import Candidate, Exploration, FaultSet
from tests.support.exploration.search_driver import ServiceResponse

LATE_MS = 1000.0
SLOW_MS = 3000.0
FAULT_KINDS = ("down", "slow")


class SimulatedDependency(NamedTuple):
    """The way in which a service calls one dependency."""

    ms: float = 10.0
    timeout_ms: float = 200.0
    retries: int = 0
    cached: float = 0.0
    """The share of calls that the caller's cache answers."""
    needed: bool = False
    """Whether the caller fails if this dependency fails."""
    fallbacks: tuple[str, ...] = ()
    """The dependencies that are tried in order if this one fails."""
    inner: tuple[str, ...] = ()
    """The dependencies that this one calls."""
    hushed: bool = False
    """Whether a failure produces a response with a successful status and an error in its body."""


class SimulatedShop:
    """A service whose endpoints call their dependencies in order. Each can be down or three seconds slower."""

    def __init__(
        self,
        calls: Mapping[str, SimulatedDependency],
        endpoints: Mapping[str, tuple[float, Sequence[str]]],
        seed: int = 0,
        noise: Callable[[str, int], float] = lambda endpoint, now_ms: 0.0,
    ) -> None:
        """Create the service. `endpoints` gives the requests per second and the dependencies of each endpoint."""
        self.calls = calls
        self.noise = noise
        self.rates = {name: rate for name, (rate, _) in endpoints.items()}
        self.uses = {name: uses for name, (_, uses) in endpoints.items()}
        self.faults = list(product(calls, FAULT_KINDS))
        self._random = Random(seed)

    def exploration(self, everybody: Iterable[str] = (), **options: Any) -> Exploration:
        candidates = tuple(Candidate(proxy, kind, "latency", {}, proxy in everybody) for proxy, kind in self.faults)
        return Exploration("shop", candidates, **{"late_ms": LATE_MS, "customers_share": 1.0, **options})

    def named(self, faults: FaultSet) -> str:
        return " + ".join(" ".join(self.faults[fault]) for fault in faults)

    def set(self, name: str) -> FaultSet:
        return tuple(sorted(self.faults.index(tuple(fault_name.split())) for fault_name in name.split(" + ")))

    def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
        active = dict(self.faults[fault] for fault in faults)
        call_counts: Counter[str] = Counter()
        result = ResponseClass.SERVED
        took_ms = 10.0
        for proxy in self.uses[endpoint]:
            succeeded, ms = self._use(proxy, active, call_counts, caches, 0)
            took_ms += ms
            if not succeeded and self.calls[proxy].needed:
                result = ResponseClass.FAILED
                break
            if not succeeded and self.calls[proxy].hushed:
                result = ResponseClass.LOOKS_WRONG
        took_ms *= self._random.lognormvariate(0, 0.1)
        return ServiceResponse(ResponseClass.LATE if took_ms > LATE_MS else result, took_ms, call_counts)

    def _use(
        self, proxy: str, active: dict[str, str], call_counts: Counter[str], caches: bool, depth: int
    ) -> tuple[bool, float]:
        """Call a dependency, with its cache and fallbacks. Return whether that succeeded, and the milliseconds."""
        call = self.calls[proxy]
        if caches and call.cached and self._random.random() < call.cached:
            return True, 1.0
        spent_ms = 0.0
        for _ in range(call.retries + 1):
            call_counts[proxy] += 1
            if active.get(proxy) == "down":
                succeeded = False
                ms = 2.0
            else:
                succeeded = True
                ms = call.ms + (SLOW_MS if proxy in active else 0.0)
                for inner in call.inner:
                    answered, inner_ms = self._use(inner, active, call_counts, caches, depth + 1)
                    succeeded = succeeded and (answered or not self.calls[inner].needed)
                    ms += inner_ms
            spent_ms += min(ms, call.timeout_ms)
            if succeeded and ms <= call.timeout_ms:
                return True, spent_ms
        for fallback in call.fallbacks if depth < 3 else ():
            succeeded, ms = self._use(fallback, active, call_counts, caches, depth + 3)
            spent_ms += ms
            if succeeded or (self.lenient and not self.calls[fallback].needed):
                return True, spent_ms
        return False, spent_ms

    lenient = False
    """Whether a failed fallback counts as a success if that fallback is not `needed`."""

    def share(self, endpoint: str, faults: FaultSet, requests: int = 80, *, touched: bool = False) -> float:
        """Return the failing share of the requests that reach any faulty proxy, or all of them if `touched`."""
        proxies = [self.faults[fault][0] for fault in faults]
        quantifier = all if touched else any
        answers = [self.answer(endpoint, faults) for _ in range(requests)]
        results = [answer.result for answer in answers if quantifier(proxy in answer.calls for proxy in proxies)]
        return sum(result in (ResponseClass.FAILED, ResponseClass.LATE) for result in results) / max(1, len(results))

    def breaks(self, faults: FaultSet) -> bool:
        """Return whether the faults can fail more than about 1% of the requests."""
        answers = (self.answer(endpoint, faults, caches=False) for endpoint in self.uses for _ in range(60))
        return any(answer.result in (ResponseClass.FAILED, ResponseClass.LATE) for answer in answers)

    def weak_spots(self) -> set[FaultSet]:
        """Return the minimal sets of one or two faults that fail at least 30% of an endpoint's affected requests."""
        spots: set[FaultSet] = set()
        for size, endpoint in product((1, 2), self.uses):
            for faults in self._sets(endpoint, size):
                if faults not in spots and not any((fault,) in spots for fault in faults):
                    uncached_answer = self.answer(endpoint, faults, caches=False)
                    may_break = uncached_answer.result is ResponseClass.FAILED or uncached_answer.took_ms > 700
                    if may_break and self.share(endpoint, faults) >= 0.3:
                        spots.add(faults)
        return spots

    def _sets(self, endpoint: str, size: int) -> Iterator[FaultSet]:
        reachable = set()
        pending = list(self.uses[endpoint])
        while pending:
            if (proxy := pending.pop()) not in reachable:
                reachable.add(proxy)
                pending += [*self.calls[proxy].inner, *self.calls[proxy].fallbacks]
        for faults in combinations([index for index, (proxy, _) in enumerate(self.faults) if proxy in reachable], size):
            if len({self.faults[fault][0] for fault in faults}) == size:
                yield faults


class CircuitBreakerShop(SimulatedShop):
    """A shop with a circuit breaker: after three consecutive failures of `prices`, 100 requests skip it."""

    opened = 0
    _failures = 0
    _open_for = 0

    def _use(
        self, proxy: str, active: dict[str, str], call_counts: Counter[str], caches: bool, depth: int
    ) -> tuple[bool, float]:
        if proxy == "prices" and self._open_for:
            self._open_for -= 1
            return super()._use("catalogue", active, call_counts, caches, depth)
        if proxy == "prices":
            self._failures = self._failures + 1 if proxy in active else 0
            if self._failures >= 3:
                self.opened = self.opened + 1
                self._open_for = 100
        return super()._use(proxy, active, call_counts, caches, depth)


class BurstyNoise:
    """Background failures: a low constant rate, and bursts of 1 to 5 seconds at one endpoint or at all."""

    def __init__(self, seed: int, every_seconds: float = 300, usual: float = 0.003) -> None:
        self._seed = seed
        self._chance = 1 / every_seconds
        self._usual = usual
        self._random = Random(seed)
        self._second = -1
        self._shared = False
        self._bursts: dict[str, tuple[int, int, float]] = {}

    def __call__(self, endpoint: str, now_ms: int) -> float:
        random = self._random
        second = now_ms // 1000
        if second != self._second:
            self._second = second
            self._shared = random.random() < self._chance
        last_second, until, share = self._bursts.get(endpoint, (-1, 0, 0.0))
        if last_second != second and second >= until:
            until = second + 1
            share = min(1.0, random.gammavariate(0.5, 2 * self._usual))
            if self._shared or random.random() < self._chance / 3:
                until = second + random.randint(1, 5)
                share = random.uniform(0.2, 1)
        self._bursts[endpoint] = second, until, share
        return share


def random_shop(dependencies: int, seed: int, rate: float = 500.0) -> SimulatedShop:
    """Return a shop with random nested calls, fallbacks, retries, timeouts and caches.

    Args:
        rate: The requests per second of all endpoints together.
    """
    random = Random(seed)
    names = [f"d{index}" for index in range(dependencies)]
    direct_count = max(3, round(dependencies * 0.65))
    calls = {}
    for name in names:
        indirect_names = names[direct_count:] if name in names[:direct_count] else []
        inner = random.sample(indirect_names, min(len(indirect_names), random.choice((0, 0, 1, 2))))
        fallback = random.choice(names) if random.random() < 0.3 else None
        calls[name] = SimulatedDependency(
            ms=random.uniform(5, 40),
            timeout_ms=random.choices((150.0, 300.0, 450.0, inf), (5, 6, 4, 1))[0],
            retries=random.choice((0, 0, 0, 1, 2)),
            cached=random.choice((0, 0, 0, 0.5)),
            needed=random.random() < (0.6 if fallback else 0.15),
            fallbacks=() if fallback in (None, name, *inner) else (fallback,),
            inner=tuple(inner),
        )
    weights = [random.uniform(0.3, 1) ** 2 for _ in range(min(6, 2 + dependencies // 5))]
    endpoints = {
        f"GET /{index}": (
            rate * weight / sum(weights),
            random.sample(names[:direct_count], min(direct_count, random.randint(3, 7))),
        )
        for index, weight in enumerate(weights)
    }
    shop = SimulatedShop(calls, endpoints, seed, BurstyNoise(seed))
    shop.lenient = True
    return shop
