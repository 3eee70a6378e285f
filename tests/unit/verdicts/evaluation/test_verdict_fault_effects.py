"""Tests of the gap that a fault without an effect leaves in the evidence, and of the one case without a gap."""

import pytest

from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.reasons.execution import (
    ErrorsDoNotApply,
    FaultAffectedNothing,
    FaultMissedService,
    NoOpenConnection,
)
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.verdicts.evaluation.verdict import inapplicable_steps, missing_evidence
from tests.support.core.state_machine_driver import CAPABILITIES, StateMachineDriver, orchestration, probe, step

RESET = ResolvedFault("reset_peer", {"proxy": ["web"]})
REFUSAL = ResolvedFault("connection_refused", {"proxy": ["web"]})
NO_TRAFFIC = {"affected": 0}
ONE_CONNECTION = {"affected": 1, "connections": 1}


def evidence_gap(fault: ResolvedFault, effect: dict[str, int], refusal_effect: dict[str, int]) -> object:
    """Return what is missing after a step with this fault and `REFUSAL`."""
    task = Task("t", orchestration("parallel", step("gone", faults=(fault, REFUSAL))), ("a",), 1, 1, 1)
    run = Run(RunId("t", 1, 0, "a", 1), RunStatus.SUCCEEDED, "a", effects=(effect, refusal_effect))
    return missing_evidence(Progress(task, [run]))


@pytest.mark.parametrize(
    "fault", [RESET, ResolvedFault("postgresql_error", {"proxy": ["web"], "error": "admin_shutdown"})]
)
def test_no_connection_has_to_end_if_all_were_refused(fault: ResolvedFault) -> None:
    assert evidence_gap(fault, NO_TRAFFIC, ONE_CONNECTION) is None


@pytest.mark.parametrize(
    ("fault", "effect", "refusal_effect"),
    [
        pytest.param(RESET, NO_TRAFFIC, NO_TRAFFIC, id="nobody connected"),
        pytest.param(RESET, {"affected": 0, "unmatched": 1}, ONE_CONNECTION, id="a connection was left alone"),
        pytest.param(ResolvedFault("reset_peer", {"proxy": ["db"]}), NO_TRAFFIC, ONE_CONNECTION, id="another proxy"),
        pytest.param(ResolvedFault("latency", {"proxy": ["web"]}), NO_TRAFFIC, ONE_CONNECTION, id="another fault"),
        pytest.param(
            ResolvedFault("postgresql_error", {"proxy": ["web"], "error": "deadlock_detected"}),
            NO_TRAFFIC,
            ONE_CONNECTION,
            id="another error",
        ),
    ],
)
def test_a_refusal_excuses_nothing_else(
    fault: ResolvedFault, effect: dict[str, int], refusal_effect: dict[str, int]
) -> None:
    assert evidence_gap(fault, effect, refusal_effect) == FaultAffectedNothing(fault.type, "gone")


def gap_of_observed_service(
    fault: ResolvedFault, effect: dict[str, int], *, connects_for_each_call: bool = False, **habits: bool
) -> object:
    """Return what is missing after a step with this fault, which a healthy service with these habits has survived."""
    task = Task("t", orchestration("parallel", step("one", faults=(fault,))), ("a",), 1, 1, 1)
    progress = Progress(task, [Run(RunId("t", 1, 0, "a", 1), RunStatus.SUCCEEDED, "a", effects=(effect,))])
    return missing_evidence(
        progress,
        ServiceFinding("shop", ServiceResult.SURVIVED, ServiceCause.REQUESTS_WELL, **habits),
        connects_for_each_call=connects_for_each_call,
    )


def test_a_failover_does_not_apply_only_to_a_service_that_connects_for_each_call() -> None:
    failover = ResolvedFault("dead_connections", {"dependency": "db"})
    missed = FaultMissedService(failover.type, "one", "hasNoConnection")
    assert gap_of_observed_service(failover, NO_TRAFFIC) == missed
    gap = gap_of_observed_service(failover, NO_TRAFFIC, connects_for_each_call=True)
    assert gap == NoOpenConnection(failover.type, "one")
    assert gap_of_observed_service(failover, ONE_CONNECTION) is None


