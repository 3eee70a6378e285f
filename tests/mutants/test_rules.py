"""Expects the tests of the checks, or the recorded scans, to notice each mutant of the scan's rules.

`rules.py` generates the mutants, so a new predicate or word needs a test at once. If its mutant survives, write the
history of a service that needs the rule, and judge it with the check. If no real service needs it, delete the rule.
"""

from collections.abc import Callable, Iterator

import pytest

from tests.mutants.fork_server import TIMEOUT_SECONDS, fork_server
from tests.mutants.rules import RuleMutant, instrument, rule_sources

pytestmark = pytest.mark.timeout(2 * TIMEOUT_SECONDS)

TESTS = (
    "tests/unit/scan/checks",
    "tests/unit/scan/engine/test_engine_verdicts.py::test_a_second_delivery_that_is_applied_in_only_one_run_is_suspicious",
    "tests/unit/scan/history",
    "tests/unit/scan/planning/test_pairs.py",
    "tests/unit/scan/recording/test_recording_corpus.py",
    "tests/unit/scan/results/test_same_cause.py",
)
_, MUTANTS = instrument(rule_sources())

SURVIVORS: dict[str, str] = {
    "history.deployments.DeploymentHistory.has_damage-False": "The property always returns False.",
}
"""The mutants that no judgment of a realistic history reveals, each with the reason."""


@pytest.fixture(scope="module")
def catching_test(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[RuleMutant], str | None]]:
    with fork_server(TESTS, tmp_path_factory.mktemp("rules")) as function:
        yield function


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_changed_rule_is_noticed(mutant: RuleMutant, catching_test: Callable[[RuleMutant], str | None]) -> None:
    test_id = catching_test(mutant)
    if mutant.name in SURVIVORS:
        assert test_id is None, f"{test_id} catches this mutant now. Remove it from SURVIVORS."
    else:
        assert test_id is not None, "All tests pass with this mutant. Add one that needs the rule, or delete the rule."


def test_each_listed_survivor_exists() -> None:
    assert SURVIVORS.keys() <= {mutant.name for mutant in MUTANTS}
