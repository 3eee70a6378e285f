"""Simulated clusters violate no invariant under random failures.

`--seeds 1-1000` runs other seeds, and `--simulated-seconds 60` longer ones. A seed gives the same trace in any process,
and `--seeds 17 -s` prints all of it. `-k turnover` selects the seeds in which hosts also come and go,
`-k resting` those in which failures hit a resting cluster, and `-k suites` those in which users run suites.
"""

import multiprocessing
from collections import Counter
from collections.abc import Callable, Iterator
from multiprocessing.pool import Pool

import pytest

from raftchaos.cluster.state.autopilot import ChangeReason
from tests.simulation.seed_run import Report
from tests.simulation.seeds import run_rest_seed, run_seed, run_suite_seed, run_team_suite_seed, run_turnover_seed

SEEDS = 20
BATCH = 10
QUICK_SEEDS = (1, 2, 3, 10, 13, 14, 20)  # `make test` runs these, which reach code that no other test does.
SECONDS = 8.0  # The failure phase. With the recovery, a seed lasts about 13 simulated seconds.
FURTHER_SEEDS = range(SEEDS + 1, 61)
QUICK_TURNOVER_SEEDS = (2,)
TURNOVER_SEEDS = range(1, 41)
TURNOVER_SECONDS = 30.0  # Enough for a resting observer to be declared failed, to be removed, and to return.
REST_SEEDS = range(1, 21)
REST_SECONDS = 30.0  # Enough for about two rests.
ENDS_OF_RESTS = {"rest ended by an entry", "rest ended by silence"}
QUICK_SUITE_SEEDS = (1,)
SUITE_SEEDS = range(1, 41)
TEAM_SUITE_SEEDS = range(1, 31)
SUITE_SECONDS = 12.0
SUITE_SITUATIONS = {
    "repetition",
    "restart",
    "planned cell",
    "task after an edit",
    "task that an edit has cancelled",
    "task of a later leader",
    *(f"end {reason}" for reason in ("complete", "cancelled", "halted", "outOfTime", "abandoned")),
}
REPEAT_EVERY = 10
SEEDS_PER_PROCESS = 100  # A finished seed stays in memory, so its process is replaced after this many.
TRACE_TAIL_LINES = 120


