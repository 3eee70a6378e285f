"""Differential tests of `amqp_error`: clients see the same through the fault as when RabbitMQ has the real problem."""

import contextlib
import os
import re
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pika
import pytest

from raftchaos.testing.chaos import Chaos
from tests.applications.installation import install_from_npm
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import find_program
from tests.support.services.amqp_clients import AMQPLIB_CLIENT, PIKA_CLIENT
from tests.support.services.rabbitmq import RabbitMq, rabbitmq

pytestmark = [
    pytest.mark.servers,
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated:DeprecationWarning"),
]

TIMEOUT_SECONDS = 30
every_client = pytest.mark.parametrize("library", ["pika", "amqplib"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMq]:
    with rabbitmq(tmp_path_factory.mktemp("rabbitmq")) as started_node:
        # By default, a channel looks for consumer timeouts only once a minute.
        started_node.evaluate("application:set_env(rabbit, channel_tick_interval, 100)")
        yield started_node


def connect(address: str) -> Any:
    return pika.BlockingConnection(pika.URLParameters(f"amqp://{address}"))


@pytest.fixture
def admin(node: RabbitMq) -> Iterator[Any]:
    """Provide a channel that bypasses the proxy, and never publishes, so that no alarm blocks it."""
    with connect(node.address) as connection:
        yield connection.channel()


def new_queue(node: RabbitMq, messages: int = 0, arguments: dict[str, object] | None = None) -> str:
    name = uuid.uuid4().hex
    with connect(node.address) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True, arguments=arguments)
        for _ in range(messages):
            channel.basic_publish("", name, b"job")
    return name


def wait_for_queue(admin: Any, queue: str, *, messages: int, consumers: int = 0) -> None:
    def has_counts() -> bool:
        state = admin.queue_declare(queue, passive=True).method
        return (state.message_count, state.consumer_count) == (messages, consumers)

    wait_until(has_counts, TIMEOUT_SECONDS, f"the queue has {messages} ready messages and {consumers} consumers")


@dataclass
class Client:
    """A client process that holds one unacknowledged delivery from the queue `jobs`."""

    process: subprocess.Popen[bytes]
    output: Path
    jobs: str

    def publish(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(b"\n")

    def events_until(self, event: str, count: int = 1) -> list[str]:
        """Wait until an event has happened `count` times, and return all events."""
        pattern = re.compile(f"^{event}.*\n", re.MULTILINE)
        wait_until(lambda: len(pattern.findall(self.output.read_text())) >= count, TIMEOUT_SECONDS, event)
        return self.output.read_text().splitlines()


@contextlib.contextmanager
def running_client(library: str, node: RabbitMq, address: str, results: str, folder: Path) -> Iterator[Client]:
    jobs = new_queue(node, messages=1)
    environment = dict(os.environ)
    if library == "pika":
        command = [sys.executable, "-c", PIKA_CLIENT]
    else:
        command = [str(find_program("node")), "-e", AMQPLIB_CLIENT]
        environment["NODE_PATH"] = str(install_from_npm("amqplib"))
    output = folder / f"{jobs}.log"
    command += [f"amqp://{address}", jobs, results]
    with (
        output.open("wb") as log,
        subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=log, env=environment) as process,
    ):
        try:
            client = Client(process, output, jobs)
            client.events_until("delivery")
            yield client
        finally:
            process.kill()


@every_client
def test_a_forced_connection_close(library: str, raftchaos: Chaos, node: RabbitMq, tmp_path: Path) -> None:
    with running_client(library, node, node.address, "", tmp_path) as client:
        reason = "broker forced connection closure with reason 'shutdown'"
        node.evaluate(f'rabbit_networking:close_all_connections("{reason}")')
        real_events = client.events_until("connection closed")
    assert "CONNECTION_FORCED" in real_events[-1]
    with (
        raftchaos.proxy("rabbitmq", node.address) as proxy,
        running_client(library, node, proxy.address, "", tmp_path) as client,
        proxy.amqp_error(error="connection_close"),
    ):
        assert client.events_until("connection closed") == real_events
        with connect(proxy.address) as connection:
            wait_for_queue(connection.channel(), client.jobs, messages=1)


@every_client
def test_a_consumer_timeout(library: str, raftchaos: Chaos, node: RabbitMq, admin: Any, tmp_path: Path) -> None:
    node.evaluate("application:set_env(rabbit, consumer_timeout, 123)")
    try:
        with running_client(library, node, node.address, "", tmp_path) as client:
            real_events = [event.replace("123 ms", "1800000 ms") for event in client.events_until("channel closed")]
            wait_for_queue(admin, client.jobs, messages=1)
    finally:
        node.evaluate("application:set_env(rabbit, consumer_timeout, 1800000)")
    with (
        raftchaos.proxy("rabbitmq", node.address) as proxy,
        running_client(library, node, proxy.address, "", tmp_path) as client,
        proxy.amqp_error(error="channel_close"),
    ):
        assert client.events_until("channel closed") == real_events
        wait_for_queue(admin, client.jobs, messages=1)


