"""Tests of looking up listening sockets, and of probing the destinations that have none."""

import contextlib
import os
import socket
from pathlib import Path

import pytest

from raftchaos.capture.addresses import family_of
from raftchaos.capture.hosts import Prober, Reachability
from raftchaos.capture.listeners import ListenerTable
from raftchaos.common.network.address import format_address
from tests.support.processes.capture_driver import GreetingServer
from tests.support.waiting import until


@pytest.mark.parametrize("uses_proc", [False, True])
@pytest.mark.parametrize(
    ("bound_host", "reached_hosts"),
    [
        ("127.0.0.1", {"127.0.0.1"}),
        ("0.0.0.0", {"127.0.0.1", "127.0.0.2"}),
        ("::1", {"::1"}),
        ("::", {"127.0.0.1", "127.0.0.2", "::1"}),
    ],
)
def test_a_listener_is_found_at_the_addresses_that_reach_it(
    bound_host: str, reached_hosts: set[str], uses_proc: bool
) -> None:
    with (
        contextlib.closing(ListenerTable()) as table,
        socket.create_server(
            (bound_host, 0), family=family_of(bound_host), dualstack_ipv6=bound_host == "::"
        ) as server,
    ):
        if uses_proc:
            table.close()
        for host in ("127.0.0.1", "127.0.0.2", "::1"):
            listener = table.find(format_address(host, server.getsockname()[1]))
            is_found = listener is not None and listener.inode == os.fstat(server.fileno()).st_ino
            assert is_found == (host in reached_hosts)


def test_an_abandoned_socket_file_is_no_listener(public: Path) -> None:
    path = public / "server.sock"
    with contextlib.closing(ListenerTable()) as table:
        with socket.create_server(str(path), family=socket.AF_UNIX):
            assert table.find(f"unix:{path}") is not None
        assert table.find(f"unix:{path}") is None


async def test_a_probe_notices_that_a_server_has_stopped(server: GreetingServer) -> None:
    destination = f"127.0.0.1:{await server.listen()}"
    prober = Prober()
    assert await prober.check(destination) is Reachability.ACCEPTS
    await until(lambda: server.connection_count)
    server.close()
    assert await prober.check(destination) is Reachability.FAILS
    await prober.close()
