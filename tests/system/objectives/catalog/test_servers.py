"""Tests that real servers refuse work where the catalog's series, from their real exporters, reach the capacity."""

import base64
import datetime
import json
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psycopg
import pymysql
import pytest
import redis
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import install_server
from tests.support.analytics.resources import running_exporter, wait_for_value, wait_until_left_out
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import real_servers
from tests.support.services.prometheus_server import DAY, PrometheusServer

pytestmark = [pytest.mark.release, pytest.mark.servers, pytest.mark.timeout(900)]

MAX_ATTEMPTS = 2000
"""Every server here must refuse long before this many connections or writes."""


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as exit_stack:
        yield exit_stack


def scrape(stack: ExitStack, folder: Path, target: str) -> str:
    """Start a Prometheus that scrapes a target, and return its URL."""
    return stack.enter_context(PrometheusServer(folder, {}, history_seconds=0, targets=[target])).url


def take_until_refused(take: Callable[[], Any], error: type[Exception], message: str) -> list[Any]:
    """Call `take` until it raises the expected error, and return its results."""
    taken: list[Any] = []
    with pytest.raises(error, match=message):
        taken.extend(take() for _ in range(MAX_ATTEMPTS))
    return taken


@pytest.mark.parametrize("is_current", [False, True], ids=["debian", "current"])
def test_postgres_connections(stack: ExitStack, tmp_path: Path, is_current: bool) -> None:
    settings = ["--max_connections=40", "--superuser_reserved_connections=8"]
    if is_current:
        settings.append("--reserved_connections=8")
    programs = install_server("postgresql") if is_current else None
    port = stack.enter_context(real_servers.postgres(programs=programs, settings=settings))
    with psycopg.connect(f"postgresql://shop@127.0.0.1:{port}/postgres", autocommit=True) as administrator:
        administrator.execute("CREATE ROLE client LOGIN; CREATE ROLE exporter LOGIN")
    source = f"postgresql://exporter@127.0.0.1:{port}/postgres?sslmode=disable"
    url = scrape(stack, tmp_path, stack.enter_context(running_exporter(tmp_path, "postgres", data_source=source)))
    wait_for_value(url, "postgres-connections", 0, 0.1)

    def connect() -> None:
        stack.callback(psycopg.connect(f"postgresql://client@127.0.0.1:{port}/postgres").close)

    take_until_refused(connect, psycopg.OperationalError, "remaining connection slots")
    wait_for_value(url, "postgres-connections", 1, 1)


@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_mysql_connections(stack: ExitStack, tmp_path: Path, product: str) -> None:
    is_mariadb = product == "mariadb"
    server = real_servers.mariadb(tmp_path) if is_mariadb else real_servers.mysql(tmp_path, install_server("mysql"))
    port = stack.enter_context(server)
    with pymysql.connect(host="127.0.0.1", port=port, user="root") as administrator, administrator.cursor() as cursor:
        cursor.execute("SET GLOBAL max_connections = 100")
        cursor.execute("CREATE USER client@'127.0.0.1', client@localhost")
    exporter = running_exporter(tmp_path, "mysqld", data_source=f"client@tcp(127.0.0.1:{port})/")
    url = scrape(stack, tmp_path, stack.enter_context(exporter))
    wait_for_value(url, "mysql-connections", 0, 0.1)

    def connect() -> ExitStack:
        closer = stack.enter_context(ExitStack())
        closer.enter_context(pymysql.connect(host="127.0.0.1", port=port, user="client"))
        return closer

    connections = take_until_refused(connect, pymysql.OperationalError, "Too many connections")
    connections.pop().close()  # The exporter needs a connection too.
    wait_for_value(url, "mysql-connections", 0.99, 1)


@pytest.fixture(params=[False, True], ids=["debian", "current"])
def scraped_redis(request: pytest.FixtureRequest, stack: ExitStack, tmp_path: Path) -> tuple[redis.Redis, int, str]:
    """Provide a client of a Redis server, the server's port, and the URL of the Prometheus that watches it."""
    program = str(install_server("redis") / "redis-server") if request.param else "redis-server"
    port = free_port()
    options = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--maxclients", "100"]
    stack.enter_context(real_servers.running_server(tmp_path, port, program, *options))
    exporter = stack.enter_context(running_exporter(tmp_path, "redis", f"--redis.addr=127.0.0.1:{port}"))
    return stack.enter_context(redis.Redis(port=port)), port, scrape(stack, tmp_path, exporter)


def test_redis_memory(scraped_redis: tuple[redis.Redis, int, str]) -> None:
    client, _, url = scraped_redis
    wait_until_left_out(url, "redis-memory")
    client.config_set("maxmemory", "32mb")
    wait_for_value(url, "redis-memory", 0, 0.1)
    take_until_refused(lambda: client.rpush("filler", bytes(50_000)), redis.OutOfMemoryError, "maxmemory")
    wait_for_value(url, "redis-memory", 0.99, 1.01)
    client.config_set("maxmemory-policy", "allkeys-lru")
    client.set("accepted", 1)
    wait_until_left_out(url, "redis-memory")


