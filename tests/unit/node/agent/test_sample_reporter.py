"""Tests of `SampleReporter`: which samples a node takes, and that each leader receives all of them once."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from raftchaos.analytics.health import HealthReading
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.cluster.state_machine.commands import (
    ApproveTask,
    CancelTask,
    PauseTask,
    PlanRuns,
    RecordBaselines,
    ResumeTask,
    SubmitTask,
    encode,
)
from raftchaos.common.identity.callers import SOCKET, Caller
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.measurements.probe_failures import HealthScoreTooLow, UnexplainedAnomaly
from raftchaos.measurements.traffic_bucket import LOAD, REQUEST, TrafficBucket
from raftchaos.node.agent.sample_reporter import BaselinesByKey, SampleReporter
from raftchaos.probes.results.response_shapes import ResponseShape, TaskBaselines
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe, SourcePolicy
from raftchaos.verdicts.evaluation.samples import (
    AssertionSource,
    ClientTrafficSource,
    ProbeSource,
    SampleBatch,
    SampleSource,
    TaskSample,
)
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    PROBE_UNAVAILABLE,
    finish_command,
    orchestration,
    probe,
)
from tests.support.probe_results import FAILURE_BY_OUTCOME, STATUS_503
from tests.support.service_records import activity, link
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until

TRAFFIC = ResolvedProbe("clients", "traffic", {}, {"maxErrorRate": 0.01})
HEALTH = ResolvedProbe("health", "health", {}, {"above": 60.0}, source_nodes=SourcePolicy.TARGETS)


def encoded_bucket(requests: int, failed: int = 0) -> bytes:
    return TrafficBucket(1, counts={"type": {REQUEST: (requests, failed)}}).encode()


class ReporterHarness:
    """The reporter of node `b`, the probes and loads that it has requested, and the samples that each peer received."""

    def __init__(self, cluster: LeaseCluster) -> None:
        self.cluster = cluster
        self.peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        self.probes_by_key: dict[str, ResolvedProbe] = {}
        self.loads: list[Mapping[str, ResolvedLoad]] = []
        self.baselines: list[tuple[BaselinesByKey, BaselinesByKey]] = []
        self.health = HealthReading()
        self.analysis = AnalystReport()
        self.received: dict[str, list[TaskSample]] = {name: [] for name in cluster.names}
        self.reporter = SampleReporter(
            self.peers["b"].this,
            set_probes=self._set_probes,
            set_loads=self.loads.append,
            set_baselines=lambda probes, loads: self.baselines.append((probes, loads)),
            latest_health=lambda: self.health,
            latest_analysis=lambda: self.analysis,
        )
        for name, other in self.peers.items():
            other.mailbox.register(SampleBatch, self._listener(name, other))

    async def submit(self, *probes: ResolvedProbe) -> None:
        """Submit a task on `b` with these probes. It stays pending, because no planner runs here."""
        experiment = orchestration(steady_state=probes, targets=TargetRule(names=("b",)))
        answer = (await self.peers["a"].log.propose("t", encode(SubmitTask("t", experiment)))).result
        assert answer["ok"], answer

    def _set_probes(self, probes: Mapping[str, ResolvedProbe]) -> None:
        self.probes_by_key = dict(probes)

    def _listener(self, name: str, peer: LeasePeer) -> Callable[[str, SampleBatch], None]:
        def listen(sender: str, message: SampleBatch) -> None:
            self.received[name].extend(message.decode_samples())
            peer.leader._on_samples(sender, message)

        return listen


def run_scenario(scenario: Callable[[ReporterHarness], Awaitable[None]]) -> None:
    """Run a scenario in which `a` leads and all peers are registered."""

    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        harness = ReporterHarness(cluster)
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in harness.peers.values() for task in peer.start(group)]
            tasks.append(group.create_task(harness.reporter.run()))
            cluster.elect("a")
            await until(lambda: all(peer.registration.registered for peer in harness.peers.values()))
            await scenario(harness)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def sources_and_counts(samples: list[TaskSample]) -> list[tuple[SampleSource, tuple[tuple[int, int], ...]]]:
    return [(task_sample.source, task_sample.sample.counts) for task_sample in samples]


def test_each_probe_result_reaches_the_leader_immediately_and_only_once() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(probe(source_nodes=SourcePolicy.TARGETS))
        await until(lambda: "t/0" in harness.probes_by_key, 1.0)
        for outcome in ("ok", "bad", "unknown"):
            harness.reporter.on_probe_result("t/0", FAILURE_BY_OUTCOME[outcome], 1.0)
            await asyncio.sleep(0.01)
        assert sources_and_counts(harness.received["a"]) == [
            (ProbeSource(0), (PROBE_PASSED,)),
            (ProbeSource(0), (PROBE_FAILED,)),
            (ProbeSource(0), (PROBE_UNAVAILABLE,)),
        ]
        await asyncio.sleep(10.0)
        assert len(harness.received["a"]) == 3, "it was acknowledged"

    run_scenario(scenario)


def test_the_oldest_records_of_a_busy_service_make_room() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(
            ResolvedProbe("shop", "service", {"service": "shop"}, {}, source_nodes=SourcePolicy.TARGETS)
        )
        await asyncio.sleep(1.0)
        busy = activity(link(sent=tuple(range(2000))))
        for processes in range(1000):
            harness.reporter.on_observation("t/0", replace(busy, processes=processes))
        records = [entry.sample.service_activity for entry in harness.reporter.samples()]
        assert 4 * 2**20 < sum(len(pack(record)) for record in records) <= 8 * 2**20
        assert records[-1] == replace(busy, processes=999)

    run_scenario(scenario)


def test_a_new_leader_receives_all_samples_again() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(probe(source_nodes=SourcePolicy.TARGETS))
        for _ in range(5):
            harness.reporter.on_probe_result("t/0", None, 1.0)
        await until(lambda: len(harness.received["a"]) == 5, 1.0)
        harness.cluster.elect("c")
        await until(lambda: len(harness.received["c"]) == 5, 3.0)
        assert sources_and_counts(harness.received["c"]) == sources_and_counts(harness.received["a"])

    run_scenario(scenario)


def test_a_lost_sample_is_sent_again_before_later_ones() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(probe(source_nodes=SourcePolicy.TARGETS))
        log = harness.peers["b"].log
        send = log.send
        log.send = lambda peer, message: True  # type: ignore[method-assign]
        harness.reporter.on_probe_result("t/0", STATUS_503, 1.0)
        await asyncio.sleep(0.1)
        log.send = send  # type: ignore[method-assign]
        harness.reporter.on_probe_result("t/0", None, 1.0)
        await until(
            lambda: (
                sources_and_counts(harness.received["a"])
                == [(ProbeSource(0), (PROBE_FAILED,)), (ProbeSource(0), (PROBE_PASSED,))]
            ),
            2.0,
        )

    run_scenario(scenario)


def test_samples_are_buffered_until_there_is_a_leader() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(probe(source_nodes=SourcePolicy.TARGETS))
        harness.cluster.separate()
        await until(lambda: harness.peers["b"].log.status().leader is None, 10.0)
        harness.reporter.on_probe_result("t/0", STATUS_503, 1.0)
        await asyncio.sleep(5.0)
        assert not any(harness.received.values())
        harness.cluster.elect("c")
        await until(lambda: sources_and_counts(harness.received["c"]) == [(ProbeSource(0), (PROBE_FAILED,))], 3.0)

    run_scenario(scenario)


def test_traffic_is_reported_every_second_including_the_baseline_before_the_task() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        for _ in range(3):
            harness.reporter.on_bucket(encoded_bucket(10))
            await asyncio.sleep(1.0)
        await harness.submit(TRAFFIC)
        await until(lambda: sources_and_counts(harness.received["a"]) == [(ProbeSource(0), ((10, 0),))] * 3, 1.0)
        harness.reporter.on_bucket(encoded_bucket(8, 8))
        await until(
            lambda: (
                sources_and_counts(harness.received["a"])[3:]
                == [(ClientTrafficSource(), ((8, 8),)), (ProbeSource(0), ((8, 8),))]
            ),
            1.0,
        )

    run_scenario(scenario)


def test_traffic_under_an_earlier_task_is_not_reported_for_the_next_one() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit()
        harness.reporter.on_bucket(encoded_bucket(10, 10))
        leader = harness.peers["a"]
        await leader.log.propose("cancel", encode(CancelTask("t")))
        await leader.log.propose("finish", encode(finish_command(leader.state(), "t")))
        assert not harness.peers["b"].state().tasks
        await harness.peers["a"].log.propose("u", encode(SubmitTask("u", orchestration(steady_state=(TRAFFIC,)))))
        await asyncio.sleep(2.0)
        assert not [task_sample for task_sample in harness.received["a"] if task_sample.task == "u"]

    run_scenario(scenario)


def test_sampling_starts_at_approval_and_includes_the_preceding_baseline() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        log = harness.peers["a"].log
        experiment = orchestration(steady_state=(TRAFFIC, probe()), require_approval=True)
        await log.propose("t", encode(SubmitTask("t", experiment), Caller("ada", "operator", "", SOCKET)))
        harness.reporter.on_bucket(encoded_bucket(10))
        await asyncio.sleep(2.0)
        assert not harness.received["a"]
        assert not harness.probes_by_key
        await log.propose("yes", encode(ApproveTask("t"), Caller("grace", "operator", "", SOCKET)))
        await until(lambda: sources_and_counts(harness.received["a"]) == [(ProbeSource(0), ((10, 0),))], 1.0)

    run_scenario(scenario)


def test_a_node_takes_the_response_baselines_from_the_replicated_state() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        leader = harness.peers["a"]
        load = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", requests_per_second=5.0))
        experiment = orchestration(steady_state=(ResolvedProbe("answers", "http", {}, {}),), load=(load,))
        await leader.log.propose("t", encode(SubmitTask("t", experiment)))
        await until(lambda: harness.peers["b"].state().tasks, 1.0)
        assert harness.baselines[-1] == ({}, {})
        page = (ResponseShape((200,)),)
        form = (ResponseShape((303,), ("/orders",)),)
        baselines = TaskBaselines(probes=(page,), loads=(form,))
        await leader.log.propose("b", encode(RecordBaselines(leader.state().term, "t", baselines)))
        await until(lambda: harness.baselines[-1] == ({"t/0": page}, {"t/0": form}), 1.0)

    run_scenario(scenario)


def test_a_load_is_sent_by_the_nodes_that_it_names_and_seen_by_its_probes() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        parameters = LoadParameters(address="redis:6379", requests_per_second=50.0)
        nodes = TargetRule(names=("b", "c"))
        loads = (
            ResolvedLoad("others", parameters, TargetRule(names=("a",))),
            ResolvedLoad("shoppers", parameters, nodes),
        )
        load_probe = ResolvedProbe("served", "traffic", {"load": "shoppers"}, {"maxErrorRate": 0.01})
        experiment = orchestration(steady_state=(TRAFFIC, load_probe), load=loads)
        await harness.peers["a"].log.propose("t", encode(SubmitTask("t", experiment)))
        await until(lambda: harness.loads[-1], 1.0)
        (load_item,) = harness.loads[-1].items()
        assert (load_item[0], load_item[1].parameters.requests_per_second) == ("t/1", 25.0), "the two share the rate"
        counts = {"type": {LOAD: (25, 5)}, "endpoint": {"load shoppers": (25, 5)}}
        harness.reporter.on_load_bucket("t/1", TrafficBucket(1, counts=counts).encode())
        await until(lambda: len(harness.received["a"]) == 2, 1.0)
        assert sources_and_counts(harness.received["a"]) == [
            (ClientTrafficSource(), ((25, 5),)),
            (ProbeSource(1), ((25, 5),)),
        ]
        assert {task_sample.task for task_sample in harness.received["a"]} == {"t"}
        harness.reporter.on_bucket(encoded_bucket(10))
        await until(
            lambda: (
                sources_and_counts(harness.received["a"])[2:]
                == [(ClientTrafficSource(), ((10, 0),)), (ProbeSource(0), ((10, 0),))]
            ),
            1.0,
        )
        await harness.peers["a"].log.propose("p", encode(PauseTask("t")))
        assert not harness.loads[-1], "a paused task leaves its service alone"
        await harness.peers["a"].log.propose("r", encode(ResumeTask("t")))
        assert harness.loads[-1]
        await harness.peers["a"].log.propose("c", encode(CancelTask("t")))
        await harness.peers["a"].log.propose("f", encode(finish_command(harness.peers["a"].state(), "t")))
        assert not harness.loads[-1]
        harness.reporter.on_load_bucket("t/1", TrafficBucket(1, counts=counts).encode())

    run_scenario(scenario)


def test_each_new_health_reading_is_evaluated_once() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        await harness.submit(HEALTH)
        for number, score in ((1, 90.0), (1, 90.0), (2, 20.0), (3, None)):
            harness.health = HealthReading(number, score, "errors")
            harness.reporter.on_bucket(encoded_bucket(0))
            await asyncio.sleep(0.01)
        samples = [task_sample.sample for task_sample in harness.received["a"] if task_sample.source == ProbeSource(0)]
        assert [sample.counts for sample in samples] == [(PROBE_PASSED,), (PROBE_FAILED,), (PROBE_UNAVAILABLE,)]
        assert samples[1].failure == HealthScoreTooLow(20, 60, "errors")

    run_scenario(scenario)


def test_arrivals_at_a_proxy_are_reported_for_its_assertions_every_second() -> None:
    """The samples stay one second apart, however late the main process receives the buckets."""

    async def scenario(harness: ReporterHarness) -> None:
        def add_bucket(at: int) -> None:
            harness.reporter.on_bucket(TrafficBucket(at, arrivals={"web": (at, 1), "other": (9, 9)}).encode())

        for at in (1, 2, 3):
            await asyncio.sleep(1.0)
            add_bucket(at)
        experiment = orchestration(assertions=(ResolvedAssertion(AssertionKind.MAX_BREAKER_TRIP_SECONDS, 5.0, "web"),))
        await harness.peers["a"].log.propose("t", encode(SubmitTask("t", experiment)))
        await asyncio.sleep(2.5)
        add_bucket(4)
        add_bucket(5)
        await until(
            lambda: len([sample for sample in harness.received["a"] if sample.source == AssertionSource(0)]) == 5, 1.0
        )
        samples = [sample.sample for sample in harness.received["a"] if sample.source == AssertionSource(0)]
        assert [sample.counts for sample in samples] == [((at, 1),) for at in range(1, 6)]
        assert [sample.at_ms - samples[0].at_ms for sample in samples] == [0, 1000, 2000, 3000, 4000]

    run_scenario(scenario)


def test_anomalies_are_reported_once_for_each_analyzed_minute() -> None:
    async def scenario(harness: ReporterHarness) -> None:
        experiment = orchestration(assertions=(ResolvedAssertion(AssertionKind.MAX_UNEXPECTED_ANOMALIES, 0.0),))
        await harness.peers["a"].log.propose("t", encode(SubmitTask("t", experiment)))
        await harness.peers["a"].log.propose(
            "p", encode(PlanRuns(harness.peers["a"].state().term, "t", [("t/1/0/b/1", 9)]))
        )
        started_at = harness.peers["b"].state().tasks["t"].started_ms / 1000
        at = int(harness.peers["b"].clock.wall()) - 2
        for analyzed_until in (started_at + 60, started_at + 60, started_at + 120):
            unexplained = (started_at - 90, "old"), (started_at + 5, "new")
            harness.analysis = AnalystReport(analyzed_until=analyzed_until, unexplained_incidents=unexplained)
            harness.reporter.on_bucket(TrafficBucket(at).encode())
        await until(
            lambda: len([sample for sample in harness.received["a"] if sample.source == AssertionSource(0)]) == 2, 1.0
        )
        samples = [sample.sample for sample in harness.received["a"] if sample.source == AssertionSource(0)]
        assert [(sample.unexplained_anomalies, sample.failure) for sample in samples] == [
            (1, UnexplainedAnomaly("new"))
        ] * 2

    run_scenario(scenario)
