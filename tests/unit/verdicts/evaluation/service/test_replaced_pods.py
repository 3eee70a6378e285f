"""Tests of tasks that evict a pod, from their samples to their verdict."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.proxy.results.effects import WorkloadTrait
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.service.replaced_pods import find_suspect
from raftchaos.verdicts.wording.replacement_sentences import REPLACEMENT_FIXES
from tests.support.core import state_machine_driver
from tests.support.core.observed_driver import SERVICE_PROBE, ObservedDriver, fault_seconds, outcome
from tests.support.core.state_machine_driver import step
from tests.support.service_records import activity, link, page

EVICTION = step("evicted", 5, faults=(ResolvedFault("pod_evict", {"service": "web"}, one_shot=True),))
PROBES = (
    replace(SERVICE_PROBE, name="web", parameters={"service": "web"}),
    replace(SERVICE_PROBE, name="client", parameters={"service": "client", "dependency": "web", "role": "caller"}),
)
CALLING = activity(link((90,), (200,), answered_calls=5))
LOSING = activity(link((90,), (200,), answered_calls=4, lost_calls=1))


class EvictionDriver(ObservedDriver):
    """A pod that has no records from its eviction on, as if its successor ran on another node, and its caller."""

    def __init__(self, usual: ServiceActivity, during: ServiceActivity) -> None:
        super().__init__(lambda driver: during if fault_seconds(driver) else usual, EVICTION, steady_state=PROBES)

    def observe(self) -> None:
        if self.now_ms % 1000:
            return
        records = {1: self.behavior(self)} | ({} if self.activated_runs else {0: activity(page(good=20))})
        for index, record in records.items():
            sample = ProbeSample(self.now_ms, ((0, 0),), service_activity=record)
            self.samples.append(TaskSample("t", ProbeSource(index), sample))
            self.services.on_samples(self.now_ms, self.state, "n1", self.samples[-1:] * 2)


@pytest.fixture(autouse=True)
def can_evict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine_driver, "CAPABILITIES", ["pod_evict"])


@pytest.mark.parametrize(
    ("usual", "during", "expected"),
    [
        (CALLING, CALLING, ("passed", ServiceCause.NO_REQUEST_LOST)),
        (CALLING, LOSING, ("failed", ServiceCause.CALLS_LOST)),
        (LOSING, LOSING, ("inconclusive", ServiceCause.LOSSES_MAY_BE_USUAL)),
        (activity(), activity(), ("inconclusive", ServiceCause.NO_WITNESS)),
    ],
)
def test_the_caller_decides_the_verdict_under_any_leader(
    usual: ServiceActivity, during: ServiceActivity, expected: tuple[str, ServiceCause]
) -> None:
    assert outcome(EvictionDriver(usual, during).finish("t")) == expected

    driver = EvictionDriver(usual, during)
    driver.until(lambda: bool(driver.activated_runs) and fault_seconds(driver) is None)
    driver.services = SteadyStateEvaluator()
    driver.services.on_samples(driver.now_ms, driver.state, "n1", driver.samples)
    assert outcome(driver.finish("t")) == expected


def test_the_cost_is_stored_once_although_samples_come_twice() -> None:
    driver = EvictionDriver(CALLING, LOSING)
    evaluation = driver.finish("t").evaluation
    lost = sum(link.lost_calls for each in driver.samples for link in each.sample.service_activity.links)
    assert evaluation.service_finding.count == evaluation.service_requests.failed == lost
    assert evaluation.service_suspect is Suspect.ABRUPT_END


def test_a_pod_that_has_stayed_gets_no_blame() -> None:
    driver = EvictionDriver(CALLING, LOSING)
    driver.nodes["n1"].affected = 0
    assert driver.finish("t").verdict == "inconclusive"


@pytest.mark.parametrize(
    ("traits", "suspect"),
    [
        ({WorkloadTrait.ONE_REPLICA, WorkloadTrait.NO_PRE_STOP}, Suspect.ONE_REPLICA),
        ({WorkloadTrait.ONE_REPLICA, WorkloadTrait.CLAIM}, Suspect.ONE_REPLICA_WITH_DATA),
        ({WorkloadTrait.STOPS_FIRST}, Suspect.STOPS_FIRST),
        ({WorkloadTrait.NO_READINESS_PROBE, WorkloadTrait.NO_PRE_STOP}, Suspect.NO_READINESS_PROBE),
        ({WorkloadTrait.NO_PRE_STOP, WorkloadTrait.CLAIM}, Suspect.NO_PRE_STOP),
        (set(), Suspect.ABRUPT_END),
    ],
)
def test_the_greatest_lack_of_a_workload_gives_the_advice(traits: set[WorkloadTrait], suspect: Suspect) -> None:
    assert find_suspect({trait.value for trait in traits}) is suspect
    assert suspect in REPLACEMENT_FIXES
