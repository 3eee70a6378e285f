"""The servers that the applications depend on. Each application gets its own."""

import json
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.client import PASSWORD, USER, Client
from tests.applications.installation import build_file, install_from_conda_forge, install_from_pypi, install_server
from tests.applications.processes import Command, ProcessGroup, is_listening
from tests.support.requirements import find_program
from tests.support.services import real_servers

IMAP = "imap"
MYSQL = "mysql"
POSTGRESQL = "postgresql"
REDIS = "redis"
S3 = "s3"
SMTP = "smtp"
STRIPE = "stripe"

DATABASE_USER = "application"
DATABASE_NAME = "postgres"
MYSQL_DATABASE_NAME = "application"
BUCKET = "application"
S3_ACCESS_KEY = "application"
S3_SECRET_KEY = "only-for-this-test"
S3_ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": S3_ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": S3_SECRET_KEY,
    "AWS_DEFAULT_REGION": "us-east-1",
}
SEAWEEDFS_VERSION = "4.18"
_MIGRATION_TIMEOUT_SECONDS = 1800.0
"""The migrations of pretix take minutes even on an idle machine."""


def database_url(port: int) -> str:
    """Return the URL of the application's database."""
    return f"postgresql://{DATABASE_USER}@127.0.0.1:{port}/{DATABASE_NAME}?sslmode=disable"


def query(processes: ProcessGroup, port: int, statement: str) -> list[str]:
    """Run an SQL statement with psql, and return one line for each row."""
    options = ["--no-psqlrc", "--no-align", "--tuples-only", "--command", statement]
    return processes.run([find_program("psql"), *options, database_url(port)]).splitlines()


def run_sql_file(processes: ProcessGroup, port: int, file: Path) -> None:
    """Run the statements of a file with psql. Raises `SuiteError` if one fails."""
    options = ["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--single-transaction", f"--file={file}"]
    processes.run([find_program("psql"), *options, database_url(port)])


def fill_database(
    name: str, processes: ProcessGroup, port: int, commands: Sequence[Command], environment: Mapping[str, str]
) -> None:
    """Run the commands that fill the empty database, or load the dump that the same commands have left in the cache.

    The path of an installed program changes with its pins, so a new version gets a new dump.
    """
    is_filled = False

    def fill_and_dump(dump: Path) -> None:
        nonlocal is_filled
        for command in commands:
            processes.run(command, environment, timeout=_MIGRATION_TIMEOUT_SECONDS)
        pg_dump = find_program("initdb").resolve().with_name("pg_dump")
        processes.run([pg_dump, f"--file={dump}", database_url(port)])
        is_filled = True

    dump = build_file(f"{name}-database", repr(commands), fill_and_dump)
    if not is_filled:
        run_sql_file(processes, port, dump)


def _start_imap(processes: ProcessGroup) -> int:
    port = free_port()
    options = ["--host", "127.0.0.1", "--port", str(port), "--no-tls", "--no-service", "managesieve"]
    mailbox = ["dict", "--demo-user", USER, "--demo-password", PASSWORD]
    processes.start(IMAP, [install_from_pypi("mail-servers") / "pymap", *options, *mailbox])
    processes.wait_until(lambda: is_listening(port), "the IMAP server listens")
    return port


def _start_smtp(processes: ProcessGroup) -> int:
    """Start a server that accepts all mail, and writes it to its log."""
    port = free_port()
    command = [install_from_pypi("mail-servers") / "aiosmtpd", "--nosetuid", "--listen", f"127.0.0.1:{port}"]
    processes.start(SMTP, command, {"PYTHONUNBUFFERED": "1"})
    processes.wait_until(lambda: is_listening(port), "the SMTP server listens")
    return port


def _start_stripe(processes: ProcessGroup) -> int:
    port = free_port()
    processes.start(STRIPE, [sys.executable, Path(__file__).with_name("stripe_api.py"), str(port)])
    processes.wait_until(lambda: is_listening(port), "the stand-in for Stripe listens")
    return port


def _start_mysql(processes: ProcessGroup) -> int:
    programs = install_server(MYSQL)
    port = processes.enter_context(real_servers.mysql(processes.folder, programs))
    options = ["--no-defaults", "--host=127.0.0.1", f"--port={port}", "--user=root"]
    processes.run([programs / "mysql", *options, f"--execute=CREATE DATABASE {MYSQL_DATABASE_NAME}"])
    return port


def _start_postgresql(processes: ProcessGroup) -> int:
    port = free_port()
    programs = find_program("initdb").resolve().parent
    data_folder = processes.folder / POSTGRESQL
    data_folder.mkdir()
    switch_user = []
    if os.getuid() == 0:  # PostgreSQL refuses to run as root.
        switch_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        shutil.chown(data_folder, "postgres", "postgres")
    options = [f"--username={DATABASE_USER}", "--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C"]
    processes.run([*switch_user, programs / "initdb", "-D", data_folder, *options])
    settings = [f"--port={port}", "--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--fsync=off"]
    processes.start(POSTGRESQL, [*switch_user, programs / "postgres", "-D", data_folder, *settings])
    status_file = data_folder / "postmaster.pid"
    processes.wait_until(lambda: is_listening(port) and "ready" in status_file.read_text(), "PostgreSQL is ready")
    return port


def _start_redis(processes: ProcessGroup) -> int:
    port = free_port()
    processes.start(REDIS, [find_program("redis-server"), "--port", str(port), "--bind", "127.0.0.1", "--save", ""])
    processes.wait_until(lambda: is_listening(port), "Redis listens")
    return port


def _start_seaweedfs(processes: ProcessGroup) -> int:
    weed = install_from_conda_forge("seaweedfs", SEAWEEDFS_VERSION) / "weed"
    data_folder = processes.folder / S3
    data_folder.mkdir()
    credentials = {"accessKey": S3_ACCESS_KEY, "secretKey": S3_SECRET_KEY}
    identity = {"name": S3_ACCESS_KEY, "credentials": [credentials], "actions": ["Admin", "Read", "Write", "List"]}
    (processes.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    ports = {server: free_port() for server in ("master", "volume", "filer", "s3")}
    options = [f"-{server}.port={port}" for server, port in ports.items()]
    for server in ports:
        grpc_port = free_port()
        options.append(f"-{server}.port.grpc={grpc_port}")
        # SeaweedFS leaves this socket behind, and has no option for its location.
        processes.callback(Path(f"/tmp/seaweedfs-{server}-grpc-{grpc_port}.sock").unlink, missing_ok=True)
    options += ["-ip=127.0.0.1", f"-dir={data_folder}", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
    options += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-master.peers=none"]
    options += ["-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.preStopSeconds=0"]
    processes.start(S3, [weed, "server", *options])
    processes.wait_until(lambda: is_listening(ports["s3"]), "SeaweedFS listens")
    # A bucket is a folder of the filer, which needs no signed request.
    Client(ports["filer"]).send("POST", f"/buckets/{BUCKET}/")
    return ports["s3"]


STARTERS: dict[str, Callable[[ProcessGroup], int]] = {
    IMAP: _start_imap,
    MYSQL: _start_mysql,
    POSTGRESQL: _start_postgresql,
    REDIS: _start_redis,
    S3: _start_seaweedfs,
    SMTP: _start_smtp,
    STRIPE: _start_stripe,
}
"""For each dependency, the function that starts its server and returns its port."""
