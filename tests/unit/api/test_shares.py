"""Who takes much of a peer takes it from himself."""

from __future__ import annotations

import asyncio
import threading
import time

import aiohttp
import pytest

from raftchaos import limits
from raftchaos.http_client import http_session
from raftchaos.http_server.fair_queue import CpuBudget, SingleFlight, eviction_order
from raftchaos.identity.tls import client_context
from tests.support.api.secured_peer import SecuredPeer, bearer_header
from tests.support.waiting import until

EVENTS = "/api/v1/events"


def test_who_has_most_gives_first_what_was_idle_longest() -> None:
    held = {1: "bob", 2: "eve", 3: "bob", 4: "bob", 5: "eve", 6: "dan"}
    assert eviction_order(held) == [1, 2, 3, 4, 5, 6]
    assert eviction_order({7: "dan", **held})[:2] == [1, 7]


async def test_a_caller_finds_a_stream_though_another_has_taken_all(
    secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_EVENT_STREAMS", 3)
    viewer = bearer_header(secured.token("viewer"))
    admin = bearer_header(secured.token("admin"))
    connector = aiohttp.TCPConnector(ssl=client_context(secured.authorities, None))
    async with http_session(f"https://{secured.address}", connector=connector) as session:
        taken = [await session.get(EVENTS, headers=viewer) for _ in range(3)]
        async with session.get(EVENTS, headers=viewer) as more:
            assert more.status == 503
        async with session.get(EVENTS, headers=admin) as first:
            assert first.status == 200
            with pytest.raises(aiohttp.ClientError):
                await taken[0].read()
            async with session.get(EVENTS, headers=viewer) as more:
                assert more.status == 503, "he does not take it back"
        for response in taken:
            response.close()


async def test_readers_have_a_part_of_the_time_together_and_take_turns() -> None:
    times = CpuBudget()
    counts = dict.fromkeys(("bob", "eve"), 0)

    async def work(seconds: float) -> None:
        end = time.thread_time() + seconds
        while time.thread_time() < end:  # noqa: ASYNC110 - it waits for nothing
            await asyncio.sleep(0)

    async def ask(who: str, seconds: float) -> None:
        await times.run(who, work(seconds))
        counts[who] += 1

    await ask("bob", 0.7)
    greedy = [asyncio.create_task(ask("bob", 0.01)) for _ in range(50)]
    for _ in range(3):
        await ask("eve", 0.0)
    assert times.charge() < 0.6, "she waited until they had used less"
    assert counts["bob"] <= 5, "but not for all of his"
    for task in greedy:
        task.cancel()
    await asyncio.gather(*greedy, return_exceptions=True)
    with pytest.raises(ZeroDivisionError):
        await times.run("dan", broken())


async def broken() -> None:
    try:
        await asyncio.wait_for(asyncio.sleep(60), 0.01)
    except TimeoutError:
        raise ZeroDivisionError from None


async def test_callers_take_turns_in_a_thread_of_their_own() -> None:
    times = CpuBudget()
    done = list[str]()
    may = threading.Event()

    def work(who: str) -> None:
        may.wait(60)
        done.append(who)

    many = [asyncio.create_task(times.run_in_thread((True, "bob"), work, "bob")) for _ in range(50)]
    await asyncio.sleep(0)
    one = asyncio.create_task(times.run_in_thread((True, "eve"), work, "eve"))
    async with asyncio.timeout(20):
        await asyncio.to_thread(may.set)  # as a peer writes down a halt
        await one
        assert done.index("eve") == 1, "she waited for one of his"
        await asyncio.gather(*many)


async def test_what_readers_have_done_in_that_thread_counts() -> None:
    times = CpuBudget()
    done = list[str]()

    def work(who: str) -> None:
        end = time.thread_time() + 0.6
        while time.thread_time() < end:
            pass
        done.append(who)

    many = [asyncio.create_task(times.run_in_thread((False, str(who)), work, "reader")) for who in range(5)]
    await until(lambda: len(done) == 1)
    await times.run_in_thread((True, "operator"), work, "operator")
    assert done == ["reader", "operator"], "the others wait until readers have used less"
    for task in many:
        task.cancel()
    await asyncio.gather(*many, return_exceptions=True)


async def test_one_look_is_for_all_who_ask_before_it_begins() -> None:
    looks, may = 0, asyncio.Event()

    async def look() -> int:
        nonlocal looks
        looks += 1
        await may.wait()
        return looks

    shared = SingleFlight(look)
    asked = [asyncio.create_task(shared()) for _ in range(50)]
    await asyncio.sleep(0)
    may.set()
    assert await asyncio.gather(*asked) == [1, *[2] * 49], "what was seen before they asked is too old for them"
    assert await shared() == 3
