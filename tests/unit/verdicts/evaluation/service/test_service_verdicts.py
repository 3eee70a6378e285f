"""Tests of tasks with a `service` probe or a step with `until: recovered`, from their samples to their verdict."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.damage import Damage
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.secrets import concealer_of
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.commands import RunFinished, SaveSchedule
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.experiments.reasons.steady_state import Confounded, NotRecoveredUnderFault, OtherTasksActive
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.probes.results.service_activity import ProcessEvent, ServiceActivity
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from tests.support.core.observed_driver import (
    AROUND_FAULTS,
    POOL,
    SERVICE_PROBE,
    WATCHED,
    Behavior,
    ChainDriver,
    ObservedDriver,
    behaves,
    fault_seconds,
    outcome,
)
from tests.support.core.state_machine_driver import (
    CAPABILITIES,
    PROBE_FAILED,
    PROBE_PASSED,
    START_MS,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)
from tests.support.reasons import assert_reason
from tests.support.service_records import CALLS, FAILING_SHOP, RECONNECTING, SHOP, WORKER, activity, exited, link, page

FAILOVER = step("failover", 240, faults=(ResolvedFault("latency", {}, until_recovered=True),))


class ProbedDriver(ObservedDriver):
    """Like its base class, with a second probe whose requests all succeed."""

    def observe(self) -> None:
        super().observe()
        sample = TaskSample(self.observed_task, ProbeSource(1), ProbeSample(self.now_ms, (PROBE_PASSED,)))
        self.services.on_samples(self.now_ms, self.state, "n1", [sample])


CACHED = activity(page(with_calls=0))
HEARTBEATS = activity(link((6,), (7,)))
CRASHING = activity(page(good=0, cut_off=2), ended=exited())
CASES = [
    (behaves(SHOP, SHOP, SHOP), "passed", ServiceCause.REQUESTS_WELL),
    (behaves(SHOP, FAILING_SHOP, SHOP), "passed", ServiceCause.ANSWERS_FAILED),
    (behaves(WORKER, RECONNECTING, WORKER), "passed", ServiceCause.WORK_RESUMED),
    (behaves(CACHED, CACHED, CACHED), "inconclusive", ServiceCause.FAULT_NOT_MET),
    (behaves(SHOP, replace(SHOP, is_incomplete=True), SHOP), "inconclusive", ServiceCause.NOT_OBSERVED),
    (behaves(SHOP, CRASHING, SHOP), "failed", ServiceCause.CRASHED),
    (behaves(SHOP, CRASHING, activity(processes=0)), "failed", ServiceCause.EXITED),
    (behaves(WORKER, RECONNECTING, activity()), "inconclusive", ServiceCause.WORK_NOT_SEEN),
]


@pytest.mark.parametrize(("behavior", "verdict", "cause"), CASES)
def test_the_finding_decides_the_verdict_under_any_leader(
    behavior: Behavior, verdict: str, cause: ServiceCause
) -> None:
    assert outcome(ObservedDriver(behavior).finish("t")) == (verdict, cause)

    driver = ObservedDriver(behavior)
    driver.until(lambda: bool(driver.activated_runs) and fault_seconds(driver) is None)
    driver.services = SteadyStateEvaluator()
    driver.services.on_samples(driver.now_ms, driver.state, "n1", driver.samples)
    assert outcome(driver.finish("t")) == (verdict, cause)


def test_the_stored_counts_include_the_requests_that_fail_after_the_verdict_is_known() -> None:
    driver = ObservedDriver(behaves(SHOP, CRASHING, FAILING_SHOP))
    requests = driver.finish("t").evaluation.service_requests
    routes = [route for sample in driver.samples for route in sample.sample.service_activity.routes]
    assert requests.failed > 100
    assert requests.failed == pytest.approx(sum(route.ended - route.good for route in routes), abs=4)


def test_an_instance_beyond_the_limit_is_not_ignored() -> None:
    driver = ObservedDriver(behaves(SHOP, SHOP, SHOP))
    driver.pass_time(2)
    samples = [
        ProbeSample(driver.now_ms, ((0, 0),), service_activity=replace(SHOP, instance=str(number)))
        for number in range(64)
    ]
    batch = [TaskSample("t", ProbeSource(0), sample) for sample in samples]
    driver.services.on_samples(driver.now_ms, driver.state, "n1", batch)
    task = driver.finish("t")
    assert (task.verdict, len(driver.activated_runs)) == ("inconclusive", 0)
    assert "at most 64 instances" in repr(task.explanation)


@pytest.mark.parametrize(
    ("requests_per_second", "during", "after_seconds"), [(20, FAILING_SHOP, 5), (2, SHOP, 5), (2, FAILING_SHOP, 33)]
)
def test_a_service_is_watched_for_longer_only_to_rule_out_remaining_errors(
    requests_per_second: int, during: ServiceActivity, after_seconds: int
) -> None:
    shop = activity(page(good=requests_per_second, with_calls=requests_per_second), CALLS)
    driver = ObservedDriver(behaves(shop, during, shop), step("down", 15))
    assert driver.finish("t").verdict == "passed"
    assert driver.now_ms - START_MS <= 1000 * (26 + 15 + after_seconds)


@pytest.mark.parametrize(
    ("late_attempts", "fatal_attempt", "expected"),
    [
        (1, 1, ("failed", ServiceCause.EXITED)),
        (2, 2, ("failed", ServiceCause.EXITED)),
        (1, 9, ("passed", ServiceCause.WORK_RESUMED)),
        (2, 9, ("inconclusive", ServiceCause.WORK_RESUMED)),
    ],
)
def test_the_damage_of_a_late_fault_counts_but_a_pass_needs_the_whole_step(
    late_attempts: int, fatal_attempt: int, expected: tuple[str, ServiceCause]
) -> None:
    def behavior(driver: ObservedDriver) -> ServiceActivity:
        attempts = sum(run.granted_ms > 0 for run in driver.state.runs_of("t"))
        return activity(processes=0) if attempts >= fatal_attempt else WORKER

    driver = ObservedDriver(behavior)
    driver.nodes["n1"].late_injections = late_attempts
    assert outcome(driver.finish("t")) == expected


def test_work_that_returns_with_the_revert_of_a_failover_fails_it_before_the_next_step() -> None:
    stuck = activity(link(oldest_connection_ms=3_600_000))
    driver = ObservedDriver(behaves(WORKER, stuck, WORKER), FAILOVER, step("next", 3))
    task = driver.finish("t")
    assert outcome(task) == ("failed", ServiceCause.KEPT_DEAD_CONNECTIONS)
    assert task.evaluation.time_to_recovery_ms is not None
    assert (len(driver.activated_runs), driver.state.damage) == (1, {})


SOUND_CALLER = behaves(SHOP, FAILING_SHOP, SHOP)
IDLE_CALLER = behaves(*[activity(link())] * 3)


@pytest.mark.parametrize(
    ("callers", "expected", "blamed"),
    [
        ({}, ("inconclusive", ServiceCause.ANSWERS_UNREADABLE), None),
        ({"web": SOUND_CALLER}, ("passed", ServiceCause.ANSWERS_FAILED), "web"),
        ({"web": IDLE_CALLER}, ("inconclusive", ServiceCause.ANSWERS_UNREADABLE), None),
        ({"proxy": POOL}, ("inconclusive", ServiceCause.ANSWERS_UNREADABLE), None),
        ({"proxy": POOL, "web": SOUND_CALLER}, ("passed", ServiceCause.ANSWERS_FAILED), "web"),
        ({"web": SOUND_CALLER, "front": POOL}, ("passed", ServiceCause.ANSWERS_FAILED), "web"),
        ({"web": behaves(SHOP, FAILING_SHOP, FAILING_SHOP)}, ("failed", ServiceCause.STILL_FAILING), "web"),
        ({"jobs": behaves(WORKER, RECONNECTING, HEARTBEATS)}, ("inconclusive", ServiceCause.WORK_NOT_SEEN), "jobs"),
    ],
)
def test_callers_speak_for_a_service_whose_clients_cannot_be_read(callers, expected, blamed) -> None:
    driver = ChainDriver(POOL, **callers)
    task = driver.finish("t")
    assert outcome(task) == expected
    assert getattr(task.evaluation.service_finding, "service", None) == blamed
    is_damaged = expected[1] in (ServiceCause.STILL_FAILING, ServiceCause.WORK_NOT_SEEN)
    assert [stored.damage.service for stored in driver.state.damage.values()] == ([blamed] if is_damaged else [])


STILL_BROKEN = ("inconclusive", ServiceCause.STILL_BROKEN)


@pytest.mark.parametrize(
    ("service", "watched", "repaired", "expected", "is_remembered"),
    [
        (HEARTBEATS, WATCHED, (), STILL_BROKEN, True),
        (HEARTBEATS, {**WATCHED, "dependency": "postgres"}, (), STILL_BROKEN, True),
        (HEARTBEATS, WATCHED, ("mail",), STILL_BROKEN, True),
        (HEARTBEATS, WATCHED, ("shop",), ("inconclusive", ServiceCause.NO_TRAFFIC), False),
        (WORKER, WATCHED, (), ("passed", ServiceCause.WORK_RESUMED), False),
        (SHOP, {**WATCHED, "service": "mail"}, (), ("passed", ServiceCause.REQUESTS_WELL), True),
        (replace(SHOP, instance="another pod"), WATCHED, (), ("passed", ServiceCause.REQUESTS_WELL), False),
    ],
)
def test_the_cluster_remembers_the_work_that_a_task_has_stopped(
    service: ServiceActivity,
    watched: dict[str, str],
    repaired: tuple[str, ...],
    expected: tuple[str, ServiceCause],
    is_remembered: bool,
) -> None:
    driver = ObservedDriver(behaves(WORKER, RECONNECTING, HEARTBEATS), step("down", 3))
    assert driver.finish("t").verdict == "inconclusive"
    stored = snapshot.pack(snapshot.Snapshot(0, driver.state, snapshot.ResultCache()))
    assert snapshot.unpack(stored).state.damage == driver.state.damage != {}

    driver.behavior = lambda _: service
    driver.begin("next", steady_state=(replace(SERVICE_PROBE, parameters=watched),), repaired_services=repaired)
    assert outcome(driver.finish("next")) == expected
    assert bool(driver.state.damage) == is_remembered


def test_saving_a_schedule_forgets_the_damage_of_repaired_services_once() -> None:
    driver = ObservedDriver(behaves(WORKER, RECONNECTING, HEARTBEATS), step("down", 3))
    driver.finish("t")
    assert driver.state.damage
    plain = Schedule("nightly", orchestration(), ScheduleTiming(cron="0 2 * * *"), next_due_ms=2 * START_MS)
    marked = replace(plain, orchestration=orchestration(repaired_services=("shop",)))
    driver.must(SaveSchedule(marked))
    assert not driver.state.damage
    assert driver.state.schedules["nightly"].orchestration == plain.orchestration
    assert marked.digest == plain.digest


def test_damage_keeps_the_names_by_which_it_is_found_if_a_secret_spells_them() -> None:
    experiment = orchestration(
        steady_state=(replace(SERVICE_PROBE, name="watch"),), secrets={"A": "shop", "B": "redis"}
    )
    damage = Damage("n1", "shop", "", "redis", ())
    assert concealer_of(experiment, ()).conceal(damage) == damage


def after_task(previous: Behavior, **changes: Any) -> ObservedDriver:
    """Return a cluster whose task "t" has just ended. `changes` apply to its summary."""
    driver = ObservedDriver(previous)
    summary = replace(driver.finish("t"), services=("shop",), **changes)
    driver.state.finished_tasks["t"] = pack(summary)
    return driver


def crash_in_next_task(driver: ObservedDriver) -> FinishedTask:
    """Run a task that takes over a baseline, and whose service crashes at once."""
    driver.behavior = lambda _: CRASHING if any(run.live for run in driver.state.runs_of("next")) else SHOP
    driver.begin("next")
    earlier = replace(SHOP, is_from_earlier_task=True)
    samples = [ProbeSample(driver.now_ms - 1000 * age, ((0, 0),), service_activity=earlier) for age in range(30, 0, -1)]
    batch = [TaskSample("next", ProbeSource(0), sample) for sample in samples]
    driver.services.on_samples(driver.now_ms, driver.state, "n1", batch)
    return driver.finish("next")


@pytest.mark.parametrize(
    ("previous", "verdict"),
    [
        (behaves(SHOP, SHOP, SHOP), Verdict.PASSED),
        (behaves(CACHED, CACHED, CACHED), Verdict.INCONCLUSIVE),
        (behaves(SHOP, CRASHING, SHOP), Verdict.FAILED),
    ],
)
def test_a_task_that_has_seen_a_recovery_does_not_explain_a_crash_in_the_next(
    previous: Behavior, verdict: Verdict
) -> None:
    driver = after_task(previous)
    assert driver.result("t").verdict is verdict
    assert outcome(crash_in_next_task(driver)) == ("failed", ServiceCause.CRASHED)


def test_a_task_that_has_seen_no_recovery_is_named_as_a_possible_cause() -> None:
    task = crash_in_next_task(after_task(behaves(CACHED, CACHED, CACHED), evaluation=Evaluation()))
    assert task.verdict == "inconclusive"
    assert_reason(task.explanation, Confounded, interference=OtherTasksActive(NameSample.from_names(["t"])))


@pytest.mark.parametrize(("evidence", "is_confounded"), [("answers", False), ("errors", True)])
def test_a_task_that_has_seen_a_recovery_explains_only_a_metric_that_lags(evidence: str, is_confounded: bool) -> None:
    driver = after_task(behaves(SHOP, SHOP, SHOP))
    driver.begin("next")
    task = driver.state.tasks["next"]
    probes = (probe(), replace(probe(), name="errors", type="prometheus"))
    task = replace(task, orchestration=replace(task.orchestration, steady_state=probes))
    confounder = find_confounder(driver.state, task, [], driver.now_ms, driver.now_ms, probe_names=[evidence])
    assert (confounder is not None) == is_confounded


@pytest.mark.parametrize(("lost_ms", "verdict"), [(14_000, "passed"), (5000, "inconclusive")])
def test_a_restart_at_the_end_of_a_step_is_no_loss_for_the_other_probes_either(lost_ms: int, verdict: str) -> None:
    restart = activity(link(open_connections=0), ended=exited(), started=(ProcessEvent("shop", is_main=True),))

    def behavior(driver: ObservedDriver) -> ServiceActivity:
        is_restarting = 13 < (fault_seconds(driver) or 0) <= 14
        return restart if is_restarting else behaves(WORKER, RECONNECTING, WORKER)(driver)

    driver = ProbedDriver(behavior, step("down", 15), steady_state=(SERVICE_PROBE, probe()))
    driver.until(lambda: (fault_seconds(driver) or 0) >= 14.5)
    (run,) = driver.state.runs_of("t")
    loss = TargetLoss("the service shop has stopped", lost_ms, lost_ms)
    driver.must(RunFinished(str(run.id), "n1", 1, "succeeded", "", [{"affected": 1}], loss))
    assert outcome(driver.finish("t")) == (verdict, ServiceCause.RESTARTED)


def test_the_next_fault_waits_for_the_work_to_resume() -> None:
    driver = ObservedDriver(behaves(WORKER, RECONNECTING, activity(link())), step("one", 3), step("two", 3))
    assert outcome(driver.finish("t")) == ("inconclusive", ServiceCause.WORK_NOT_SEEN)
    assert len(driver.activated_runs) == 1


def test_a_breach_does_not_end_the_wait_for_a_restarted_dependency() -> None:
    restart = step("restarts", 40, faults=(ResolvedFault("process_restart", {"dependency": "redis"}, one_shot=True),))
    driver = StateMachineDriver(nodes=1, check_all=False)
    driver.nodes["n1"].incarnation += 1
    driver.must(driver.registration("n1", capabilities=[*CAPABILITIES, "process_restart"]))
    driver.accept("t", orchestration("parallel", restart, steady_state=(probe(),)))
    driver.until(lambda: fault_seconds(driver) is not None)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(35)
    assert fault_seconds(driver) is not None
    driver.answers["answers"] = PROBE_PASSED
    assert driver.finish("t").verdict == "failed"


class RestartingDriver(ObservedDriver):
    """A driver whose node can restart services."""

    def begin(self, task: str, *steps: ResolvedStep, **changes: Any) -> None:
        self.nodes["n1"].incarnation += 1
        self.must(self.registration("n1", capabilities=[*CAPABILITIES, "process_restart"]))
        super().begin(task, *steps, **changes)


@pytest.mark.parametrize(("also_restarted", "verdict"), [("shop", "passed"), ("mailer", "failed")])
def test_an_exit_is_no_crash_if_systemd_restarts_the_service_with_its_dependency(
    also_restarted: str, verdict: str
) -> None:
    parameters = {"dependency": "redis", "alsoRestarts": [also_restarted]}
    restart = step("restarts", 5, faults=(ResolvedFault("process_restart", parameters, one_shot=True),))
    assert RestartingDriver(behaves(SHOP, CRASHING, SHOP), restart).finish("t").verdict == verdict


def test_a_failure_stands_although_the_fault_reports_no_effect() -> None:
    driver = ObservedDriver(behaves(SHOP, CRASHING, SHOP))
    driver.nodes["n1"].affected = 0
    assert driver.finish("t").verdict == "failed"


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("keep_alive_seconds", "notices_after", "verdict", "step_seconds"),
    [(None, 20, "passed", 25), (None, 999, "failed", 130), (150, 150, "passed", 155), (7875, 999, "failed", 130)],
)
def test_a_client_gets_130_seconds_or_its_keep_alive_time(
    keep_alive_seconds: int | None, notices_after: int, verdict: str, step_seconds: int
) -> None:
    subscribed = link(received=(80,), keep_alive_ms=keep_alive_seconds and 1000 * keep_alive_seconds)
    deaf = replace(subscribed, messages=(), oldest_connection_ms=3_600_000)
    driver = ObservedDriver(
        lambda driver: activity(deaf if 0 < (fault_seconds(driver) or 0) <= notices_after else subscribed), FAILOVER
    )
    driver.until(lambda: fault_seconds(driver) is not None)
    began_ms = driver.now_ms
    driver.until(lambda: fault_seconds(driver) is None, seconds=240)
    assert driver.now_ms - began_ms == pytest.approx(1000 * step_seconds, abs=1000)
    task = driver.finish("t")
    assert task.verdict == verdict
    assert task.evaluation.time_to_recovery_ms is not None, "the revert repairs the service"


class DrainingDriver(ObservedDriver):
    """A cluster whose node drains a run until 140 s after its start, as it may for a new address."""

    def _go_on(self, run: Run, name: str) -> bool:
        is_draining = run.status is RunStatus.REVERTING and self.now_ms - run.active_ms < 140_000
        return not is_draining and super()._go_on(run, name)


@pytest.mark.simulation
def test_errors_while_a_judged_step_drains_do_not_fail_it() -> None:
    def behavior(driver: ObservedDriver) -> ServiceActivity:
        is_draining = any(run.status is RunStatus.REVERTING for run in driver.state.runs_of("t"))
        return FAILING_SHOP if is_draining or 0 < (fault_seconds(driver) or 0) <= 100 else SHOP

    assert DrainingDriver(behavior, FAILOVER).finish("t").verdict == "passed"


@pytest.mark.parametrize(("outage_seconds", "verdict"), [(20, "passed"), (999, "failed")])
def test_pages_alone_can_end_a_step(outage_seconds: int, verdict: str) -> None:
    driver = StateMachineDriver(nodes=1, check_all=False)
    driver.accept("t", orchestration("parallel", FAILOVER, steady_state=(probe(during=AROUND_FAULTS),)))
    longest_seconds = 0.0
    while "t" in driver.state.tasks:
        seconds = fault_seconds(driver)
        longest_seconds = max(longest_seconds, seconds or 0)
        driver.answers["answers"] = PROBE_FAILED if seconds is not None and seconds < outage_seconds else PROBE_PASSED
        driver.pass_time(0.5)
    task = driver.result("t")
    assert task.verdict == verdict
    assert longest_seconds < min(outage_seconds + 15, 131)
    assert isinstance(task.explanation.reasons[0], NotRecoveredUnderFault) == (verdict == "failed")
