"""Tests of temporary proxies for real database servers that offer TLS."""

import asyncio
import datetime
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import PIPE

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from raftchaos.client.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.common.network.address import parse_address
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec
from raftchaos.proxy.spec.temporary import DatabaseProtocol
from raftchaos.proxy.tls import database_tls
from tests.support.services.real_servers import mariadb, postgres

pytestmark = pytest.mark.servers

TIMEOUT_SECONDS = 30


class Node:
    """A proxy process with temporary proxies."""

    def __init__(self, folder: Path) -> None:
        self.control = ProxySupervisor(folder / "proxy", SystemClock())
        self.proxies = ProxyManager(folder, control=self.control)

    async def open(self, name: str, port: int, database: DatabaseProtocol) -> int:
        """Return the port of a new proxy."""
        proxy = await self.proxies.temporary.open(TemporaryProxyBody(name, name, f"127.0.0.1:{port}", database))
        return parse_address(proxy.listen)[1]

    async def reject_logins(self, name: str, fault: str, error: str) -> None:
        lease_end = SystemClock().boot() + TIMEOUT_SECONDS
        await self.control.inject(FaultSpec(name, fault, name, {"error": error}, 1, lease_end))


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node(tmp_path)
    await node.control.start()
    yield node
    await node.control.stop()
    node.proxies.close()


def write_certificate(folder: Path, common_name: str) -> tuple[Path, Path]:
    """Write a self-signed certificate and its key, and return their paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    now = datetime.datetime.now(datetime.UTC)
    day = datetime.timedelta(days=1)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day).sign(
        key, hashes.SHA256()
    )
    pem = serialization.Encoding.PEM
    (folder / "tls.crt").write_bytes(certificate.public_bytes(pem))
    (folder / "tls.key").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return folder / "tls.crt", folder / "tls.key"


async def succeeds(*command: str) -> bool:
    process = await asyncio.create_subprocess_exec(*command, stdout=PIPE)
    await asyncio.wait_for(process.communicate(), TIMEOUT_SECONDS)
    return process.returncode == 0


async def test_postgresql_is_readable_only_behind_a_generated_certificate(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificate, key = write_certificate(tmp_path, "localhost")

    async def query(port: int, sslmode: str) -> bool:
        root = f"sslrootcert={certificate}" if sslmode == "verify-ca" else ""
        settings = f"host=127.0.0.1 port={port} user=shop dbname=postgres sslmode={sslmode} {root}"
        return await succeeds("psql", settings, "-c", "select 1")

    with postgres(tls=(certificate, key)) as server_port:
        port = await node.open("own-certificate", server_port, "postgresql")
        assert [await query(port, sslmode) for sslmode in ("verify-ca", "require", "prefer")] == [True] * 3

        monkeypatch.setattr(database_tls, "_DEBIAN_CERTIFICATE", certificate)
        port = await node.open("generated", server_port, "postgresql")
        assert [await query(port, sslmode) for sslmode in ("require", "prefer", "disable")] == [True] * 3
        await node.reject_logins("generated", "postgresql_error", "too_many_connections")
        assert not await query(port, "prefer")
        await node.control.revert("generated")
        assert [await query(port, "verify-ca") for _ in range(2)] == [False, True]


async def test_mysql_is_readable_although_the_server_requires_tls(node: Node, tmp_path: Path) -> None:
    certificate, key = write_certificate(tmp_path, "MySQL_Server_8.0.36_Auto_Generated_Server_Certificate")
    with mariadb(
        tmp_path, f"--ssl-cert={certificate}", f"--ssl-key={key}", "--require-secure-transport"
    ) as server_port:
        port = await node.open("mysql", server_port, "mysql")
        client = ["mariadb", "--no-defaults", "--host=127.0.0.1", f"--port={port}", "--user=root", "--ssl", "--execute"]
        assert await succeeds(*client, "select repeat('x', 1000000)")
        await node.reject_logins("mysql", "mysql_error", "too_many_connections")
        assert not await succeeds(*client, "select 1")