def test_errors_do_not_apply_only_to_a_service_that_makes_no_calls() -> None:
    errors = ResolvedFault("redis_error", {"dependency": "db"}, is_redirected=True)
    gap = gap_of_observed_service(errors, NO_TRAFFIC, only_listens=True)
    assert gap == ErrorsDoNotApply(errors.type, "one", "onlyListens")
    assert gap_of_observed_service(errors, {"unreadable_tls": 2}) == FaultMissedService(errors.type, "one", "encrypts")


def test_a_dns_fault_that_meets_no_query_has_missed_the_service() -> None:
    fault = ResolvedFault("dns_failure", {"service": "shop"})
    assert gap_of_observed_service(fault, NO_TRAFFIC) == FaultMissedService(fault.type, "one", "looksUpNothing")


@pytest.mark.parametrize(
    ("cell", "connections", "expected_steps"),
    [(CellDefinition("shop", "db", "failover"), 0, 1), (CellDefinition("shop", "db", "failover"), 1, 2), (None, 0, 2)],
)
def test_a_failover_without_a_connection_runs_no_further_step(
    cell: CellDefinition | None, connections: int, expected_steps: int
) -> None:
    driver = StateMachineDriver(nodes=1, check_all=False)
    driver.nodes["n1"].incarnation += 1
    driver.must(driver.registration("n1", capabilities=[*CAPABILITIES, "dead_connections"]))
    driver.nodes["n1"].affected = connections
    steps = (step("silent", 5, faults=(ResolvedFault("dead_connections", {"dependency": "db"}),)), step("next", 5))
    driver.accept("t", orchestration("parallel", *steps, steady_state=(probe(),), cell=cell))
    task = driver.finish("t")
    assert (task.status, len(driver.activated_runs)) == ("completed", expected_steps)
    missed = FaultMissedService("dead_connections", "silent", "hasNoConnection")
    assert (missed in task.explanation.reasons) == (not connections)


@pytest.mark.parametrize(
    ("effect", "only_listens", "applies"),
    [
        pytest.param({"affected": 0, "unreadable_tls": 2}, False, False, id="all calls are encrypted"),
        pytest.param({"affected": 0, "unreadable_tls": 2, "unmatched": 1}, False, False, id="a new one was spared"),
        pytest.param(NO_TRAFFIC, True, False, id="a subscriber makes no calls"),
        pytest.param(NO_TRAFFIC, False, True, id="the calls are rare"),
        pytest.param({"affected": 0, "unmatched": 1}, True, True, id="a call was left alone"),
        pytest.param({"affected": 1, "unreadable_tls": 2}, False, True, id="some calls are encrypted"),
        pytest.param({"affected": 0, "bypassed": 1}, True, True, id="calls have escaped"),
    ],
)
def test_errors_apply_unless_no_call_can_get_them(effect: dict[str, int], only_listens: bool, applies: bool) -> None:
    errors = ResolvedFault("redis_error", {"dependency": "db"}, is_redirected=True)
    task = Task("t", orchestration("parallel", step("errors", faults=(errors,))), ("a",), 1, 1, 1)
    progress = Progress(task, [Run(RunId("t", 1, 0, "a", 1), RunStatus.SUCCEEDED, "a", effects=(effect,))])
    finding = ServiceFinding("shop", ServiceResult.RESUMED, ServiceCause.WORK_RESUMED, only_listens=only_listens)
    assert list(inapplicable_steps(progress, finding)) == ([] if applies else [0])
    assert not inapplicable_steps(progress, None)


@pytest.mark.parametrize(
    ("effect", "is_gap"),
    [
        pytest.param({"affected": 0, "unmatched": 40}, False, id="it only reads"),
        pytest.param({"affected": 0, "unmatched": 40, "possible_write": 1}, True, id="it may have written"),
        pytest.param(NO_TRAFFIC, True, id="it is idle"),
    ],
)
def test_a_failover_needs_no_read_only_step_without_writes(effect: dict[str, int], is_gap: bool) -> None:
    demotion = ResolvedFault("redis_error", {"onlyOpenConnections": True}, is_redirected=True, until_recovered=True)
    steps = step("silent"), step("read-only", faults=(demotion,))
    task = Task("t", orchestration("parallel", *steps), ("a",), 1, 1, 1)
    runs = [
        Run(RunId("t", 1, index, "a", 1), RunStatus.SUCCEEDED, "a", effects=(step_effect,))
        for index, step_effect in enumerate((ONE_CONNECTION, effect))
    ]
    finding = ServiceFinding("shop", ServiceResult.SURVIVED, ServiceCause.REQUESTS_WELL)
    assert (missing_evidence(Progress(task, runs), finding) is not None) == is_gap


