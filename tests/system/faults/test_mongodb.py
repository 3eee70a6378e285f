"""Tests of pymongo and the Node.js driver behind proxies to a real replica set.

The set has one running member. Its second member is down and has no vote, so a write concern of 2 waits forever.
"""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pymongo
import pytest
from bson import Decimal128, Int64
from pymongo.errors import NotPrimaryError, PyMongoError

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.proxy.results.coverage import Miss, MissCause
from raftchaos.proxy.results.coverage_text import describe_misses
from raftchaos.scan.history.writes import stored_writes
from raftchaos.testing.chaos import Chaos, Proxy
from tests.applications.installation import install_from_npm, install_server
from tests.applications.processes import ProcessGroup, is_listening, wait_until
from tests.support.proxy.changes import digests, summary
from tests.support.proxy.engine_driver import fault
from tests.support.proxy.process_driver import spare_ports
from tests.support.proxy.recording_proxy import RecordingProxy
from tests.support.requirements import find_program

pytestmark = pytest.mark.servers

NODE_CLIENT = Path(__file__).parents[2] / "support" / "services" / "mongodb_client.js"
VARYING_FIELDS = ("$clusterTime", "operationTime", "topologyVersion")
Driver = Callable[[str, str], list[Any]]
"""Runs an operation at a URL. It returns the class, the code and the labels of the error, or [] if there is none."""


class ReplicaSet:
    """The running member, and a direct connection with which to cause real events."""

    def __init__(self, processes: ProcessGroup, quiesce_ms: int = 0) -> None:
        port = free_port()
        self.address = f"127.0.0.1:{port}"
        options = f"--replSet rs --port {port} --dbpath . --nounixsocket --wiredTigerCacheSizeGB 0.25".split()
        parameters = ["enableTestCommands=1", f"shutdownTimeoutMillisForSignaledShutdown={quiesce_ms}"]
        options += [f"--setParameter={parameter}" for parameter in parameters]
        processes.start("mongod", [install_server("mongodb") / "mongod", *options])
        processes.wait_until(lambda: is_listening(port), "MongoDB listens")
        self.client: pymongo.MongoClient[Any] = processes.enter_context(pymongo.MongoClient(direct_url(self.address)))
        self.admin = self.client.admin
        members: list[dict[str, Any]] = [{"_id": 0, "host": self.address}]
        self.admin.command("replSetInitiate", {"_id": "rs", "members": members})
        self.wait_until_primary()
        self.pid = self.admin.command("serverStatus")["pid"]
        config = self.admin.command("replSetGetConfig")["config"]
        members.append({"_id": 1, "host": "127.0.0.1:1", "priority": 0, "votes": 0})
        self.admin.command("replSetReconfig", {**config, "members": members, "version": config["version"] + 1})
        self.client.shop.orders.insert_one({})

    def wait_until_primary(self) -> None:
        wait_until(lambda: self.admin.command("hello")["isWritablePrimary"], 60, "the member is the primary")

    def count(self) -> int:
        return self.client.shop.orders.count_documents({})

    @contextlib.contextmanager
    def stepped_down(self) -> Iterator[None]:
        self.admin.command("replSetStepDown", 600, force=True)
        try:
            yield
        finally:
            self.admin.command("replSetFreeze", 0)
            self.admin.command("replSetStepUp", check=False)  # It fails if the member is already being elected.
            self.wait_until_primary()

    @contextlib.contextmanager
    def failing_inserts(self, code: int) -> Iterator[None]:
        data = {"failCommands": ["insert"], "errorCode": code}
        self.admin.command("configureFailPoint", "failCommand", mode="alwaysOn", data=data)
        try:
            yield
        finally:
            self.admin.command("configureFailPoint", "failCommand", mode="off")


def direct_url(address: str, options: str = "") -> str:
    """Return a URL with which errors reach the application, because the driver does not wait for a primary."""
    return f"mongodb://{address}/?directConnection=true&serverMonitoringMode=poll{options}"


@pytest.fixture(scope="module")
def replica_set(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReplicaSet]:
    with ProcessGroup(tmp_path_factory.mktemp("mongodb")) as processes:
        yield ReplicaSet(processes)


@pytest.fixture
def proxy(raftchaos: Chaos, replica_set: ReplicaSet) -> Iterator[Proxy]:
    with raftchaos.proxy("mongo", replica_set.address, cluster=spare_ports(2)[0]) as mongo:
        yield mongo


