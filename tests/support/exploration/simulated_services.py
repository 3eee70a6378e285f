"""Simulated services, whose weak spots are known: written by hand, or drawn from a seed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations, product
from math import inf
from random import Random
from typing import Any, NamedTuple

from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import Candidate, Exploration, Faults
from tests.support.exploration.search_driver import Answer

LATE_MS, SLOW_MS = 1000.0, 3000.0
KINDS = ("down", "slow")


class Call(NamedTuple):
    """How a dependency is called."""

    ms: float = 10.0
    timeout_ms: float = 200.0
    retries: int = 0
    cached: float = 0.0
    """The share that a cache of the caller answers."""
    needed: bool = False
    """Otherwise the caller does without it."""
    fallbacks: tuple[str, ...] = ()
    """Asked one after another if it fails."""
    inner: tuple[str, ...] = ()
    """What it calls itself."""
    hushed: bool = False
    """If it fails, the response has a good status and an error in its body."""


class Shop:
    """Each endpoint calls its dependencies one after another. Each of these may be down, or slow by three seconds."""

    def __init__(
        self,
        calls: Mapping[str, Call],
        endpoints: Mapping[str, tuple[float, Sequence[str]]],
        seed: int = 0,
        noise: Callable[[str, int], float] = lambda endpoint, now_ms: 0.0,
    ) -> None:
        """`endpoints`: the requests a second of each, and what it calls."""
        self.calls, self.noise = calls, noise
        self.rates = {name: rate for name, (rate, _) in endpoints.items()}
        self.uses = {name: uses for name, (_, uses) in endpoints.items()}
        self.faults = list(product(calls, KINDS))
        self._random = Random(seed)

    def exploration(self, everybody: Iterable[str] = (), **options: Any) -> Exploration:
        candidates = tuple(Candidate(proxy, kind, "latency", {}, proxy in everybody) for proxy, kind in self.faults)
        return Exploration("shop", candidates, **{"late_ms": LATE_MS, "customers_share": 1.0, **options})

    def named(self, faults: Faults) -> str:
        return " + ".join(" ".join(self.faults[fault]) for fault in faults)

    def set(self, name: str) -> Faults:
        return tuple(sorted(self.faults.index(tuple(one.split())) for one in name.split(" + ")))

    def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
        active = dict(self.faults[fault] for fault in faults)
        seen: Counter[str] = Counter()
        result, took_ms = Result.SERVED, 10.0
        for proxy in self.uses[endpoint]:
            good, ms = self._use(proxy, active, seen, caches, 0)
            took_ms += ms
            if not good and self.calls[proxy].needed:
                result = Result.FAILED
                break
            if not good and self.calls[proxy].hushed:
                result = Result.LOOKS_WRONG
        took_ms *= self._random.lognormvariate(0, 0.1)
        return Answer(Result.LATE if took_ms > LATE_MS else result, took_ms, seen)

    def _use(
        self, proxy: str, active: dict[str, str], seen: Counter[str], caches: bool, depth: int
    ) -> tuple[bool, float]:
        """Whether the caller gets an answer, also from a cache or a fallback, and after how many ms."""
        call = self.calls[proxy]
        if caches and call.cached and self._random.random() < call.cached:
            return True, 1.0
        spent_ms = 0.0
        for _ in range(call.retries + 1):
            seen[proxy] += 1
            good, ms = (False, 2.0) if active.get(proxy) == "down" else (True, call.ms + SLOW_MS * (proxy in active))
            for inner in call.inner if good else ():
                answered, more_ms = self._use(inner, active, seen, caches, depth + 1)
                good, ms = good and (answered or not self.calls[inner].needed), ms + more_ms
            spent_ms += min(ms, call.timeout_ms)
            if good and ms <= call.timeout_ms:
                return True, spent_ms
        for fallback in call.fallbacks if depth < 3 else ():
            good, ms = self._use(fallback, active, seen, caches, depth + 3)
            spent_ms += ms
            if good or (self.lenient and not self.calls[fallback].needed):
                return True, spent_ms
        return False, spent_ms

    lenient = False
    """Whether a fallback that is not needed itself counts as an answer."""

    def share(self, endpoint: str, faults: Faults, requests: int = 80, *, touched: bool = False) -> float:
        """Of the requests that reach any of these proxies, or all if `touched`, the share that fails."""
        proxies, test = [self.faults[fault][0] for fault in faults], all if touched else any
        answers = [self.answer(endpoint, faults) for _ in range(requests)]
        reached = [one.result for one in answers if test(proxy in one.calls for proxy in proxies)]
        return sum(one in (Result.FAILED, Result.LATE) for one in reached) / max(1, len(reached))

    def breaks(self, faults: Faults) -> bool:
        """Whether these can fail more than about one request in a hundred."""
        answers = (self.answer(endpoint, faults, caches=False) for endpoint in self.uses for _ in range(60))
        return any(one.result in (Result.FAILED, Result.LATE) for one in answers)

    def weak_spots(self) -> set[Faults]:
        """The least sets of one or two faults that fail at least 30 % of the requests of an endpoint that use them."""
        found: set[Faults] = set()
        for size, endpoint in product((1, 2), self.uses):
            for faults in self._sets(endpoint, size):
                if faults not in found and not any((fault,) in found for fault in faults):
                    first = self.answer(endpoint, faults, caches=False)
                    if (first.result is Result.FAILED or first.took_ms > 700) and self.share(endpoint, faults) >= 0.3:
                        found.add(faults)
        return found

    def _sets(self, endpoint: str, size: int) -> Iterator[Faults]:
        near, todo = set(), list(self.uses[endpoint])
        while todo:
            if (proxy := todo.pop()) not in near:
                near.add(proxy)
                todo += [*self.calls[proxy].inner, *self.calls[proxy].fallbacks]
        for faults in combinations([place for place, (proxy, _) in enumerate(self.faults) if proxy in near], size):
            if len({self.faults[fault][0] for fault in faults}) == size:
                yield faults


class Guarded(Shop):
    """After three failures of `prices` in a row, the next hundred requests do not ask it."""

    opened = _failures = _open_for = 0

    def _use(
        self, proxy: str, active: dict[str, str], seen: Counter[str], caches: bool, depth: int
    ) -> tuple[bool, float]:
        if proxy == "prices" and self._open_for:
            self._open_for -= 1
            return super()._use("catalogue", active, seen, caches, depth)
        if proxy == "prices":
            self._failures = self._failures + 1 if proxy in active else 0
            if self._failures >= 3:
                self.opened, self._open_for = self.opened + 1, 100
        return super()._use(proxy, active, seen, caches, depth)


class Bursts:
    """Failures without any fault: a few all the time, and bursts of 1 to 5 s, at one endpoint or at all."""

    def __init__(self, seed: int, every_seconds: float = 300, usual: float = 0.003) -> None:
        self._seed, self._chance, self._usual = seed, 1 / every_seconds, usual
        self._random = Random(seed)
        self._second = -1
        self._shared = False
        self._bursts: dict[str, tuple[int, int, float]] = {}

    def __call__(self, endpoint: str, now_ms: int) -> float:
        random, second = self._random, now_ms // 1000
        if second != self._second:
            self._second, self._shared = second, random.random() < self._chance
        seen, until, share = self._bursts.get(endpoint, (-1, 0, 0.0))
        if seen != second and second >= until:
            until, share = second + 1, min(1.0, random.gammavariate(0.5, 2 * self._usual))
            if self._shared or random.random() < self._chance / 3:
                until, share = second + random.randint(1, 5), random.uniform(0.2, 1)
        self._bursts[endpoint] = second, until, share
        return share


def drawn_shop(dependencies: int, seed: int, rate: float = 500.0) -> Shop:
    """Calls of calls, fallbacks, retries, time-outs and caches, at random; `rate` requests a second in all."""
    random = Random(seed)
    names = [f"d{place}" for place in range(dependencies)]
    direct = max(3, round(dependencies * 0.65))
    calls = {}
    for name in names:
        deeper = names[direct:] if name in names[:direct] else []
        inner = random.sample(deeper, min(len(deeper), random.choice((0, 0, 1, 2))))
        fallback = random.choice(names) if random.random() < 0.3 else None
        calls[name] = Call(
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
        f"GET /{place}": (
            rate * weight / sum(weights),
            random.sample(names[:direct], min(direct, random.randint(3, 7))),
        )
        for place, weight in enumerate(weights)
    }
    shop = Shop(calls, endpoints, seed, Bursts(seed))
    shop.lenient = True
    return shop
