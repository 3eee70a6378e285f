"""Tests of `Scheduler`: the leader starts each due task once and promptly, also across failovers."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from msgspec.structs import replace

from raftchaos.analytics.results.views import (
    InsightStatus,
    InsightWarning,
    ObjectiveSummary,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cluster.state_machine.commands import CancelTask, SaveObjectives, SaveSchedule
from raftchaos.common.errors import ApiServerFailed, Refused
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.experiments.spec.cron import next_due_ms
from raftchaos.leader.scheduler import Scheduler
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import finish_command, orchestration
from tests.support.sample_objectives import objective
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until

EVERY_FIVE_MINUTES = ScheduleTiming(cron="*/5 * * * *")


class FakePodResolver:
    """A fake pod resolver that can be slow, refuse, or be unavailable."""

    seconds = 0.0
    refusal = ""
    unavailable = False

    async def __call__(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        await asyncio.sleep(self.seconds)
        if self.unavailable:
            raise ApiServerFailed("the API server does not answer")
        if self.refusal:
            raise Refused(self.refusal)
        return orchestration


class FakeAnswers:
    """The warnings that the nodes give when they are asked."""

    def __init__(self) -> None:
        self.warnings: list[InsightWarning] = []
        self.unchecked_nodes: list[UncheckedNode] = []
        self.unchecked_objectives: list[ObjectiveSummary] = []

    async def __call__(self) -> FakeAnswers:
        return self


def run_scenario(
    scenario: Callable[[LeaseCluster, dict[str, LeasePeer], FakePodResolver], Awaitable[None]],
    answers: FakeAnswers | None = None,
) -> None:
    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        resolver = FakePodResolver()
        peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        schedulers = [
            Scheduler(
                peer.this,
                acting=lambda peer=peer: peer.leader.acting,  # type: ignore[misc]
                resolve_pods=resolver,
                ask_for_warnings=answers or FakeAnswers(),
            )
            for peer in peers.values()
        ]
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in peers.values() for task in peer.start(group)]
            tasks += [group.create_task(scheduler.run()) for scheduler in schedulers]
            cluster.elect("a")
            await until(lambda: all(peer.registration.registered for peer in peers.values()))
            now_ms = int(peers["a"].clock.wall() * 1000)
            schedule = Schedule(
                "test", orchestration(), EVERY_FIVE_MINUTES, next_due_ms=next_due_ms(EVERY_FIVE_MINUTES, now_ms, "test")
            )
            await peers["a"].this.write(SaveSchedule(schedule))
            await scenario(cluster, peers, resolver)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def _firings(peer: LeasePeer) -> list[tuple[str, str]]:
    return [(firing.task, firing.reason) for firing in peer.state().schedules["test"].firings]


def test_each_due_time_fires_once() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        await asyncio.sleep(601)
        assert len(_firings(peers["b"])) == 2
        assert len(peers["b"].state().tasks) == 1  # Nothing finishes the first task here.
        assert "is unfinished" in _firings(peers["b"])[1][1]

    run_scenario(scenario)


def test_each_firing_looks_up_the_objectives_and_is_skipped_without_them() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        leader = peers["a"]
        experiment = orchestration(steady_state=(ResolvedProbe("disks", "prometheus", {}, {}, objective="disks"),))
        due_ms = leader.state().schedules["test"].next_due_ms
        await leader.this.write(SaveSchedule(Schedule("test", experiment, EVERY_FIVE_MINUTES, next_due_ms=due_ms)))
        await asyncio.sleep(301)
        await leader.this.write(SaveObjectives([objective("disks", below=0.5)]))
        await asyncio.sleep(300)
        (_, reason), (task, _) = _firings(leader)
        assert "the objective disks" in reason
        assert leader.state().tasks[task].orchestration.steady_state[0].expect == {"below": 0.5}

    run_scenario(scenario)


def test_a_failover_during_a_firing_starts_no_second_task() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        resolver.seconds = 3
        due = peers["a"].state().schedules["test"].next_due_ms
        await asyncio.sleep(due / 1000 - peers["a"].clock.wall() + 1.5)
        cluster.isolate("a")
        cluster.elect("b")
        await until(lambda: _firings(peers["c"]))
        cluster.heal()
        await asyncio.sleep(20)
        assert len(peers["c"].state().tasks) == 1
        assert [bool(task) for task, _ in _firings(peers["c"])] == [True]

    run_scenario(scenario)


def test_after_an_hour_without_a_majority_nothing_piles_up() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        await asyncio.sleep(10)
        cluster.separate()
        await asyncio.sleep(3600)
        cluster.elect("c")
        await until(lambda: _firings(peers["c"]))
        assert len(_firings(peers["c"])) == 1
        assert peers["c"].state().schedules["test"].next_due_ms > peers["c"].clock.wall() * 1000

    run_scenario(scenario)


@pytest.mark.simulation
def test_a_clock_that_was_ahead_for_a_minute_skips_no_firing() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        clocks = [cluster.clock, *(peer.clock for peer in peers.values())]
        soon = int(peers["a"].clock.wall() + 240) * 1000
        random = ScheduleTiming(mean_seconds=600.0)
        for name, when in (("once", ScheduleTiming(at_ms=soon)), ("random", random)):
            schedule = Schedule(name, orchestration(), when, next_due_ms=next_due_ms(when, soon - 240_000, name))
            await peers["a"].this.write(SaveSchedule(schedule))
        for seconds in (365 * 86_400.0, 0.0):
            for clock in clocks:
                clock.wall_offset = seconds
            resolver.refusal = "no pod matches"  # A task would keep the log's clock ahead.
            await asyncio.sleep(70)
        resolver.refusal = ""
        state = peers["b"].state()
        assert {name: stored.next_due_ms > soon + 10**9 for name, stored in state.schedules.items()} == dict.fromkeys(
            ("test", "once", "random"), False
        )
        await until(lambda: any(firing.task for firing in peers["b"].state().schedules["once"].firings), 400)
        assert peers["a"].clock.wall() * 1000 - soon < 10_000
        await asyncio.sleep(70)
        assert peers["b"].state().schedules["once"].next_due_ms == 0

    run_scenario(scenario)


def test_a_clock_that_is_set_back_past_a_firing_starts_no_second_task() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        await until(lambda: _firings(peers["a"]), 400)
        ((task, _),) = _firings(peers["a"])
        await peers["a"].this.write(CancelTask(task, ""))
        await peers["a"].this.write(finish_command(peers["a"].state(), task))
        for clock in (cluster.clock, *(peer.clock for peer in peers.values())):
            clock.wall_offset = -30.0
        await asyncio.sleep(120)
        assert _firings(peers["a"]) == [(task, "")]

    run_scenario(scenario)


def test_an_unknown_time_zone_does_not_stop_other_schedules(caplog: pytest.LogCaptureFixture) -> None:
    """Another machine knew the time zone and accepted the schedule."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        foreign_schedule = Schedule(
            "a", orchestration(), ScheduleTiming("*/5 * * * *", time_zone="Europe/New_Town"), next_due_ms=1
        )
        await peers["a"].this.write(SaveSchedule(foreign_schedule))
        await until(lambda: _firings(peers["a"]), 400)
        assert peers["a"].state().schedules["a"].next_due_ms == 1, "another leader may know it"

    run_scenario(scenario)
    assert len([record for record in caplog.records if "New_Town" in record.message]) == 1


