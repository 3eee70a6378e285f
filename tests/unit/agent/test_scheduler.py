"""The leader starts what is due: once, whoever leads, and not long afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from raftchaos.agent.scheduler import Scheduler
from raftchaos.core.fsm.commands import CancelTask, FinishTask, SaveSchedule
from raftchaos.errors import ApiServerFailed, Refused
from raftchaos.model.cron import next_due_ms
from raftchaos.model.state.resolved import ResolvedOrchestration
from raftchaos.model.state.schedules import Schedule, ScheduleTiming
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.core.state_machine_driver import orchestration
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until

WHEN = ScheduleTiming(cron="*/5 * * * *")


class Looked:
    """Looks up pods, slowly or in vain."""

    seconds = 0.0
    refuses = ""
    silent = False

    async def __call__(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        await asyncio.sleep(self.seconds)
        if self.silent:
            raise ApiServerFailed("the API server does not answer")
        if self.refuses:
            raise Refused(self.refuses)
        return orchestration


def play(scenario: Callable[[LeaseCluster, dict[str, LeasePeer], Looked], Awaitable[None]]) -> None:
    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        looked = Looked()
        peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        schedulers = [
            Scheduler(peer.this, acting=lambda peer=peer: peer.leader.acting, resolve_pods=looked)  # type: ignore[misc]
            for peer in peers.values()
        ]
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in peers.values() for task in peer.start(group)]
            tasks += [group.create_task(scheduler.run()) for scheduler in schedulers]
            cluster.elect("a")
            await until(lambda: all(peer.registration.registered for peer in peers.values()))
            now_ms = int(peers["a"].clock.wall() * 1000)
            wanted = Schedule("test", orchestration(), WHEN, next_due_ms=next_due_ms(WHEN, now_ms, "test"))
            await peers["a"].this.write(SaveSchedule(wanted))
            await scenario(cluster, peers, looked)
            for task in tasks:
                task.cancel()

    run_virtually(main)


def _firings(peer: LeasePeer) -> list[tuple[str, str]]:
    return [(firing.task, firing.reason) for firing in peer.state().schedules["test"].firings]


def test_each_time_starts_one_task() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        await asyncio.sleep(601)
        assert len(_firings(peers["b"])) == 2
        assert len(peers["b"].state().tasks) == 1  # nobody ends it here
        assert "is unfinished" in _firings(peers["b"])[1][1]

    play(scenario)


def test_a_leader_that_is_lost_while_it_starts_one_starts_no_second() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        looked.seconds = 3
        due = peers["a"].state().schedules["test"].next_due_ms
        await asyncio.sleep(due / 1000 - peers["a"].clock.wall() + 1.5)
        cluster.isolate("a")
        cluster.elect("b")
        await until(lambda: _firings(peers["c"]))
        cluster.heal()
        await asyncio.sleep(20)
        assert len(peers["c"].state().tasks) == 1
        assert [bool(task) for task, _ in _firings(peers["c"])] == [True]

    play(scenario)


def test_after_an_hour_without_a_majority_nothing_piles_up() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        await asyncio.sleep(10)
        cluster.separate()
        await asyncio.sleep(3600)
        cluster.elect("c")
        await until(lambda: _firings(peers["c"]))
        assert len(_firings(peers["c"])) == 1
        assert peers["c"].state().schedules["test"].next_due_ms > peers["c"].clock.wall() * 1000

    play(scenario)


def test_a_clock_that_was_ahead_for_a_minute_costs_no_time_of_a_schedule() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        clocks = [cluster.clock, *(peer.clock for peer in peers.values())]
        soon = int(peers["a"].clock.wall() + 240) * 1000
        random = ScheduleTiming(mean_seconds=600.0)
        for name, when in (("once", ScheduleTiming(at_ms=soon)), ("random", random)):
            wanted = Schedule(name, orchestration(), when, next_due_ms=next_due_ms(when, soon - 240_000, name))
            await peers["a"].this.write(SaveSchedule(wanted))
        for seconds in (365 * 86_400.0, 0.0):
            for clock in clocks:
                clock.wall_offset = seconds
            looked.refuses = "no pod matches"  # a task would keep the log's clock ahead
            await asyncio.sleep(70)
        looked.refuses = ""
        state = peers["b"].state()
        assert {name: one.next_due_ms > soon + 10**9 for name, one in state.schedules.items()} == dict.fromkeys(
            ("test", "once", "random"), False
        )
        await until(lambda: any(firing.task for firing in peers["b"].state().schedules["once"].firings), 400)
        assert peers["a"].clock.wall() * 1000 - soon < 10_000
        await asyncio.sleep(70)
        assert peers["b"].state().schedules["once"].next_due_ms == 0

    play(scenario)


def test_a_clock_that_is_set_back_over_a_time_starts_no_second_task() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        await until(lambda: _firings(peers["a"]), 400)
        ((task, _),) = _firings(peers["a"])
        await peers["a"].this.write(CancelTask(task, ""))
        await peers["a"].this.write(FinishTask(peers["a"].state().term, task))
        for clock in (cluster.clock, *(peer.clock for peer in peers.values())):
            clock.wall_offset = -30.0
        await asyncio.sleep(120)
        assert _firings(peers["a"]) == [(task, "")]

    play(scenario)


def test_a_leader_that_does_not_know_a_time_zone_goes_on(caplog: pytest.LogCaptureFixture) -> None:
    """Another machine knew it, and took the schedule."""

    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        strange = Schedule(
            "a", orchestration(), ScheduleTiming("*/5 * * * *", time_zone="Europe/New_Town"), next_due_ms=1
        )
        await peers["a"].this.write(SaveSchedule(strange))
        await until(lambda: _firings(peers["a"]), 400)
        assert peers["a"].state().schedules["a"].next_due_ms == 1, "another leader may know it"

    play(scenario)
    assert len([record for record in caplog.records if "New_Town" in record.message]) == 1


def test_why_it_could_not_start_is_told() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        looked.refuses = "no pod matches"
        await until(lambda: _firings(peers["a"]), 400)
        assert _firings(peers["a"]) == [("", "no pod matches")]

    play(scenario)


def test_an_api_server_that_is_away_for_a_minute_costs_no_time_of_a_schedule() -> None:
    async def scenario(cluster: LeaseCluster, peers: dict[str, LeasePeer], looked: Looked) -> None:
        looked.silent = True
        due = peers["a"].state().schedules["test"].next_due_ms
        await asyncio.sleep(due / 1000 - peers["a"].clock.wall() + 60)
        looked.silent = False
        await until(lambda: _firings(peers["a"]), 5)
        ((task, reason),) = _firings(peers["a"])
        assert (bool(task), reason) == (True, "")

    play(scenario)
