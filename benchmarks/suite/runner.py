"""Run cases, and let their subjects take turns so that all meet the same conditions."""

import contextlib
import itertools
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from benchmarks.suite.checks import WorkNotDone
from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Case, CaseFunction, Figure
from benchmarks.suite.results import THIS, CaseResult, Failure, Sample
from benchmarks.suite.workbench import Installation, Workbench
from tests.support.requirements import MissingProgram


class _Subject(NamedTuple):
    name: str
    function: CaseFunction
    bench: Workbench

    def attempt(self, size: int) -> Measurement | Failure:
        try:
            return self.function(self.bench, size)
        except MissingProgram as error:
            return Failure(str(error), is_not_installed=True)
        except WorkNotDone as error:
            return Failure(str(error))
        except Exception as error:  # noqa: BLE001 (one broken case must not cost the results of the others)
            return Failure(f"{type(error).__name__}: {error}")


def run_cases(cases: Iterable[Case], installations: Mapping[str, Installation], seed: int) -> Iterator[CaseResult]:
    """Yield the result of each case. `installations` has `THIS`, and may have `OTHER`."""
    for _, group in itertools.groupby(cases, key=lambda case: case.group):
        with contextlib.ExitStack() as stack:
            benches = {name: stack.enter_context(Workbench(found, seed)) for name, found in installations.items()}
            rival_bench = stack.enter_context(Workbench(installations[THIS], seed))
            for case in group:
                subjects = [_Subject(name, case.function, bench) for name, bench in benches.items()]
                if case.rival is not None:
                    subjects.append(_Subject(case.rival.name, case.rival.function, rival_bench))
                yield _run_case(case, subjects)


def _run_case(case: Case, subjects: Sequence[_Subject]) -> CaseResult:
    started_at = time.monotonic()
    samples = []
    for size in case.sizes:
        rounds = [_run_round(case, subjects, size, number) for number in range(case.rounds)]
        for subject in subjects:
            outcomes = [outcome_by_name[subject.name] for outcome_by_name in rounds]
            samples.append(_median_sample(subject.name, size, outcomes, case.figure))
    return CaseResult(
        name=case.name,
        title=case.title,
        unit=case.unit,
        figure=case.figure,
        rival=None if case.rival is None else case.rival.name,
        samples=tuple(samples),
        elapsed_seconds=time.monotonic() - started_at,
    )


def _run_round(case: Case, subjects: Sequence[_Subject], size: int, number: int) -> dict[str, Measurement | Failure]:
    if case.is_simultaneous:
        with ThreadPoolExecutor(len(subjects)) as pool:
            futures = {subject.name: pool.submit(subject.attempt, size) for subject in subjects}
        return {name: future.result() for name, future in futures.items()}
    in_order = reversed(subjects) if number % 2 else subjects  # No subject always comes first.
    return {subject.name: subject.attempt(size) for subject in in_order}


def _median_sample(subject: str, size: int, outcomes: Sequence[Measurement | Failure], figure: Figure) -> Sample:
    """Return the round with the median figure. A failure in any round leaves the subject without a figure."""
    costs = []
    for outcome in outcomes:
        if isinstance(outcome, Failure):
            return Sample(subject=subject, size=size, failure=outcome)
        costs.append(outcome)
    return Sample(subject=subject, size=size, cost=sorted(costs, key=figure.of)[len(costs) // 2])
