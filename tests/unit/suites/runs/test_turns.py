"""Tests of which suite runs go side by side, and of how the others wait."""

from typing import Any

import pytest

from raftchaos.cluster.state.problems import OverdueSuite
from raftchaos.cluster.state.suite_runs import Attempt
from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.reasons.steady_state import OtherTasksActive
from raftchaos.experiments.suites import ResolvedSuite, SuiteRunStatus
from raftchaos.suites.planning.discovery_memory import memory_commands
from raftchaos.suites.problems import STUCK_AFTER_MS, find_problems
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder
from tests.support.core.suite_cluster import (
    BREAKS,
    FAILS,
    SuiteCluster,
    cell_experiment,
    planned_suite,
    save,
    suite_of,
    system_of,
)

CALLS = {name: [f"{name}db"] for name in ("shop", "mail", "wiki", "bank")}
CELL_SECONDS = 20.0


def new_cluster(calls: dict[str, list[str]] = CALLS) -> SuiteCluster:
    cluster = SuiteCluster()
    cluster.service_map = system_of(calls)
    cluster.planned_seconds = CELL_SECONDS
    return cluster


@pytest.fixture
def cluster() -> SuiteCluster:
    return new_cluster()


def suite_for(service: str, name: str | None = None, **spec: Any) -> ResolvedSuite:
    return planned_suite({service: CALLS[service]}, name or service, **spec)


def begin_all(cluster: SuiteCluster, *suites: ResolvedSuite) -> None:
    for suite in suites:
        cluster.begin(suite, suite.name)


def results_of(cluster: SuiteCluster, run_id: str) -> list[object]:
    view = cluster.wait(run_id)
    return [view.exit_code, view.restarts, *((cell.experiment, cell.outcome, cell.attempts) for cell in view.cells)]


def test_four_independent_suites_take_the_time_of_the_longest_and_get_the_same_results() -> None:
    suites = [suite_for(service, allow=["restartService"]) for service in CALLS]
    alone, together = new_cluster(), new_cluster()
    for cluster in (alone, together):
        cluster.script |= {"mail-maildb-slow": [FAILS], "wiki-wikidb-short-outage": [BREAKS]}
    expected = []
    durations_ms = []
    for suite in suites:
        began_ms = alone.now_ms
        begin_all(alone, suite)
        expected.append(results_of(alone, suite.name))
        durations_ms.append(alone.now_ms - began_ms)
    began_ms = together.now_ms
    begin_all(together, *suites)
    assert [results_of(together, suite.name) for suite in suites] == expected
    assert "restart-wiki" in together.started
    assert together.now_ms - began_ms <= 1.05 * max(durations_ms)


def test_the_tasks_of_independent_runs_are_no_confounders_but_any_other_is(cluster: SuiteCluster) -> None:
    def confounders() -> list[object]:
        state = cluster.state
        tasks = [state.tasks[run.current_task] for run in state.suite_runs.values() if run.current_task in state.tasks]
        return [find_confounder(state, task, state.runs_of(task.id), cluster.now_ms, cluster.now_ms) for task in tasks]

    begin_all(cluster, suite_for("shop"))
    cluster.advance(5)
    begin_all(cluster, suite_for("mail"))
    cluster.advance(5)
    assert confounders() == [None, None], "the task of shop is older than the run of mail"
    cluster.advance_until(lambda: cluster.state.finished_tasks)
    assert confounders() == [None], "the task of shop has just ended"
    cluster.accept("other", cell_experiment("blog-blogdb-slow", seconds=20))
    cluster.advance(3)
    assert [type(confounder) for confounder in confounders()] == [OtherTasksActive, OtherTasksActive]


def test_a_run_that_shares_a_caller_waits_with_its_whole_window_while_a_third_passes_it() -> None:
    cluster = new_cluster({**CALLS, "front": ["shop", "mail"]})
    begin_all(cluster, suite_for("shop"), suite_for("mail"), suite_for("wiki"))
    cluster.begin(suite_of("blog-db-slow", name="blog", window_seconds=60), "blog")
    cluster.advance(10)
    awaited = {run_id: cluster.view(run_id).progress.waiting_for_run for run_id in cluster.state.suite_runs}
    assert awaited == {"shop": None, "mail": "shop", "wiki": None, "blog": "shop"}
    mail = cluster.wait("mail")
    assert cluster.view("shop").ended_ms < cluster.started_ms[cluster.started.index("mail-maildb-short-outage")]
    blog = cluster.wait("blog")
    assert (blog.exit_code, blog.window_ends_ms) == (0, mail.ended_ms + 60_000)


def test_a_run_does_not_pass_an_older_one_that_waits(cluster: SuiteCluster) -> None:
    both = planned_suite({name: CALLS[name] for name in ("shop", "mail")}, "both")
    begin_all(cluster, suite_for("shop"), both, suite_for("mail"))
    cluster.advance(10)
    assert cluster.view("mail").progress.waiting_for_run == "both"


