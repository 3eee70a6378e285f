"""The node's proxies: validated, kept, their ports held over restarts."""

from __future__ import annotations

import errno
import re
import socket
from pathlib import Path

import pytest
from cryptography import x509

from raftchaos import limits
from raftchaos.address import parse_address
from raftchaos.agent.proxy_config import listen_on
from raftchaos.agent.proxy_manager import ProxyManager
from raftchaos.clock import SystemClock
from raftchaos.core.ports.components import HasFileno
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.errors import (
    Conflict,
    DataCorrupt,
    HostEnvironmentError,
    NotFound,
    ProxyUnavailable,
    Refused,
    UsageError,
)
from raftchaos.identity.certificates import load_certificates
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.subprocesses.local_peer import free_port
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.tls.server_certificates import write_certificate

UP = "127.0.0.1:9"


class Outliving(FakeDataPlane):
    """A proxy process that outlived its main with these sockets."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.kept: dict[str, socket.socket] = {}
        self.removed: list[str] = []
        self.added: dict[str, HasFileno] = {}

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        await super().add_proxy(proxy, sock)
        self.added[proxy.name] = sock

    async def take_sockets(self) -> dict[str, HasFileno]:
        return {name: sock.dup() for name, sock in self.kept.items()}

    async def remove_proxy(self, name: str) -> None:
        self.removed.append(name)
        await super().remove_proxy(name)


def made(folder: Path, control: FakeDataPlane | None = None, **options: object) -> ProxyManager:
    return ProxyManager(folder, control=control or Outliving(), **options)  # type: ignore[arg-type]


async def test_a_proxy_listens_and_is_kept_with_its_port(tmp_path: Path) -> None:
    changes: list[int] = []
    proxies = made(tmp_path, on_change=lambda: changes.append(1))
    await proxies.open()
    kept = await proxies.add("web", "127.0.0.1:0", UP)
    assert kept.listen != "127.0.0.1:0"
    socket.create_connection(parse_address(kept.listen)).close()
    assert await proxies.add("web", "127.0.0.1:0", UP) == kept
    assert await proxies.add("web", kept.listen, UP) == kept
    assert changes == [1]
    proxies.close()
    again = made(tmp_path)
    await again.open()
    assert [(record.name, record.listen, record.upstream) for record in await again.records()] == [
        ("web", kept.listen, UP)
    ]
    again.close()


async def test_the_end_of_a_peer_names_the_proxies_that_clients_use(tmp_path: Path) -> None:
    class Counting(Outliving):
        async def stats(self) -> dict[str, ProxyStatistics]:
            return {"pooled": ProxyStatistics(active=2), "unused": ProxyStatistics()}

    proxies = made(tmp_path, Counting())
    await proxies.open([(name, "127.0.0.1:0", UP, "", "") for name in ("called", "pooled", "unused")])
    called, pooled = await proxies.shutdown_warnings(["called"])
    assert called.startswith("the proxy called at 127.0.0.1:")
    assert pooled.endswith(f"closing 2 connections: point your service at {UP} again")
    proxies.close()


async def test_configured_ones_go_first_and_others_stay(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UP, "", "")])
    await proxies.add("api", "127.0.0.1:0", UP)
    proxies.close()
    again = made(tmp_path)
    await again.open([("web", "127.0.0.1:0", "127.0.0.1:10", "", "")])
    assert {record.name: record.upstream for record in await again.records()} == {"api": UP, "web": "127.0.0.1:10"}
    again.close()


async def test_a_running_proxy_process_gives_the_sockets_back(tmp_path: Path) -> None:
    control = Outliving()
    proxies = made(tmp_path, control)
    await proxies.open([("web", "127.0.0.1:0", UP, "", "")])
    (record,) = await proxies.records()
    proxies.close()
    control.kept = {"web": listen_on(record.listen), "gone": listen_on("127.0.0.1:0")}
    again = made(tmp_path, control)
    await again.open()
    assert (await again.records())[0].listen == record.listen
    assert control.removed == ["gone"]
    assert control.added["web"].fileno() > 0
    again.close()
    for sock in control.kept.values():
        sock.close()


async def test_a_port_in_use_is_named(tmp_path: Path) -> None:
    taken = listen_on("127.0.0.1:0")
    address = f"127.0.0.1:{taken.getsockname()[1]}"
    proxies = made(tmp_path)
    await proxies.open()
    with pytest.raises(HostEnvironmentError, match=address):
        await proxies.add("web", address, UP)
    assert proxies.names() == ()
    with pytest.raises(HostEnvironmentError, match=address):
        await proxies.open([("web", address, UP, "", "")])
    taken.close()


async def test_a_proxy_of_long_ago_whose_port_is_taken_keeps_no_peer_from_starting(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with listen_on("127.0.0.1:0") as other:
        place = f"127.0.0.1:{other.getsockname()[1]}"
    first = made(tmp_path)
    await first.open()
    await first.add("old", place, UP)
    await first.add("web", "127.0.0.1:0", UP)
    first.close()
    with listen_on(place):
        again = made(tmp_path)
        await again.open()
        assert again.names() == ("web",)
        assert "the proxy old is not listening" in caplog.text
        assert ["the proxy old" in problem for problem in again.problems()] == [True]
        again.close()
    third = made(tmp_path)
    await third.open()
    assert third.names() == ("old", "web"), "its port is free again"
    third.close()


async def test_a_port_that_was_only_given_is_replaced_when_it_is_taken(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    kept = await proxies.add("web", "127.0.0.1:0", UP)
    proxies.close()
    thief = listen_on(kept.listen)
    again = made(tmp_path)
    await again.open()
    assert (await again.records())[0].listen != kept.listen
    again.close()
    thief.close()


async def test_a_certificate_is_kept_and_one_that_is_none_refused(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    for files in (("/none.crt", "/none.key"), ("/none.crt", ""), ("relative", "relative")):
        with pytest.raises(UsageError, match=r"none\.crt|both|absolute"):
            await proxies.add("web", "127.0.0.1:0", UP, *files)
    assert proxies.names() == ()
    files = write_certificate(tmp_path)
    kept = await proxies.add("web", "127.0.0.1:0", UP, *files)
    assert await proxies.add("web", kept.listen, UP, *files) == kept
    with pytest.raises(Conflict):
        await proxies.add("web", kept.listen, UP)
    proxies.close()
    again = made(tmp_path)
    await again.open()
    assert (await again.records())[0].certificate == files[0]
    again.close()


@pytest.mark.parametrize(
    ("name", "listen", "upstream"),
    [
        ("W eb", "127.0.0.1:0", UP),
        ("", "127.0.0.1:0", UP),
        ("x" * 64, "127.0.0.1:0", UP),
        ("web", "127.0.0.1", UP),
        ("web", ":80", UP),
        ("web", "127.0.0.1:65536", UP),
        ("web", "::1:80", UP),
        ("web", "127.0.0.1:0", "127.0.0.1:0"),
        ("web", "127.0.0.1:9101", "127.0.0.1:9101"),
        ("web", "0.0.0.0:9101", "127.0.0.1:9101"),
        ("web", "localhost:9101", "127.0.0.1:9101"),
        ("web", "127.0.0.1:0", "nowhere"),
        ("web", "127.0.0.1:0", "host:-1"),
        ("web", "127.0.0.1:0", "\ud800:1"),
    ],
)
async def test_bad_words_are_refused(tmp_path: Path, name: str, listen: str, upstream: str) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    with pytest.raises(UsageError, match=r"found|must have different addresses"):
        await proxies.add(name, listen, upstream)


async def test_a_name_with_other_values_is_a_conflict(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UP, "", "")])
    with pytest.raises(Conflict, match="web"):
        await proxies.add("web", "127.0.0.1:0", "127.0.0.1:10")
    proxies.close()


async def test_removal_is_refused_while_a_run_is_on_it(tmp_path: Path) -> None:
    used = {"proxy:web"}
    control = Outliving()
    proxies = made(tmp_path, control, in_use=used.__contains__)
    await proxies.open([("web", "127.0.0.1:0", UP, "", "")])
    (record,) = await proxies.records()
    with pytest.raises(Refused, match="web"):
        await proxies.remove("web")
    used.clear()
    await proxies.remove("web")
    assert proxies.names() == ()
    listen_on(record.listen).close()
    with pytest.raises(NotFound, match="web"):
        await proxies.remove("web")
    again = made(tmp_path)
    await again.open()
    assert again.names() == ()


async def test_a_certificate_of_its_own_stays_the_same(tmp_path: Path) -> None:
    """Programs that run trust it."""
    port = free_port()
    wanted = ("pay", f"127.1.0.1:{port}", f"https://API.pay.test:{port}", "auto")
    proxies = made(tmp_path)
    await proxies.open()
    kept = await proxies.add(*wanted)
    assert await proxies.add(*wanted) == kept
    proxies.close()
    control = Outliving()
    again = made(tmp_path, control)
    await again.open()
    assert again.records_without_stats() == (kept.to_record(),)
    again.close()
    certificate, expired, wrong = load_certificates(kept.own_certificate.encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["api.pay.test"]
    assert expired.subject == expired.issuer  # the one that has signed it
    for one in (certificate, wrong):
        assert not one.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    file = tmp_path / "certificates" / "api.pay.test.pem"
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.parametrize(
    ("listen", "upstream", "key", "message"),
    [
        ("127.1.0.1:443", "api.pay.test:443", "", "requires an https:// service address with a host name"),
        ("127.1.0.1:443", "https://192.0.2.1", "", "requires an https:// service address with a host name"),
        ("127.1.0.1:443", "https://api.pay.test", "/tls.key", "and no key file"),
        ("127.1.0.1:8443", "https://api.pay.test", "", "with the port 443, such as 127.1.0.1:443"),
        ("0.0.0.0:443", "https://api.pay.test", "", "expected a loopback address"),
    ],
)
async def test_a_certificate_of_its_own_needs(
    tmp_path: Path, listen: str, upstream: str, key: str, message: str
) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    with pytest.raises(UsageError, match=re.escape(message)):
        await proxies.add("pay", listen, upstream, "auto", key)
    assert proxies.names() == ()


@pytest.mark.parametrize(
    ("tls", "certificate", "upstream", "message"),
    [
        ("require", "", UP, "expected starttls or refuse"),
        ("refuse", "", "https://db.test", "for https://db.test: the service must be the HOST:PORT"),
        ("refuse", "/tls.crt", UP, "the TLS mode 'refuse' takes no certificate"),
        ("starttls", "", UP, "requires certificate and key files"),
        ("starttls", "auto", UP, "requires certificate and key files"),
    ],
)
async def test_tls_within_a_protocol_needs(
    tmp_path: Path, tls: str, certificate: str, upstream: str, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        await made(tmp_path).add("db", "127.0.0.1:0", upstream, certificate, "", "", "", tls)


async def test_a_port_for_root_alone_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def denied(*_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr("raftchaos.agent.proxy_config._bind", denied)
    proxies = made(tmp_path)
    await proxies.open()
    with pytest.raises(HostEnvironmentError) as caught:
        await proxies.add("pay", "127.1.0.1:443", UP)
    assert "sudo sysctl net.ipv4.ip_unprivileged_port_start=443" in str(caught.value.hint)


async def test_there_is_a_most(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_PROXIES", 1)
    proxies = made(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UP, "", "")])
    with pytest.raises(Refused, match="1 proxies"):
        await proxies.add("api", "127.0.0.1:0", UP)
    proxies.close()


def test_a_damaged_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "proxies.msgpack").write_bytes(b"x" * 40)
    with pytest.raises(DataCorrupt, match=r"proxies\.msgpack"):
        made(tmp_path)


async def test_a_proxy_can_listen_and_relay_elsewhere(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    first = await proxies.add("web", "127.0.0.1:0", UP)
    port = parse_address(first.listen)[1]
    for listen, upstream, moves in (
        (first.listen, UP, False),
        (f"localhost:{port}", UP, False),
        (f"localhost:{port}", "127.0.0.1:10", True),
        ("127.0.0.1:0", UP, True),
        (f"[::]:{port}", UP, True),
    ):
        assert await proxies.addresses_differ("web", listen, upstream) is moves
    same = await proxies.change("web", f"localhost:{port}", "127.0.0.1:10")
    assert (same.listen, same.upstream) == (first.listen, "127.0.0.1:10")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        with pytest.raises(HostEnvironmentError, match="cannot listen"):
            await proxies.change("web", f"127.0.0.1:{taken.getsockname()[1]}", UP)
        free = taken.getsockname()[1]
    assert [(one.listen, one.upstream) for one in await proxies.records()] == [(first.listen, "127.0.0.1:10")]
    socket.create_connection(parse_address(first.listen)).close()
    assert (await proxies.change("web", f"127.0.0.1:{free}", UP)).listen == f"127.0.0.1:{free}"
    with pytest.raises(OSError):
        socket.create_connection(parse_address(first.listen))
    with pytest.raises(NotFound):
        await proxies.change("api", "127.0.0.1:0", UP)
    with pytest.raises(UsageError):
        await proxies.change("web", "nowhere", UP)
    proxies.close()
    again = made(tmp_path)
    await again.open()
    assert [(one.listen, one.upstream) for one in await again.records()] == [(f"127.0.0.1:{free}", UP)]
    again.close()


class Hanging(Outliving):
    """A proxy process that does not say any more that a proxy is gone, as `ProxySupervisor` tells it."""

    async def remove_proxy(self, name: str) -> None:
        await super().remove_proxy(name)
        raise ProxyUnavailable("it does not answer")

    async def served(self) -> set[str]:
        return set(await self.stats())


async def test_a_proxy_goes_on_if_its_process_cannot_be_asked(tmp_path: Path) -> None:
    process = Hanging()
    proxies = made(tmp_path, process)
    await proxies.open()
    first = await proxies.add("web", "127.0.0.1:0", UP)
    with pytest.raises(ProxyUnavailable):
        await proxies.change("web", first.listen, "127.0.0.1:10")
    assert await process.served() == {"web"}
    with pytest.raises(ProxyUnavailable):
        await proxies.remove("web")
    assert await process.served() == {"web"}
    assert [(one.listen, one.upstream) for one in await proxies.records()] == [(first.listen, UP)]
    socket.create_connection(parse_address(first.listen)).close()
    proxies.close()


async def test_names_of_proxies_are_those_that_clients_of_toxiproxy_use(tmp_path: Path) -> None:
    proxies = made(tmp_path)
    await proxies.open()
    for name in ("mysql_master", "redis:6379", "Shop.api-1"):
        await proxies.add(name, "127.0.0.1:0", UP)
    assert proxies.names() == ("Shop.api-1", "mysql_master", "redis:6379")
    for bad in ("", ".", "..", "a/b", "a b", "a#b", "a@b", "ä", "x" * (limits.MAX_PROXY_NAME_LENGTH + 1)):
        with pytest.raises(UsageError, match="proxy name"):
            await proxies.add(bad, "127.0.0.1:0", UP)
    proxies.close()
