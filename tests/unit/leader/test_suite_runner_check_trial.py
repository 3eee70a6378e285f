"""Tests of suite runs whose checks fail before the first fault."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state_machine import commands
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import FailedChecks, JobsNeverSeen, OutageTooLong, ProbeCouldNotRun
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.experiments.suites import StopReason
from raftchaos.measurements import probe_failures
from raftchaos.suites.report.summary_text import run_headline
from tests.support.core import suite_cluster as results
from tests.support.core.suite_cluster import Scripted, SuiteCluster, planned_suite, system_of

SHOP = {"shop": ["db"]}
CELLS = ["shop-db-short-outage", "shop-db-slow", "shop-db-down"]
PAGE = "check 1 of shop.example"
JOBS = "check 2 of shop.example"
SUITE = planned_suite(
    SHOP,
    allow=["restartService"],
    skip=[{"event": "start during outage"}],
    checks=[{"url": "https://shop.example/cart"}, {"url": "https://shop.example/{record}", "read": "/done"}],
)


class Cluster(SuiteCluster):
    """A cluster in which a task that is scripted to be unhealthy has no run."""

    def _plan_with_script(self, *arguments: Any) -> list[commands.Command]:
        planned = super()._plan_with_script(*arguments)
        for index, command in enumerate(planned):
            if isinstance(command, commands.FinishTask) and command.summary.explanation.category is not None:
                planned[index] = replace(command, summary=replace(command.summary, runs=(), recovery_started_ms=0))
        return planned


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster()
    cluster.service_map = system_of(SHOP)
    return cluster


def unhealthy(failure: probe_failures.ProbeFailure, probe: str = PAGE) -> Scripted:
    reason = OutageTooLong(FailedChecks(probe, 6, 6, failure), 6000)
    return results.UNHEALTHY._replace(explanation=Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, reason))


def unknown(reason: JobsNeverSeen | ProbeCouldNotRun) -> Scripted:
    return results.DISTURBED._replace(explanation=Explanation.of(ReasonCategory.UNKNOWN, reason))


NOT_FOUND = probe_failures.UnexpectedStatus(404, ("2xx",))
TIMES_OUT = unhealthy(probe_failures.ResponseTimeout(3))


@pytest.mark.parametrize(
    ("result", "words"),
    [
        (unhealthy(NOT_FOUND), [PAGE, "404"]),
        (unhealthy(probe_failures.HostNotFound(), f"no hang: {PAGE}"), [PAGE]),
        (unknown(ProbeCouldNotRun(PAGE, "n1", 3, probe_failures.CertificatesUnreadable("/ca", "gone"))), [PAGE, "/ca"]),
        (unknown(JobsNeverSeen(JOBS, 30, 60, 404)), [JOBS, "404"]),
    ],
)
def test_a_check_that_cannot_work_ends_the_run_and_blames_no_service(
    cluster: Cluster, result: Scripted, words: list[str]
) -> None:
    cluster.script[CELLS[0]] = [result]
    view = cluster.complete(SUITE)
    assert (cluster.started, view.stop_reason, view.exit_code) == (CELLS[:1], StopReason.CHECK_FAILED, 4)
    assert all(word in run_headline(view) for word in words)
    assert not any(cell.broken_service or cell.blocked_by for cell in view.cells)
    assert cluster.complete(SUITE, "second", resume=True).exit_code == 0
    assert sorted(cluster.started) == sorted(CELLS)


@pytest.mark.parametrize(("timeouts", "task_count", "stop_reason"), [(1, 4, None), (2, 2, StopReason.CHECK_FAILED)])
def test_a_check_that_is_only_slow_is_tried_twice(
    cluster: Cluster, timeouts: int, task_count: int, stop_reason: StopReason | None
) -> None:
    cluster.script.update({name: [TIMES_OUT] for name in CELLS[:timeouts]})
    view = cluster.complete(SUITE)
    assert (len(cluster.started), view.stop_reason, view.restarts) == (task_count, stop_reason, ())
    assert (view.failed_check is None) == (stop_reason is None)


@pytest.mark.parametrize(
    ("failure", "restart_count"), [(NOT_FOUND, 1), (probe_failures.MediaTypeChanged("text/html", ("text/plain",)), 0)]
)
def test_a_response_that_has_changed_its_form_since_a_recovery_causes_no_restart(
    cluster: Cluster, failure: probe_failures.ProbeFailure, restart_count: int
) -> None:
    cluster.script[CELLS[1]] = [unhealthy(failure)]
    assert len(cluster.complete(SUITE).restarts) == restart_count


@pytest.mark.parametrize(("cell", "probe"), [(CELLS[1], PAGE), (CELLS[0], "cart")])
def test_a_failure_after_a_fault_or_of_another_probe_is_the_services(cluster: Cluster, cell: str, probe: str) -> None:
    cluster.script[cell] = [unhealthy(NOT_FOUND, probe)]
    assert cluster.complete(SUITE).stop_reason is None
