"""A pytest plugin that keeps a test from reaching beyond loopback, and fails the test if it tries.

It guards the tests of `make test`, and those with the marker `loopback_only`. For them, DNS is down.

An audit hook (PEP 578) refuses the calls of Python's sockets. It cannot see child processes or uvloop, so with the
rights of root, as in CI, the test also runs in a `PrivateNetwork`, which no packet leaves.
"""

import contextlib
import errno
import functools
import ipaddress
import socket
import sys
from collections.abc import Generator
from typing import Any, Final

import pytest

from tests.support.paths import REPOSITORY_ROOT
from tests.support.private_network import PrivateNetwork

LINK_LOCAL_HOST: Final = "fe80::1"
"""An address to test the guards with. It names no link, so no packet can go there even if a guard fails."""
LINK_LOCAL_ADDRESS: Final = f"[{LINK_LOCAL_HOST}]:80"

_GUARDED_FOLDERS: Final = tuple(REPOSITORY_ROOT / "tests" / name for name in ("unit", "simulation", "verdicts"))
_SENDING_EVENTS: Final = frozenset({"socket.connect", "socket.sendto", "socket.sendmsg"})
_LOOKUP_EVENTS: Final = frozenset({"socket.getaddrinfo", "socket.gethostbyname"})

_refused_hosts: set[str] | None = None
"""The hosts that the running test has tried to reach, or None while no guarded test runs."""


def _is_loopback(host: str) -> bool:
    """Return whether a connection to a host stays on loopback, as one to a wildcard address does."""
    address = _parse_address(host)
    if address is None:
        return host.lower() in ("", "localhost")
    return address.is_loopback or address.is_unspecified


def _parse_address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an address in any of the forms that the C library accepts, such as `0x7f.1`. Return None for a name."""
    with contextlib.suppress(OSError, ValueError):
        return ipaddress.IPv4Address(socket.inet_aton(host))
    with contextlib.suppress(ValueError):
        address = ipaddress.IPv6Address(host)
        return address.ipv4_mapped or address
    return None


def _text(host: str | bytes | None) -> str:
    return host.decode(errors="replace") if isinstance(host, bytes) else host or ""


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if _refused_hosts is None:
        return
    if event in _LOOKUP_EVENTS:
        host = _text(arguments[0])
        if _parse_address(host) is None and not _is_loopback(host):
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
    elif event in _SENDING_EVENTS:
        sender, address = arguments
        if sender.family not in (socket.AF_INET, socket.AF_INET6) or address is None:
            return
        only_looks_up_a_route = event == "socket.connect" and sender.type == socket.SOCK_DGRAM
        host = _text(address[0])
        if not only_looks_up_a_route and not _is_loopback(host):
            _refused_hosts.add(host)
            raise OSError(errno.ENETUNREACH, f"this test may not reach {host}")


@functools.cache
def _private_network() -> PrivateNetwork | None:
    """Return the namespace of this process's guarded tests, or None if the user or the system cannot have one."""
    try:
        return PrivateNetwork()
    except OSError:
        return None


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker `loopback_only`, and install the audit hook."""
    config.addinivalue_line("markers", "loopback_only: fails if it reaches beyond loopback, as a unit test does")
    sys.addaudithook(_audit)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Guard a test, from the setup of its fixtures to their teardown."""
    global _refused_hosts
    if not item.get_closest_marker("loopback_only") and not any(map(item.path.is_relative_to, _GUARDED_FOLDERS)):
        return (yield)
    network = _private_network()
    with contextlib.nullcontext() if network is None else network.entered():
        _refused_hosts = set()
        try:
            return (yield)
        finally:
            _refused_hosts = None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None]:
    """Fail the teardown of a test that has tried to reach beyond loopback, even if it has handled the error."""
    yield
    if _refused_hosts is None:
        return
    network = _private_network()
    hosts = _refused_hosts if network is None else _refused_hosts | network.take_destinations()
    if hosts:
        pytest.fail(f"This test tried to reach {', '.join(sorted(hosts))}, but may use only loopback.", pytrace=False)