@every_client
def test_a_cancelled_consumer(library: str, raftchaos: Chaos, node: RabbitMq, admin: Any, tmp_path: Path) -> None:
    results = new_queue(node)

    def events_after_cancel(client: Client) -> list[str]:
        client.events_until("cancelled")
        client.publish()
        return client.events_until("ack")

    with running_client(library, node, node.address, results, tmp_path) as client:
        admin.queue_delete(client.jobs)
        real_events = events_after_cancel(client)
    with (
        raftchaos.proxy("rabbitmq", node.address) as proxy,
        running_client(library, node, proxy.address, results, tmp_path) as client,
        proxy.amqp_error(error="consumer_cancel"),
    ):
        assert events_after_cancel(client) == real_events == ["delivery", "cancelled", "ack"]
        wait_for_queue(admin, client.jobs, messages=0, consumers=0)


@contextlib.contextmanager
def memory_alarm(node: RabbitMq) -> Iterator[None]:
    node.evaluate("vm_memory_monitor:set_vm_memory_high_watermark({absolute, 1})")
    try:
        wait_until(lambda: node.evaluate("rabbit_alarm:get_alarms()") != "[]", TIMEOUT_SECONDS, "the alarm is set")
        yield
    finally:
        node.evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0.6)")


@every_client
def test_a_blocked_publisher(library: str, raftchaos: Chaos, node: RabbitMq, admin: Any, tmp_path: Path) -> None:
    def events(address: str, alarm: AbstractContextManager[object]) -> list[str]:
        results = new_queue(node)
        with running_client(library, node, address, results, tmp_path) as client:
            with alarm:
                client.publish()
                assert client.events_until("blocked") == ["delivery", "blocked low on memory"]
                wait_for_queue(admin, results, messages=0)
            client.events_until("unblocked")
            observed_events = client.events_until("ack")
            wait_for_queue(admin, results, messages=1)
            return observed_events

    real_events = events(node.address, memory_alarm(node))
    with raftchaos.proxy("rabbitmq", node.address) as proxy:
        assert events(proxy.address, proxy.amqp_error(error="blocked")) == real_events


@every_client
def test_a_rejected_publish(library: str, raftchaos: Chaos, node: RabbitMq, admin: Any, tmp_path: Path) -> None:
    results = new_queue(node, messages=1, arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    with running_client(library, node, node.address, results, tmp_path) as client:
        client.publish()
        client.events_until("nack")
        admin.queue_purge(results)
        client.publish()
        real_events = client.events_until("ack")
    results = new_queue(node)
    with (
        raftchaos.proxy("rabbitmq", node.address) as proxy,
        running_client(library, node, proxy.address, results, tmp_path) as client,
    ):
        with proxy.amqp_error(error="nack"):
            client.publish()
            client.events_until("nack")
        client.publish()
        assert client.events_until("ack") == real_events == ["delivery", "nack", "ack"]
        wait_for_queue(admin, results, messages=1)


def test_a_missing_queue_closes_only_its_channel(raftchaos: Chaos, node: RabbitMq, admin: Any) -> None:
    def error_of_get(connection: Any) -> tuple[object, ...]:
        with pytest.raises(pika.exceptions.ChannelClosedByBroker) as raised:
            connection.channel(1).basic_get(queue)
        return tuple(raised.value.args)

    queue = new_queue(node, messages=1)
    with raftchaos.proxy("rabbitmq", node.address) as proxy, connect(proxy.address) as connection:
        with proxy.amqp_error(error="channel_close", call={"name": "basic.get"}):
            injected_error = error_of_get(connection)
        with connection.channel(1) as channel:
            assert channel.basic_get(queue)[2] == b"job"
        admin.queue_delete(queue)
        assert error_of_get(connection) == injected_error


def test_a_lost_confirm_leaves_the_message_and_a_lost_ack_requeues_it(
    raftchaos: Chaos, node: RabbitMq, admin: Any
) -> None:
    queue = new_queue(node)
    with raftchaos.proxy("rabbitmq", node.address) as proxy:
        channel = connect(proxy.address).channel()
        channel.confirm_delivery()
        with proxy.lose_reply(call={"name": "basic.publish"}), pytest.raises(pika.exceptions.StreamLostError):
            channel.basic_publish("", queue, b"job")
        wait_for_queue(admin, queue, messages=1)
        channel = connect(proxy.address).channel()
        delivery, _, _ = channel.basic_get(queue)
        wait_for_queue(admin, queue, messages=0)

        def acknowledge() -> None:
            channel.basic_ack(delivery.delivery_tag)
            channel.connection.sleep(TIMEOUT_SECONDS)

        with proxy.lose_reply(call={"name": "basic.ack"}), pytest.raises(pika.exceptions.StreamLostError):
            acknowledge()
        wait_for_queue(admin, queue, messages=1)
