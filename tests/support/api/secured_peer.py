"""A fake peer behind the real TLS and authentication, for tests of access control."""

import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.server import ApiServer
from raftchaos.cluster.state_machine import commands
from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.tls import PeerTlsContexts, client_context
from raftchaos.common.identity.tokens import new_api_token
from raftchaos.common.network.http_client import http_session
from raftchaos.common.system.clock import SystemClock
from tests.support.fakes.fake_peer import FakePeer, SharedLog
from tests.support.tls.cluster_certificates import CLUSTER, peer_files

ACCESS_POLICY = ListenerPolicy(hosts=frozenset({"peer.example"}), metrics_allow=("192.0.2.0/24",))


@dataclass
class SecuredPeer:
    """A peer that serves its API over TLS and over a Unix socket."""

    peer: FakePeer
    server: ApiServer
    address: str
    socket: Path
    authority: CertificateAuthority
    authorities: bytes
    folder: Path

    def token(self, role: str, *, seconds: float = 60.0, name: str = "") -> str:
        """Create an API token with the given role, and return its text."""
        token = new_api_token()
        self.peer.write(commands.CreateToken(token.id, name or role, role, token.digest, seconds))
        return token.text

    async def ask(self, method: str, path: str, **more: Any) -> tuple[int, dict[str, Any]]:
        """Send a request over TLS, and return the status and the JSON body.

        The keyword `chain` gives a client certificate. Other keywords are passed to aiohttp.
        """
        chain = more.pop("chain", None)
        connector = aiohttp.TCPConnector(ssl=client_context(self.authorities, chain))
        async with (
            http_session(connector=connector) as session,
            session.request(method, f"https://{self.address}{path}", **more) as response,
        ):
            data = await response.read()
            return response.status, json.loads(data) if data and "json" in response.content_type else {}


def bearer_header(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@asynccontextmanager
async def secured_peer(tmp_path: Path) -> AsyncIterator[SecuredPeer]:
    log = SharedLog()
    log.now_ms = int(time.time() * 1000)
    peer = FakePeer(log, log.nodes[0])
    authority = CertificateAuthority.create(CLUSTER)
    authorities, chain = peer_files(tmp_path / "server", authority, peer.name)
    server = ApiServer(peer, SystemClock())
    address = await server.start("127.0.0.1", 0, ACCESS_POLICY, PeerTlsContexts(authorities, chain).api)
    socket = tmp_path / "api.sock"
    await server.start_local(socket, ListenerPolicy(local=True))
    yield SecuredPeer(peer, server, address, socket, authority, authorities, tmp_path)
    peer.feed.close()
    await server.stop()
