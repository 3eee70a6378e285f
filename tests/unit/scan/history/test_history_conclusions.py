"""What the engine and the procedures conclude from a history before any check judges it."""

from dataclasses import replace

import pytest

from raftchaos.proxy.results.calls import CallOutcome
from raftchaos.scan.history.deployments import DeploymentHistory, DeploymentTrial
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrial, WorkerTrialResult
from raftchaos.scan.history.requests import Recovery
from raftchaos.scan.model.cases import Gap, Site
from tests.support.scan_traces import RESET, bad, call, interrupted, profile


@pytest.mark.parametrize(("fault", "may_have_stored"), [("reset_peer", False), ("lose_reply", True), ("latency", True)])
def test_only_a_reset_proves_that_a_write_without_a_reply_was_not_stored(fault: str, may_have_stored: bool) -> None:
    request = profile("POST /orders", [call("postgresql", "INSERT orders")])
    history = interrupted(request, [call("postgresql", "INSERT orders", **RESET)], bad(), fault=fault)
    assert Effects.of(history).may_have_stored is may_have_stored


@pytest.mark.parametrize("has_unknown_fate", [False, True])
def test_a_failed_query_may_have_committed_its_first_statements(has_unknown_fate: bool) -> None:
    request = profile("POST /orders", [call("postgresql", "INSERT orders")])
    query = call(
        "postgresql", "INSERT orders", **{**RESET, "outcome": CallOutcome.ERROR}, has_unknown_fate=has_unknown_fate
    )
    effects = Effects.of(interrupted(request, [query], bad(), fault="latency"))
    assert (effects.stored, effects.may_have_stored) == ([], has_unknown_fate)


@pytest.mark.parametrize(("is_idle", "gap"), [(True, None), (False, Gap.NO_BACKLOG)])
def test_only_the_trial_of_a_busy_worker_needs_waiting_jobs(is_idle: bool, gap: Gap | None) -> None:
    trial = WorkerTrial(WorkerFault.RESTART, "redis", is_idle=is_idle)
    assert WorkerTrialResult(trial=trial, injections=1, backlog=0, enqueued=5).gap is gap


@pytest.mark.parametrize("gap", [None, Gap.CALL_NOT_HIT])
def test_the_trial_of_a_deployment_counts_only_without_a_gap(gap: Gap | None) -> None:
    assert DeploymentHistory(trial=DeploymentTrial(Site(), "GET /cart"), gap=gap).took_effect is (gap is None)


@pytest.mark.parametrize(("status", "blames_client"), [(302, False), (401, True), (503, False)])
def test_only_a_client_error_suggests_that_the_request_is_no_longer_valid(status: int, blames_client: bool) -> None:
    assert bad(status).blames_client is blames_client


def test_only_a_request_that_keeps_failing_leaves_damage_that_a_restart_would_erase() -> None:
    request = profile("POST /orders", [call("postgresql", "INSERT orders")])
    history = interrupted(request, [call("postgresql", "INSERT orders", **RESET)], bad())
    assert not history.has_damage
    assert replace(history, recovery=Recovery(succeeds=False)).has_damage
    assert not DeploymentHistory(trial=DeploymentTrial(Site(), "GET /cart")).has_damage
