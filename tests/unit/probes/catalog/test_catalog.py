"""Tests that a probe type needs only its declaration, and that no other module knows the types by name."""

import ast
import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

import raftchaos
from raftchaos.common import limits
from raftchaos.common.network.address import parse_address
from raftchaos.measurements.probe_failures import (
    AddressForbidden,
    ClosedWithoutResponse,
    ProbeFailure,
    ResponseTimeout,
    TextNotFound,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.catalog.base import Check, Network, PolledExpected
from raftchaos.probes.catalog.tcp import TcpParameters
from raftchaos.probes.probers.simple import SimpleProber
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.runner import run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe

PACKAGE = Path(raftchaos.__file__).parent
PACKAGES_WITHOUT_PROBES = {"common", "raft", "measurements", "proxy", "capture", "reports", "scan"}
"""The packages in which "http" and "tcp" can only be protocols."""


def is_probe_name(node: ast.expr | None) -> bool:
    """Return whether an expression is a type's name, as a string or as `MODULE.PROBE.type`."""
    match node:
        case ast.Constant(value=name):
            return name in PROBES
        case ast.Attribute(value=ast.Attribute(attr="PROBE"), attr="type"):
            return True
    return False


def lines_with_probe_names(source: str) -> Iterator[int]:
    """Yield the lines that list probe types, or that compare the type of a probe with a string."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Tuple(elts=items) | ast.List(elts=items) | ast.Set(elts=items) | ast.Dict(keys=items):
                if len(items) > 1 and all(map(is_probe_name, items)):
                    yield node.lineno
            case ast.Compare(left=ast.Attribute(attr="type"), comparators=[ast.Constant() as name]):
                if is_probe_name(name):
                    yield node.lineno


@pytest.mark.parametrize(
    "source",
    ['TYPES = ("http", "tcp")', "{http.PROBE.type: 1, tcp.PROBE.type: 2}", 'probe.type != "traffic"'],
)
def test_probe_names_are_recognized(source: str) -> None:
    assert list(lines_with_probe_names(source)) == [1]


def test_only_the_catalog_lists_probe_types() -> None:
    files = [
        file
        for file in PACKAGE.rglob("*.py", recurse_symlinks=True)
        if file.relative_to(PACKAGE).parts[0] not in PACKAGES_WITHOUT_PROBES
        and file != PACKAGE / "probes/catalog/__init__.py"
    ]
    assert PACKAGE / "cli/main.py" in files
    places = [f"{file}:{line}" for file in files for line in lines_with_probe_names(file.read_text())]
    assert places == [], "ask for a trait of `ProbeType` instead"


@pytest.mark.parametrize("name", PROBES)
def test_a_declaration_has_the_name_of_its_module(name: str) -> None:
    assert probe_type(name).type == name


async def check_pong(parameters: TcpParameters, _: PolledExpected, network: Network) -> ProbeFailure | None:
    answer = await network.exchange(parameters.address, b"PING\n", until=b"\n")
    return None if answer == b"PONG\n" else TextNotFound(f"{len(answer)} bytes", "PONG")


async def failure_of(
    check: Check, address: str, *, policy: ProbePolicy | None = None, timeout_seconds: float = 20.0
) -> ProbeFailure | None:
    access = DirectAccess(policy or ProbePolicy())
    prober = SimpleProber(check, TcpParameters(address=address), PolledExpected(), access)
    probe = ResolvedProbe("pong", "pong", {}, {}, timeout_seconds=timeout_seconds)
    return (await run_probe_once("key", probe, prober)).failure


@contextlib.asynccontextmanager
async def server(answer: bytes, *, closes: bool) -> AsyncIterator[str]:
    """Run a server that answers one line, and yield its address."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.readline()
            writer.write(answer)
            if not closes:
                await reader.read()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listener:
        yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"


@pytest.mark.parametrize(
    ("answer", "closes", "failure"),
    [
        (b"PONG\n", False, None),
        (b"PO", True, TextNotFound("2 bytes", "PONG")),
        (b"", True, ClosedWithoutResponse()),
        (b"x" * 2 * limits.MAX_PROBE_BODY_BYTES, False, TextNotFound(f"{limits.MAX_PROBE_BODY_BYTES} bytes", "PONG")),
    ],
    ids=["complete", "cut-off", "missing", "endless"],
)
async def test_a_check_reads_an_answer(answer: bytes, closes: bool, failure: ProbeFailure | None) -> None:
    async with server(answer, closes=closes) as address:
        assert await failure_of(check_pong, address) == failure


async def test_a_check_ends_at_the_timeout() -> None:
    async with server(b"", closes=False) as address:
        assert await failure_of(check_pong, address, timeout_seconds=0.2) == ResponseTimeout(0.2)


async def test_a_check_obeys_the_address_policy() -> None:
    async with server(b"PONG\n", closes=True) as address:
        policy = ProbePolicy(blocked_ports=frozenset({parse_address(address)[1]}))
        assert isinstance(await failure_of(check_pong, address, policy=policy), AddressForbidden)


async def test_a_check_resolves_a_host() -> None:
    addresses: list[str] = []

    async def check(_parameters: TcpParameters, _expect: PolledExpected, network: Network) -> None:
        addresses.extend(await network.resolve("127.0.0.1"))

    assert await failure_of(check, "127.0.0.1:1") is None
    assert addresses == ["127.0.0.1"]
