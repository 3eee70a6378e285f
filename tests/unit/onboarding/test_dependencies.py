"""What a service depends on, read from the sockets of machines as people have them."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from raftchaos.onboarding.dependencies import (
    MAX_SUGGESTIONS,
    Dependency,
    Socket,
    find_socket_owners,
    list_tcp_sockets,
    rank_dependencies,
)
from raftchaos.onboarding.experiments import parse_dependency

SHOP = 10
NGINX = 11
PROXY = 12
FIREFOX = 13
NAMES = {SHOP: "shop", NGINX: "nginx", FIREFOX: "firefox"}


def found(*sockets: Socket, service: int = 8080) -> list[Dependency]:
    return rank_dependencies(sockets, service, {SHOP}, NAMES, {PROXY})


def test_what_the_service_is_connected_to_comes_first() -> None:
    assert found(
        Socket(("0.0.0.0", 8080), None, SHOP),
        Socket(("0.0.0.0", 5432), None, None),
        Socket(("127.0.0.1", 40000), ("127.0.0.1", 9001), SHOP),
        Socket(("10.0.0.2", 40001), ("10.0.0.7", 6379), NGINX),
        Socket(("10.0.0.2", 40002), ("10.0.0.8", 8081), None),
    ) == [
        Dependency("127.0.0.1:9001", "", "shop", used_by_service=True),
        Dependency("10.0.0.7:6379", "Redis", "nginx"),
        Dependency("127.0.0.1:5432", "PostgreSQL"),  # of another user, with an empty pool
        Dependency("10.0.0.8:8081"),
    ]


def test_a_service_at_an_unusual_port_is_known_by_its_program() -> None:
    names = {SHOP: "python3", 20: "redis-server", 21: "docker-proxy"}
    seen = [Socket(("127.0.0.1", 16399), None, 20), Socket(("127.0.0.1", 16400), None, 21)]
    assert rank_dependencies(seen, 8080, {SHOP}, names, set()) == [Dependency("127.0.0.1:16399", "Redis")]
    own = Path("/proc/self/comm")
    before = own.read_text()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        assert parse_dependency(f"127.0.0.1:{port}")[0] == f"port-{port}"
        own.write_text("mongod")
        try:
            assert parse_dependency(f"127.0.0.1:{port}")[0] == "mongodb"
        finally:
            own.write_text(before.strip())


def test_clients_are_no_dependencies() -> None:
    assert not found(
        Socket(("::", 8080), None, SHOP),
        Socket(("::", 22), None, None),
        Socket(("10.0.0.2", 8080), ("10.0.0.9", 51000), SHOP),  # a customer
        Socket(("127.0.0.1", 50000), ("127.0.0.1", 8080), NGINX),  # who calls the service
        Socket(("10.0.0.2", 22), ("10.0.0.9", 3306), None),  # a strange port of a client
        Socket(("10.0.0.2", 50001), ("203.0.113.1", 443), FIREFOX),
        Socket(("127.0.0.1", 9999), ("127.0.0.1", 21000), None),  # both have ended
    )


def test_ipv6_is_the_same_machine_but_for_addresses_that_need_an_interface() -> None:
    assert found(
        Socket(("::", 5432), None, None),
        Socket(("::1", 40000), ("::1", 5432), SHOP),
        Socket(("2001:db8::2", 40001), ("2001:db8::7", 6379), SHOP),
        Socket(("fe80::2", 40002), ("fe80::7", 6379), SHOP),
    ) == [
        Dependency("[2001:db8::7]:6379", "Redis", "shop", used_by_service=True),
        Dependency("[::1]:5432", "PostgreSQL", "shop", used_by_service=True),
    ]


def test_a_proxy_of_ours_is_none_but_what_is_behind_it() -> None:
    assert found(
        Socket(("127.0.0.1", 16379), None, PROXY),
        Socket(("127.0.0.1", 6379), None, None),
        Socket(("127.0.0.1", 40000), ("127.0.0.1", 16379), SHOP),
        Socket(("127.0.0.1", 40001), ("127.0.0.1", 6379), PROXY),
    ) == [Dependency("127.0.0.1:6379", "Redis")]


def test_a_busy_machine_offers_no_endless_list() -> None:
    many = [Socket(("10.0.0.2", 40000), ("10.0.0.7", port), SHOP) for port in range(1, 5000)]
    assert len(found(*many)) == MAX_SUGGESTIONS


def test_the_sockets_of_this_machine() -> None:
    """A client of IPv4 is shown as one, also by a server that takes both."""
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as server:
        port = server.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)), server.accept()[0]:
            seen = list_tcp_sockets()
    assert Socket(("::", port), None, os.getpid()) in seen
    ours = [one for one in seen if one.pid == os.getpid()]
    assert ("127.0.0.1", port) in [one.remote for one in ours]
    assert ("127.0.0.1", port) in [one.local for one in ours]
    known = find_socket_owners(ours, port)
    assert os.getpid() in known.service_pids
    assert known.names[os.getpid()]
    assert not known.raftchaos_pids
