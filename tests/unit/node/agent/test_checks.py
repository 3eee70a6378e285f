"""Tests of the checks that outlast a cell, with the real reporter, evaluator, planner and suite runner."""

from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.health import HealthReading
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.cluster.state.suite_runs import Comparison
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common import limits
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Freeze
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.measurements.probe_failures import IncompleteBody, MediaTypeChanged, ProbeFailure
from raftchaos.measurements.traffic_bucket import LOAD, TrafficBucket
from raftchaos.node.agent.checks import MAX_LINGER_MS, Checks
from raftchaos.node.agent.sample_reporter import SampleReporter, _load_assignment
from raftchaos.probes.results.response_shapes import ResponseShape
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe
from raftchaos.probes.spec.write_audit import Defect, WriteAuditSpec
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, SampleAck, SampleBatch
from tests.support.core.state_machine_driver import orchestration, step
from tests.support.core.suite_cluster import BREAKS, RUN, SuiteCluster, cell_experiment, save, suite_of
from tests.support.probe_results import STATUS_503
from tests.support.service_records import CALLS, FAILING_SHOP, SHOP, activity, page

FIRST = "shop-redis-slow"
SECOND = "shop-redis-down"
AROUND_FAULTS = (ProbePhase.BEFORE, ProbePhase.AFTER)
PAGE = ResolvedProbe(
    "page", "http", {"url": "http://shop/"}, {}, AROUND_FAULTS, timeout_seconds=10, derives_timeout=True
)
ORDERS = ResolvedLoad("orders", LoadParameters(url="http://shop/orders", requests_per_second=1.0))
SHAPES = (ResponseShape((200,)),)
COLD_SECONDS = 25
"""The least time that a cell without earlier records waits."""
WARM_SECONDS = 2


def observer(dependency: str = "redis", service: str = "shop", **parameters: str) -> ResolvedProbe:
    parameters = {"service": service, "dependency": dependency, **parameters}
    return ResolvedProbe(f"service {service}", "service", parameters, {}, AROUND_FAULTS)


def cell(name: str, *probes: ResolvedProbe, load: tuple[ResolvedLoad, ...] = (ORDERS,)) -> ResolvedOrchestration:
    steady_state = probes or (observer(), PAGE)
    return cell_experiment(name, seconds=6, steady_state=steady_state, load=load, recovery_timeout_seconds=20)