def run_with_pymongo(url: str, operation: str) -> list[Any]:
    client: pymongo.MongoClient[Any]
    with pymongo.MongoClient(url) as client:
        orders = client.shop.orders
        try:
            if operation == "insert":
                orders.insert_one({})
            elif operation == "find":
                orders.find_one({})
            elif operation == "slow":
                orders.find_one({"$where": "sleep(300) || true"}, max_time_ms=20)
            else:
                with client.start_session() as session, session.start_transaction():
                    orders.insert_one({}, session=session)
        except PyMongoError as error:
            labels = list(filter(error.has_error_label, ("RetryableWriteError", "TransientTransactionError")))
            return [type(error).__name__, (getattr(error, "details", None) or {}).get("code"), labels]
    return []


@pytest.fixture(params=["pymongo", "node"])
def driver(request: pytest.FixtureRequest) -> Iterator[Driver]:
    if request.param == "pymongo":
        yield run_with_pymongo
        return
    environment = {**os.environ, "NODE_PATH": str(install_from_npm("mongodb"))}
    command = [find_program("node"), NODE_CLIENT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True) as node:

        def run_with_node(url: str, operation: str) -> list[Any]:
            assert node.stdout is not None
            print(json.dumps({"url": url, "operation": operation}), file=node.stdin, flush=True)
            return list(json.loads(node.stdout.readline()))

        yield run_with_node
        node.kill()


def test_drivers_report_an_injected_error_like_the_real_one(
    replica_set: ReplicaSet, proxy: Proxy, driver: Driver
) -> None:
    """Only `shutdown` is compared with `failCommand`, because a real server sends its error for just a moment."""

    def observe(cause: AbstractContextManager[Any], operations: str, options: str) -> tuple[list[Any], int]:
        count_before = replica_set.count()
        with cause:
            errors = [driver(direct_url(proxy.address, options), operation) for operation in operations.split()]
        assert all(errors)
        return errors, replica_set.count() - count_before

    cases: list[tuple[dict[str, Any], AbstractContextManager[Any], str, str]] = [
        # The transaction starts the imitated state, so that the next client finds a secondary in both cases.
        ({"error": "not_primary"}, replica_set.stepped_down(), "transaction insert", "&compressors=zlib"),
        ({"error": "shutdown", "call": {}}, replica_set.failing_inserts(11600), "insert transaction", ""),
        ({"error": "max_time_expired"}, nullcontext(), "slow", ""),
        ({"error": "write_concern_timeout"}, nullcontext(), "insert", "&w=2&wtimeoutMS=50"),
        ({"error": "unsatisfiable_write_concern"}, nullcontext(), "insert", "&w=5"),
    ]
    for parameters, real_event, operations, options in cases:
        real = observe(real_event, operations, options)
        # The injected error must not depend on a write concern that causes the real one.
        injected = observe(proxy.mongodb_error(**parameters), operations, "" if "&w=" in options else options)
        assert injected == real, parameters


def test_a_client_that_compresses_with_zstd_gets_the_fault(replica_set: ReplicaSet, proxy: Proxy) -> None:
    def decompressed_bytes() -> int:
        compression = replica_set.admin.command("serverStatus")["network"]["compression"]
        return int(compression["zstd"]["decompressor"]["bytesOut"])

    large_order = {"scan": os.urandom(200_000).hex()}  # It takes several blocks.
    bytes_before = decompressed_bytes()
    client: pymongo.MongoClient[Any]
    with pymongo.MongoClient(direct_url(proxy.address, "&compressors=zstd&retryWrites=false")) as client:
        orders = client.shop.large_orders
        order_id = orders.insert_one(large_order).inserted_id
        assert decompressed_bytes() - bytes_before > len(large_order["scan"])
        with proxy.mongodb_error(error="not_primary"):
            assert orders.find_one(order_id) == large_order
            with pytest.raises(NotPrimaryError):
                orders.insert_one({"scan": large_order["scan"]})
    assert replica_set.client.shop.large_orders.count_documents({}) == 1


def test_a_read_that_needs_a_primary_gets_the_real_reply(replica_set: ReplicaSet, proxy: Proxy) -> None:
    def refusal(cause: AbstractContextManager[Any]) -> dict[str, Any]:
        client: pymongo.MongoClient[Any]
        with cause, pymongo.MongoClient(direct_url(proxy.address)) as client:
            with pytest.raises(NotPrimaryError) as raised:
                client.shop.command({"find": "orders", "$readPreference": {"mode": "primary"}})
            assert isinstance(raised.value.details, dict)
            reply = dict(raised.value.details)
            assert (
                reply["topologyVersion"]["counter"] <= replica_set.admin.command("hello")["topologyVersion"]["counter"]
            )
        return {key: type(value) if key in VARYING_FIELDS else value for key, value in reply.items()}

    assert refusal(proxy.mongodb_error()) == refusal(replica_set.stepped_down())


