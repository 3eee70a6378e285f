"""Servers that people have, each on a free port and in a folder of its own, and clients that keep their connections."""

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

import pytest

from raftchaos.subprocesses.launch import free_port
from tests.support.processes.cluster_driver import wait_until


@contextlib.contextmanager
def running(folder: Path, port: int, *command: str) -> Iterator[str]:
    """A server while the test needs it, and its address."""
    program = shutil.which(command[0])
    if program is None:
        pytest.skip(f"needs {command[0]}")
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
    """Whether a connection to this port of this machine is accepted. Raises OSError if not."""
    with socket.create_connection(("127.0.0.1", port), 5):
        return True


@contextlib.contextmanager
def nginx(folder: Path, port: int, http: str) -> Iterator[str]:
    """One with these lines in its block `http`."""
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {folder}/pid; error_log stderr;
        events {{}}
        http {{
            access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
            fastcgi_temp_path {folder}/f; uwsgi_temp_path {folder}/u; scgi_temp_path {folder}/s;
            {http}
        }}""")
    with running(folder, port, "nginx", "-p", str(folder), "-c", "nginx.conf") as address:
        yield address


@contextlib.contextmanager
def redis(folder: Path) -> Iterator[int]:
    """The port of a Redis that keeps nothing."""
    port = free_port()
    with running(folder, port, "redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""):
        yield port


@contextlib.contextmanager
def postgres(port: int | None = None, *, logins: str = "", tls: Sequence[Path] = ()) -> Iterator[int]:
    """The port of a PostgreSQL that trusts everybody on this machine, a free one if none is given; it refuses to run as
    root. `logins` are lines of pg_hba.conf that come first; with a certificate and its key it offers `tls`."""
    programs = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    if not programs:
        pytest.skip("needs postgresql")
    user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"] if os.getuid() == 0 else []
    port, folder = port or free_port(), Path(tempfile.mkdtemp(prefix="raftchaos-postgres-"))
    if user:
        shutil.chown(folder, "postgres", "postgres")
    data = ["-D", str(folder / "data")]
    try:
        made = [*user, str(programs[-1] / "initdb"), *data, "--username=shop", "--auth=trust", "--no-sync"]
        subprocess.run(made, cwd=folder, check=True, capture_output=True)
        where = [f"--port={port}", "--listen_addresses=127.0.0.1", f"--unix_socket_directories={folder}", "--fsync=off"]
        rules = folder / "data" / "pg_hba.conf"
        rules.write_text(f"{logins}\n{rules.read_text()}")
        for name, file in zip(("server.crt", "server.key"), tls, strict=False):
            copy = Path(shutil.copy(file, folder / "data" / name))
            copy.chmod(0o600)
            os.chown(copy, rules.stat().st_uid, rules.stat().st_gid)
        where.append(f"--ssl={'on' if tls else 'off'}")
        with running(folder, port, *user, str(programs[-1] / "postgres"), *data, *where):
            yield port
    finally:
        shutil.rmtree(folder)


@contextlib.contextmanager
def mariadb(folder: Path) -> Iterator[int]:
    """The port of a MariaDB whose user root needs no password."""
    port, data = free_port(), folder / "mariadb"
    user = f"--user={getpass.getuser()}"
    made = [
        "mariadb-install-db",
        "--no-defaults",
        f"--datadir={data}",
        user,
        "--auth-root-authentication-method=normal",
    ]
    if shutil.which(made[0]) is None:
        pytest.skip("needs mariadb-server-core")
    subprocess.run([*made, "--skip-test-db"], check=True, capture_output=True)
    where = [f"--datadir={data}", user, f"--port={port}", "--bind-address=127.0.0.1", f"--socket={folder}/mariadb.sock"]
    with running(folder, port, "mariadbd", "--no-defaults", *where, "--innodb-flush-log-at-trx-commit=0"):
        yield port


class Kept(ABC):
    """A connection that is kept, as in a pool: it is made anew only after it has failed once."""

    def __init__(self, port: int, timeout: float) -> None:
        self._port, self._timeout = port, timeout
        self._socket: socket.socket | None = None

    def ask(self) -> None:
        """One exchange with the server. Raises OSError."""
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

    def _greet(self, server: socket.socket) -> None:  # noqa: B027 - not every protocol has a greeting
        """What a new connection begins with."""

    @abstractmethod
    def _exchange(self, server: socket.socket) -> None:
        """Sends one question and reads its answer. Raises OSError."""


class Redis(Kept):
    """Counts visits."""

    def _exchange(self, server: socket.socket) -> None:
        server.sendall(b"*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n")
        _expect(server, b"\r\n")


class Postgres(Kept):
    """Wants to write."""

    def _greet(self, server: socket.socket) -> None:
        names = b"user\0shop\0database\0postgres\0\0"
        server.sendall(struct.pack(">ii", 8 + len(names), 196608) + names)
        _expect(server, _READY)

    def _exchange(self, server: socket.socket) -> None:
        query = b"CREATE TABLE IF NOT EXISTS visits ()\0"
        server.sendall(b"Q" + struct.pack(">i", 4 + len(query)) + query)
        _expect(server, _READY)


_READY = b"Z\0\0\0\5I"


def _expect(server: socket.socket, end: bytes) -> None:
    data = b""
    while not data.endswith(end):
        more = server.recv(4096)
        if not more:
            raise ConnectionError("the server has ended the connection")
        data += more
