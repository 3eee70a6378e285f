"""Tests of the work that a token owns: it outlives the token's expiry, and is suspended by its revocation."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.ownership import work_by_token
from raftchaos.cluster.state.problems import SuspensionCause
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply.dispatch import EntryContext, apply
from raftchaos.common import limits
from raftchaos.experiments.suites import StopReason
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.assertions import assert_refused
from tests.support.core.owned_work import ANN, ANN_ID, TOKEN_MS, fire_schedule, fire_suite, save_work
from tests.support.core.suite_cluster import SuiteCluster, suite_of

BOB_ID = "b" * 16


@pytest.fixture
def cluster() -> SuiteCluster:
    cluster = SuiteCluster()
    save_work(cluster)
    cluster.now_ms += TOKEN_MS
    return cluster


def suspended(state: ClusterState) -> list[bool]:
    schedule = state.suites["weekly"].schedule
    assert schedule is not None
    objective = state.objectives["queue"]
    return [schedule.suspended, state.schedules["nightly"].suspended, objective.is_suspended(state.access)]


def test_the_work_outlives_its_token_which_itself_opens_nothing(cluster: SuiteCluster) -> None:
    assert_refused(cluster.do(c.DropSuite("weekly"), **ANN), "unauthenticated")
    assert suspended(cluster.state) == [False] * 3
    view = cluster.wait(cluster.must(fire_suite(cluster))["suiteRun"])
    assert (view.stop_reason, view.counts.passed) == (None, 1)
    assert cluster.must(fire_schedule(cluster))["task"]


def test_an_expired_token_is_kept_for_as_long_as_it_owns_something(cluster: SuiteCluster) -> None:
    def fill_table(first: int) -> None:
        for number in range(first, first + 2 * limits.MAX_API_TOKENS):
            cluster.now_ms += 1000
            cluster.must(c.CreateToken(f"{number:016}", "other", "viewer", bytes(32), 1))

    fill_table(0)
    assert ANN_ID in cluster.state.access.tokens
    assert [work.name for work in work_by_token(cluster.state)[ANN_ID]] == ["queue", "nightly", "weekly"]
    for command in (c.DropSuite("weekly"), c.DropSchedule("nightly"), c.DropObjective("queue")):
        cluster.must(command)
    cluster.must(c.CreateToken(BOB_ID, "bob", "viewer", bytes(32), 1))
    assert len(cluster.state.access.tokens) == 2 * limits.MAX_API_TOKENS
    assert ANN_ID not in cluster.state.access.tokens


def test_a_revocation_suspends_the_work_and_stops_its_run(cluster: SuiteCluster) -> None:
    run_id = cluster.must(fire_suite(cluster))["suiteRun"]
    cluster.must(c.RevokeToken("ann"))
    assert suspended(cluster.state) == [True] * 3
    assert [record.cause for record in cluster.state.suspensions.values()] == [SuspensionCause.REVOKED] * 2
    assert (cluster.wait(run_id).stop_reason, cluster.started) == (StopReason.TOKEN_INVALID, [])
    assert snapshot.unpack(cluster.machine.snapshot()).state == cluster.state


def test_whoever_resumes_the_work_owns_it(cluster: SuiteCluster) -> None:
    cluster.must(c.CreateToken(BOB_ID, "bob", "operator", bytes(32), 60))
    assert cluster.do(c.SuspendSuite("weekly", False, cluster.now_ms), by="bob", way=f"token:{BOB_ID}")["ok"]
    cluster.must(c.RevokeToken("ann"))
    assert suspended(cluster.state) == [False, True, True]
    assert [work.name for work in work_by_token(cluster.state)[BOB_ID]] == ["weekly"]


@pytest.mark.parametrize("is_suspended", [False, True, None])
def test_a_users_decision_ends_the_record_of_a_suspension(cluster: SuiteCluster, is_suspended: bool | None) -> None:
    cluster.must(c.RevokeToken("ann"))
    decisions: list[c.Command] = [c.DropSuite("weekly"), c.DropSchedule("nightly")]
    if is_suspended is not None:
        decisions = [c.SuspendSuite("weekly", is_suspended, 1), c.SuspendSchedule("nightly", is_suspended, 1)]
    for decision in decisions:
        assert cluster.do(decision, by="root")["ok"]
    assert cluster.state.suspensions == {}


def test_an_old_entry_keeps_its_effect_and_the_next_leader_suspends_what_it_has_orphaned(cluster: SuiteCluster) -> None:
    old_entry = EntryContext(100, cluster.now_ms, 1, is_before_0_6=True)
    for firing in (fire_suite(cluster), fire_schedule(cluster)):
        assert_refused(apply(cluster.state, firing, old_entry).result, "refused", "has expired")
    state = apply(cluster.state, c.RevokeToken("ann"), old_entry).state
    assert (suspended(state), state.suspensions) == ([False, False, True], {})
    state = apply(state, c.LeaderStarted(2, "n1"), EntryContext(101, cluster.now_ms, 2)).state
    assert (suspended(state), len(state.suspensions)) == ([True] * 3, 2)


def test_a_restore_records_its_suspensions(cluster: SuiteCluster) -> None:
    state = snapshot.unpack(prepare_restored_state(cluster.machine.snapshot(), cluster.now_ms).state).state
    state = apply(state, c.LeaderStarted(1, "n1"), EntryContext(101, cluster.now_ms, 1)).state
    assert [record.cause for record in state.suspensions.values()] == [SuspensionCause.RESTORED] * 2


@pytest.mark.parametrize(("revoked", "stop_reason"), [("bob", StopReason.TOKEN_INVALID), ("ann", None)])
def test_a_scheduled_run_belongs_to_whoever_has_saved_what_it_runs(
    cluster: SuiteCluster, revoked: str, stop_reason: StopReason | None
) -> None:
    run_id = cluster.must(fire_suite(cluster))["suiteRun"]
    cluster.must(c.CreateToken(BOB_ID, "bob", "operator", bytes(32), 60))
    edited = replace(cluster.state.suites["weekly"], suite=suite_of("shop-db-down"))
    assert cluster.do(c.SaveSuite(edited), by="bob", way=f"token:{BOB_ID}")["ok"]
    cluster.must(c.RevokeToken(revoked))
    assert cluster.wait(run_id).stop_reason is stop_reason
