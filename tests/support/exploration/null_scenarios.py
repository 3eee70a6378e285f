"""Explorations in which the null hypothesis is barely true, for measuring the rate of false conclusions.

They run under conditions that could mislead the search: bursts of errors, lost messages and leader changes.
"""

from __future__ import annotations

from random import Random

from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import HELD, Faults, Findings, State
from tests.support.exploration.search_driver import Answer, Stage
from tests.support.exploration.simulated_services import Bursts, Call, Shop


class _Failing(Shop):
    """A service in which a share `always` of all requests fails, plus `with_faults` of those with faults.

    If `early` is true, failures with faults end at once and those without take two seconds. Otherwise it is the
    reverse.
    """

    def __init__(self, seed: int, always: float, with_faults: float, early: bool, proxies: int) -> None:
        calls = {f"p{index}": Call() for index in range(proxies)}
        super().__init__(calls, {"GET /": (24, list(calls))}, seed, Bursts(seed, every_seconds=15))
        self._always = always
        self._with_faults = with_faults
        self._early = early
        self._calls = dict.fromkeys(calls, 1)

    def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
        if self._random.random() >= self._always + self._with_faults * bool(faults):
            return Answer(Result.SERVED, 20, self._calls)
        return Answer(Result.FAILED, 1 if bool(faults) == self._early else 2_000, self._calls)


def _shaken(driver: Stage, seed: int, seconds: int) -> Findings:
    """Run a search that loses its leader, and that leader's last second of progress, every 5 to 25 seconds."""
    random = Random(seed)
    while True:
        driver.run(random.randint(5, 25))
        logged_findings = driver.findings()
        if logged_findings.ending or driver.now_ms >= 1000 * seconds:
            return logged_findings
        driver.run(1)
        driver.elect(logged_findings)


def finds_falsely(seed: int, seconds: int) -> bool:
    """Return whether a weak spot is reported although faults add exactly the allowed share of errors."""
    shop = _Failing(seed, (0.0, 0.03, 0.2)[seed % 3], 0.05, early=True, proxies=2)
    driver = Stage(shop.exploration(error_share=0.05), shop, seed, entries=2, loss=0.005)
    return bool(_shaken(driver, seed, seconds).weak_spots)


def holds_falsely(seed: int, seconds: int) -> bool:
    """Return whether any fault is reported as tolerated although each fails slightly too many requests."""
    shop = _Failing(seed, 0.0, HELD, early=False, proxies=1)
    driver = Stage(shop.exploration(error_share=0.5), shop, seed, entries=2, loss=0.005)
    return any(cell.state is State.HELD for cell in _shaken(driver, seed, seconds).cells)
