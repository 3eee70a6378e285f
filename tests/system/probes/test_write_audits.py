"""Tests of write audits against real data stores."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import confluent_kafka
import psycopg
import pytest
import redis
from msgspec.structs import replace

from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.spec.write_audit import WriteAuditSpec
from raftchaos.model.state.probe_failures import NothingToVerify, StoreRequestFailed, StoreTlsFailed
from raftchaos.subprocesses.ports import free_port
from raftchaos.testing.chaos import Chaos
from tests.support.ledgers import anomaly_ranges, write_and_verify
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.proxy.process_driver import spare_ports
from tests.support.services import real_servers
from tests.support.services.kafka_cluster import MockKafkaCluster, consume_values, kafka_consumer
from tests.support.services.redis_cluster import redis_port, start_redis
from tests.support.tls.server_certificates import write_certificate

LOGINS = ("scram-sha-256", "md5", "password")


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Provide a PostgreSQL server with one user for each authentication method. These users must use TLS."""
    rules = "".join(f"hostssl all {login} 127.0.0.1/32 {login}\nhost all {login} all reject\n" for login in LOGINS)
    with real_servers.postgres(logins=rules, tls=write_certificate(tmp_path_factory.mktemp("tls"))) as port:
        wait_until(lambda: _sql(port, "select 1"), 60, "it takes connections")
        for login in LOGINS:
            stored = f"set password_encryption = '{login if login == 'md5' else LOGINS[0]}'"
            _sql(port, f"""{stored}; create user "{login}" superuser password 'p@ss'""")
        yield port


def _sql(port: int, text: str) -> bool:
    try:
        with psycopg.connect(f"host=127.0.0.1 port={port} user=shop dbname=postgres") as connection:
            return bool(connection.execute(text.encode()))
    except psycopg.OperationalError:
        return False


def load_of(url: str) -> LoadParameters:
    return LoadParameters(url=url, requests_per_second=1, verify=False, audit=WriteAuditSpec(settle_seconds=0))


@pytest.mark.parametrize("login", LOGINS)
@pytest.mark.servers
async def test_rows_of_postgresql(database: int, login: str) -> None:
    url = f"postgresql://{login}:p%40ss@127.0.0.1:{database}/postgres?sslmode=require"
    corruption = """delete from raftchaos_ledger where number = 3;
        update raftchaos_ledger set position = default where number = 5;
        insert into raftchaos_ledger (book, number) select book, 7 from raftchaos_ledger where number = 8"""
    audit = await write_and_verify(load_of(url), between=lambda: _sql(database, corruption))
    assert anomaly_ranges(audit) == [((3, 3),), ((7, 7),), ((5, 5),), ()]
    failure = (await write_and_verify(load_of(url.replace("p%40", "x")), 1)).failure
    assert isinstance(failure, NothingToVerify)
    assert isinstance(failure.cause, StoreRequestFailed)
    assert failure.cause.error.startswith("28P01 password authentication failed")


@pytest.mark.servers
async def test_a_password_that_saslprep_rejects_logs_in_as_with_libpq() -> None:
    with real_servers.postgres(logins="host all app 127.0.0.1/32 scram-sha-256\n") as port:
        wait_until(lambda: _sql(port, "select 1"), 60, "PostgreSQL accepts connections")
        _sql(port, "set password_encryption = 'scram-sha-256'; create user app superuser password E'two\\twords'")
        url = f"postgresql://app:two%09words@127.0.0.1:{port}/postgres"
        assert anomaly_ranges(await write_and_verify(load_of(url))) == [(), (), (), ()]


@pytest.mark.parametrize("login", ["", "requirepass secret"])
@pytest.mark.servers
async def test_a_redis_behind_a_sentinel(tmp_path: Path, login: str) -> None:
    port = free_port()
    with real_servers.redis(tmp_path) as primary, redis.Redis(port=primary) as client:
        client.config_set("requirepass", "secret")
        (tmp_path / "sentinel.conf").write_text(f"port {port}\nsentinel monitor shop 127.0.0.1 {primary} 1\n{login}\n")
        with real_servers.running_server(tmp_path, port, "redis-server", "sentinel.conf", "--sentinel"):
            load = load_of(f"redis+sentinel://:secret@127.0.0.1:{port}/shop")
            audit = await write_and_verify(load, between=lambda: client.rpop(client.keys()[0], 2))
        assert anomaly_ranges(audit) == [((9, 10),), (), (), ()]
        assert client.ttl(client.keys()[0]) > 3600


