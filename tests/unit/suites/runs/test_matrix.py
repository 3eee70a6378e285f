"""Tests of which standing results the matrix of a suite takes over."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.cells import CellPosition
from raftchaos.suites.judging.judged_cell import JudgedCell
from raftchaos.suites.runs.standing import standing_counts
from tests.support.core.suite_cluster import FAILS, SuiteCluster, planned_suite, save, system_of


@pytest.mark.parametrize("field", ["blamed_instead", "counted_at"])
@pytest.mark.parametrize(("caller", "shown_count"), [("shop/front", 1), ("bank/api", 0), ("nginx", 0)])
def test_a_result_from_a_caller_that_the_suite_may_not_watch_is_not_shown(
    monkeypatch: pytest.MonkeyPatch, field: str, caller: str, shown_count: int
) -> None:
    judge = SuiteCluster._judge

    async def judge_by_caller(cluster: SuiteCluster, position: CellPosition, summary: FinishedTask) -> JudgedCell:
        judged = await judge(cluster, position, summary)
        return JudgedCell(replace(judged.judgment, **{field: caller}), judged.grounds)

    monkeypatch.setattr(SuiteCluster, "_judge", judge_by_caller)
    cluster = SuiteCluster()
    cluster.service_map = system_of({"shop/web": ["shop/db"]})
    cluster.script["shop-web-shop-db-slow"] = [FAILS]
    by_admin = planned_suite({"shop/web": {"dependencies": ["shop/db"]}})
    assert cluster.complete(by_admin).counts.failed == 1
    save(cluster, replace(by_admin, name="shop/own", plan=replace(by_admin.plan, watched_namespaces=("shop",))))
    counts = standing_counts(cluster.state, "shop/own", cluster.now_ms)
    assert counts is not None
    assert counts.failed == shown_count
