"""Tests that a resource leak fails the test that caused it, and no other."""

import asyncio
import os
import ssl
import subprocess
import sys
from pathlib import Path

from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import connections_finish_closing

LEAKY_TESTS = """
import logging, socket
import pytest

def leaked_socket():
    cycle = [socket.socket()]
    cycle.append(cycle)  # Like a transport, it is freed only by the garbage collector.
    return cycle

@pytest.fixture
def leaky():
    return leaked_socket()

def test_leak_in_the_body():
    leaked_socket()

def test_leak_in_a_fixture(leaky):
    pass

def test_leak_held_by_a_log_record():
    logging.error("%s", leaked_socket())

def test_innocent():
    import gc
    gc.collect()
"""


def test_only_the_tests_that_leak_fail(tmp_path: Path) -> None:
    file = tmp_path / "test_leaky.py"
    file.write_text(LEAKY_TESTS)
    options = [
        "-p",
        "tests.support.leaks",
        "--disable-plugin-autoload",
        "-p",
        "no:cacheprovider",
        "-W",
        "error",
        "-rfE",
    ]
    result = subprocess.run(
        [sys.executable, "-m", "pytest", *options, str(file)],
        cwd=Path(__file__).parents[3],
        env={**os.environ, "PYTEST_ADDOPTS": ""},  # Options for plugins would be errors without those plugins.
        capture_output=True,
        text=True,
        check=False,
    )
    summary = [line for line in result.stdout.splitlines() if line.startswith(("ERROR ", "FAILED "))]
    blamed = [line.split()[1].partition("::")[2] for line in summary if "::" in line]
    assert blamed == ["test_leak_in_the_body", "test_leak_in_a_fixture", "test_leak_held_by_a_log_record"], (
        result.stdout
    )
    assert "unclosed <socket.socket" in result.stdout


async def test_both_ends_of_a_tls_connection_finish_closing(tmp_path: Path) -> None:
    certificate, key = write_certificate(tmp_path, "localhost")
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(certificate, key)
    async with connections_finish_closing():
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=server_context)
        address = server.sockets[0].getsockname()
        client_context = ssl.create_default_context(cafile=certificate)
        _, writer = await asyncio.open_connection(*address, ssl=client_context, server_hostname="localhost")
        client_socket = writer.get_extra_info("socket")
        writer.close()
        server.close()
        assert client_socket.fileno() != -1
    assert client_socket.fileno() == -1
