"""`raftchaos exec`: which hosts a program finds at the proxies of its peer."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftchaos.api.views import proxy_view
from raftchaos.cli.commands import exec as program
from raftchaos.core.ports.api_backend import ProxyRecord
from raftchaos.model.api.faults import ProxyView
from raftchaos.subprocesses import host_override
from tests.support.cli import CliResult


def proxy(listen: str, upstream: str, own: str = "") -> ProxyView:
    return ProxyView(node="a", name="a", listen=listen, upstream=upstream, stats=None, own_certificate=own)


@pytest.mark.parametrize(
    ("listen", "upstream", "own", "found"),
    [
        ("127.1.0.1:443", "https://API.pay.test", "PEM", {"api.pay.test": "127.1.0.1"}),
        ("127.1.0.1:443", "api.pay.test:443", "", {"api.pay.test": "127.1.0.1"}),
        ("127.1.0.1:443", "https://api.pay.test", "", None),  # its clients speak no TLS
        ("127.0.0.1:443", "api.pay.test:443", "", None),  # other services are there
        ("127.1.0.1:8443", "api.pay.test:443", "", None),
        ("10.0.0.1:443", "api.pay.test:443", "", None),
        ("127.1.0.1:443", "192.0.2.1:443", "", None),
        ("127.1.0.1:443", "localhost:443", "", None),
    ],
)
def test_hosts_are_found_at(
    raftchaos: Callable[..., CliResult],
    monkeypatch: pytest.MonkeyPatch,
    listen: str,
    upstream: str,
    own: str,
    found: dict[str, str] | None,
) -> None:
    become: list[object] = []
    monkeypatch.setattr(program, "call_peer", lambda *_, **__: [proxy(listen, upstream, own)])
    monkeypatch.setattr(host_override, "exec_with_overrides", lambda *given: become.extend(given))
    done = raftchaos("exec", "--", "true")
    assert (done.code == 0) is (found is not None)
    assert found is None or become[1] == found


def test_all_ports_of_a_host_are_at_one_address(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    become: list[object] = []
    monkeypatch.setattr(host_override, "exec_with_overrides", lambda *given: become.extend(given))
    web = proxy("127.1.0.1:443", "https://api.pay.test", "PEM")
    for place, code in (("127.1.0.2", 2), ("127.1.0.1", 0)):
        found = [web, proxy(f"{place}:5432", "api.pay.test:5432")]
        monkeypatch.setattr(program, "call_peer", lambda *_, found=found, **__: found)
        done = raftchaos("exec", "--", "true")
        assert done.code == code
        assert code == 0 or "api.pay.test must share one address, but listen at 127.1.0.1 and at 127.1.0.2" in done.err
    assert become[1] == {"api.pay.test": "127.1.0.1"}


def test_no_host_is_found_where_a_stranger_says(
    raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    become: list[object] = []
    monkeypatch.setattr(host_override, "exec_with_overrides", lambda *given: become.extend(given))
    his = ProxyRecord("his", "127.9.9.9:1024", "db.shop.test:1024", None, toxiproxy_name="his")
    found = [proxy("127.1.0.1:443", "https://api.pay.test", "PEM"), proxy_view("a", his, {})]
    monkeypatch.setattr(program, "call_peer", lambda *_, **__: found)
    assert raftchaos("exec", "--", "true").code == 0
    assert become[1] == {"api.pay.test": "127.1.0.1"}