def test_a_step_down_during_a_write_is_like_the_real_one(replica_set: ReplicaSet, proxy: Proxy, driver: Driver) -> None:
    count_before = replica_set.count()
    with ThreadPoolExecutor(1) as pool:
        write = pool.submit(driver, direct_url(proxy.address, "&retryWrites=false&w=2&wtimeoutMS=60000"), "insert")
        wait_until(lambda: replica_set.count() > count_before, 60, "the write waits for the other member")
        with replica_set.stepped_down():
            real = write.result(60)
    with proxy.mongodb_error(error="interrupted_by_step_down"):
        assert driver(direct_url(proxy.address, "&retryWrites=false"), "insert") == real != []
    with proxy.mongodb_error(error="interrupted_by_step_down", call={"count": 1}):
        assert driver(direct_url(proxy.address), "insert") == []
    assert replica_set.count() == count_before + 3


@pytest.mark.parametrize("error", ["not_primary", "shutdown"])
def test_a_write_waits_for_a_primary_until_the_fault_ends(
    replica_set: ReplicaSet, proxy: Proxy, driver: Driver, error: str
) -> None:
    """The server's next reply to the monitor is due only after the driver would have given up."""
    url = f"mongodb://{proxy.address}/?replicaSet=rs&heartbeatFrequencyMS=60000&serverSelectionTimeoutMS=20000"
    count_before = replica_set.count()
    with ThreadPoolExecutor(1) as pool:
        with proxy.mongodb_error(error=error) as fault:
            write = pool.submit(driver, url, "insert")
            wait_until(lambda: fault.affected, 60, "the write is refused")
            with pytest.raises(TimeoutError):
                write.result(0.7)
        assert write.result(60) == []
    assert replica_set.count() == count_before + 1


def test_a_write_is_retried_without_waiting_for_the_monitor_after_a_step_down(proxy: Proxy, driver: Driver) -> None:
    """The server's next reply to the monitor is due only after the driver would have given up."""
    url = f"mongodb://{proxy.address}/?replicaSet=rs&heartbeatFrequencyMS=60000&serverSelectionTimeoutMS=20000"
    # The delay lets the monitor open its stream before the error arrives.
    with (
        proxy.latency(latency_ms=300, call={"name": "insert orders"}),
        proxy.mongodb_error(error="interrupted_by_step_down", call={"count": 1}) as fault,
    ):
        assert driver(url, "insert") == []
    assert fault.affected == 1


def test_a_lost_reply_is_retried_without_a_second_write(replica_set: ReplicaSet, proxy: Proxy, driver: Driver) -> None:
    count_before = replica_set.count()
    with proxy.lose_reply(call={"name": "insert orders", "count": 1}) as fault:
        assert driver(f"mongodb://{proxy.address}/?replicaSet=rs", "insert") == []
    assert (fault.affected, replica_set.count()) == (1, count_before + 1)


def test_hello_during_a_shutdown_is_refused_as_after_sigterm(raftchaos: Chaos, tmp_path: Path) -> None:
    def hello_error(client: pymongo.MongoClient[Any]) -> list[Any]:
        try:
            client.admin.command("hello")
        except PyMongoError as error:
            details = getattr(error, "details", None) or {}
            return [details.get(key) for key in ("code", "codeName", "errmsg")]
        return []

    with ProcessGroup(tmp_path) as processes:
        servers = ReplicaSet(processes, quiesce_ms=60_000)
        with raftchaos.proxy("mongo", servers.address, cluster=spare_ports(2)[0]) as mongo:
            client: pymongo.MongoClient[Any] = processes.enter_context(pymongo.MongoClient(direct_url(mongo.address)))
            with mongo.mongodb_error(error="shutdown"):
                with pytest.raises(PyMongoError):
                    client.admin.command("ping")
                injected = hello_error(client)
        servers.admin.command("replSetStepDown", 600, force=True)
        assert hello_error(servers.client) == []
        os.kill(servers.pid, signal.SIGTERM)
        real: list[Any] = []
        wait_until(lambda: real.extend(hello_error(servers.client)) or real, 30, "hello fails")
        os.kill(servers.pid, signal.SIGKILL)
    assert injected == real


