"""Tests of the harness of `python -m benchmarks`: what it counts, and what it makes of the results."""

import dataclasses
import sys
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from benchmarks.suite import inputs, presentation
from benchmarks.suite.checks import WorkNotDone
from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Case, CaseFunction, Figure, Rival, select_cases
from benchmarks.suite.results import OTHER, THIS, Run
from benchmarks.suite.runner import run_cases
from benchmarks.suite.workbench import THIS_INSTALLATION, Workbench
from tests.support.requirements import find_program

PAGE = f"Before.\n\n{presentation.BEGIN_MARKER}\nold\n{presentation.END_MARKER}\n\nAfter.\n"
MAX_TABLE_WORDS = 450
BURN = (
    "import time\nmemory = b'x' * (100 << 20)\nend = time.process_time() + 0.3\nwhile time.process_time() < end: pass"
)


def cost(seconds: float, operations: int | None = None) -> Measurement:
    return Measurement(
        wall_seconds=seconds,
        client_cpu_seconds=seconds,
        server_cpu_seconds=seconds,
        client_mib=10,
        server_mib=10,
        operations=operations,
    )


def made_up(name: str, function: CaseFunction, **fields: Any) -> Case:
    return Case(name=name, function=function, group="test", **{"sizes": (1, 10), "title": name, **fields})


def run_of(*cases: Case, subjects: tuple[str, ...] = (THIS,)) -> Run:
    results = list(run_cases(cases, dict.fromkeys(subjects, THIS_INSTALLATION), seed=1))
    conditions = {"command": "make bench", "date": "2027-01-01", "hardware": "2 cores", "versions": {THIS: "1.2.3"}}
    return Run(seed=1, load_before=0, results=results, **conditions)


@pytest.fixture
def bench() -> Iterator[Workbench]:
    with Workbench(THIS_INSTALLATION, seed=1) as opened:
        yield opened


def test_a_command_is_charged_with_its_child(bench: Workbench) -> None:
    measured = bench.run("sh", "-c", '"$@"; exit', "sh", sys.executable, "-c", f"{BURN}\ntime.sleep(1)").cost
    assert measured.client_cpu_seconds >= 0.3
    assert measured.client_mib >= 100
    assert measured.server_cpu_seconds == 0


def test_a_server_is_charged_only_for_the_time_of_the_command(bench: Workbench) -> None:
    with bench.start("server", sys.executable, "-uc", f"{BURN}\nprint('idle')\ntime.sleep(600)") as server:
        server.wait_until(server.log.read_text, "it is idle")
        measured = bench.run("sleep", "0.2", servers=[server.process]).cost
    assert measured.server_cpu_seconds < 0.3
    assert measured.server_mib >= 100
    assert not server.process.is_running()


def test_an_unexpected_exit_code_is_a_failure(bench: Workbench) -> None:
    with pytest.raises(WorkNotDone, match="found 3, expected 0, after: broken"):
        bench.run("sh", "-c", "echo broken >&2; exit 3")


def test_the_seed_decides_the_input() -> None:
    def series(seed: int) -> str:
        with Workbench(THIS_INSTALLATION, seed) as bench:
            return inputs.series_file(bench, 100).read_text()

    assert series(1) == series(1) != series(2)


def test_a_failure_in_one_round_leaves_no_figure_and_the_next_case_runs() -> None:
    outcomes = iter([1.0, 0.0, 1.0])
    broken = made_up("broken", lambda _bench, _size: cost(1 / next(outcomes)), sizes=(1,), rounds=3)
    run = run_of(broken, made_up("sound", lambda _bench, size: cost(size)))
    assert [result.name for result, _, _ in run.failures()] == ["broken"]
    assert run.results[0].cost(THIS, 1) is None
    assert run.results[1].cost(THIS, 1) == cost(1)
    assert not run.has_passed
    assert "| broken |  | FAILED |" in presentation.insert_figures(PAGE, run)


def test_a_missing_rival_is_named_with_its_package_and_fails_nothing() -> None:
    rival = Rival("other tool", lambda _bench, _size: cost(len(find_program("no-such-tool").name)))
    run = run_of(made_up("sound", lambda _bench, size: cost(size), rival=rival))
    assert run.has_passed
    assert run.worst_ratios() == []
    assert presentation.format_summary(run).count("apt-get install no-such-tool") == 1


def test_growth_beyond_twelve_times_is_ranked_first_and_fails_the_run() -> None:
    linear = made_up("linear", lambda _bench, size: cost(size))
    run = run_of(linear, made_up("quadratic", lambda _bench, size: cost(size**2)))
    ranking = [(entry.case, entry.growth.cpu, entry.growth.is_excessive) for entry in run.worst_growths()]
    assert ranking == [("quadratic", 100, True), ("linear", 10, False)]
    assert not run.has_passed


def test_a_lower_rate_is_a_higher_cost() -> None:
    rival = Rival("rival", lambda _bench, _size: cost(2, operations=800))
    rate = made_up("rate", lambda _bench, _size: cost(1, operations=100), figure=Figure.RATE, rival=rival, sizes=(1,))
    time = made_up("time", lambda _bench, _size: cost(1), rival=rival, sizes=(1,))
    assert [(entry.case, entry.ratio) for entry in run_of(time, rate).worst_ratios()] == [("rate", 4), ("time", 0.5)]


def test_the_subjects_take_turns_and_the_median_counts() -> None:
    turns: list[Workbench] = []

    def work(bench: Workbench, _size: int) -> Measurement:
        turns.append(bench)
        return cost(len(turns))

    (result,) = run_of(made_up("turns", work, sizes=(1,), rounds=3), subjects=(THIS, OTHER)).results
    assert [bench is turns[0] for bench in turns] == [True, False, False, True, True, False]
    assert (result.cost(THIS, 1), result.cost(OTHER, 1)) == (cost(4), cost(3))


def test_stored_results_replace_only_the_marked_part_of_a_page() -> None:
    run = run_of(made_up("work", lambda _bench, size: cost(size), unit="rows"))
    page = presentation.insert_figures(PAGE, msgspec.json.decode(run.encode(), type=Run))
    assert page.startswith("Before.\n")
    assert page.endswith("\nAfter.\n")
    assert "old" not in page
    assert "raftchaos 1.2.3, on 2 cores, by `make bench`" in page
    assert "| work | 1; 10 rows | 2 s; 20 s | 20 |" in page
    assert presentation.insert_figures(page, run) == page
    with pytest.raises(ValueError, match="needs these two lines"):
        presentation.insert_figures("No markers.", run)


def test_the_table_for_the_documentation_is_short() -> None:
    def stand_in(_bench: Workbench, _size: int) -> Measurement:
        return cost(1, operations=1)

    cases = [
        dataclasses.replace(case, function=stand_in, rival=case.rival and Rival(case.rival.name, stand_in))
        for case in select_cases([])
    ]
    page = presentation.insert_figures(PAGE, run_of(*cases))
    assert len(page.replace("|", " ").split()) <= MAX_TABLE_WORDS


def test_cases_are_selected_by_feature_or_by_pattern() -> None:
    assert [case.name for case in select_cases(["halt"])] == ["halt.cli", "halt.api", "halt.python"]
    assert {case.name for case in select_cases(["*.scrape"])} == {"metrics.scrape", "suite-results.scrape"}
    with pytest.raises(LookupError, match="no case matches hal;"):
        select_cases(["hal"])
