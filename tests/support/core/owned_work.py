"""A suite, a schedule and an objective that were saved with one token."""

from typing import Any

from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.schedules import Schedule, ScheduleTiming, SuiteSchedule
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite
from tests.support.core.state_machine_driver import orchestration
from tests.support.core.suite_cluster import SuiteCluster, suite_of
from tests.support.sample_objectives import objective

ANN_ID = "a" * 16
ANN: dict[str, Any] = {"by": "ann", "way": f"token:{ANN_ID}"}
TOKEN_MS = 60_000
WEEK_MS = 7 * 86_400_000
CELL = "shop-db-slow"


def save_work(cluster: SuiteCluster, suite: ResolvedSuite | None = None) -> None:
    """Save the suite `weekly`, the schedule `nightly` and the objective `queue`, due as the token expires."""
    due_ms = cluster.now_ms + TOKEN_MS
    cluster.must(c.CreateToken(ANN_ID, "ann", "operator", bytes(32), TOKEN_MS / 1000))
    weekly = SuiteSchedule("weekly", ScheduleTiming("@weekly"), next_due_ms=due_ms, run_despite_warnings=True)
    for command in (
        c.SaveSuite(SavedSuite(suite or suite_of(CELL), weekly)),
        c.SaveSchedule(Schedule("nightly", orchestration(), ScheduleTiming("@daily"), next_due_ms=due_ms)),
        c.SaveObjectives((objective("queue"),)),
    ):
        assert cluster.do(command, **ANN)["ok"]


def fire_suite(cluster: SuiteCluster, skip_reason: str = "") -> c.FireSuite:
    """Advance the clock to the suite's next due time, and return the command that starts or skips its run."""
    due_ms = cluster.state.suites["weekly"].schedule.next_due_ms
    cluster.now_ms = max(cluster.now_ms, due_ms)
    return c.FireSuite(cluster.term, "weekly", due_ms, due_ms + WEEK_MS, due_ms, skip_reason)


def fire_schedule(cluster: SuiteCluster) -> c.FireSchedule:
    """Return the command that starts the schedule's next task."""
    due_ms = cluster.state.schedules["nightly"].next_due_ms
    return c.FireSchedule(cluster.term, "nightly", due_ms, due_ms + WEEK_MS, orchestration())
