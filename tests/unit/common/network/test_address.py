"""Tests of parsing and formatting `HOST:PORT` addresses."""

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import format_address, is_loopback, is_wildcard, parse_address


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:7480", "127.0.0.1", 7480),
        ("[::1]:80", "::1", 80),
        ("node-1.example:1", "node-1.example", 1),
        ("my_shop:8080", "my_shop", 8080),  # Docker Compose allows underscores in service names.
        ("node.example.:65535", "node.example.", 65535),
    ],
)
def test_addresses(text: str, host: str, port: int) -> None:
    assert parse_address(text) == (host, port)
    assert format_address(host, port) == text


@pytest.mark.parametrize(
    "text",
    [
        *("", "host", ":80", "host:", "host:0", "host:65536", "host:-1", "host:８０", "::1:80", "[::1]", "[host]:80"),
        *("[::1]x:80", "ho st:80", "http://a:1", "user@host:80", "host/path:80", "host\n:80", f"{'a' * 254}:80"),
    ],
)
def test_invalid_addresses_are_refused(text: str) -> None:
    with pytest.raises(UsageError, match="--listen, expected"):
        parse_address(text, what="--listen")


def test_port_zero_is_accepted_on_request() -> None:
    assert parse_address("127.0.0.1:0", any_port=True) == ("127.0.0.1", 0)


def test_loopback_and_wildcard_hosts_are_recognized() -> None:
    assert [host for host in ("localhost", "127.0.0.9", "::1", "10.0.0.1", "shop") if is_loopback(host)] == [
        "localhost",
        "127.0.0.9",
        "::1",
    ]
    assert [host for host in ("0.0.0.0", "::", "127.0.0.1", "shop") if is_wildcard(host)] == ["0.0.0.0", "::"]