@pytest.mark.servers
async def test_a_redis_with_tls(tmp_path: Path) -> None:
    port = free_port()
    (certificate, key) = write_certificate(tmp_path)
    tls = ["--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]
    with real_servers.running_server(tmp_path, port, "redis-server", "--port", "0", "--save", "", *tls):
        load = load_of(f"rediss://127.0.0.1:{port}/2")
        assert anomaly_ranges(await write_and_verify(load)) == [(), (), (), ()]
        failure = (await write_and_verify(replace(load, verify=True), 1)).failure
        assert failure == NothingToVerify(StoreTlsFailed("self-signed certificate"))


@pytest.mark.servers
async def test_a_redis_cluster_redirects_to_the_owner_of_the_list(tmp_path: Path) -> None:
    """All slots belong to a different node than the one that the load names."""
    options = ["--cluster-enabled", "yes", "--cluster-config-file", "{}.conf", "--save", ""]
    with contextlib.ExitStack() as stack:
        first, owner = (start_redis(stack, tmp_path, *options) for _ in range(2))
        bus_port = owner.config_get("cluster-port")["cluster-port"]
        owner.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
        first.execute_command("CLUSTER MEET", "127.0.0.1", redis_port(owner), bus_port)
        wait_until(
            lambda: all(node.cluster("info")["cluster_state"] == "ok" for node in (first, owner)), 60, "it is up"
        )
        audit = await write_and_verify(
            load_of(f"redis://127.0.0.1:{redis_port(first)}"), between=lambda: owner.lpop(*owner.keys())
        )
    assert (audit.confirmed, anomaly_ranges(audit)) == (10, [((1, 1),), (), (), ()])


async def test_a_producer_of_kafka_writes_twice_after_a_lost_answer(raftchaos: Chaos) -> None:
    """The broker has stored the writes that it reports as timed out. A real consumer that checks CRCs agrees."""
    with (
        contextlib.closing(MockKafkaCluster()) as brokers,
        raftchaos.proxy("kafka", brokers.addresses[0], cluster=spare_ports(4)[0]) as proxy,
    ):
        brokers.do("topic_create", b"ledger", 2, 3)
        load = replace(load_of(f"kafka://{proxy.address}/ledger"), audit=WriteAuditSpec(settle_seconds=0, retries=1))
        assert anomaly_ranges(await write_and_verify(load, 3)) == [(), (), (), ()]
        with proxy.kafka_error(error="request_timed_out"):
            audit = await write_and_verify(replace(load, timeout_seconds=30), 2)
        assert (audit.failed, audit.failure) == (2, NothingToVerify(StoreRequestFailed("REQUEST_TIMED_OUT")))
        with proxy.kafka_error(error="request_timed_out", probability=0.5) as fault:
            audit = await write_and_verify(replace(load, timeout_seconds=30), 40)
        assert audit.findings is not None
        assert (audit.findings.lost.count, audit.findings.unconfirmed.count) == (0, audit.failed)
        assert audit.findings.duplicated.count == fault.affected - audit.failed > 0
        with kafka_consumer(proxy, **{"check.crcs": True}) as consumer:
            consumer.assign([confluent_kafka.TopicPartition("ledger", 0, 0)])
            assert [value[-2:] for value in consume_values(consumer, 7)] == [
                b"-1",
                b"-2",
                b"-3",
                b"-1",
                b"-1",
                b"-2",
                b"-2",
            ]


@pytest.mark.servers
def test_a_failover_loses_what_was_confirmed(cluster: Cluster, tmp_path: Path, database: int) -> None:
    """A replica is promoted while its primary still accepts writes, as Sentinel does it. PostgreSQL loses nothing."""
    with (
        real_servers.redis(tmp_path) as old,
        real_servers.redis(tmp_path) as new,
        redis.Redis(port=old) as primary,
        redis.Redis(port=new) as replica,
    ):
        primary.config_set("repl-diskless-sync-delay", 0)
        replica.replicaof("127.0.0.1", old)
        wait_until(lambda: replica.info()["master_link_status"] == "up", 60, "the replica follows")
        port = free_port()
        cluster.start(1, lambda _: [{"name": "db", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{database}"}])
        urls = {"cache": f"redis://127.0.0.1:{old}", "rows": f"postgresql://shop@127.0.0.1:{port}/postgres"}
        urls["login"] = f"postgresql://{LOGINS[0]}:p%40ss@127.0.0.1:{database}/postgres?sslmode=require"
        load = [
            {"name": name, "url": url, "requestsPerSecond": 20, "verify": False, "audit": {"settleSeconds": 0}}
            for name, url in urls.items()
        ]
        load[0]["audit"] = {"settleSeconds": 0, "read": f"redis://127.0.0.1:{new}"}
        step = {"name": "replica", "scenario": "postgresql_error", "durationSeconds": 3}
        task = cluster.submit(orchestration("parallel", [step], load=load, recoveryTimeoutSeconds=15))
        wait_until(lambda: cluster.leader().injected_faults(), 60, "the fault is active")
        replica.replicaof("NO", "ONE")
        view = cluster.wait_task(task, 90)
        (key,) = replica.keys()
        replicated_count = replica.llen(key)
    cache, rows, login = view["service"]["assertions"]
    assert (view["verdict"], cache["passed"], rows["passed"], login["passed"]) == ("failed", False, True, True), view[
        "service"
    ]
    assert f" lost (#{replicated_count + 1}-" in view["reason"]
    assert rows["message"].endswith("that failed, none stored anyway")
    report = cluster.leader().get(f"/api/v1/tasks/{task}/report")
    assert "p%40ss" not in str(report)
    assert any(
        operation["name"] == "insert raftchaos_ledger" and operation["failed"]
        for operation in report["operations"]["faults"]
    )
