"""Tests of the exported Prometheus job: where it finds its targets, and what becomes of its token."""

import asyncio
import errno
import os
import stat
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import yaml

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import HostEnvironmentError, NoQuorum
from raftchaos.common.network.http_client import http_session
from raftchaos.monitoring.dashboards.export import export, exported_files
from raftchaos.monitoring.dashboards.prometheus_job import ExportedJob, export_job, read_cluster
from tests.support.api.secured_peer import SecuredPeer, bearer_header, secured_peer
from tests.support.api_servers import served
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["served"]  # a fixture

DAY = 86_400
NOBODY = 65534
TARGETS = "/api/v1/prometheus/targets"


class Exporter:
    """Exports the job of a peer to one folder."""

    def __init__(self, secured: SecuredPeer, folder: Path) -> None:
        self.secured = secured
        self.folder = folder
        self.token_file = folder / "prometheus" / "raftchaos-token"
        export(exported_files(folder))

    async def export(self, *, gid: int | None = None, days_later: float = 0) -> ExportedJob:
        credentials = Credentials(socket=self.secured.socket)
        async with Client([self.secured.address], credentials=credentials, timeout=1) as client:
            cluster = await read_cluster(client)
            return await export_job(client, cluster, exported_files(self.folder), gid, time.time() + days_later * DAY)

    def token(self) -> str:
        return self.token_file.read_text()

    def permissions(self) -> tuple[int, int, int]:
        status = self.token_file.stat()
        return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid

    def contents(self) -> dict[Path, bytes]:
        return {file: file.read_bytes() for file in self.folder.rglob("*") if file.is_file()}


@pytest.fixture
async def secured(tmp_path: Path) -> AsyncIterator[SecuredPeer]:
    async with secured_peer(tmp_path) as peer:
        yield peer


@pytest.fixture
def exporter(secured: SecuredPeer, tmp_path: Path) -> Exporter:
    record_authority(secured)
    return Exporter(secured, tmp_path / "monitoring")


def record_authority(secured: SecuredPeer) -> None:
    secured.peer.write(commands.TrustAuthority(secured.authority.fingerprint, secured.authorities.decode()))


async def role_of(secured: SecuredPeer, token: str) -> str | None:
    _, session = await secured.ask("GET", "/api/v1/session", headers=bearer_header(token))
    return session.get("role")


async def test_the_job_asks_every_voter_with_the_ca_and_a_private_token_that_only_reads(exporter: Exporter) -> None:
    await exporter.export()
    (job,) = yaml.safe_load((exporter.folder / "prometheus" / "raftchaos.yml").read_text())["scrape_configs"]
    urls = [discovery["url"] for discovery in job["http_sd_configs"]]
    assert urls == [f"https://127.0.0.1:{port}{TARGETS}" for port in (7480, 7490, 7500)]
    for settings in (job, *job["http_sd_configs"]):
        assert exporter.contents()[Path(settings["tls_config"]["ca_file"])] == exporter.secured.authorities
        assert settings["authorization"] == {"type": "Bearer", "credentials_file": str(exporter.token_file)}
    assert await role_of(exporter.secured, exporter.token()) == "viewer"
    assert exporter.permissions()[0] == 0o600


async def test_a_repeated_export_changes_nothing_and_needs_no_quorum(exporter: Exporter) -> None:
    await exporter.export(gid=os.getegid())
    before = exporter.contents()
    exporter.secured.peer.quorum = False
    await exporter.export(days_later=180)
    assert exporter.contents() == before
    assert exporter.permissions()[0] == 0o640


async def test_renewed_tokens_stay_valid_until_the_new_one_is_used(exporter: Exporter) -> None:
    tokens = []
    for days_later in (0, 185, 185):
        await exporter.export(days_later=days_later)
        tokens.append(exporter.token())
    assert len(set(tokens)) == 3
    assert await role_of(exporter.secured, tokens[0]) == "viewer"

    exporter.secured.peer.quorum = False
    assert [await role_of(exporter.secured, token) for token in (tokens[2], tokens[0])] == ["viewer", "viewer"]
    exporter.secured.peer.quorum = True
    assert [await role_of(exporter.secured, token) for token in reversed(tokens)] == ["viewer", None, None]


