"""Tests of which destinations get faults, and of the names of their proxies."""

from dataclasses import replace
from typing import Any

import pytest

from raftchaos.capture.policy import ContainerPort, Destination, Program, ProxyDecision, decide
from raftchaos.capture.untouched import UntouchedReason, describe_untouched


def program(command_line: str) -> Program:
    arguments = tuple(command_line.split())
    return Program(arguments[0].rpartition("/")[2][:15], arguments)


def local(port: int, owner: str, **facts: Any) -> Destination:
    return Destination("127.0.0.1", port, owner=program(owner), **facts)


def hidden(port: int, *candidates: str) -> Destination:
    return Destination("127.0.0.1", port, possible_owners=tuple(map(program, candidates)))


DOCKER_PROXY = "/usr/bin/docker-proxy -proto tcp -host-port 49153 -container-ip 172.17.0.2 -container-port 5432"
REMOTE = Destination("203.0.113.7", 443, is_local=False, has_listener=False)


@pytest.mark.parametrize(
    ("destination", "name"),
    [
        (local(41000, "/usr/bin/redis-server *:41000"), "redis"),
        (local(41000, "mariadbd"), "mysql"),
        (local(41000, "java -cp libs kafka.Kafka server.properties"), "kafka"),
        (local(41000, "postgres -D data", is_descendant=True), "postgresql"),
        (local(9000, "python3 -m raftchaos.cli.demo.shop payments"), "localhost:9000"),
        (
            local(8081, "node mock.js", is_descendant=True, named_as="localhost", is_named_exactly=True),
            "localhost:8081",
        ),
        (local(5432, "ssh -L 5432:db:5432 bastion", named_as="localhost"), "postgresql"),
        (local(16379, "python3 -P -m raftchaos.proxy", named_as="localhost"), "localhost:16379"),
        (local(49153, DOCKER_PROXY), "postgresql"),
        (local(6379, "dockerd"), "redis"),
        (Destination("127.0.0.1", 6379, has_listener=False), "redis"),
        (hidden(49153, "sshd -D", DOCKER_PROXY), "postgresql"),
        (hidden(5433, "postgres -D data", "postgres checkpointer"), "postgresql"),
        (hidden(6379, "sshd -D", "redis-server"), "redis"),
        (hidden(5672, "beam.smp"), "rabbitmq"),
        (Destination(path="/run/postgresql/.s.PGSQL.5432", possible_owners=(program("postgres"),)), "postgresql"),
        (Destination(path="/home/emma/prices.sock", owner=program("gunicorn prices")), "prices"),
        (replace(REMOTE, named_as="api.stripe.com"), "api.stripe.com"),
        (replace(REMOTE, port=5432, named_as="db.test"), "db.test:5432"),
    ],
)
def test_local_servers_and_named_hosts_are_dependencies(destination: Destination, name: str) -> None:
    decision = decide(destination)
    assert isinstance(decision, ProxyDecision)
    assert decision.name == name


@pytest.mark.parametrize(
    ("destination", "reason"),
    [
        (REMOTE, UntouchedReason.REMOTE),
        (local(5432, "ssh -L 5432:db:5432 bastion"), UntouchedReason.TUNNEL),
        (local(5432, "kubectl port-forward db 5432", is_descendant=True), UntouchedReason.TUNNEL),
        (local(5432, "./cloud-sql-proxy.linux.amd64 shop:eu:db"), UntouchedReason.TUNNEL),
        (local(5432, "python3 -S /opt/sdk/gcloud.py compute start-iap-tunnel"), UntouchedReason.TUNNEL),
        (hidden(5432), UntouchedReason.UNKNOWN_OWNER),
        (hidden(5432, "sshd -D", "redis-server"), UntouchedReason.UNKNOWN_OWNER),
        (hidden(5432, "ssh -L 5432:db:5432 bastion", "postgres"), UntouchedReason.UNKNOWN_OWNER),
        (hidden(5432, "sshd -D", DOCKER_PROXY), UntouchedReason.UNKNOWN_OWNER),
        (replace(hidden(53, "resolver"), named_as="localhost"), UntouchedReason.SYSTEM_SOCKET),
        (local(2375, "dockerd"), UntouchedReason.SYSTEM_SOCKET),
        (Destination(path="/run/docker.sock", owner=program("dockerd")), UntouchedReason.SYSTEM_SOCKET),
        (Destination(path="/run/dbus/system_bus_socket"), UntouchedReason.SYSTEM_SOCKET),
        (Destination(path="/tmp/.X11-unix/X0"), UntouchedReason.SYSTEM_SOCKET),
        (local(8081, "node mock.js", is_descendant=True, named_as="localhost"), UntouchedReason.OWN_PROCESS),
        (local(8081, "mysqld_exporter", is_descendant=True), UntouchedReason.OWN_PROCESS),
        (local(6379, "redis-server", is_descendant=True, is_command=True), UntouchedReason.OWN_PROCESS),
        (local(7480, "python3 /usr/bin/raftchaos peer"), UntouchedReason.RAFTCHAOS),
        (local(16379, "python3 -P -m raftchaos.proxy"), UntouchedReason.RAFTCHAOS),
        (local(16379, "python3 -P -m raftchaos.scan.proxies.process /run/control 7"), UntouchedReason.RAFTCHAOS),
    ],
)
def test_other_destinations_stay_untouched(destination: Destination, reason: UntouchedReason) -> None:
    assert decide(destination) is reason


def test_every_reason_has_a_description() -> None:
    assert len({describe_untouched(reason) for reason in UntouchedReason}) == len(UntouchedReason)


@pytest.mark.parametrize(
    ("image", "program", "decision"),
    [
        ("payments", "node", ProxyDecision("payments:8080", None, may_move=True)),
        ("cache", "redis-server", ProxyDecision("redis", "Redis", may_move=True)),
        ("gateway", "cloud-sql-proxy", UntouchedReason.TUNNEL),
        ("ryuk", "ryuk", UntouchedReason.SYSTEM_SOCKET),
    ],
)
def test_a_local_container_is_judged_by_what_it_runs(image: str, program: str, decision: object) -> None:
    container = ContainerPort(image, 8080, Program(program))
    assert decide(Destination("172.17.0.2", 8080, is_local=False, container=container)) == decision
