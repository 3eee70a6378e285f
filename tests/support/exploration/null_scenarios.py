"""Searches in which nothing is to be found, or nothing holds, under all that may mislead them."""

from __future__ import annotations

from random import Random

from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import HELD, Faults, Findings, State
from tests.support.exploration.search_driver import Answer, Stage
from tests.support.exploration.simulated_services import Bursts, Call, Shop


class _Failing(Shop):
    """A share of the requests fails whatever they have drawn, and a further share of those with faults. Failures with
    faults end at once if `early`, and two seconds late if not; those without do the opposite."""

    def __init__(self, seed: int, always: float, with_faults: float, early: bool, proxies: int) -> None:
        calls = {f"p{place}": Call() for place in range(proxies)}
        super().__init__(calls, {"GET /": (24, list(calls))}, seed, Bursts(seed, every_seconds=15))
        self._always, self._with_faults, self._early = always, with_faults, early
        self._calls = dict.fromkeys(calls, 1)

    def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
        if self._random.random() >= self._always + self._with_faults * bool(faults):
            return Answer(Result.SERVED, 20, self._calls)
        return Answer(Result.FAILED, 1 if bool(faults) == self._early else 2_000, self._calls)


def _shaken(stage: Stage, seed: int, seconds: int) -> Findings:
    """Every 5 to 25 s the leader is lost, and its last second with it."""
    random = Random(seed)
    while True:
        stage.run(random.randint(5, 25))
        logged = stage.findings()
        if logged.ending or stage.now_ms >= 1000 * seconds:
            return logged
        stage.run(1)
        stage.elect(logged)


def finds_falsely(seed: int, seconds: int) -> bool:
    """Whether a weak spot is found where faults fail just as many requests more as is promised."""
    shop = _Failing(seed, (0.0, 0.03, 0.2)[seed % 3], 0.05, early=True, proxies=2)
    stage = Stage(shop.exploration(error_share=0.05), shop, seed, entries=2, loss=0.005)
    return bool(_shaken(stage, seed, seconds).weak_spots)


def holds_falsely(seed: int, seconds: int) -> bool:
    """Whether any fault is said to hold where each fails just too many requests."""
    shop = _Failing(seed, 0.0, HELD, early=False, proxies=1)
    stage = Stage(shop.exploration(error_share=0.5), shop, seed, entries=2, loss=0.005)
    return any(cell.state is State.HELD for cell in _shaken(stage, seed, seconds).cells)
