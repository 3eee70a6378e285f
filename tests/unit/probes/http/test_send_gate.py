"""A request that has a gate connects at once, but sends nothing until the gate is open."""

import asyncio

from raftchaos.common.network.http_client import http_session
from raftchaos.probes.http.send_gate import SendGate, gate_hooks


async def test_only_the_requests_of_gated_tasks_wait_after_they_have_connected() -> None:
    paths: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        paths.append((await reader.readuntil(b"\r\n\r\n")).split()[1])
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    async def get(path: str) -> None:
        port = server.sockets[0].getsockname()[1]
        async with http_session(trace_configs=gate_hooks()) as session:
            await session.get(f"http://127.0.0.1:{port}{path}")

    gate = SendGate()
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with gate.for_new_tasks():
            gated = asyncio.create_task(get("/gated"))
        while not (gate.arrivals or gated.done()):
            await get("/free")
        await get("/free")
        assert set(paths) == {b"/free"}

        gate.open()
        await gated

    assert paths[-1] == b"/gated"
