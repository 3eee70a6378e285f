"""Each link has the worst result of its cells, and is green only if all of them have passed."""

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.suite_summary import LinkStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFigures, CellOutcome, Figure, MatrixCell, Weakening
from raftchaos.experiments.suites import SystemPart
from raftchaos.suites.report.links import link_results
from tests.support.core.suite_cluster import SuiteCluster, planned_suite, system_of
from tests.support.report.suite_runs import cell, failed, recovered

PASSED = recovered("a-b-slow")
NOT_RUN = cell("a-b-down", CellOutcome.NOT_TESTED, None)
INAPPLICABLE = cell("a-b-down", CellOutcome.NOT_APPLICABLE, Verdict.INCONCLUSIVE)
WEAKENING = Weakening(worse=(Figure.RECOVERY,), usual=CellFigures(), is_confirmed=True)


@pytest.mark.parametrize(
    ("cells", "status"),
    [
        ([PASSED, INAPPLICABLE], LinkStatus.PASSED),
        ([PASSED, NOT_RUN], LinkStatus.PARTLY_TESTED),
        ([PASSED, recovered("a-b-down", is_outdated=True)], LinkStatus.PARTLY_TESTED),
        ([cell("a-b-down", CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE)], LinkStatus.PARTLY_TESTED),
        ([INAPPLICABLE], LinkStatus.UNTESTED),
        ([replace(NOT_RUN, blocked_by="a")], LinkStatus.UNTESTED),
        ([replace(NOT_RUN, is_gone=True)], LinkStatus.GONE),
        ([replace(NOT_RUN, is_gone=True), failed("a-b-slow", 1)], LinkStatus.FAILED),
        ([PASSED, failed("a-b-down", 1, acceptance="later")], LinkStatus.ACCEPTED),
        ([replace(PASSED, weakening=WEAKENING)], LinkStatus.WEAKER),
    ],
)
def test_a_link_has_its_worst_result(cells: list[MatrixCell], status: LinkStatus) -> None:
    assert [link.status for link in link_results(cells)] == [status]


def test_untested_parts_are_on_the_map_and_failures_come_first() -> None:
    links = link_results([PASSED, failed("z-b-slow", 1)], [SystemPart("a", "c"), SystemPart("a", None)])
    assert [(link.service, link.dependency) for link in links] == [("z", "b"), ("a", "c"), ("a", None), ("a", "b")]


def test_a_skipped_call_between_two_tested_services_stays_on_the_map() -> None:
    calls = {"front": ["shop", "cache"], "shop": ["db", "bank"]}
    cluster = SuiteCluster()
    cluster.service_map = system_of(calls)
    skipped = [{"service": "front", "dependency": "shop"}, {"service": "shop", "dependency": "bank"}]
    view = cluster.complete(planned_suite(calls, skip=skipped))
    assert [(link.service, link.dependency, link.status) for link in view.summary.links] == [
        ("front", "shop", LinkStatus.UNTESTED),
        ("front", "cache", LinkStatus.PASSED),
        ("shop", "db", LinkStatus.PASSED),
    ]
    assert view.exit_code == 0