class CheckedCluster(SuiteCluster):
    """A cluster whose node runs the checks that its reporter asks for, against a shop that fails under each fault."""

    def __init__(self) -> None:
        self._on_applied: Callable[[], None] = lambda: None
        super().__init__()
        self.planner = self._plan
        self.comparison = Comparison()
        self.is_broken = False
        self.healthy_record = SHOP
        self.is_awake = False
        self.running: dict[str, Mapping[str, Any]] = {"probes": {}, "loads": {}, "observers": {}}
        self.baselines: tuple[Mapping[str, Any], Mapping[str, Any]] = ({}, {})
        self.received: dict[str, list[ProbeSample]] = {}
        """The samples of each task's first probe."""
        self.process_started_ms = 0
        peer: Any = _Peer(self)
        self.reporter = SampleReporter(
            peer,
            set_probes=lambda probes: self.running.update(probes=probes),
            set_loads=lambda loads: self.running.update(loads=loads),
            set_observations=lambda observers: self.running.update(observers=observers),
            set_baselines=lambda *baselines: setattr(self, "baselines", baselines),
            keep_awake=lambda is_needed: setattr(self, "is_awake", is_needed),
            latest_health=HealthReading,
            latest_analysis=AnalystReport,
        )
        self.reporter.on_renewed(0, 1)

    def do(self, *arguments: Any, **options: Any) -> dict[str, Any]:
        result = super().do(*arguments, **options)
        self._on_applied()
        return result

    def elect(self) -> None:
        self.services = SteadyStateEvaluator()
        super().elect()

    def observe(self) -> None:
        if self.now_ms % 1000 == 0:
            self._check(is_failing=self.is_broken or any(run.live for run in self.state.runs.values()))
        self.reporter._send()
        self.reporter._update_checks()

    def _check(self, *, is_failing: bool) -> None:
        failure = STATUS_503 if is_failing else None
        probe_baselines, load_baselines = self.baselines
        for key in self.running["probes"]:
            shapes = None if is_failing or key in probe_baselines else SHAPES
            self.reporter.on_probe_result(key, failure, 900 if is_failing else 100, response_shapes=shapes)
        for key in self.running["loads"]:
            counts = (1, int(is_failing))
            bucket = TrafficBucket(1, counts={"type": {LOAD: counts}, "endpoint": {"load orders": counts}})
            shapes = None if is_failing or key in load_baselines else SHAPES
            self.reporter.on_load_bucket(key, bucket.encode(), failure, shapes)
        for key in self.running["observers"]:
            record = FAILING_SHOP if is_failing else self.healthy_record
            self.reporter.on_observation(key, replace(record, uptime_ms=self.now_ms - self.process_started_ms))

    @property
    def keys(self) -> list[str]:
        return [key for checks in self.running.values() for key in checks]

    def run_first_cell(self, *cells: ResolvedOrchestration, **options: Any) -> None:
        """Begin a run, and return at the moment when its first task has ended."""
        self.begin(suite_of(*(cells or (cell(FIRST), cell(SECOND)))), **options)
        self.advance_until(lambda: self.state.tasks)
        self.finish_task()

    def finish_task(self) -> None:
        (task,) = self.state.tasks
        self.finish(task)

    def begin_next_cell(self) -> str:
        self.advance_until(lambda: self.state.tasks)
        (task,) = self.state.tasks
        return str(task)

    def seconds_before_fault(self) -> list[float]:
        """Let the run end, and return for how long each of its tasks has waited."""
        self.wait()
        summaries = [self.result(task) for task in self.state.finished_tasks]
        return [(summary.started_ms - summary.submitted_ms) / 1000 for summary in summaries]

    def _restart_experiment(self, *_: Any, **__: Any) -> ResolvedOrchestration:
        probes = tuple(replace(probe, during=(ProbePhase.AFTER,)) for probe in (observer(), PAGE))
        return orchestration("parallel", step("one", 1), name="restart-shop", steady_state=probes, load=(ORDERS,))


class _Peer:
    """The part of `PeerContext` that the reporter uses. Its messages reach the leader's evaluator at once."""

    name = "n1"
    incarnation = 1

    def __init__(self, cluster: CheckedCluster) -> None:
        self._cluster = cluster
        self.clock = SimpleNamespace(wall=lambda: cluster.now_ms / 1000, boot=lambda: cluster.now_ms / 1000)
        self.log = SimpleNamespace(
            on_applied=lambda callback: setattr(cluster, "_on_applied", callback),
            on_change=lambda _: None,
            status=lambda: SimpleNamespace(leader="n1", term=cluster.term),
        )
        self.bus = SimpleNamespace(register=lambda *_: None, send=self._send)

    @property
    def state(self) -> Any:
        return self._cluster.state

    def _send(self, leader: str, batch: SampleBatch) -> bool:
        cluster = self._cluster
        samples = batch.decode_samples()
        cluster.services.on_samples(cluster.now_ms, cluster.state, self.name, samples)
        for entry in samples:
            if entry.source == ProbeSource(0):
                cluster.received.setdefault(entry.task, []).append(entry.sample)
        cluster.reporter._on_ack(leader, SampleAck(cluster.term, self.incarnation, batch.last_sequence_number))
        return True


@pytest.fixture
def cluster() -> CheckedCluster:
    return CheckedCluster()


def test_the_second_cell_adopts_the_checks_and_needs_no_warm_up(cluster: CheckedCluster) -> None:
    stricter_page = replace(PAGE, max_outage_seconds=9, allows_extra_checks=True)
    cluster.run_first_cell(cell(FIRST), cell(SECOND, stricter_page, observer()))
    keys = cluster.keys
    assert len(keys) == 3
    assert cluster.is_awake
    cluster.begin_next_cell()
    assert cluster.keys == keys
    first, second = cluster.seconds_before_fault()
    assert first >= COLD_SECONDS
    assert second <= WARM_SECONDS
    assert [cluster.result(task).verdict for task in cluster.state.finished_tasks] == [Verdict.PASSED] * 2
    assert not cluster.keys
    assert not cluster.is_awake