@pytest.mark.parametrize("name", ["grafana", "prometheus-staging"])
async def test_a_token_that_the_user_has_put_into_the_file_is_not_revoked(exporter: Exporter, name: str) -> None:
    own_token = exporter.secured.token("viewer", seconds=DAY, name=name)
    exporter.token_file.write_text(own_token)
    await exporter.export()
    assert exporter.token() != own_token
    assert [await role_of(exporter.secured, token) for token in (exporter.token(), own_token)] == ["viewer", "viewer"]


async def test_the_job_stays_as_it_was_if_no_token_can_be_issued(exporter: Exporter) -> None:
    await exporter.export()
    before = exporter.contents()
    exporter.secured.peer.quorum = False
    with pytest.raises(NoQuorum):
        await exporter.export(days_later=185)
    assert exporter.contents() == before


async def test_no_token_is_issued_if_its_file_cannot_be_written(
    exporter: Exporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse_group(descriptor: int, uid: int, gid: int) -> None:
        """Fail as for a user outside the group. The kernel would not refuse root, who may be running the tests."""
        if gid == NOBODY:
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "fchown", refuse_group)
    before = exporter.contents()
    tokens = exporter.secured.peer.state.access.tokens
    with pytest.raises(HostEnvironmentError, match="not permitted"):
        await exporter.export(gid=NOBODY)
    assert exporter.secured.peer.state.access.tokens == tokens
    assert exporter.contents() == before


@pytest.mark.parametrize("folder_mode", [0o775, 0o757])
async def test_a_file_that_others_could_have_made_does_not_keep_its_mode(exporter: Exporter, folder_mode: int) -> None:
    exporter.token_file.parent.chmod(folder_mode)
    exporter.token_file.touch()
    exporter.token_file.chmod(0o644)
    await exporter.export()
    assert exporter.permissions()[0] == 0o600


async def test_a_token_that_can_write_is_replaced(exporter: Exporter) -> None:
    exporter.token_file.write_text(exporter.secured.token("admin", seconds=365 * DAY))
    await exporter.export()
    assert await role_of(exporter.secured, exporter.token()) == "viewer"


async def test_an_export_for_a_second_prometheus_leaves_the_first_its_token(exporter: Exporter, tmp_path: Path) -> None:
    await exporter.export()
    await Exporter(exporter.secured, tmp_path / "second").export()
    assert await role_of(exporter.secured, exporter.token()) == "viewer"


@pytest.mark.root
async def test_a_new_token_keeps_the_owner_unless_another_user_could_have_made_the_file(exporter: Exporter) -> None:
    await exporter.export(gid=NOBODY)
    os.chown(exporter.token_file, NOBODY, -1)
    await exporter.export(days_later=185)
    assert exporter.permissions() == (0o640, NOBODY, NOBODY)
    os.chown(exporter.token_file.parent, NOBODY, -1)
    await exporter.export(days_later=185)
    assert exporter.permissions() == (0o600, 0, 0)


async def test_the_export_waits_for_a_new_cluster_to_record_its_ca(secured: SecuredPeer) -> None:
    asyncio.get_running_loop().call_later(0.3, record_authority, secured)
    async with Client([secured.address], credentials=Credentials(socket=secured.socket)) as client:
        assert (await read_cluster(client)).authorities == secured.authorities.decode()


async def test_a_peer_without_the_list_of_nodes_does_not_empty_the_targets(served: ServedPeers) -> None:
    served.peers[0].machine = ReplicatedState()
    async with http_session() as session, session.get(f"http://{served.addresses[0]}{TARGETS}") as response:
        assert response.status == 503


@pytest.mark.parametrize(("has_quorum", "connection"), [(True, None), (False, "close")])
async def test_a_peer_that_may_be_out_of_date_makes_prometheus_connect_again(
    served: ServedPeers, has_quorum: bool, connection: str | None
) -> None:
    served.peers[0].quorum = has_quorum
    async with http_session() as session, session.get(f"http://{served.addresses[0]}{TARGETS}") as response:
        assert len(await response.json()) == len(served.peers[0].state.nodes)
        assert response.headers.get("Connection") == connection


async def test_a_renewal_replaces_the_token_and_keeps_the_users_jobs(exporter: Exporter) -> None:
    await exporter.export()
    token = exporter.token()
    config = exporter.folder / "prometheus" / "raftchaos.yml"
    edited_text = config.read_text() + "- job_name: databases\n"
    config.write_text(edited_text)
    await exporter.export(days_later=185)
    assert exporter.token() != token
    assert config.read_text() == edited_text
