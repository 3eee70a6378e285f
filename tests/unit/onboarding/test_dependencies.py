"""Tests of how the dependencies of a service are inferred from the sockets of typical machines."""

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


def dependencies_of(*sockets: Socket, service: int = 8080) -> list[Dependency]:
    return rank_dependencies(sockets, service, {SHOP}, NAMES, {PROXY})


def test_connections_of_the_service_rank_first() -> None:
    assert dependencies_of(
        Socket(("0.0.0.0", 8080), None, SHOP),
        Socket(("0.0.0.0", 5432), None, None),
        Socket(("127.0.0.1", 40000), ("127.0.0.1", 9001), SHOP),
        Socket(("10.0.0.2", 40001), ("10.0.0.7", 6379), NGINX),
        Socket(("10.0.0.2", 40002), ("10.0.0.8", 8081), None),
    ) == [
        Dependency("127.0.0.1:9001", "", "shop", used_by_service=True),
        Dependency("10.0.0.7:6379", "Redis", "nginx"),
        # It belongs to another user, and the connection pool is empty.
        Dependency("127.0.0.1:5432", "PostgreSQL"),
        Dependency("10.0.0.8:8081"),
    ]


def test_a_service_at_an_unusual_port_is_known_by_its_program() -> None:
    names = {SHOP: "python3", 20: "redis-server", 21: "docker-proxy"}
    sockets = [Socket(("127.0.0.1", 16399), None, 20), Socket(("127.0.0.1", 16400), None, 21)]
    assert rank_dependencies(sockets, 8080, {SHOP}, names, set()) == [Dependency("127.0.0.1:16399", "Redis")]
    process_name_file = Path("/proc/self/comm")
    original_name = process_name_file.read_text()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert parse_dependency(f"127.0.0.1:{port}")[0] == f"port-{port}"
        process_name_file.write_text("mongod")
        try:
            assert parse_dependency(f"127.0.0.1:{port}")[0] == "mongodb"
        finally:
            process_name_file.write_text(original_name.strip())


def test_clients_are_no_dependencies() -> None:
    assert not dependencies_of(
        Socket(("::", 8080), None, SHOP),
        Socket(("::", 22), None, None),
        Socket(("10.0.0.2", 8080), ("10.0.0.9", 51000), SHOP),  # a customer
        Socket(("127.0.0.1", 50000), ("127.0.0.1", 8080), NGINX),  # a caller of the service
        Socket(("10.0.0.2", 22), ("10.0.0.9", 3306), None),  # a client with an unusual source port
        Socket(("10.0.0.2", 50001), ("203.0.113.1", 443), FIREFOX),
        Socket(("127.0.0.1", 9999), ("127.0.0.1", 21000), None),  # both processes have ended
    )


def test_ipv6_addresses_are_supported_unless_link_local() -> None:
    assert dependencies_of(
        Socket(("::", 5432), None, None),
        Socket(("::1", 40000), ("::1", 5432), SHOP),
        Socket(("2001:db8::2", 40001), ("2001:db8::7", 6379), SHOP),
        Socket(("fe80::2", 40002), ("fe80::7", 6379), SHOP),
    ) == [
        Dependency("[2001:db8::7]:6379", "Redis", "shop", used_by_service=True),
        Dependency("[::1]:5432", "PostgreSQL", "shop", used_by_service=True),
    ]


def test_a_raftchaos_proxy_is_replaced_by_its_upstream() -> None:
    assert dependencies_of(
        Socket(("127.0.0.1", 16379), None, PROXY),
        Socket(("127.0.0.1", 6379), None, None),
        Socket(("127.0.0.1", 40000), ("127.0.0.1", 16379), SHOP),
        Socket(("127.0.0.1", 40001), ("127.0.0.1", 6379), PROXY),
    ) == [Dependency("127.0.0.1:6379", "Redis")]


def test_the_number_of_suggestions_is_limited() -> None:
    sockets = [Socket(("10.0.0.2", 40000), ("10.0.0.7", port), SHOP) for port in range(1, 5000)]
    assert len(dependencies_of(*sockets)) == MAX_SUGGESTIONS


def test_the_sockets_of_this_machine() -> None:
    """An IPv4 client is listed with its IPv4 address, even at a dual-stack server."""
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as server:
        port = server.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)), server.accept()[0]:
            sockets = list_tcp_sockets()
    assert Socket(("::", port), None, os.getpid()) in sockets
    own_sockets = [tcp_socket for tcp_socket in sockets if tcp_socket.pid == os.getpid()]
    assert ("127.0.0.1", port) in [tcp_socket.remote for tcp_socket in own_sockets]
    assert ("127.0.0.1", port) in [tcp_socket.local for tcp_socket in own_sockets]
    owners = find_socket_owners(own_sockets, port)
    assert os.getpid() in owners.service_pids
    assert owners.names[os.getpid()]
    assert not owners.raftchaos_pids
