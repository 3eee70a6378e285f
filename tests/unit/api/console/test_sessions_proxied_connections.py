"""Tests that a proxy does not lend its user's rights at the console to its clients."""

import asyncio

import pytest

from raftchaos.api.console.sessions import is_same_user
from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.waiting import finish_closing_after


@pytest.mark.root
def test_proxied_connections_are_not_owned_by_root() -> None:
    """The service on loopback asks the kernel who owns a connection, as the console does."""

    async def is_own_connection() -> bool:
        plane = DataPlane(SystemClock())
        same_user = asyncio.get_running_loop().create_future()

        async def check_owner(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read(1)
            same_user.set_result(is_same_user(writer.get_extra_info("peername"), writer.get_extra_info("sockname")))
            writer.close()

        service = await asyncio.start_server(check_owner, "127.0.0.1", 0)
        sock = listen_on("127.0.0.1:0")
        listen, upstream = (f"127.0.0.1:{endpoint.getsockname()[1]}" for endpoint in (sock, service.sockets[0]))
        await plane.add_proxy(ProxySpec("web", listen, upstream), sock)
        reader, client = await asyncio.open_connection(*sock.getsockname())
        client.write(b"x")
        await reader.read()
        client.close()
        await client.wait_closed()
        await plane.stop()
        service.close()
        return await same_user

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert not runner.run(finish_closing_after(is_own_connection()))