@pytest.mark.parametrize(("lost_ms", "restarts", "is_gap"), [(14_000, 1, False), (14_000, 0, True), (5000, 1, True)])
def test_a_step_may_end_while_an_observed_service_restarts(lost_ms: int, restarts: int, is_gap: bool) -> None:
    task = Task("t", orchestration("parallel", step("down", 15, faults=(REFUSAL,))), ("a",), 1, 1, 1)
    run = Run(
        RunId("t", 1, 0, "a", 1),
        RunStatus.SUCCEEDED,
        "a",
        duration_seconds=15,
        effects=(ONE_CONNECTION,),
        target_loss=TargetLoss("the service shop has stopped", lost_ms),
    )
    finding = ServiceFinding("shop", ServiceResult.RESUMED, ServiceCause.WORK_RESUMED, restarts=restarts)
    assert (missing_evidence(Progress(task, [run]), finding) is not None) == is_gap


def gap_of_steps(*faults_and_effects: tuple[ResolvedFault, dict[str, int]], consents: tuple[str, ...] = ()) -> object:
    """Return what is missing after one step for each fault, which an observed service has survived."""
    steps = [step(f"step {index}", faults=(fault,)) for index, (fault, _) in enumerate(faults_and_effects)]
    task = Task("t", orchestration("parallel", *steps, consents=consents), ("a",), 1, 1, 1)
    runs = [
        Run(RunId("t", 1, index, "a", 1), RunStatus.SUCCEEDED, "a", effects=(effect,))
        for index, (_, effect) in enumerate(faults_and_effects)
    ]
    finding = ServiceFinding(probe="shop", result=ServiceResult.SURVIVED, cause=ServiceCause.REQUESTS_WELL)
    return missing_evidence(Progress(task, runs), finding)


def test_a_service_need_not_use_every_instance_but_must_meet_each_kind_of_fault() -> None:
    down = [ResolvedFault("packet_reject", {"dependency": "api", "instance": number}) for number in (1, 2)]
    frozen = ResolvedFault("frozen_server", {"dependency": "api", "instance": 1})
    steps = [(down[0], NO_TRAFFIC), (down[1], ONE_CONNECTION)]
    assert gap_of_steps(*steps, (frozen, ONE_CONNECTION)) is None
    assert gap_of_steps(*steps, (frozen, NO_TRAFFIC)) == FaultAffectedNothing("frozen_server", "step 2")


def test_a_link_is_needless_only_if_the_service_had_to_reconnect() -> None:
    fault = ResolvedFault("packet_reject", {"dependency": "sentinel", "reconnect": {"dependencies": ["redis"]}})
    met = (fault, {"affected": 1, "closed_others": 2})
    unmet = (fault, {"affected": 0, "closed_others": 2})
    assert gap_of_steps(met, met) is None
    assert gap_of_steps(met, unmet) == ErrorsDoNotApply(fault.type, "step 1", "needsNoLink")
    assert gap_of_steps(met, (fault, NO_TRAFFIC)) == FaultAffectedNothing(fault.type, "step 1")


def test_errors_do_not_apply_to_a_client_that_refuses_to_do_without_tls() -> None:
    errors = ResolvedFault("postgresql_error", {"dependency": "db"}, is_redirected=True)
    gap = gap_of_steps((errors, {"unreadable_tls": 2}), consents=("disableTls",))
    assert gap == ErrorsDoNotApply(errors.type, "step 0", "requiresTls")


def test_a_cache_may_outlast_the_loss_of_the_first_name_server() -> None:
    first = (ResolvedFault("dns_failure", {"service": "shop", "onlyFirstServer": True}), NO_TRAFFIC)
    assert gap_of_steps(first, (ResolvedFault("dns_failure", {"service": "shop"}), ONE_CONNECTION)) is None
    assert gap_of_steps(first) == FaultMissedService("dns_failure", "step 0", "looksUpNothing")
