"""Tests of the gRPC fault with real gRPC clients and services, through a real proxy process."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from raftchaos.common.network.address import format_address
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.proxy.engine_driver import complete_parameters
from tests.support.proxy.process_driver import boot_time
from tests.support.services.grpc_service import GrpcCartService
from tests.support.tls.server_certificates import write_certificate

SLACK_SECONDS = 1.0  # The time that a busy machine may add to a measurement.
LARGE_MESSAGE_BYTES = 1024 * 1024
Run = Callable[..., Any]


@dataclass
class ProxiedShop:
    """A shop behind a proxy, and a channel to it that stays open."""

    process: ProxySupervisor
    shop: GrpcCartService
    channel: grpc.aio.Channel
    number: int = field(default=0)

    async def inject(self, **parameters: Any) -> str:
        self.number += 1
        run = f"task/0/0/node/{self.number}"
        await self.process.inject(
            FaultSpec(
                run,
                "grpc",
                "shop",
                complete_parameters("grpc", {"probability": 1.0, **parameters}),
                7,
                boot_time() + 60,
            )
        )
        return run

    async def echo(self, data: bytes = b"q", path: str = "/shop.Cart/Echo", **metadata: str) -> bytes:
        call = self.channel.unary_unary(path)
        return bytes(await call(data, metadata=tuple(metadata.items()), timeout=20))

    async def status(self, path: str = "/shop.Cart/Echo", **metadata: str) -> grpc.aio.AioRpcError:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await self.echo(path=path, **metadata)
        return caught.value


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[ProxiedShop]:
    server = grpc.aio.server()
    shop = GrpcCartService()
    server.add_generic_rpc_handlers((shop,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    with listen_on("127.0.0.1:0") as sock:
        address = format_address(*sock.getsockname())
        await process.add_proxy(ProxySpec("shop", address, f"127.0.0.1:{port}"), sock)
        async with grpc.aio.insecure_channel(address, options=[("grpc.use_local_subchannel_pool", 1)]) as channel:
            yield ProxiedShop(process, shop, channel)
    await process.stop()
    await server.stop(None)


async def test_a_status_is_injected_and_reverted_on_an_open_channel(world: ProxiedShop) -> None:
    for number in range(50):
        assert await world.echo(b"%d" % number, trace=f"id-{number}") == b"%d" % number
    run = await world.inject(
        status="RESOURCE_EXHAUSTED", message="nothing left: 100%", match={"path": "/shop.Cart/*"}, addFaultHeader=True
    )
    earlier_calls = len(world.shop.calls)
    for number in range(20):
        error = await world.status(trace=f"id-{number}")
        assert error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert error.details() == "nothing left: 100%"
        assert ("raftchaos-fault", "grpc") in [*error.trailing_metadata(), *error.initial_metadata()]
        assert await world.echo(path="/shop.Pay/Echo") == b"q"
    assert world.shop.calls[earlier_calls:] == ["/shop.Pay/Echo"] * 20
    assert (await world.process.revert(run))["calls"] == 20
    assert await world.echo(b"x" * LARGE_MESSAGE_BYTES, trace="id-1") == b"x" * LARGE_MESSAGE_BYTES
    assert (await world.process.stats())["shop"].connections == 1


async def test_a_probability_applies_to_each_of_many_concurrent_calls(world: ProxiedShop) -> None:
    await world.echo()
    run = await world.inject(probability=0.5)

    async def call_fails(number: int) -> bool:
        call = world.channel.unary_unary("/shop.Cart/Echo")(b"%d" % number * 3000, timeout=20)
        code = await call.code()
        assert code in (grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE)
        assert code is not grpc.StatusCode.OK or await call == b"%d" % number * 3000
        return code is not grpc.StatusCode.OK

    failed = sum(await asyncio.gather(*(call_fails(number) for number in range(100))))
    effect = await world.process.revert(run)
    assert 25 < failed < 75
    assert (effect["calls"], effect["passed"]) == (failed, 100 - failed)
    assert sum(await asyncio.gather(*(call_fails(number) for number in range(100)))) == 0


@pytest.mark.parametrize(("status", "code"), [(None, grpc.StatusCode.INTERNAL), ("ABORTED", grpc.StatusCode.ABORTED)])
async def test_streams_are_aborted_after_the_configured_number_of_messages(
    world: ProxiedShop, status: str | None, code: grpc.StatusCode
) -> None:
    status_parameter = {} if status is None else {"status": status}
    run = await world.inject(action="abort", afterMessages=5, match={"path": "*/Count"}, **status_parameter)
    received: list[bytes] = []
    counting = world.channel.unary_stream("/shop.Cart/Count")(b"1000000", timeout=20)
    with contextlib.suppress(grpc.aio.AioRpcError):
        async for number in counting:
            received.append(number)  # noqa: PERF401 - it ends with an error
    assert await counting.code() is code
    expected = [b"0", b"1", b"2", b"3", b"4"]
    assert received == (expected if status else expected[: len(received)]), "a reset may overtake what was not read yet"
    await asyncio.wait_for(world.shop.counted.wait(), 10)
    assert await world.echo(b"y" * LARGE_MESSAGE_BYTES) == b"y" * LARGE_MESSAGE_BYTES
    assert (await world.process.revert(run))["calls"] == 1
    all_numbers = [int(number) async for number in world.channel.unary_stream("/shop.Cart/Count")(b"100", timeout=20)]
    assert all_numbers == list(range(100))


async def test_an_open_bidirectional_stream_is_aborted(world: ProxiedShop) -> None:
    chat = world.channel.stream_stream("/shop.Cart/Chat")(timeout=20)
    for number in range(20):
        await chat.write(b"%d" % number)
        assert await chat.read() == b"%d" % number
    run = await world.inject(action="abort", afterMessages=3, direction="upstream", status="DATA_LOSS")
    answers = 0
    with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
        while answers < 10:
            await chat.write(b"more")
            if await chat.read() == grpc.aio.EOF:
                break
            answers += 1
    assert answers <= 3
    assert await chat.code() is grpc.StatusCode.DATA_LOSS
    assert (await world.process.revert(run))["calls"] == 1
    call = world.channel.stream_unary("/shop.Cart/Sum")(iter([b"1", b"2", b"3"]), timeout=20)
    assert await call == b"6"


@pytest.mark.parametrize("direction", ["downstream", "upstream"])
@pytest.mark.timing
async def test_matching_messages_are_delayed_and_other_calls_are_not(world: ProxiedShop, direction: str) -> None:
    await world.echo()
    run = await world.inject(action="delay", delayMs=700, match={"path": "/slow/*"}, direction=direction)
    begin = time.monotonic()

    async def timed(path: str, size: int) -> float:
        assert await world.echo(b"z" * size, path=path) == b"z" * size
        return time.monotonic() - begin

    times = await asyncio.gather(
        timed("/slow/Echo", 10), timed("/slow/Echo", LARGE_MESSAGE_BYTES), timed("/shop/Echo", 10)
    )
    assert 0.7 <= times[0] < 0.7 + SLACK_SECONDS
    assert times[1] >= 0.7
    assert times[2] < min(times[:2])
    effect = await world.process.revert(run)
    assert (effect["messages"], effect["delayedMs"]) == (2, 1400)
    begin = time.monotonic()
    assert await timed("/slow/Echo", LARGE_MESSAGE_BYTES) < 0.7


async def test_delayed_messages_are_released_when_the_fault_ends(world: ProxiedShop) -> None:
    run = await world.inject(action="delay", delayMs=60_000)
    waiting = asyncio.ensure_future(world.echo(b"held" * 1000))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.shield(waiting), 0.5)
    cancelled = world.channel.unary_unary("/shop.Cart/Echo")(b"x" * 1000)
    await asyncio.sleep(0)
    cancelled.cancel()
    await world.process.revert(run)
    assert await asyncio.wait_for(waiting, 10) == b"held" * 1000
    with contextlib.suppress(asyncio.CancelledError):
        await cancelled
    assert await world.echo() == b"q"


@pytest.fixture
def files(tmp_path: Path) -> tuple[str, bytes, bytes]:
    """The path of a certificate for `localhost`, its content, and its key."""
    certificate, key = write_certificate(tmp_path, "localhost")
    return certificate, Path(certificate).read_bytes(), Path(key).read_bytes()


async def test_a_server_that_speaks_tls_is_called_in_plain_text(
    tmp_path: Path, files: tuple[str, bytes, bytes]
) -> None:
    certificate, chain, key = files
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((GrpcCartService(),))
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key, chain)]))
    await server.start()
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    with listen_on("127.0.0.1:0") as sock:
        address = format_address(*sock.getsockname())
        await process.add_proxy(ProxySpec("shop", address, f"https://localhost:{port}", ca=certificate), sock)
        async with grpc.aio.insecure_channel(address) as channel:
            assert await channel.unary_unary("/shop.Cart/Echo")(b"q", timeout=20) == b"q"
    await process.stop()
    await server.stop(None)
