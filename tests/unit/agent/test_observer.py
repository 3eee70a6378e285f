"""What a node sees of the services, and that every leader hears all of it once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from raftchaos.agent.sample_reporter import SampleReporter
from raftchaos.core.evaluation.samples import (
    AssertionSource,
    ClientTrafficSource,
    ProbeSource,
    SampleBatch,
    SampleSource,
    TaskSample,
)
from raftchaos.core.fsm.callers import SOCKET, Caller
from raftchaos.core.fsm.commands import (
    ApproveTask,
    CancelTask,
    FinishTask,
    PauseTask,
    PlanRuns,
    ResumeTask,
    SubmitTask,
    encode,
)
from raftchaos.core.ports.analyst_report import AnalystReport
from raftchaos.core.stats.health import HealthReading
from raftchaos.core.stats.traffic_bucket import LOAD, REQUEST, TrafficBucket
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.probe_failures import HealthScoreTooLow, UnexplainedAnomaly
from raftchaos.model.state.resolved import (
    AssertionKind,
    ResolvedAssertion,
    ResolvedLoad,
    ResolvedProbe,
    SourcePolicy,
    TargetRule,
)
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import PROBE_FAILED, PROBE_PASSED, PROBE_UNAVAILABLE, orchestration, probe
from tests.support.probe_results import FAILURE_BY_OUTCOME, STATUS_503
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until

TRAFFIC = ResolvedProbe("clients", "traffic", {}, {"errorShareBelow": 0.01})
HEALTH = ResolvedProbe("health", "health", {}, {"above": 60.0}, source_nodes=SourcePolicy.TARGETS)


def second(requests: int, failed: int = 0) -> bytes:
    return TrafficBucket(1, counts={"type": {REQUEST: (requests, failed)}}).encode()


class Watching:
    """The observer of `b`, what it has asked, and what each leader was told."""

    def __init__(self, cluster: LeaseCluster) -> None:
        self.cluster = cluster
        self.peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        self.asked: dict[str, ResolvedProbe] = {}
        self.loads: list[Mapping[str, ResolvedLoad]] = []
        self.health = HealthReading()
        self.analysis = AnalystReport()
        self.heard: dict[str, list[TaskSample]] = {name: [] for name in cluster.names}
        self.observer = SampleReporter(
            self.peers["b"].this,
            set_probes=self._ask,
            set_loads=self.loads.append,
            latest_health=lambda: self.health,
            latest_analysis=lambda: self.analysis,
        )
        for name, other in self.peers.items():
            other.mailbox.register(SampleBatch, self._listener(name, other))

    async def submit(self, *probes: ResolvedProbe) -> None:
        """A task on `b` with these probes. Nobody plans here, so it stays pending."""
        wanted = orchestration(steady_state=probes, targets=TargetRule(names=("b",)))
        answer = (await self.peers["a"].log.propose("t", encode(SubmitTask("t", wanted)))).result
        assert answer["ok"], answer

    def _ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        self.asked = dict(probes)

    def _listener(self, name: str, peer: LeasePeer) -> Callable[[str, SampleBatch], None]:
        def listen(sender: str, message: SampleBatch) -> None:
            self.heard[name].extend(message.samples)
            peer.leader._on_samples(sender, message)

        return listen


def play(scenario: Callable[[Watching], Awaitable[None]]) -> None:
    """Runs a scenario in which `a` leads, and all are registered."""

    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        watching = Watching(cluster)
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in watching.peers.values() for task in peer.start(group)]
            tasks.append(group.create_task(watching.observer.run()))
            cluster.elect("a")
            await until(lambda: all(peer.registration.registered for peer in watching.peers.values()))
            await scenario(watching)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def told(sent: list[TaskSample]) -> list[tuple[SampleSource, tuple[tuple[int, int], ...]]]:
    return [(one.source, one.sample.counts) for one in sent]


def test_each_answer_reaches_the_leader_at_once_and_once() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit(probe(source_nodes=SourcePolicy.TARGETS))
        await until(lambda: "t/0" in watching.asked, 1.0)
        for outcome in ("ok", "bad", "unknown"):
            watching.observer.on_probe_result("t/0", FAILURE_BY_OUTCOME[outcome], 1.0)
            await asyncio.sleep(0.01)
        assert told(watching.heard["a"]) == [
            (ProbeSource(0), (PROBE_PASSED,)),
            (ProbeSource(0), (PROBE_FAILED,)),
            (ProbeSource(0), (PROBE_UNAVAILABLE,)),
        ]
        await asyncio.sleep(10.0)
        assert len(watching.heard["a"]) == 3, "it was acknowledged"

    play(scenario)


def test_a_new_leader_hears_everything_again() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit(probe(source_nodes=SourcePolicy.TARGETS))
        for _ in range(5):
            watching.observer.on_probe_result("t/0", None, 1.0)
        await until(lambda: len(watching.heard["a"]) == 5, 1.0)
        watching.cluster.elect("c")
        await until(lambda: len(watching.heard["c"]) == 5, 3.0)
        assert told(watching.heard["c"]) == told(watching.heard["a"])

    play(scenario)


def test_what_is_lost_on_the_way_is_sent_again_before_what_came_later() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit(probe(source_nodes=SourcePolicy.TARGETS))
        log = watching.peers["b"].log
        send = log.send
        log.send = lambda peer, message: True  # type: ignore[method-assign]
        watching.observer.on_probe_result("t/0", STATUS_503, 1.0)
        await asyncio.sleep(0.1)
        log.send = send  # type: ignore[method-assign]
        watching.observer.on_probe_result("t/0", None, 1.0)
        await until(
            lambda: told(watching.heard["a"]) == [(ProbeSource(0), (PROBE_FAILED,)), (ProbeSource(0), (PROBE_PASSED,))],
            2.0,
        )

    play(scenario)


def test_readings_wait_for_a_leader() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit(probe(source_nodes=SourcePolicy.TARGETS))
        watching.cluster.separate()
        await until(lambda: watching.peers["b"].log.status().leader is None, 10.0)
        watching.observer.on_probe_result("t/0", STATUS_503, 1.0)
        await asyncio.sleep(5.0)
        assert not any(watching.heard.values())
        watching.cluster.elect("c")
        await until(lambda: told(watching.heard["c"]) == [(ProbeSource(0), (PROBE_FAILED,))], 3.0)

    play(scenario)


def test_traffic_is_told_every_second_with_the_quiet_minute_before() -> None:
    async def scenario(watching: Watching) -> None:
        for _ in range(3):
            watching.observer.on_bucket(second(10))
            await asyncio.sleep(1.0)
        await watching.submit(TRAFFIC)
        await until(lambda: told(watching.heard["a"]) == [(ProbeSource(0), ((10, 0),))] * 3, 1.0)
        watching.observer.on_bucket(second(8, 8))
        await until(
            lambda: (
                told(watching.heard["a"])[3:]
                == [(ClientTrafficSource(), ((8, 8), (0, 0))), (ProbeSource(0), ((8, 8),))]
            ),
            1.0,
        )

    play(scenario)


def test_what_clients_saw_under_other_faults_is_not_held_against_the_next_task() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit()
        watching.observer.on_bucket(second(10, 10))
        for command in (CancelTask("t"), FinishTask(watching.peers["a"].state().term, "t")):
            await watching.peers["a"].log.propose(command.kind, encode(command))
        assert not watching.peers["b"].state().tasks
        await watching.peers["a"].log.propose("u", encode(SubmitTask("u", orchestration(steady_state=(TRAFFIC,)))))
        await asyncio.sleep(2.0)
        assert not [sent for sent in watching.heard["a"] if sent.task == "u"]

    play(scenario)


def test_nothing_is_watched_before_a_task_is_approved_but_then_the_minute_before() -> None:
    async def scenario(watching: Watching) -> None:
        log = watching.peers["a"].log
        wanted = orchestration(steady_state=(TRAFFIC, probe()), require_approval=True)
        await log.propose("t", encode(SubmitTask("t", wanted), Caller("ada", "operator", "", SOCKET)))
        watching.observer.on_bucket(second(10))
        await asyncio.sleep(2.0)
        assert not watching.heard["a"]
        assert not watching.asked
        await log.propose("yes", encode(ApproveTask("t"), Caller("grace", "operator", "", SOCKET)))
        await until(lambda: told(watching.heard["a"]) == [(ProbeSource(0), ((10, 0),))], 1.0)

    play(scenario)


def test_a_load_is_sent_by_the_nodes_that_it_names_and_seen_by_its_probes() -> None:
    async def scenario(watching: Watching) -> None:
        sends = LoadParameters(address="redis:6379", requests_per_second=50.0)
        nodes = TargetRule(names=("b", "c"))
        loads = ResolvedLoad("others", sends, TargetRule(names=("a",))), ResolvedLoad("shoppers", sends, nodes)
        of_load = ResolvedProbe("served", "traffic", {"load": "shoppers"}, {"errorShareBelow": 0.01})
        wanted = orchestration(steady_state=(TRAFFIC, of_load), load=loads)
        await watching.peers["a"].log.propose("t", encode(SubmitTask("t", wanted)))
        await until(lambda: watching.loads[-1], 1.0)
        (sent,) = watching.loads[-1].items()
        assert (sent[0], sent[1].parameters.requests_per_second) == ("t/1", 25.0), "the two share the rate"
        counts = {"type": {LOAD: (25, 5)}, "endpoint": {"load shoppers": (25, 5)}}
        watching.observer.on_load_bucket("t/1", TrafficBucket(1, counts=counts).encode())
        await until(lambda: len(watching.heard["a"]) == 2, 1.0)
        assert told(watching.heard["a"]) == [(ClientTrafficSource(), ((25, 5),)), (ProbeSource(1), ((25, 5),))]
        assert {one.task for one in watching.heard["a"]} == {"t"}
        watching.observer.on_bucket(second(10))
        await until(
            lambda: (
                told(watching.heard["a"])[2:]
                == [(ClientTrafficSource(), ((10, 0), (0, 0))), (ProbeSource(0), ((10, 0),))]
            ),
            1.0,
        )
        await watching.peers["a"].log.propose("p", encode(PauseTask("t")))
        assert not watching.loads[-1], "a paused task leaves its service alone"
        await watching.peers["a"].log.propose("r", encode(ResumeTask("t")))
        assert watching.loads[-1]
        await watching.peers["a"].log.propose("c", encode(CancelTask("t")))
        await watching.peers["a"].log.propose("f", encode(FinishTask(watching.peers["a"].state().term, "t")))
        assert not watching.loads[-1]
        watching.observer.on_load_bucket("t/1", TrafficBucket(1, counts=counts).encode())

    play(scenario)


def test_each_new_reading_of_the_health_is_judged_once() -> None:
    async def scenario(watching: Watching) -> None:
        await watching.submit(HEALTH)
        for number, score in ((1, 90.0), (1, 90.0), (2, 20.0), (3, None)):
            watching.health = HealthReading(number, score, "errors")
            watching.observer.on_bucket(second(0))
            await asyncio.sleep(0.01)
        found = [sent.sample for sent in watching.heard["a"] if sent.source == ProbeSource(0)]
        assert [reading.counts for reading in found] == [(PROBE_PASSED,), (PROBE_FAILED,), (PROBE_UNAVAILABLE,)]
        assert found[1].failure == HealthScoreTooLow(20, 60, "errors")

    play(scenario)


def test_what_reaches_a_proxy_is_told_for_its_assertions_second_by_second() -> None:
    """However late main gets the seconds, they stay one second apart."""

    async def scenario(watching: Watching) -> None:
        def take(at: int) -> None:
            watching.observer.on_bucket(TrafficBucket(at, arrivals={"web": (at, 1), "other": (9, 9)}).encode())

        for at in (1, 2, 3):
            await asyncio.sleep(1.0)
            take(at)
        wanted = orchestration(assertions=(ResolvedAssertion(AssertionKind.BREAKER, 5.0, "web"),))
        await watching.peers["a"].log.propose("t", encode(SubmitTask("t", wanted)))
        await asyncio.sleep(2.5)
        take(4)
        take(5)
        await until(lambda: len([one for one in watching.heard["a"] if one.source == AssertionSource(0)]) == 5, 1.0)
        found = [one.sample for one in watching.heard["a"] if one.source == AssertionSource(0)]
        assert [one.counts for one in found] == [((at, 1),) for at in range(1, 6)]
        assert [one.at_ms - found[0].at_ms for one in found] == [0, 1000, 2000, 3000, 4000]

    play(scenario)


def test_anomalies_are_told_once_for_each_minute_that_was_analysed() -> None:
    async def scenario(watching: Watching) -> None:
        wanted = orchestration(assertions=(ResolvedAssertion(AssertionKind.ANOMALIES, 0.0),))
        await watching.peers["a"].log.propose("t", encode(SubmitTask("t", wanted)))
        await watching.peers["a"].log.propose(
            "p", encode(PlanRuns(watching.peers["a"].state().term, "t", [("t/1/0/b/1", 9)]))
        )
        began = watching.peers["b"].state().tasks["t"].started_ms / 1000
        at = int(watching.peers["b"].clock.wall()) - 2
        for examined in (began + 60, began + 60, began + 120):
            unexplained = (began - 90, "old"), (began + 5, "new")
            watching.analysis = AnalystReport(analyzed_until=examined, unexplained_incidents=unexplained)
            watching.observer.on_bucket(TrafficBucket(at).encode())
        await until(lambda: len([one for one in watching.heard["a"] if one.source == AssertionSource(0)]) == 2, 1.0)
        found = [one.sample for one in watching.heard["a"] if one.source == AssertionSource(0)]
        assert [(one.counts, one.failure) for one in found] == [(((1, 1),), UnexplainedAnomaly("new"))] * 2

    play(scenario)