def test_a_driver_that_has_left_a_single_proxy_is_reported(raftchaos: Chaos, replica_set: ReplicaSet) -> None:
    with raftchaos.proxy("mongo", replica_set.address) as mongo:
        assert run_with_pymongo(f"mongodb://{mongo.address}/?replicaSet=rs", "find") == []
        with mongo.latency(latency_ms=1) as fault:
            assert run_with_pymongo(direct_url(mongo.address), "find") == []
    assert fault.unaffected_connections == describe_misses([Miss(MissCause.UNPROXIED_MEMBERS, 1)])


@pytest.fixture
def recording(replica_set: ReplicaSet) -> Iterator[RecordingProxy]:
    with contextlib.closing(RecordingProxy(int(replica_set.address.rpartition(":")[2]))) as recording_proxy:
        recording_proxy.record()
        yield recording_proxy


@pytest.fixture
def recorded_client(recording: RecordingProxy) -> Iterator[pymongo.MongoClient[Any]]:
    client: pymongo.MongoClient[Any]
    with pymongo.MongoClient(direct_url(f"127.0.0.1:{recording.port}")) as client:
        yield client


def test_what_commands_change(recording: RecordingProxy, recorded_client: pymongo.MongoClient[Any]) -> None:
    items = recorded_client.shop.items
    items.insert_one({"_id": Int64(1), "price": Decimal128("1.00"), "tags": [], "at": datetime.now(UTC)})
    with pytest.raises(pymongo.errors.DuplicateKeyError):
        items.insert_one({"_id": 1})
    items.update_one({}, {"$inc": {"stock.secret1": -1}, "$push": {"tags": "a"}, "$set": {"state": "secret"}})
    items.replace_one({"_id": 2}, {"price": 2.5}, upsert=True)
    items.find_one_and_update({}, {"$max": {"price": 3}})
    items.find_one_and_delete({})
    items.delete_many({})
    writes = stored_writes(recording.calls())
    assert [*map(summary, writes)] == [
        "insert items _id:number price:number tags:document at:time",
        "update items stock.*:decrement tags:increment state:constant",
        "upsert items price:number",
        "update items price:computed",
        "delete items",
        "delete items",
    ]
    assert digests(writes[0])[0] == digests(writes[0])[1]
    assert "secret" not in repr(writes)


def test_concurrent_transactions(recording: RecordingProxy, recorded_client: pymongo.MongoClient[Any]) -> None:
    with recorded_client.start_session() as first, recorded_client.start_session() as second:
        for session, field in [(first, "undone"), (second, "kept")]:
            session.start_transaction()
            recorded_client.shop.orders.insert_one({field: 1}, session=session)
        first.abort_transaction()
        second.commit_transaction()
    assert [*map(summary, stored_writes(recording.calls()))] == ["insert orders _id:constant kept:number"]


@pytest.mark.parametrize(
    ("kind", "name", "number", "attempts"),
    [
        ("mongodb_error", "insert orders", 1, 2),
        ("mongodb_error", "insert orders", 2, 2),
        ("mongodb_error", "commitTransaction", 1, 2),
        ("lose_reply", "commitTransaction", 1, 1),
    ],
)
def test_a_repeated_transaction_is_stored_once(
    recording: RecordingProxy,
    recorded_client: pymongo.MongoClient[Any],
    kind: str,
    name: str,
    number: int,
    attempts: int,
) -> None:
    orders = recorded_client.shop.orders
    count = orders.count_documents({})
    parameters: dict[str, Any] = {"error": "write_conflict"} if kind == "mongodb_error" else {}
    recording.record(fault(kind, call={"name": name, "number": number, "count": 1}, **parameters))
    with recorded_client.start_session() as session:
        session.with_transaction(lambda _: [orders.insert_one({}, session=session) for _ in range(2)])
    calls = recording.calls()
    assert len({call.session for call in calls if call.session}) == attempts
    assert len(stored_writes(calls)) == orders.count_documents({}) - count == 2


def test_a_retryable_write_keeps_its_key(recording: RecordingProxy, recorded_client: pymongo.MongoClient[Any]) -> None:
    recording.record(fault("lose_reply", call={"name": "insert orders", "count": 1}))
    for _ in range(2):
        recorded_client.shop.orders.insert_one({})
    lost, repeated, other = (call.idempotency_key_digest for call in recording.calls() if call.change)
    assert lost == repeated != other
