"""Tests of `raftchaos exec`: which host names it points at the proxies of its peer where capture is unavailable."""

from collections.abc import Callable

import click
import pytest

from raftchaos.api.views import proxy_view
from raftchaos.capture.unavailable import CaptureUnavailable, UnavailableReason
from raftchaos.cli.commands import exec as program
from raftchaos.client.messages.faults import ProxyView
from raftchaos.node.proxies.proxy_config import ProxyRecord
from tests.support.cli import CliResult


@pytest.fixture(autouse=True)
def _without_capture(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make capture unavailable, and start neither a peer nor a program."""

    def refuse(*_: object) -> None:
        raise CaptureUnavailable(UnavailableReason.OLD_KERNEL)

    monkeypatch.setattr(program, "exit_like", refuse)
    monkeypatch.setattr(program, "ensure_peer", lambda peers, _, for_capture: peers)
    monkeypatch.setattr(program, "exec_command", lambda *_: click.get_current_context().exit(0))


def proxy(listen: str, upstream: str, own_certificate: str = "") -> ProxyView:
    return ProxyView(
        node="a", name="a", listen=listen, upstream=upstream, stats=None, generated_certificate=own_certificate
    )


@pytest.mark.parametrize(
    ("listen", "upstream", "own_certificate", "overrides"),
    [
        ("127.1.0.1:443", "https://API.pay.test", "PEM", {"api.pay.test": "127.1.0.1"}),
        ("127.1.0.1:443", "api.pay.test:443", "", {"api.pay.test": "127.1.0.1"}),
        ("127.1.0.1:443", "https://api.pay.test", "", None),  # The proxy's clients do not use TLS.
        ("127.0.0.1:443", "api.pay.test:443", "", None),  # Other services listen on this address.
        ("127.1.0.1:8443", "api.pay.test:443", "", None),
        ("10.0.0.1:443", "api.pay.test:443", "", None),
        ("127.1.0.1:443", "192.0.2.1:443", "", None),
        ("127.1.0.1:443", "localhost:443", "", None),
        ("127.1.0.1:443", "", "", None),  # A spare port of a cluster.
    ],
)
def test_only_hosts_with_a_suitable_proxy_are_pointed_at_it(
    raftchaos: Callable[..., CliResult],
    monkeypatch: pytest.MonkeyPatch,
    listen: str,
    upstream: str,
    own_certificate: str,
    overrides: dict[str, str] | None,
) -> None:
    exec_arguments: list[object] = []
    monkeypatch.setattr(program, "call_peer", lambda *_, **__: [proxy(listen, upstream, own_certificate)])
    monkeypatch.setattr(program, "exec_with_overrides", lambda *args: exec_arguments.extend(args))
    result = raftchaos("exec", "--", "true")
    assert result.code == 0
    assert (exec_arguments[1] if exec_arguments else None) == overrides


def test_all_ports_of_a_host_are_at_one_address(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    exec_arguments: list[object] = []
    monkeypatch.setattr(program, "exec_with_overrides", lambda *args: exec_arguments.extend(args))
    web = proxy("127.1.0.1:443", "https://api.pay.test", "PEM")
    for address, code in (("127.1.0.2", 2), ("127.1.0.1", 0)):
        proxies = [web, proxy(f"{address}:5432", "api.pay.test:5432")]
        monkeypatch.setattr(program, "call_peer", lambda *_, proxies=proxies, **__: proxies)
        result = raftchaos("exec", "--", "true")
        assert result.code == code
        assert (
            code == 0 or "api.pay.test must share one address, but listen at 127.1.0.1 and at 127.1.0.2" in result.err
        )
    assert exec_arguments[1] == {"api.pay.test": "127.1.0.1"}


def test_a_proxy_created_through_the_toxiproxy_api_serves_no_host(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    exec_arguments: list[object] = []
    monkeypatch.setattr(program, "exec_with_overrides", lambda *args: exec_arguments.extend(args))
    untrusted = ProxyRecord("his", "127.9.9.9:1024", "db.shop.test:1024", None, toxiproxy_name="his")
    proxies = [proxy("127.1.0.1:443", "https://api.pay.test", "PEM"), proxy_view("a", untrusted, {})]
    monkeypatch.setattr(program, "call_peer", lambda *_, **__: proxies)
    assert raftchaos("exec", "--", "true").code == 0
    assert exec_arguments[1] == {"api.pay.test": "127.1.0.1"}
