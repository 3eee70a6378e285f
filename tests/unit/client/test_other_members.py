"""Tests of the cluster to which `halt` and `status` turn when their own call gets no response."""

from pathlib import Path

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.contexts import TOKEN_VARIABLE, Login, write_context
from raftchaos.client.other_members import MemberFallback
from raftchaos.common.errors import Unreachable
from raftchaos.common.identity.address_book import AddressBook, TlsFiles, write_address_book
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem, key_to_pem
from raftchaos.common.identity.local_data_dirs import remember_data_dir
from raftchaos.common.identity.unix_socket import server_socket_path
from raftchaos.common.network.address import AUTO_PEER

MEMBER = "192.0.2.2:7481"
FALLBACK = MemberFallback(find_project_peer=lambda: None, on_damaged_book=lambda _: None, on_fallback=lambda _: None)


@pytest.fixture
def authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CertificateAuthority:
    """Leave the data directory of a peer that was stopped, and return the authority of its cluster."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv(TOKEN_VARIABLE, raising=False)
    authority = CertificateAuthority.create("own")
    data_dir = tmp_path / "raftchaos" / "node-1"
    data_dir.mkdir(parents=True)
    (data_dir / "ca.pem").write_bytes(certificate_to_pem(authority.certificate))
    (data_dir / "peer.pem").write_bytes(certificate_to_pem(authority.certificate) + key_to_pem(authority.key))
    address = "192.0.2.1:7481"
    book = AddressBook(
        node="node-1",
        address=address,
        socket=str(server_socket_path(address)),
        members={"node-2": MEMBER},
        tls=TlsFiles(str(data_dir / "ca.pem"), str(data_dir / "peer.pem"), None),
    )
    write_address_book(data_dir, book)
    return authority


def log_in(authority: CertificateAuthority) -> None:
    write_context("default", Login(["chaos.example:7481"], "rct_x", certificate_to_pem(authority.certificate).decode()))


def addresses_called_instead() -> list[str]:
    def get_no_response() -> list[str]:
        raise Unreachable("no peer responds")

    async def list_addresses(client: Client) -> list[str]:
        return list(client.peers)

    return FALLBACK.call_peer_or_members(AUTO_PEER, get_no_response, list_addresses)[0]


def test_the_members_of_a_stopped_peer_stand_in_for_its_cluster(authority: CertificateAuthority) -> None:
    assert addresses_called_instead() == [MEMBER]
    log_in(authority)
    assert addresses_called_instead() == [MEMBER]


def test_they_stand_in_for_a_login_from_before_the_ca_was_replaced(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    log_in(authority)
    successor = authority.create_successor()
    (tmp_path / "raftchaos" / "node-1" / "ca.pem").write_bytes(certificate_to_pem(successor.certificate))
    assert addresses_called_instead() == [MEMBER]


@pytest.mark.usefixtures("authority")
def test_they_do_not_stand_in_for_a_login_to_another_cluster() -> None:
    log_in(CertificateAuthority.create("other"))
    with pytest.raises(Unreachable, match=r"^no peer responds"):
        addresses_called_instead()


@pytest.mark.parametrize(("address", "is_found"), [("192.0.2.3:7480", True), ("127.0.0.1:40000", False)])
@pytest.mark.usefixtures("authority")
def test_a_command_without_a_peer_means_only_the_permanent_one(tmp_path: Path, address: str, is_found: bool) -> None:
    data_dir = tmp_path / "elsewhere"
    data_dir.mkdir()
    remember_data_dir(data_dir)
    book = AddressBook(node="single", address=address, socket=str(server_socket_path(address)), members={}, tls=None)
    write_address_book(data_dir, book)
    assert (FALLBACK.find_stopped_peer(AUTO_PEER) is not None) == is_found
    assert FALLBACK.find_stopped_peer("127.0.0.1:1") is None


@pytest.mark.parametrize(
    ("peers", "is_namespace_named", "called"),
    [(AUTO_PEER, False, [MEMBER]), (AUTO_PEER, True, ["context"]), ("kubernetes", False, ["context"])],
)
@pytest.mark.usefixtures("authority")
def test_they_come_before_a_kubernetes_context_that_nothing_points_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, peers: str, is_namespace_named: bool, called: list[str]
) -> None:
    (tmp_path / "kubeconfig").touch()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    async def list_addresses(client: Client) -> list[str]:
        return list(client.peers)

    fallback = FALLBACK._replace(is_namespace_named=is_namespace_named)
    assert fallback.call_peer_or_members(peers, lambda: ["context"], list_addresses, even_if_named=True)[0] == called