def test_a_firing_records_why_its_task_could_not_start() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        resolver.refusal = "no pod matches"
        await until(lambda: _firings(peers["a"]), 400)
        assert _firings(peers["a"]) == [("", "no pod matches")]

    run_scenario(scenario)


def test_an_api_server_outage_of_a_minute_skips_no_firing() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        resolver.unavailable = True
        due = peers["a"].state().schedules["test"].next_due_ms
        await asyncio.sleep(due / 1000 - peers["a"].clock.wall() + 60)
        resolver.unavailable = False
        await until(lambda: _firings(peers["a"]), 5)
        ((task, reason),) = _firings(peers["a"])
        assert (bool(task), reason) == (True, "")

    run_scenario(scenario)


def breach_at(node: str, status: InsightStatus = InsightStatus.BREACHED, age_seconds: float = 5) -> InsightWarning:
    return InsightWarning(node, "error_ratio", status, age_seconds, "Act now: the error rate is 99 %.", "")


async def _target_only_b(leader: LeasePeer, *, run_despite_warnings: bool = False) -> None:
    schedule = leader.state().schedules["test"]
    targets = replace(schedule.orchestration.targets, names=("b",))
    await leader.this.write(SaveObjectives([objective("disks", below=0.5)]))
    probe = ResolvedProbe("disks", "prometheus", {}, {}, objective="disks")
    changed = replace(schedule.orchestration, targets=targets, steady_state=(probe,))
    await leader.this.write(
        SaveSchedule(replace(schedule, orchestration=changed, run_despite_warnings=run_despite_warnings))
    )