def test_redis_clients(scraped_redis: tuple[redis.Redis, int, str], stack: ExitStack) -> None:
    _, port, url = scraped_redis
    wait_for_value(url, "redis-clients", 0, 0.1)

    def connect() -> socket.socket:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), 30))
        connection.sendall(b"PING\r\n")
        if (reply := connection.recv(100)) != b"+PONG\r\n":
            raise ConnectionError(reply)
        return connection

    connections = take_until_refused(connect, ConnectionError, "max number of clients")
    connections.pop().close()  # The exporter needs a connection too.
    wait_for_value(url, "redis-clients", 0.99, 1)


def scraped_etcd(stack: ExitStack, folder: Path, quota: int) -> tuple[str, str]:
    """Start etcd and a Prometheus that scrapes it, and return their URLs."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    options = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--unsafe-no-fsync"]
    options += [f"--listen-peer-urls=http://127.0.0.1:{free_port()}", f"--quota-backend-bytes={quota}"]
    etcd = real_servers.running_server(folder, port, str(install_server("kubernetes") / "etcd"), *options)
    return url, scrape(stack, folder, stack.enter_context(etcd))


def test_etcd_quota(stack: ExitStack, tmp_path: Path) -> None:
    etcd_url, url = scraped_etcd(stack, tmp_path, 16 * 2**20)
    wait_for_value(url, "etcd-quota", 0, 0.1)
    body = json.dumps({"key": "a2V5", "value": base64.b64encode(bytes(20_000)).decode()}).encode()

    def put() -> None:
        time.sleep(0.01)  # etcd learns its size only at a commit, so a burst of writes would overshoot the quota.
        try:
            urllib.request.urlopen(f"{etcd_url}/v3/kv/put", body, timeout=30).close()
        except urllib.error.HTTPError as error:
            with error:
                raise ConnectionError(error.read()) from None

    take_until_refused(put, ConnectionError, "database space exceeded")
    wait_for_value(url, "etcd-quota", 0.99, 1.05)


def test_etcd_without_a_quota(stack: ExitStack, tmp_path: Path) -> None:
    _, url = scraped_etcd(stack, tmp_path, -1)
    wait_until_left_out(url, "etcd-quota")


LEAKING_PROCESS = """
import errno, os, resource, sys, prometheus_client
resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200))
prometheus_client.start_http_server(int(sys.argv[1]), "127.0.0.1")
input()
files = []
try:
    while True:
        files.append(os.open(os.devnull, os.O_RDONLY))
except OSError as error:
    print(errno.errorcode[error.errno], flush=True)
# A scrape needs a socket, and a descriptor to read /proc with.
os.close(files.pop())
os.close(files.pop())
sys.stdin.read()
"""


def test_process_files(stack: ExitStack, tmp_path: Path) -> None:
    port = free_port()
    command = [sys.executable, "-c", LEAKING_PROCESS, str(port)]
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
    assert process.stdin is not None
    assert process.stdout is not None
    url = scrape(stack, tmp_path, f"127.0.0.1:{port}")
    wait_for_value(url, "process-files", 0, 0.1)
    process.stdin.write(b"\n")
    assert process.stdout.readline() == b"EMFILE\n"
    wait_for_value(url, "process-files", 0.98, 1)


def write_certificate(folder: Path, expiry: datetime.datetime) -> None:
    """Write a self-signed certificate for localhost, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "localhost")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, expiry - datetime.timedelta(days=1), expiry)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    pem = serialization.Encoding.PEM
    (folder / "certificate.pem").write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem))
    (folder / "key.pem").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )


def test_certificates(stack: ExitStack, tmp_path: Path) -> None:
    port = free_port()
    tls = {"ca_file": str(tmp_path / "certificate.pem"), "server_name": "localhost"}
    module = {"prober": "tcp", "tcp": {"tls": True, "tls_config": tls}}
    (tmp_path / "blackbox.yml").write_text(json.dumps({"modules": {"tls": module}}))
    exporter = stack.enter_context(running_exporter(tmp_path, "blackbox", "--config.file=blackbox.yml"))
    parameters = {"module": ["tls"], "target": [f"127.0.0.1:{port}"]}
    job = {
        "job_name": "tls",
        "metrics_path": "/probe",
        "params": parameters,
        "static_configs": [{"targets": [exporter]}],
    }
    prometheus = stack.enter_context(PrometheusServer(tmp_path, {}, history_seconds=0, jobs=[job]))
    prometheus.wait_for_scrapes(1)
    lifetime = 40
    expires_at = int(time.time()) + lifetime
    write_certificate(tmp_path, datetime.datetime.fromtimestamp(expires_at, datetime.UTC).replace(tzinfo=None))
    server = f"server {{ listen 127.0.0.1:{port} ssl; ssl_certificate certificate.pem; ssl_certificate_key key.pem; }}"
    stack.enter_context(real_servers.nginx(tmp_path, port, server))
    context = ssl.create_default_context(cafile=tmp_path / "certificate.pem")

    def is_refused() -> bool:
        try:
            with socket.create_connection(("127.0.0.1", port), 30) as connection:
                context.wrap_socket(connection, server_hostname="localhost").close()
        except ssl.SSLCertVerificationError as error:
            return "expired" in str(error)
        return False

    wait_for_value(prometheus.url, "certificates", 0, lifetime / DAY)
    before = time.time()
    seconds_left = DAY * wait_for_value(prometheus.url, "certificates", 0, lifetime / DAY).value
    assert before - 1 <= expires_at - seconds_left <= time.time() + 1
    assert not is_refused()
    wait_until(is_refused, 2 * lifetime, "a client refuses the certificate", 0.5)
    assert time.time() >= expires_at - 1