def test_a_save_that_joins_two_running_suites_makes_the_younger_wait_without_using_its_window(
    cluster: SuiteCluster,
) -> None:
    checks = [{"url": "https://front.example/"}]
    begin_all(cluster, suite_for("shop", checks=checks))
    cluster.advance(8)
    window = {"windowSeconds": 300}
    save(cluster, suite_for("mail", **window))
    cluster.must(c.StartSavedSuite("mail", "mail"))
    cluster.advance(5)
    window_ends_ms = cluster.view("mail").window_ends_ms
    save(cluster, suite_for("mail", checks=checks, **window))
    cluster.advance_until(lambda: cluster.state.suite_runs["mail"].current is None)
    waits_since_ms = cluster.state.suite_runs["mail"].idle_since_ms
    assert cluster.view("mail").progress.waiting_for_run == "shop"
    assert len(cluster.started) == 2, "shop has let the task of mail finish"
    shop = cluster.wait("shop")
    mail = cluster.wait("mail")
    assert [name.partition("-")[0] for name in cluster.started] == ["shop", "mail", "shop", "shop", "mail", "mail"]
    assert mail.window_ends_ms == window_ends_ms + shop.ended_ms - waits_since_ms


def test_a_run_that_turns_out_to_be_independent_after_a_long_wait_has_its_whole_window(cluster: SuiteCluster) -> None:
    cluster.planned_seconds = 200
    cluster.service_map = system_of({"shop": ["shopdb"]})
    begin_all(cluster, suite_for("shop"), suite_for("mail", windowSeconds=300))
    cluster.advance(350)
    assert cluster.view("mail").progress.waiting_for_run == "shop", "no watch has seen mail"
    cluster.service_map = system_of(CALLS)
    for command in _memory_commands(cluster):
        cluster.must(command)
    cluster.advance(3)
    mail = cluster.view("mail")
    assert mail.status is SuiteRunStatus.RUNNING
    assert mail.window_ends_ms == pytest.approx(cluster.now_ms + 300_000, abs=3000)


def test_a_task_keeps_others_waiting_although_a_save_has_narrowed_its_suite(cluster: SuiteCluster) -> None:
    checks = [{"url": "https://front.example/"}]
    save(cluster, suite_for("shop", checks=checks))
    cluster.must(c.StartSavedSuite("shop", "shop"))
    begin_all(cluster, suite_for("mail", checks=checks))
    cluster.advance(5)
    save(cluster, suite_for("shop"))
    cluster.advance(5)
    assert len(cluster.started) == 1, "the task of shop still has the check"
    cluster.advance(CELL_SECONDS)
    assert all(run.current is not None for run in cluster.state.suite_runs.values())


def test_each_new_leader_continues_all_runs(cluster: SuiteCluster) -> None:
    begin_all(cluster, suite_for("shop"), suite_for("mail"))
    while cluster.state.suite_runs:
        cluster.elect()
        cluster.advance(3)
    assert [cluster.view(name).counts.passed for name in ("shop", "mail")] == [3, 3]
    assert len(cluster.started) == 6


def test_a_watch_does_not_remember_what_the_fault_of_another_run_does(cluster: SuiteCluster) -> None:
    begin_all(cluster, suite_for("shop"))
    cluster.advance(5)
    cluster.service_map = system_of({"mail": ["maildb", "cache"]})
    assert any(each.name == "shopdb" for command in _memory_commands(cluster) for each in command.services)
    begin_all(cluster, suite_for("mail"))
    cluster.advance(3)
    seen = cluster.state.seen_services
    assert cluster.view("mail").status is SuiteRunStatus.RUNNING
    assert (seen["shopdb"].is_gone, len(seen["mail"].links)) == (False, 2)


def test_a_run_waits_if_its_own_watch_sees_that_a_service_under_test_calls_it(cluster: SuiteCluster) -> None:
    begin_all(cluster, suite_for("shop"))
    cluster.advance(5)
    cluster.service_map = system_of({**CALLS, "shop": ["shopdb", "mail"]})
    begin_all(cluster, suite_for("mail"))
    cluster.advance(3)
    assert cluster.view("mail").progress.waiting_for_run == "shop"
    assert len(cluster.state.seen_services["shop"].links) == 1, "a call during a fault gets no cells"


def _memory_commands(cluster: SuiteCluster) -> list[c.RecordSeenServices]:
    return list(memory_commands(cluster.state.seen_services, cluster.service_map, cluster.now_ms))


def test_the_state_machine_refuses_a_task_beside_that_of_a_run_which_is_not_independent(cluster: SuiteCluster) -> None:
    begin_all(cluster, suite_of("shop-db-slow", name="first"), suite_of("mail-queue-slow", name="second"))
    cluster.advance_until(lambda: cluster.started)
    histories = tuple(entry.history for entry in cluster.state.suite_runs["second"].entries)
    assert not cluster.do(c.BeginSuiteRun(cluster.term, "second", histories, None))["ok"]
    cluster.must(c.BeginSuiteRun(cluster.term, "second", histories, None, independent_runs=("first",)))
    start = c.StartSuiteTask(cluster.term, "second", Attempt("mail-queue-slow", 1), cell_experiment("mail-queue-slow"))
    assert "the run first has a task" in cluster.do(start)["error"]


def test_a_stuck_run_makes_only_the_suites_overdue_that_wait_for_it(cluster: SuiteCluster) -> None:
    begin_all(cluster, suite_for("shop"), suite_for("shop", "again"))
    cluster.advance(5)
    begin_all(cluster, suite_for("mail"))
    cluster.advance(5)
    task = cluster.state.tasks[cluster.state.suite_runs["shop"].current_task]
    now_ms = task.deadline_ms + int(1000 * task.orchestration.recovery_timeout_seconds) + STUCK_AFTER_MS
    overdue = [problem for problem in find_problems(cluster.state, now_ms) if isinstance(problem, OverdueSuite)]
    assert {problem.name: problem.stuck_run for problem in overdue} == {"shop": "shop", "again": "shop"}
