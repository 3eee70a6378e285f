"""Tests of `ProxyManager`: proxies are validated, persisted, and keep their ports across restarts."""

import errno
import re
import shlex
import socket
from pathlib import Path

import pytest
from cryptography import x509

from raftchaos.common import limits
from raftchaos.common.errors import (
    Conflict,
    DataCorrupt,
    HostEnvironmentError,
    NotFound,
    ProxyUnavailable,
    Refused,
    UsageError,
)
from raftchaos.common.identity.certificates import load_certificates
from raftchaos.common.network.address import parse_address
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.tls.server_certificates import write_certificate

UPSTREAM = "127.0.0.1:9"


class SurvivingDataPlane(FakeDataPlane):
    """A data plane that has outlived its main process and still holds `sockets`."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.sockets: dict[str, socket.socket] = {}
        self.removed: list[str] = []
        self.added: dict[str, HasFileno] = {}

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        await super().add_proxy(proxy, sock)
        self.added[proxy.name] = sock

    async def take_sockets(self) -> dict[str, HasFileno]:
        return {name: sock.dup() for name, sock in self.sockets.items()}

    async def remove_proxy(self, name: str) -> None:
        self.removed.append(name)
        await super().remove_proxy(name)


def make_manager(folder: Path, control: FakeDataPlane | None = None, **options: object) -> ProxyManager:
    return ProxyManager(folder, control=control or SurvivingDataPlane(), **options)  # type: ignore[arg-type]


async def test_a_proxy_listens_and_keeps_its_port_after_a_restart(tmp_path: Path) -> None:
    changes: list[int] = []
    proxies = make_manager(tmp_path, on_change=lambda: changes.append(1))
    await proxies.open()
    proxy = await proxies.add("web", "127.0.0.1:0", UPSTREAM)
    assert proxy.listen != "127.0.0.1:0"
    socket.create_connection(parse_address(proxy.listen)).close()
    assert await proxies.add("web", "127.0.0.1:0", UPSTREAM) == proxy
    assert await proxies.add("web", proxy.listen, UPSTREAM) == proxy
    assert changes == [1]
    proxies.close()
    restarted = make_manager(tmp_path)
    await restarted.open()
    assert [(record.name, record.listen, record.upstream) for record in await restarted.records()] == [
        ("web", proxy.listen, UPSTREAM)
    ]
    restarted.close()


async def test_shutdown_warnings_name_the_proxies_that_clients_use(tmp_path: Path) -> None:
    class CountingDataPlane(SurvivingDataPlane):
        async def stats(self) -> dict[str, ProxyStatistics]:
            return {"pooled": ProxyStatistics(active=2), "unused": ProxyStatistics()}

    proxies = make_manager(tmp_path, CountingDataPlane())
    await proxies.open([(name, "127.0.0.1:0", UPSTREAM, "", "") for name in ("called", "pooled", "unused")])
    called, pooled = await proxies.shutdown_warnings(["called"])
    assert called.startswith("the proxy called at 127.0.0.1:")
    assert f"closing 2 connections: point your service at {UPSTREAM} again" in pooled
    proxies.close()


async def test_configured_proxies_override_stored_ones_and_others_remain(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    await proxies.add("api", "127.0.0.1:0", UPSTREAM)
    proxies.close()
    restarted = make_manager(tmp_path)
    await restarted.open([("web", "127.0.0.1:0", "127.0.0.1:10", "", "")])
    assert {record.name: record.upstream for record in await restarted.records()} == {
        "api": UPSTREAM,
        "web": "127.0.0.1:10",
    }
    restarted.close()


async def test_a_configured_proxy_is_not_stored_and_only_hides_a_stored_one(tmp_path: Path) -> None:
    async def upstreams_with(*configured_names: str) -> dict[str, str]:
        proxies = make_manager(tmp_path)
        await proxies.open([(name, "127.0.0.1:0", "127.0.0.1:10") for name in configured_names])
        proxies.close()
        return {record.name: record.upstream for record in await proxies.records()}

    first = make_manager(tmp_path)
    await first.add("web", "127.0.0.1:0", UPSTREAM)
    first.close()
    assert await upstreams_with("web", "cache") == {"web": "127.0.0.1:10", "cache": "127.0.0.1:10"}
    assert await upstreams_with() == {"web": UPSTREAM}


async def test_a_running_proxy_process_gives_the_sockets_back(tmp_path: Path) -> None:
    control = SurvivingDataPlane()
    proxies = make_manager(tmp_path, control)
    await proxies.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    (record,) = await proxies.records()
    proxies.close()
    control.sockets = {"web": listen_on(record.listen), "gone": listen_on("127.0.0.1:0")}
    restarted = make_manager(tmp_path, control)
    await restarted.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    assert (await restarted.records())[0].listen == record.listen
    assert control.removed == ["gone"]
    assert control.added["web"].fileno() > 0
    restarted.close()
    for sock in control.sockets.values():
        sock.close()


async def test_a_port_in_use_is_named(tmp_path: Path) -> None:
    taken = listen_on("127.0.0.1:0")
    address = f"127.0.0.1:{taken.getsockname()[1]}"
    proxies = make_manager(tmp_path)
    await proxies.open()
    with pytest.raises(HostEnvironmentError, match=address):
        await proxies.add("web", address, UPSTREAM)
    assert proxies.names() == ()
    with pytest.raises(HostEnvironmentError, match=address):
        await proxies.open([("web", address, UPSTREAM, "", "")])
    taken.close()


async def test_a_stored_proxy_whose_port_is_taken_does_not_prevent_the_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with listen_on("127.0.0.1:0") as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
    first = make_manager(tmp_path)
    await first.open()
    await first.add("old", address, UPSTREAM)
    await first.add("web", "127.0.0.1:0", UPSTREAM)
    first.close()
    with listen_on(address):
        restarted = make_manager(tmp_path)
        await restarted.open()
        assert restarted.names() == ("web",)
        assert "the proxy old is not listening" in caplog.text
        assert ["the proxy old" in problem for problem in restarted.problems()] == [True]
        restarted.close()
    third = make_manager(tmp_path)
    await third.open()
    assert third.names() == ("old", "web"), "its port is free again"
    third.close()


async def test_an_automatically_assigned_port_is_replaced_when_it_is_taken(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    proxy = await proxies.add("web", "127.0.0.1:0", UPSTREAM)
    proxies.close()
    other_listener = listen_on(proxy.listen)
    restarted = make_manager(tmp_path)
    await restarted.open()
    assert (await restarted.records())[0].listen != proxy.listen
    restarted.close()
    other_listener.close()


async def test_a_certificate_is_persisted_and_an_invalid_one_is_refused(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    for files in (("/none.crt", "/none.key"), ("/none.crt", ""), ("relative", "relative")):
        with pytest.raises(UsageError, match=r"none\.crt|both|absolute"):
            await proxies.add("web", "127.0.0.1:0", UPSTREAM, *files)
    assert proxies.names() == ()
    files = write_certificate(tmp_path)
    proxy = await proxies.add("web", "127.0.0.1:0", UPSTREAM, *files)
    assert await proxies.add("web", proxy.listen, UPSTREAM, *files) == proxy
    with pytest.raises(Conflict):
        await proxies.add("web", proxy.listen, UPSTREAM)
    proxies.close()
    restarted = make_manager(tmp_path)
    await restarted.open()
    assert (await restarted.records())[0].certificate == files[0]
    restarted.close()


@pytest.mark.parametrize(
    ("name", "listen", "upstream"),
    [
        ("W eb", "127.0.0.1:0", UPSTREAM),
        ("", "127.0.0.1:0", UPSTREAM),
        ("x" * 64, "127.0.0.1:0", UPSTREAM),
        ("web", "127.0.0.1", UPSTREAM),
        ("web", ":80", UPSTREAM),
        ("web", "127.0.0.1:65536", UPSTREAM),
        ("web", "::1:80", UPSTREAM),
        ("web", "127.0.0.1:0", "127.0.0.1:0"),
        ("web", "127.0.0.1:9101", "127.0.0.1:9101"),
        ("web", "0.0.0.0:9101", "127.0.0.1:9101"),
        ("web", "localhost:9101", "127.0.0.1:9101"),
        ("web", "127.0.0.1:0", "nowhere"),
        ("web", "127.0.0.1:0", "host:-1"),
        ("web", "127.0.0.1:0", "\ud800:1"),
    ],
)
async def test_invalid_names_and_addresses_are_refused(tmp_path: Path, name: str, listen: str, upstream: str) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    with pytest.raises(UsageError, match=r"found|must have different addresses"):
        await proxies.add(name, listen, upstream)


async def test_a_name_with_other_values_is_a_conflict(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    with pytest.raises(Conflict, match="web"):
        await proxies.add("web", "127.0.0.1:0", "127.0.0.1:10")
    proxies.close()


async def test_removal_is_refused_while_a_run_is_on_it(tmp_path: Path) -> None:
    used = {"proxy:web"}
    control = SurvivingDataPlane()
    proxies = make_manager(tmp_path, control, in_use=used.__contains__)
    await proxies.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    (record,) = await proxies.records()
    with pytest.raises(Refused, match="web"):
        await proxies.remove("web")
    used.clear()
    await proxies.remove("web")
    assert proxies.names() == ()
    listen_on(record.listen).close()
    with pytest.raises(NotFound, match="web"):
        await proxies.remove("web")
    restarted = make_manager(tmp_path)
    await restarted.open()
    assert restarted.names() == ()


async def test_a_generated_certificate_stays_the_same_after_a_restart(tmp_path: Path) -> None:
    """Running programs already trust the certificate."""
    port = free_port()
    arguments = ("pay", f"127.1.0.1:{port}", f"https://API.pay.test:{port}", "auto")
    proxies = make_manager(tmp_path)
    await proxies.open()
    proxy = await proxies.add(*arguments)
    assert await proxies.add(*arguments) == proxy
    proxies.close()
    control = SurvivingDataPlane()
    restarted = make_manager(tmp_path, control)
    await restarted.open()
    assert restarted.records_without_stats() == (proxy.to_record(),)
    restarted.close()
    certificate, expired, wrong = load_certificates(proxy.own_certificate.encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["api.pay.test"]
    assert expired.subject == expired.issuer  # This is the certificate that signed it.
    for leaf in (certificate, wrong):
        assert not leaf.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    file = tmp_path / "certificates" / "api.pay.test.pem"
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.parametrize(
    ("listen", "upstream", "key", "message"),
    [
        ("127.1.0.1:443", "api.pay.test:443", "", "requires an https:// service address with a host name"),
        ("127.1.0.1:443", "https://192.0.2.1", "", "requires an https:// service address with a host name"),
        ("127.1.0.1:443", "https://api.pay.test", "/tls.key", "and no key file"),
        ("0.0.0.0:443", "https://api.pay.test", "", "expected a loopback address"),
    ],
)
async def test_invalid_settings_for_a_generated_certificate_are_refused(
    tmp_path: Path, listen: str, upstream: str, key: str, message: str
) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    with pytest.raises(UsageError, match=re.escape(message)):
        await proxies.add("pay", listen, upstream, "auto", key)
    assert proxies.names() == ()


@pytest.mark.parametrize(
    ("tls", "certificate", "upstream", "message"),
    [
        ("require", "", UPSTREAM, "expected starttls or refuse"),
        ("refuse", "", "https://db.test", "for https://db.test: the service must be the HOST:PORT"),
        ("refuse", "/tls.crt", UPSTREAM, "the TLS mode 'refuse' takes no certificate"),
        ("starttls", "", UPSTREAM, "requires certificate and key files"),
        ("starttls", "auto", UPSTREAM, "requires certificate and key files"),
    ],
)
async def test_invalid_settings_for_tls_within_a_protocol_are_refused(
    tmp_path: Path, tls: str, certificate: str, upstream: str, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        await make_manager(tmp_path).add("db", "127.0.0.1:0", upstream, certificate, "", "", "", tls)


async def test_the_options_that_the_hint_for_starttls_suggests_are_accepted(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    with pytest.raises(UsageError) as caught:
        await proxies.add("db", "127.0.0.1:0", UPSTREAM, "", "", "", "", "starttls")
    openssl_command, options = re.findall(r"`(.+?)`", str(caught.value.hint))
    assert openssl_command.endswith("-out tls.crt -keyout tls.key")
    write_certificate(tmp_path)  # This writes the same two files.
    _, certificate, _, key = shlex.split(options.replace("$PWD", str(tmp_path)))
    await proxies.add("db", "127.0.0.1:0", UPSTREAM, certificate, key, "", "", "starttls")
    assert proxies.names() == ("db",)
    proxies.close()


async def test_a_privileged_port_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def denied(*_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr("raftchaos.proxy.control.listening._bind", denied)
    proxies = make_manager(tmp_path)
    await proxies.open()
    with pytest.raises(HostEnvironmentError) as caught:
        await proxies.add("pay", "127.1.0.1:443", UPSTREAM)
    assert "sudo sysctl net.ipv4.ip_unprivileged_port_start=443" in str(caught.value.hint)


async def test_the_number_of_proxies_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_PROXIES", 1)
    proxies = make_manager(tmp_path)
    await proxies.open([("web", "127.0.0.1:0", UPSTREAM, "", "")])
    with pytest.raises(Refused, match="1 proxies"):
        await proxies.add("api", "127.0.0.1:0", UPSTREAM)
    proxies.close()


def test_a_damaged_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "proxies.msgpack").write_bytes(b"x" * 40)
    with pytest.raises(DataCorrupt, match=r"proxies\.msgpack"):
        make_manager(tmp_path)


async def test_the_addresses_of_a_proxy_can_be_changed(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    first = await proxies.add("web", "127.0.0.1:0", UPSTREAM)
    port = parse_address(first.listen)[1]
    for listen, upstream, moves in (
        (first.listen, UPSTREAM, False),
        (f"localhost:{port}", UPSTREAM, False),
        (f"localhost:{port}", "127.0.0.1:10", True),
        ("127.0.0.1:0", UPSTREAM, True),
        (f"[::]:{port}", UPSTREAM, True),
    ):
        assert await proxies.addresses_differ("web", listen, upstream) is moves
    changed = await proxies.change("web", f"localhost:{port}", "127.0.0.1:10")
    assert (changed.listen, changed.upstream) == (first.listen, "127.0.0.1:10")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        with pytest.raises(HostEnvironmentError, match="cannot listen"):
            await proxies.change("web", f"127.0.0.1:{taken.getsockname()[1]}", UPSTREAM)
        unused_port = taken.getsockname()[1]
    assert [(record.listen, record.upstream) for record in await proxies.records()] == [(first.listen, "127.0.0.1:10")]
    socket.create_connection(parse_address(first.listen)).close()
    assert (await proxies.change("web", f"127.0.0.1:{unused_port}", UPSTREAM)).listen == f"127.0.0.1:{unused_port}"
    with pytest.raises(OSError):
        socket.create_connection(parse_address(first.listen))
    with pytest.raises(NotFound):
        await proxies.change("api", "127.0.0.1:0", UPSTREAM)
    with pytest.raises(UsageError):
        await proxies.change("web", "nowhere", UPSTREAM)
    proxies.close()
    restarted = make_manager(tmp_path)
    await restarted.open()
    assert [(record.listen, record.upstream) for record in await restarted.records()] == [
        (f"127.0.0.1:{unused_port}", UPSTREAM)
    ]
    restarted.close()


class HangingDataPlane(SurvivingDataPlane):
    """A data plane that removes a proxy but never confirms it, which `ProxySupervisor` reports as an error."""

    async def remove_proxy(self, name: str) -> None:
        await super().remove_proxy(name)
        raise ProxyUnavailable("it does not answer")

    async def served(self) -> set[str]:
        return set(await self.stats())


async def test_a_proxy_is_unchanged_if_the_data_plane_does_not_respond(tmp_path: Path) -> None:
    process = HangingDataPlane()
    proxies = make_manager(tmp_path, process)
    await proxies.open()
    first = await proxies.add("web", "127.0.0.1:0", UPSTREAM)
    with pytest.raises(ProxyUnavailable):
        await proxies.change("web", first.listen, "127.0.0.1:10")
    assert await process.served() == {"web"}
    with pytest.raises(ProxyUnavailable):
        await proxies.remove("web")
    assert await process.served() == {"web"}
    assert [(record.listen, record.upstream) for record in await proxies.records()] == [(first.listen, UPSTREAM)]
    socket.create_connection(parse_address(first.listen)).close()
    proxies.close()


async def test_names_of_proxies_are_those_that_clients_of_toxiproxy_use(tmp_path: Path) -> None:
    proxies = make_manager(tmp_path)
    await proxies.open()
    for name in ("mysql_master", "redis:6379", "Shop.api-1"):
        await proxies.add(name, "127.0.0.1:0", UPSTREAM)
    assert proxies.names() == ("Shop.api-1", "mysql_master", "redis:6379")
    for invalid_name in ("", ".", "..", "a/b", "a b", "a#b", "a@b", "ä", "x" * (limits.MAX_PROXY_NAME_LENGTH + 1)):
        with pytest.raises(UsageError, match="proxy name"):
            await proxies.add(invalid_name, "127.0.0.1:0", UPSTREAM)
    proxies.close()
