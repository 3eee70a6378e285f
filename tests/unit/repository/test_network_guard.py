"""Tests of the plugin that keeps tests on loopback."""

import os
import re
import socket
import subprocess
import sys

import pytest

from raftchaos.common.network import address
from tests.support.paths import REPOSITORY_ROOT

# 192.0.2.0/24 and 2001:db8::/32 are reserved for documentation.
TESTS = """
import contextlib, socket, subprocess, sys
import pytest

pytestmark = pytest.mark.loopback_only

def test_loopback():
    with socket.create_server(("127.0.0.1", 0)) as server:
        socket.create_connection(("localhost", server.getsockname()[1])).close()

def test_dns_is_down():
    with pytest.raises(socket.gaierror) as error:
        socket.getaddrinfo("shop.example", 80)
    assert error.value.errno == socket.EAI_AGAIN

def test_tcp():
    with contextlib.suppress(OSError):
        socket.create_connection(("192.0.2.1", 80))

def test_udp():
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sender, contextlib.suppress(OSError):
        sender.sendto(b"", ("2001:db8::1", 9))

def test_child():
    code = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('192.0.2.2', 9))"
    subprocess.run([sys.executable, "-c", code], check=True)
"""


def blamed_hosts(tmp_path, selection):
    """Run some of `TESTS`, which must pass, and return the host that the plugin blames each one for."""
    file = tmp_path / "test_guarded.py"
    file.write_text(TESTS)
    options = ["--disable-plugin-autoload", "-p", "tests.support.network_guard", "-p", "no:cacheprovider"]
    output = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "-k", selection, str(file)],
        cwd=REPOSITORY_ROOT,
        env={**os.environ, "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    assert re.search(r"= \d+ passed", output), output
    return dict(re.findall(r"teardown of (\w+) _+\nThis test tried to reach (\S+),", output))


def test_a_test_that_reaches_beyond_loopback_fails_although_it_handles_the_error(tmp_path):
    assert blamed_hosts(tmp_path, "not test_child") == {"test_tcp": "192.0.2.1", "test_udp": "2001:db8::1"}


@pytest.mark.root
def test_the_packets_of_a_child_process_are_noticed(tmp_path):
    assert "outside" in dict(socket.if_nameindex()).values()
    assert blamed_hosts(tmp_path, "test_child") == {"test_child": "192.0.2.2"}


def test_only_the_test_of_the_classification_names_a_metadata_address():
    hosts = {".".join(["169.254"] * 2), *address._CLOUD_METADATA_ADDRESSES}
    files = [file for folder in ("tests", "benchmarks") for file in (REPOSITORY_ROOT / folder).rglob("*.py")]
    naming_files = [file.name for file in files if any(map(file.read_text().__contains__, hosts))]
    assert naming_files == ["test_catalog_response_checks.py"]