def single_worker() -> Iterator[Pool]:
    """Yield a pool of one process, which has its own hash seed and its own memory addresses."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONHASHSEED", raising=False)
        with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=SEEDS_PER_PROCESS) as pool:
            yield pool


worker = pytest.fixture(single_worker, scope="module", name="worker")
other_worker = pytest.fixture(single_worker, scope="module", name="other_worker")


def assert_no_violation(report: Report) -> None:
    """Fail with the end of the trace if a seed has violated an invariant."""
    trace = report.trace[-TRACE_TAIL_LINES:]
    assert not report.violations, "\n".join([*trace, f"seed {report.seed}: {report.violations}"])


@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_a_seed_violates_no_invariant(seed: int) -> None:
    assert_no_violation(run_seed(seed, SECONDS))


@pytest.mark.simulation
@pytest.mark.parametrize("first", range(1, SEEDS + 1, BATCH))
def test_no_invariant_is_violated(first: int) -> None:
    """The counts show that the runs are not trivial: faults are injected and tasks are accepted."""
    counts: Counter[str] = Counter()
    for seed in range(first, first + BATCH):
        report = run_seed(seed, SECONDS)
        assert_no_violation(report)
        counts.update(report.counts)
    assert counts["injections"] > 40
    assert counts["accepted"] > 20
    assert counts["answers"] > 100


@pytest.mark.simulation
@pytest.mark.timeout(900)
@pytest.mark.seeds(FURTHER_SEEDS)
def test_a_further_seed_violates_no_invariant(
    seed: int, worker: Pool, other_worker: Pool, pytestconfig: pytest.Config
) -> None:
    check_in_workers(run_seed, seed, SECONDS, worker, other_worker, pytestconfig)


@pytest.mark.parametrize("seed", QUICK_TURNOVER_SEEDS)
def test_a_seed_with_turnover_violates_no_invariant(seed: int) -> None:
    assert_no_violation(run_turnover_seed(seed, TURNOVER_SECONDS))


@pytest.mark.simulation
@pytest.mark.timeout(900)
def test_turnover_causes_every_kind_of_automatic_change() -> None:
    missing_reasons = set(ChangeReason) - {ChangeReason.REQUESTED}
    for seed in TURNOVER_SEEDS:
        counts = run_turnover_seed(seed, TURNOVER_SECONDS).counts
        missing_reasons -= {reason for reason in ChangeReason if f"change {reason}" in counts}
        if not missing_reasons:
            break
    assert not missing_reasons


@pytest.mark.simulation
@pytest.mark.timeout(900)
@pytest.mark.seeds(TURNOVER_SEEDS)
def test_a_further_seed_with_turnover_violates_no_invariant(
    seed: int, worker: Pool, other_worker: Pool, pytestconfig: pytest.Config
) -> None:
    check_in_workers(run_turnover_seed, seed, TURNOVER_SECONDS, worker, other_worker, pytestconfig)


@pytest.mark.simulation
@pytest.mark.timeout(900)
def test_both_tasks_and_failures_end_the_rests_of_the_voters() -> None:
    missing_ends = set(ENDS_OF_RESTS)
    for seed in REST_SEEDS:
        missing_ends -= run_rest_seed(seed, REST_SECONDS).counts.keys()
        if not missing_ends:
            break
    assert not missing_ends


@pytest.mark.simulation
@pytest.mark.timeout(900)
@pytest.mark.seeds(REST_SEEDS)
def test_a_further_seed_with_resting_voters_violates_no_invariant(
    seed: int, worker: Pool, other_worker: Pool, pytestconfig: pytest.Config
) -> None:
    check_in_workers(run_rest_seed, seed, REST_SECONDS, worker, other_worker, pytestconfig)


@pytest.mark.parametrize("seed", QUICK_SUITE_SEEDS)
def test_a_seed_with_suites_violates_no_invariant(seed: int) -> None:
    assert_no_violation(run_suite_seed(seed, SUITE_SECONDS))


@pytest.mark.simulation
@pytest.mark.timeout(900)
def test_the_runs_of_suites_meet_every_situation() -> None:
    missing_situations = set(SUITE_SITUATIONS)
    for seed in SUITE_SEEDS:
        report = run_suite_seed(seed, SUITE_SECONDS)
        assert_no_violation(report)
        counts = report.counts
        missing_situations -= {situation for situation in SUITE_SITUATIONS if f"suite {situation}" in counts}
        if not missing_situations:
            break
    assert not missing_situations


@pytest.mark.simulation
@pytest.mark.timeout(900)
@pytest.mark.seeds(SUITE_SEEDS)
def test_a_further_seed_with_suites_violates_no_invariant(
    seed: int, worker: Pool, other_worker: Pool, pytestconfig: pytest.Config
) -> None:
    check_in_workers(run_suite_seed, seed, SUITE_SECONDS, worker, other_worker, pytestconfig)


@pytest.mark.simulation
@pytest.mark.timeout(900)
def test_suites_that_run_side_by_side_violate_no_invariant() -> None:
    reports = [run_team_suite_seed(seed, SUITE_SECONDS) for seed in TEAM_SUITE_SEEDS]
    for report in reports:
        assert_no_violation(report)
    assert sum("suite task beside another" in report.counts for report in reports) >= len(reports) / 2


def check_in_workers(
    run: Callable[[int, float], Report],
    seed: int,
    seconds: float,
    worker: Pool,
    other_worker: Pool,
    pytestconfig: pytest.Config,
) -> None:
    """Run a seed in a worker. Every tenth seed runs again in the other one, and must give the same trace."""
    arguments = (seed, pytestconfig.getoption("simulated_seconds") or seconds)

    report = worker.apply(run, arguments)

    if pytestconfig.getoption("capture") == "no":
        print(*report.trace, sep="\n")
    assert_no_violation(report)
    if seed % REPEAT_EVERY == 1:
        assert other_worker.apply(run, arguments).digest == report.digest


@pytest.mark.simulation
@pytest.mark.parametrize("seed", [41, 111])
def test_a_seed_gives_the_same_trace_in_another_process(seed: int, worker: Pool) -> None:
    assert worker.apply(run_seed, (seed, SECONDS)).digest == run_seed(seed, SECONDS).digest
