"""Explorations in which the null hypothesis is barely true, for measuring the rate of false conclusions.

They run under conditions that could mislead the search: bursts of errors, lost messages and leader changes.
"""

from __future__ import annotations

from random import Random

from raftchaos.core.explore.messages import ResponseClass
from raftchaos.model.explore.findings import MAX_TOLERATED_FAILURE_SHARE, FaultSet, FaultSetState, Findings
from tests.support.exploration.search_driver import SearchDriver, ServiceResponse
from tests.support.exploration.simulated_services import BurstyNoise, SimulatedDependency, SimulatedShop


class _RandomlyFailingShop(SimulatedShop):
    """A service in which a share `always` of all requests fails, plus `with_faults` of those with faults.

    If `early` is true, failures with faults end at once and those without take two seconds. Otherwise it is the
    reverse.
    """

    def __init__(self, seed: int, always: float, with_faults: float, early: bool, proxies: int) -> None:
        calls = {f"p{index}": SimulatedDependency() for index in range(proxies)}
        super().__init__(calls, {"GET /": (24, list(calls))}, seed, BurstyNoise(seed, every_seconds=15))
        self._always = always
        self._with_faults = with_faults
        self._early = early
        self._calls = dict.fromkeys(calls, 1)

    def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
        if self._random.random() >= self._always + self._with_faults * bool(faults):
            return ServiceResponse(ResponseClass.SERVED, 20, self._calls)
        return ServiceResponse(ResponseClass.FAILED, 1 if bool(faults) == self._early else 2_000, self._calls)


def _run_with_leader_changes(driver: SearchDriver, seed: int, seconds: int) -> Findings:
    """Run a search that loses its leader, and that leader's last second of progress, every 5 to 25 seconds."""
    random = Random(seed)
    while True:
        driver.run(random.randint(5, 25))
        logged_findings = driver.findings()
        if logged_findings.ending or driver.now_ms >= 1000 * seconds:
            return logged_findings
        driver.run(1)
        driver.elect(logged_findings)


def reports_false_weak_spot(seed: int, seconds: int) -> bool:
    """Return whether a weak spot is reported although faults add exactly the allowed share of errors."""
    shop = _RandomlyFailingShop(seed, (0.0, 0.03, 0.2)[seed % 3], 0.05, early=True, proxies=2)
    driver = SearchDriver(shop.exploration(error_share=0.05), shop, seed, entries=2, loss=0.005)
    return bool(_run_with_leader_changes(driver, seed, seconds).weak_spots)


def reports_false_tolerance(seed: int, seconds: int) -> bool:
    """Return whether any fault is reported as tolerated although each fails slightly too many requests."""
    shop = _RandomlyFailingShop(seed, 0.0, MAX_TOLERATED_FAILURE_SHARE, early=False, proxies=1)
    driver = SearchDriver(shop.exploration(error_share=0.5), shop, seed, entries=2, loss=0.005)
    return any(cell.state is FaultSetState.HELD for cell in _run_with_leader_changes(driver, seed, seconds).cells)
