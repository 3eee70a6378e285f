"""Experiments on real applications get the verdict that follows from what an independent client has seen.

The experiments of an application share its servers, so run them with `-n 6 --dist loadgroup`. The logs and documents
are kept in `build/applications`.
"""

from collections.abc import Iterator

import pytest

from tests.applications.catalog import APPLICATIONS
from tests.applications.experiments import Experiment
from tests.applications.runner import Result, Runner, running
from tests.applications.truth import Grade, Verdict
from tests.support.error_budgets import CountMistakes, ErrorBudget
from tests.support.paths import REPOSITORY_ROOT

pytestmark = [pytest.mark.servers, pytest.mark.timeout(1800)]  # The first case installs and starts its application.

FALSE_FAILURES = ErrorBudget("verdicts that have failed wrongly", max_share=0.02)
NEEDLESSLY_INCONCLUSIVE = ErrorBudget("verdicts that are needlessly inconclusive", max_share=0.10)
RELEASE_APPLICATIONS = ("gitea", "mlflow")
"""These use PostgreSQL, Redis and S3. The other applications are in the soak tier."""
CASES = [
    pytest.param(
        application,
        experiment,
        id=f"{application.name}-{experiment.name}",
        marks=[
            pytest.mark.xdist_group(application.name),
            *([] if application.name in RELEASE_APPLICATIONS else [pytest.mark.soak]),
        ],
    )
    for application in APPLICATIONS
    for experiment in application.experiments
]


@pytest.fixture(scope="module")
def runner(request: pytest.FixtureRequest) -> Iterator[Runner]:
    """Run the application that is the fixture's parameter."""
    application = request.param
    with running(application, REPOSITORY_ROOT / "build" / "applications" / application.name) as started:
        yield started


def describe(result: Result) -> str:
    """Return the evidence of both sides."""
    lines = [
        f"found {result.verdict}, expected {' or '.join(result.truth)}",
        f"raftchaos: {result.reason}",
        *(f'client, page "{page}": {evidence}' for page, evidence in result.pages.items()),
        f"wrong responses: {result.problems}; duplicate rows: {result.duplicate_rows}",
    ]
    return "\n".join(lines)


@pytest.mark.parametrize(("runner", "experiment"), CASES, indirect=["runner"], scope="module")
def test_the_verdict_agrees_with_the_client(
    runner: Runner, experiment: Experiment, count_mistakes: CountMistakes, pytestconfig: pytest.Config
) -> None:
    result = runner.run(experiment)

    assert result.grade is not Grade.FALSE_PASSED, describe(result)
    if pytestconfig.getoption("busy"):  # A verdict may then be inconclusive, but never wrong.
        assert result.grade is not Grade.FALSE_FAILED, describe(result)
    elif result.grade is not Grade.BORDERLINE:
        count_mistakes(NEEDLESSLY_INCONCLUSIVE, int(result.grade is Grade.NEEDLESSLY_INCONCLUSIVE), 1)
        if result.verdict is not Verdict.INCONCLUSIVE:
            count_mistakes(FALSE_FAILURES, int(result.grade is Grade.FALSE_FAILED), 1)
        if result.grade is not Grade.RIGHT:
            pytest.xfail(describe(result))
