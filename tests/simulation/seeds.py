"""The entry point with which tests and their worker processes run a seed."""

import gc
import logging
from collections.abc import Callable

from tests.simulation.seed_run import Report, RestSeedRun, SeedRun, SuiteSeedRun, TeamSuiteSeedRun, TurnoverRun

GC_THRESHOLD = 50_000
"""The allocations between garbage collections. The default is 700, but a simulation creates few cycles."""


def run_seed(seed: int, seconds: float) -> Report:
    """Run one seed with a fixed set of hosts, and with failures for `seconds`."""
    return _run_quietly(lambda: SeedRun(seed, seconds).run())


def run_turnover_seed(seed: int, seconds: float) -> Report:
    """Run one seed in which hosts also come and go for `seconds`."""
    return _run_quietly(lambda: TurnoverRun(seed, seconds).run())


def run_rest_seed(seed: int, seconds: float) -> Report:
    """Run one seed in which failures and tasks hit a resting cluster, for `seconds`."""
    return _run_quietly(lambda: RestSeedRun(seed, seconds).run())


def run_suite_seed(seed: int, seconds: float) -> Report:
    """Run one seed in which users run suites, and leaders are killed, for `seconds`."""
    return _run_quietly(lambda: SuiteSeedRun(seed, seconds).run())


def run_team_suite_seed(seed: int, seconds: float) -> Report:
    """Run one seed in which suites run side by side, and leaders are killed, for `seconds`."""
    return _run_quietly(lambda: TeamSuiteSeedRun(seed, seconds).run())


def _run_quietly(run: Callable[[], Report]) -> Report:
    """Run a seed with logging disabled, since the log would only repeat the trace."""
    logging.disable(logging.CRITICAL)
    old_threshold = gc.get_threshold()
    gc.freeze()  # Modules and their objects are never collected.
    gc.set_threshold(GC_THRESHOLD)
    try:
        return run()
    finally:
        # Finalizers of killed processes must never run, since other processes now own their files.
        gc.freeze()
        gc.set_threshold(*old_threshold)
        logging.disable(logging.NOTSET)
