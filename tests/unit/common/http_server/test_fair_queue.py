"""Tests of fair queuing: a caller that makes heavy use of a peer delays only its own requests."""

import asyncio
import contextlib
import functools
import threading
import time

import pytest

from raftchaos.common.http_server.fair_queue import CpuBudget, SingleFlight, SlotPool, eviction_order
from tests.support.waiting import until


def test_eviction_starts_with_the_longest_idle_slot_of_the_largest_holder() -> None:
    holders = {1: "bob", 2: "eve", 3: "bob", 4: "bob", 5: "eve", 6: "dan"}
    assert eviction_order(holders) == [1, 2, 3, 4, 5, 6]
    assert eviction_order({7: "dan", **holders})[:2] == [1, 7]


async def test_readers_share_a_cpu_budget_and_take_turns() -> None:
    budget = CpuBudget()
    counts = dict.fromkeys(("bob", "eve"), 0)

    async def work(seconds: float) -> None:
        end = time.thread_time() + seconds
        while time.thread_time() < end:  # noqa: ASYNC110  # This loop burns CPU time and waits for nothing.
            await asyncio.sleep(0)

    async def request(caller: str, seconds: float) -> None:
        await budget.run(caller, work(seconds))
        counts[caller] += 1

    await request("bob", 0.7)
    greedy_tasks = [asyncio.create_task(request("bob", 0.01)) for _ in range(50)]
    for _ in range(3):
        await request("eve", 0.0)
    assert budget.charge() < 0.6, "eve waited until the readers were back within their budget"
    assert counts["bob"] <= 5, "eve did not wait for all of bob's requests"
    for task in greedy_tasks:
        task.cancel()
    await asyncio.gather(*greedy_tasks, return_exceptions=True)
    with pytest.raises(ZeroDivisionError):
        await budget.run("dan", fail_after_timeout())


async def fail_after_timeout() -> None:
    try:
        await asyncio.wait_for(asyncio.sleep(60), 0.01)
    except TimeoutError:
        raise ZeroDivisionError from None


async def test_callers_take_turns_in_the_dedicated_thread() -> None:
    budget = CpuBudget()
    finished = list[str]()
    release = threading.Event()

    def work(caller: str) -> None:
        release.wait(60)
        finished.append(caller)

    bob_tasks = [asyncio.create_task(budget.run_in_thread((True, "bob"), work, "bob")) for _ in range(50)]
    await asyncio.sleep(0)
    eve_task = asyncio.create_task(budget.run_in_thread((True, "eve"), work, "eve"))
    async with asyncio.timeout(20):
        # The default executor stays free, as a peer needs it to record a halt.
        await asyncio.to_thread(release.set)
        await eve_task
        assert finished.index("eve") == 1, "eve waited for only one of bob's calls"
        await asyncio.gather(*bob_tasks)


async def test_work_in_the_dedicated_thread_counts_against_the_readers_budget() -> None:
    budget = CpuBudget()
    finished = list[str]()

    def work(caller: str) -> None:
        end = time.thread_time() + 0.6
        while time.thread_time() < end:
            pass
        finished.append(caller)

    tasks = [asyncio.create_task(budget.run_in_thread((False, str(caller)), work, "reader")) for caller in range(5)]
    await until(lambda: len(finished) == 1)
    await budget.run_in_thread((True, "operator"), work, "operator")
    assert finished == ["reader", "operator"], "the other readers wait until they are back within their budget"
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_single_flight_shares_a_call_among_those_that_wait_before_it_starts() -> None:
    call_count = 0
    release = asyncio.Event()

    async def fetch() -> int:
        nonlocal call_count
        call_count += 1
        await release.wait()
        return call_count

    single_flight = SingleFlight(fetch)
    tasks = [asyncio.create_task(single_flight()) for _ in range(50)]
    await asyncio.sleep(0)
    release.set()
    assert await asyncio.gather(*tasks) == [1, *[2] * 49], (
        "a call that began before a request is too old for that request"
    )
    assert await single_flight() == 3


def test_a_read_only_caller_loses_its_slot_before_a_privileged_one_with_more() -> None:
    pool = SlotPool()
    preempted: list[str] = []
    with contextlib.ExitStack() as stack:
        for is_privileged, name in [(True, "first"), (True, "first"), (False, "viewer"), (True, "second")]:
            stack.enter_context(pool.acquire(3, (is_privileged, name), functools.partial(preempted.append, name)))
    assert preempted == ["viewer"]


async def test_a_function_that_raises_is_charged_too() -> None:
    budget = CpuBudget(cpu_share=1e-9, burst_seconds=1.0)
    with pytest.raises(ValueError, match="invalid literal"):
        await budget.run_in_thread((False, "viewer"), int, "no number")
    assert budget.charge() > 0
