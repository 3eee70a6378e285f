"""Discovery names the protocols of real servers at unusual ports, on connections that are older than its watch."""

import contextlib
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import h2.connection
import pika
import psycopg
import pymongo
import pymysql
import pytest
import redis

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.faults.discovery.link_protocol import name_protocol
from raftchaos.faults.discovery.protocol_observer import ProtocolObserver
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.inventory import OutboundCall
from tests.applications.installation import install_server
from tests.support.private_network import PrivateNetwork
from tests.support.requirements import require_programs
from tests.support.services import real_servers
from tests.support.services.rabbitmq import rabbitmq
from tests.support.tls.server_certificates import write_certificate

pytestmark = [
    pytest.mark.root,
    pytest.mark.servers,
    pytest.mark.timeout(600),
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated:DeprecationWarning"),
]

HOST = "127.0.0.1"


@pytest.fixture(scope="module")
def network() -> PrivateNetwork:
    """A network without other traffic. The servers are installed first, because it has no way out."""
    for name in ("mongodb", "rabbitmq"):
        install_server(name)
    return PrivateNetwork()


@pytest.fixture(autouse=True)
def _enter_network(network: PrivateNetwork) -> Iterator[None]:
    with network.entered():
        yield


def observed_protocol(port: int, call: Callable[[], object]) -> str | None:
    """Return the protocol that a single call shows, on a connection that has been used before."""
    call()
    namespace = netns.own_namespace()
    with contextlib.closing(ProtocolObserver([namespace])) as observer, observer.observing():
        call()
    server = TcpAddress(HOST, port)
    shown = set().union(*observer.protocols_by_port(namespace.inode, server).values())
    observed = OutboundCall(service="shop", namespace=namespace.inode, destination=server, protocols=tuple(shown))
    return name_protocol([observed], None, port, is_one_host=False).name


def test_pgbouncer_is_postgresql(tmp_path: Path) -> None:
    with (
        real_servers.postgres() as server_port,
        real_servers.pgbouncer(tmp_path, server_port) as port,
        psycopg.connect(host=HOST, port=port, user="shop", dbname="postgres", autocommit=True) as client,
    ):
        assert observed_protocol(port, lambda: client.execute("SELECT 1")) == "postgresql"


def test_a_new_connection_shows_postgresql_under_tls(tmp_path: Path) -> None:
    with real_servers.postgres(tls=[Path(file) for file in write_certificate(tmp_path)]) as port:

        def log_in() -> None:
            psycopg.connect(host=HOST, port=port, user="shop", dbname="postgres", sslmode="require").close()

        assert observed_protocol(port, log_in) == "postgresql"


@pytest.mark.parametrize("version", [2, 3])
def test_redis(tmp_path: Path, version: int) -> None:
    with real_servers.redis(tmp_path) as port, redis.Redis(HOST, port, protocol=version) as client:
        assert observed_protocol(port, lambda: client.get("missing")) == "redis"


def test_mariadb(tmp_path: Path) -> None:
    with real_servers.mariadb(tmp_path) as port, pymysql.connect(host=HOST, port=port, user="root") as client:
        assert observed_protocol(port, lambda: client.cursor().execute("SELECT 1")) == "mysql"
        assert observed_protocol(port, client.commit) == "mysql"


def test_mongodb(tmp_path: Path) -> None:
    with (
        real_servers.mongodb(tmp_path, install_server("mongodb")) as port,
        pymongo.MongoClient(HOST, port, directConnection=True) as client,
    ):
        assert observed_protocol(port, client.shop.orders.find_one) == "mongodb"


def test_the_two_versions_of_amqp_at_one_port_of_rabbitmq(tmp_path: Path) -> None:
    with rabbitmq(tmp_path) as broker:
        with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            assert observed_protocol(broker.port, lambda: channel.basic_publish("amq.fanout", "", b"order")) == "amqp"
        with socket.create_connection((HOST, broker.port), 30) as client:
            open_amqp_1_0(client)
            assert observed_protocol(broker.port, lambda: begin_and_end_session(client)) == "amqp-1.0"


def open_amqp_1_0(client: socket.socket) -> None:
    client.sendall(b"AMQP\x03\x01\0\0")
    client.recv(8, socket.MSG_WAITALL)
    receive_frame(client)
    send_frame(client, 0x41, b"\xa3\x05PLAIN", b"\xa0\x0c\0guest\0guest", frame_type=1)
    receive_frame(client)
    client.sendall(b"AMQP\0\x01\0\0")
    client.recv(8, socket.MSG_WAITALL)
    send_frame(client, 0x10, b"\xa1\x04shop")
    receive_frame(client)


def begin_and_end_session(client: socket.socket) -> None:
    for descriptor, fields in ((0x11, [b"\x40", b"\x43", b"\x52\x10", b"\x52\x10"]), (0x17, [])):
        send_frame(client, descriptor, *fields)
        assert receive_frame(client)[4:7] == bytes([0, 0x53, descriptor])


def send_frame(client: socket.socket, descriptor: int, *fields: bytes, frame_type: int = 0) -> None:
    items = b"".join(fields)
    frame = bytes([2, frame_type, 0, 0, 0, 0x53, descriptor, 0xC0, len(items) + 1, len(fields)]) + items
    client.sendall((len(frame) + 4).to_bytes(4) + frame)


def receive_frame(client: socket.socket) -> bytes:
    size = int.from_bytes(client.recv(4, socket.MSG_WAITALL))
    return client.recv(size - 4, socket.MSG_WAITALL)


def test_grpc() -> None:
    echo = grpc.method_handlers_generic_handler("Cart", {"Echo": grpc.unary_unary_rpc_method_handler(lambda m, _: m)})
    with ThreadPoolExecutor(1) as workers, contextlib.ExitStack() as cleanup:
        server = grpc.server(workers, [echo])
        port = server.add_insecure_port(f"{HOST}:0")
        server.start()
        cleanup.callback(lambda: server.stop(None).wait())
        channel = cleanup.enter_context(grpc.insecure_channel(f"{HOST}:{port}", [("grpc.enable_http_proxy", 0)]))
        assert observed_protocol(port, lambda: channel.unary_unary("/Cart/Echo")(b"order")) == "grpc"


def test_http2_of_nginx_is_neither_http_nor_grpc(tmp_path: Path) -> None:
    require_programs("nginx")
    port = free_port()
    site = f"server {{ listen {HOST}:{port} http2; return 200 'the cart is empty'; }}"
    with real_servers.nginx(tmp_path, port, site), socket.create_connection((HOST, port), 30) as client:
        connection = h2.connection.H2Connection()
        connection.initiate_connection()

        def get() -> None:
            headers = [(":method", "GET"), (":scheme", "http"), (":authority", "shop"), (":path", "/")]
            connection.send_headers(connection.get_next_available_stream_id(), headers, end_stream=True)
            client.sendall(connection.data_to_send())
            while connection.open_outbound_streams:
                connection.receive_data(client.recv(4096))

        assert observed_protocol(port, get) == "http2"
