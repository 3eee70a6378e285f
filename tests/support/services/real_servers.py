"""Real nginx, Redis, PostgreSQL, MariaDB and MongoDB servers for tests, and clients with persistent connections.

Each server has its own port and directory. A test is skipped if its server is not installed.
"""

from __future__ import annotations

import contextlib
import getpass
import os
import shutil
import socket
import struct
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from pathlib import Path

import pymongo

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import find_program, require, require_programs


@contextlib.contextmanager
def running_server(folder: Path, port: int, *command: str) -> Iterator[str]:
    """Run a server for the duration of the block, and yield its address once it listens on `port`."""
    program = find_program(command[0])
    with (folder / f"{port}.log").open("wb") as log:
        process = subprocess.Popen([program, *command[1:]], stdout=log, stderr=log, cwd=folder)
    try:
        wait_until(lambda: process.poll() is not None or reachable(port), 60, f"{command[0]} listens")
        assert process.poll() is None, (folder / f"{port}.log").read_text()
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(30)


def reachable(port: int) -> bool:
    """Return True if a loopback port accepts a connection, and raise `OSError` otherwise."""
    with socket.create_connection(("127.0.0.1", port), 5):
        return True


@contextlib.contextmanager
def nginx(folder: Path, port: int, http: str) -> Iterator[str]:
    """Run nginx with the given directives in its `http` block, and yield its address."""
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {folder}/pid; error_log stderr;
        events {{}}
        http {{
            access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
            fastcgi_temp_path {folder}/f; uwsgi_temp_path {folder}/u; scgi_temp_path {folder}/s;
            {http}
        }}""")
    with running_server(folder, port, "nginx", "-p", str(folder), "-c", "nginx.conf") as address:
        yield address


@contextlib.contextmanager
def redis(folder: Path) -> Iterator[int]:
    """Run Redis without persistence, and yield its port."""
    port = free_port()
    with running_server(folder, port, "redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""):
        yield port


@contextlib.contextmanager
def postgres(
    port: int | None = None,
    *,
    logins: str = "",
    tls: Sequence[Path] = (),
    programs: Path | None = None,
    primary: int = 0,
    addresses: str = "127.0.0.1",
    settings: Sequence[str] = (),
) -> Iterator[int]:
    """Run a PostgreSQL server that trusts all local clients, and yield its port.

    PostgreSQL refuses to run as root, so root runs it as the user `postgres`.

    Args:
        port: The port to listen on. The default is a free one.
        logins: Lines to put at the top of pg_hba.conf.
        tls: A certificate and its key, if the server should offer TLS.
        programs: The folder of the server's programs. The default is Debian's.
        primary: The port of a server of which this one is a standby.
        addresses: The addresses to listen on.
        settings: Further options of the server, such as `--max_connections=40`.
    """
    bin_directories = [programs] if programs else sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    require(bool(bin_directories), "PostgreSQL: apt-get install postgresql")
    switch_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] if os.getuid() == 0 else []
    if switch_user and programs:  # An installation may lie in a folder that only root can enter.
        switch_user += ["--securebits=+no_setuid_fixup", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]
    port = port or free_port()
    folder = Path(tempfile.mkdtemp(prefix="raftchaos-postgres-"))
    if switch_user:
        shutil.chown(folder, "postgres", "postgres")
    data_option = ["-D", str(folder / "data")]
    try:
        if primary:
            source = ["--host=127.0.0.1", f"--port={primary}", "--write-recovery-conf", "--checkpoint=fast"]
            program, *arguments = ["pg_basebackup", *source]
        else:
            program, *arguments = ["initdb", "--auth=trust"]
        creation = [str(bin_directories[-1] / program), *data_option, *arguments, "--username=shop", "--no-sync"]
        subprocess.run([*switch_user, *creation], cwd=folder, check=True, capture_output=True)
        options = [
            f"--port={port}",
            f"--listen_addresses={addresses}",
            f"--unix_socket_directories={folder}",
            "--fsync=off",
            *settings,
        ]
        rules = folder / "data" / "pg_hba.conf"
        rules.write_text(f"{logins}\n{rules.read_text()}")
        for name, file in zip(("server.crt", "server.key"), tls, strict=False):
            copy = Path(shutil.copy(file, folder / "data" / name))
            copy.chmod(0o600)
            os.chown(copy, rules.stat().st_uid, rules.stat().st_gid)
        options.append(f"--ssl={'on' if tls else 'off'}")
        with running_server(folder, port, *switch_user, str(bin_directories[-1] / "postgres"), *data_option, *options):
            # The server listens before it accepts logins.
            is_ready = [str(bin_directories[-1] / "pg_isready"), "--quiet", "--host=127.0.0.1", f"--port={port}"]
            wait_until(lambda: subprocess.run(is_ready, check=False).returncode == 0, 60, "PostgreSQL is ready")
            yield port
    finally:
        shutil.rmtree(folder)


@contextlib.contextmanager
def mariadb(folder: Path, *extra_options: str) -> Iterator[int]:
    """Run a MariaDB server whose root user needs no password, and yield its port."""
    port = free_port()
    data = folder / "mariadb"
    user = f"--user={getpass.getuser()}"
    own_temporary_folder = f"--tmpdir={folder}"  # A starting server deletes the temporary tables that it finds there.
    install_command = [
        "mariadb-install-db",
        "--no-defaults",
        f"--datadir={data}",
        user,
        own_temporary_folder,
        "--auth-root-authentication-method=normal",
    ]
    require_programs(install_command[0])
    subprocess.run([*install_command, "--skip-test-db"], check=True, capture_output=True)
    options = [
        f"--datadir={data}",
        user,
        own_temporary_folder,
        f"--port={port}",
        "--bind-address=127.0.0.1",
        f"--socket={folder}/mariadb.sock",
        *extra_options,
    ]
    with running_server(folder, port, "mariadbd", "--no-defaults", *options, "--innodb-flush-log-at-trx-commit=0"):
        yield port


@contextlib.contextmanager
def mysql(folder: Path, programs: Path) -> Iterator[int]:
    """Run a MySQL server from the folder `programs`, and yield its port. Its root user needs no password."""
    port = free_port()
    command = [str(programs / "mysqld"), "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={folder}/mysql"]
    command += ["--innodb-redo-log-capacity=8M", "--innodb-flush-method=nosync", "--skip-log-bin", f"--tmpdir={folder}"]
    subprocess.run([*command, "--initialize-insecure"], check=True, capture_output=True)
    options = [f"--port={port}", "--bind-address=127.0.0.1", f"--socket={folder}/mysql.sock", "--mysqlx=0"]
    with running_server(folder, port, *command, *options, "--performance-schema=0"):
        yield port


@contextlib.contextmanager
def mongodb(folder: Path, programs: Path) -> Iterator[int]:
    """Run MongoDB from the folder `programs`, and yield its port. It forms a replica set, which transactions need."""
    port = free_port()
    data = folder / "mongodb"
    data.mkdir()
    options = [f"--port={port}", f"--dbpath={data}", "--replSet=rs", "--nounixsocket", "--wiredTigerCacheSizeGB=0.25"]
    options.append("--setParameter=shutdownTimeoutMillisForSignaledShutdown=0")
    with running_server(folder, port, str(programs / "mongod"), *options) as address:
        with pymongo.MongoClient(address, directConnection=True) as client:
            client.admin.command("replSetInitiate", {"_id": "rs", "members": [{"_id": 0, "host": address}]})
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"], 60, "MongoDB is the primary")
        yield port


@contextlib.contextmanager
def pgbouncer(folder: Path, server_port: int) -> Iterator[int]:
    """Run PgBouncer in transaction mode, and yield its port. All clients share one session of the server."""
    port = free_port()
    (folder / "pgbouncer.ini").write_text(
        f"[databases]\npostgres = host=127.0.0.1 port={server_port} user=shop\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
    )
    user = ["--user=nobody"] if os.getuid() == 0 else []  # PgBouncer refuses to run as root.
    with running_server(folder, port, "pgbouncer", *user, "pgbouncer.ini"):
        yield port


class PersistentClient(ABC):
    """A client that keeps its connection like a pool does, and reconnects only after a failure."""

    def __init__(self, port: int, timeout: float) -> None:
        self._port = port
        self._timeout = timeout
        self._socket: socket.socket | None = None

    def ask(self) -> None:
        """Perform one exchange with the server. Raise `OSError` if it fails."""
        try:
            if self._socket is None:
                self._socket = socket.create_connection(("127.0.0.1", self._port), self._timeout)
                self._greet(self._socket)
            self._exchange(self._socket)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _greet(self, server: socket.socket) -> None:
        """Perform the handshake of a new connection."""

    @abstractmethod
    def _exchange(self, server: socket.socket) -> None:
        """Send one request and read its response. Raise `OSError` if that fails."""


class RedisClient(PersistentClient):
    """A Redis client that increments the counter `visits`."""

    def _exchange(self, server: socket.socket) -> None:
        server.sendall(b"*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n")
        _read_until(server, b"\r\n")


class PostgresClient(PersistentClient):
    """A PostgreSQL client that sends a statement which needs write access."""

    def _greet(self, server: socket.socket) -> None:
        startup_parameters = b"user\0shop\0database\0postgres\0\0"
        server.sendall(struct.pack(">ii", 8 + len(startup_parameters), 196608) + startup_parameters)
        _read_until(server, _READY_FOR_QUERY)

    def _exchange(self, server: socket.socket) -> None:
        query = b"CREATE TABLE IF NOT EXISTS visits ()\0"
        server.sendall(b"Q" + struct.pack(">i", 4 + len(query)) + query)
        _read_until(server, _READY_FOR_QUERY)


_READY_FOR_QUERY = b"Z\0\0\0\5I"


def _read_until(server: socket.socket, end: bytes) -> None:
    data = b""
    while not data.endswith(end):
        chunk = server.recv(4096)
        if not chunk:
            raise ConnectionError("the server has ended the connection")
        data += chunk