@pytest.mark.parametrize(
    ("obstacle", "is_allowed", "reason", "delay_seconds"),
    [
        (breach_at("b"), False, 'b has a warning: "Act now: the error rate is 99 %." To run regardless', 0),
        (replace(breach_at("b"), metric="disk_percent"), False, "", 0),
        (breach_at("b"), True, "", 0),
        (breach_at("c"), False, "", 0),
        (breach_at("b", InsightStatus.APPROACHING), False, "", 0),
        (breach_at("b", age_seconds=100), False, "b has a warning from 100 s ago", 90),
        (UncheckedNode("b", UncheckedCause.ANALYST_DOWN), False, "the warnings of b are unknown", 90),
        (ObjectiveSummary(name="disks", node="c"), False, "the state of the objective disks is unknown", 90),
        (ObjectiveSummary(name="certificates", node="b"), False, "", 0),
        (replace(breach_at("c"), objective="disks"), False, "c has a warning", 0),
        (replace(breach_at("b"), objective="certificates"), False, "", 0),
        (UncheckedNode("c", UncheckedCause.UNREACHABLE), False, "", 0),
    ],
)
def test_a_breach_that_concerns_the_experiment_skips_the_run_unless_the_document_allows_it(
    obstacle: InsightWarning | UncheckedNode | ObjectiveSummary, is_allowed: bool, reason: str, delay_seconds: int
) -> None:
    answers = FakeAnswers()
    if isinstance(obstacle, InsightWarning):
        answers.warnings = [obstacle]
    elif isinstance(obstacle, ObjectiveSummary):
        answers.unchecked_objectives = [obstacle]
    else:
        answers.unchecked_nodes = [obstacle]

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        leader = peers["a"]
        await _target_only_b(leader, run_despite_warnings=is_allowed)
        due_ms = leader.state().schedules["test"].next_due_ms
        await asyncio.sleep(due_ms / 1000 - leader.clock.wall() - 1)
        await until(lambda: _firings(leader), 400)
        ((task, recorded_reason),) = _firings(leader)
        assert recorded_reason.startswith(reason)
        assert bool(task) == bool(leader.state().tasks) == (not reason)
        assert leader.clock.wall() - due_ms / 1000 == pytest.approx(delay_seconds, abs=3)

    run_scenario(scenario, answers)


@pytest.mark.simulation
def test_a_warning_that_the_previous_run_has_left_behind_only_delays_the_next() -> None:
    answers = FakeAnswers()

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], resolver: FakePodResolver) -> None:
        leader = peers["a"]
        await until(lambda: _firings(leader), 400)
        ((task, _),) = _firings(leader)
        await asyncio.sleep(290)
        await leader.this.write(CancelTask(task, ""))
        await leader.this.write(finish_command(leader.state(), task))
        answers.warnings = [breach_at(name) for name in peers]
        await asyncio.sleep(50)
        assert len(_firings(leader)) == 1
        answers.warnings = []
        await until(lambda: len(_firings(leader)) == 2, 5)
        assert all(task for task, _ in _firings(leader))

    run_scenario(scenario, answers)