def test_nothing_from_under_a_fault_becomes_a_baseline(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    (page_shapes,), (order_shapes,) = (baselines.values() for baselines in cluster.baselines)
    task = cluster.begin_next_cell()
    cluster.until(lambda: cluster.state.tasks[task].started_ms)
    assert len(cluster.received[task]) > COLD_SECONDS
    assert {sample.service_activity.routes for sample in cluster.received[task]} == {SHOP.routes}
    baselines = cluster.state.tasks[task].response_baselines
    assert (baselines.probes, baselines.loads) == (((), page_shapes), (order_shapes,))
    assert baselines.timeouts == {"page": 1.2}


def test_responses_are_still_compared_with_the_baseline_between_cells(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    baselines = cluster.baselines
    assert [shape.statuses for by_key in baselines for (shape,) in by_key.values()] == [(200,), (200,)]
    assert [probe.timeout_seconds for probe in cluster.running["probes"].values()] == [PAGE.timeout_seconds]
    cluster.begin_next_cell()
    assert cluster.baselines == baselines


def test_a_failure_between_two_cells_is_an_unhealthy_baseline(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    cluster.is_broken = True
    cluster.pass_time(10)
    cluster.advance_until(lambda: len(cluster.state.finished_tasks) == 2)
    summary = cluster.result(list(cluster.state.finished_tasks)[-1])
    assert summary.explanation.category is ReasonCategory.UNHEALTHY_BASELINE
    assert not summary.started_ms
    assert summary.ended_ms - summary.submitted_ms <= 1000 * WARM_SECONDS


def test_a_failure_between_two_cells_that_has_healed_is_counted_in_the_next(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    cluster.is_broken = True
    cluster.pass_time(3)
    cluster.is_broken = False
    cluster.pass_time(10)
    second = cluster.finish(cluster.begin_next_cell())
    first = cluster.result(next(iter(cluster.state.finished_tasks)))
    assert second.evaluation.probes[1].failed == first.evaluation.probes[1].failed + 3


def test_a_new_leader_gets_the_earlier_results_again(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    cluster.elect()
    task = cluster.begin_next_cell()
    cluster.until(lambda: cluster.state.tasks[task].may_have_injected)
    cluster.elect()
    assert cluster.seconds_before_fault()[1] <= WARM_SECONDS
    assert cluster.result(task).verdict is Verdict.PASSED


def test_the_watcher_of_a_caller_continues_the_observation_of_its_own_cells(cluster: CheckedCluster) -> None:
    pool_cell = cell("redis-disk-slow", observer("disk", "redis"), observer(role="caller"), PAGE)
    cluster.run_first_cell(cell(FIRST), pool_cell)
    (key,) = cluster.running["observers"]
    cluster.begin_next_cell()
    assert cluster.running["observers"][key].watcher is not None
    assert len(cluster.running["observers"]) == 2


def test_a_baseline_outlasts_the_cells_of_another_link_but_its_observer_does_not(cluster: CheckedCluster) -> None:
    cluster.run_first_cell(cell(FIRST), cell("shop-db-slow", observer("db"), PAGE), cell(SECOND))
    cluster.begin_next_cell()
    assert [observation.selection.dependency for observation in cluster.running["observers"].values()] == ["db"]
    _, other_link, same_link = cluster.seconds_before_fault()
    assert other_link >= COLD_SECONDS
    assert same_link <= 2 * WARM_SECONDS


def test_records_of_other_requests_are_no_baseline(cluster: CheckedCluster) -> None:
    cluster.run_first_cell(cell(FIRST), cell(SECOND, load=()))
    cluster.begin_next_cell()
    assert not cluster.running["loads"]
    assert cluster.seconds_before_fault()[1] >= COLD_SECONDS


def test_new_processes_get_a_new_baseline(cluster: CheckedCluster) -> None:
    cluster.begin(suite_of(cell(FIRST), cell(SECOND)))
    cluster.advance_until(lambda: any(run.live for run in cluster.state.runs.values()))
    cluster.process_started_ms = cluster.now_ms + 1
    cluster.healthy_record = activity(page(), CALLS, processes=2)
    cluster.finish_task()
    task = cluster.begin_next_cell()
    assert cluster.seconds_before_fault()[1] < COLD_SECONDS
    assert not any(sample.service_activity.is_from_earlier_task for sample in cluster.received[task])
    assert cluster.result(task).verdict is Verdict.PASSED


def test_the_results_of_an_unfinished_recovery_are_no_baseline(cluster: CheckedCluster) -> None:
    cluster.begin(suite_of(cell(FIRST), cell(SECOND)))
    cluster.advance_until(lambda: any(run.live for run in cluster.state.runs.values()))
    cluster.is_broken = True
    cluster.finish_task()
    cluster.pass_time(10)
    cluster.is_broken = False
    task = cluster.begin_next_cell()
    cluster.until(lambda: cluster.state.tasks[task].started_ms)
    assert {sample.service_activity.routes for sample in cluster.received[task]} == {SHOP.routes}
    assert cluster.state.tasks[task].started_ms - cluster.state.tasks[task].submitted_ms >= 4000


def test_a_restart_takes_the_checks_over_but_no_baseline(cluster: CheckedCluster) -> None:
    cluster.script[FIRST] = [BREAKS]
    cluster.begin(suite_of(replace(cell(FIRST), consents=("restartService",)), cell(SECOND)))
    cluster.advance_until(lambda: any(run.live for run in cluster.state.runs.values()))
    keys = cluster.keys
    cluster.is_broken = True
    cluster.finish_task()
    restart = cluster.begin_next_cell()
    assert cluster.started[-1] == "restart-shop"
    cluster.is_broken = False
    cluster.process_started_ms = cluster.now_ms
    cluster.finish_task()
    assert min(sample.at_ms for sample in cluster.received[restart]) >= cluster.result(restart).submitted_ms
    task = cluster.begin_next_cell()
    assert cluster.keys == keys
    assert cluster.finish(task).verdict is Verdict.PASSED
    assert not any(sample.service_activity.is_from_earlier_task for sample in cluster.received[task])


def test_the_new_checks_of_a_restart_learn_nothing_from_the_broken_service(cluster: CheckedCluster) -> None:
    cluster.script[FIRST] = [BREAKS]
    cluster.begin(suite_of(replace(cell(FIRST), consents=("restartService",))))
    cluster.advance_until(lambda: any(run.live for run in cluster.state.runs.values()))
    cluster.is_broken = True
    cluster.finish_task()
    cluster.pass_time(MAX_LINGER_MS / 1000 + 1)
    cluster.is_broken = False  # Its responses are good by themselves, as an empty page is.
    restart = cluster.begin_next_cell()
    cluster.until(lambda: cluster.state.tasks[restart].may_have_injected)
    assert (cluster.started[-1], len(cluster.keys), cluster.baselines) == ("restart-shop", 3, ({}, {}))


NEW_FORM = MediaTypeChanged("application/json", ("text/html",))


@pytest.mark.parametrize(
    ("failure", "is_deployed", "learns_anew"),
    [(NEW_FORM, True, True), (NEW_FORM, False, False), (IncompleteBody("empty"), True, False)],
)
def test_only_processes_that_were_replaced_between_faults_may_respond_in_a_new_form(
    cluster: CheckedCluster, failure: ProbeFailure, is_deployed: bool, learns_anew: bool
) -> None:
    cluster.run_first_cell()
    cluster.pass_time(1)
    cluster.process_started_ms = cluster.now_ms if is_deployed else 0
    cluster.pass_time(2)
    (key,) = cluster.running["probes"]
    cluster.reporter.on_probe_result(key, failure, 100)
    cluster.pass_time(1)
    assert (key not in cluster.baselines[0]) == learns_anew


def test_an_audit_that_would_run_out_of_numbers_is_not_adopted(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    cluster.begin_next_cell()
    (assignment,) = (each for each in cluster.reporter._assignments if isinstance(each.definition, ResolvedLoad))
    parameters = replace(ORDERS.parameters, requests_per_second=100.0, audit=WriteAuditSpec(read="http://shop/done"))
    audited = assignment._replace(definition=replace(ORDERS, parameters=parameters))
    for seconds, is_adopted in ((60, True), (limits.MAX_AUDITED_WRITES // 100 - 60, False)):
        checks = Checks()
        checks.update(cluster.state, [audited], cluster.now_ms - 1000 * seconds, has_lease=True)
        (check,) = checks.loads.values()
        check.assignment = audited._replace(task=replace(audited.task, id="earlier"))
        checks.update(cluster.state, [audited], cluster.now_ms, has_lease=True)
        assert (check in checks.loads.values()) == is_adopted


def test_the_results_under_the_fault_of_another_task_are_no_baseline(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    cluster.accept("other", orchestration("parallel", step("one", 8)))
    cluster.finish("other")
    task = cluster.begin_next_cell()
    cluster.until(lambda: cluster.state.tasks[task].started_ms)
    assert {sample.service_activity.routes for sample in cluster.received[task]} == {SHOP.routes}


ENDINGS: dict[str, Callable[[CheckedCluster], object]] = {
    "a halt": lambda cluster: cluster.must(c.Halt("halt", "an incident", "n1")),
    "a stop": lambda cluster: cluster.must(c.CancelSuiteRun(RUN)),
    "a freeze": lambda cluster: cluster.must(c.AddFreeze(Freeze("sale", cluster.now_ms, cluster.now_ms + 9000, ""))),
    "a saved change": lambda cluster: save(cluster, suite_of(cell(SECOND, observer(), load=()))),
    "the end of the node's lease": lambda cluster: cluster.reporter.on_lapsed(1),
    "a long pause": lambda cluster: cluster.pass_time(MAX_LINGER_MS / 1000),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_no_check_lingers_after(cluster: CheckedCluster, ending: str) -> None:
    cluster.run_first_cell()
    cluster.pass_time(1)
    assert cluster.keys
    ENDINGS[ending](cluster)
    assert not cluster.keys
    assert not cluster.is_awake


def test_no_check_lingers_for_a_run_that_nobody_attends_any_more(cluster: CheckedCluster) -> None:
    cluster.begin(suite_of(cell(FIRST), cell(SECOND)), is_attended=True)
    task = cluster.begin_next_cell()
    while task in cluster.state.tasks:
        cluster.must(c.RenewSuiteRun(RUN))
        cluster.pass_time(0.5)
    cluster.pass_time((cluster.state.suite_runs[RUN].lease_ends_ms - cluster.now_ms) / 1000 - 1)
    assert cluster.keys
    cluster.pass_time(1)
    assert not cluster.keys


def test_the_checks_of_other_experiments_end_with_them(cluster: CheckedCluster) -> None:
    cluster.run_first_cell(cell(FIRST, PAGE), cell(SECOND, PAGE))
    assert not cluster.keys
    cluster.wait()
    cluster.accept("single", cell(FIRST))
    cluster.finish("single")
    assert not cluster.keys


def test_an_audit_stays_the_same_load_whatever_a_task_allows(cluster: CheckedCluster) -> None:
    cluster.run_first_cell()
    task_id = cluster.begin_next_cell()
    task = cluster.state.tasks[task_id]

    def load_that_allows(defects: list[Defect] | None) -> object:
        audit = WriteAuditSpec(read="http://shop/{record}", allow=defects)
        load = replace(ORDERS, parameters=replace(ORDERS.parameters, audit=audit))
        return _load_assignment(replace(task, orchestration=cell(FIRST, load=(load,))), 0, 1).definition

    assert load_that_allows(["lost"]) == load_that_allows(None)
