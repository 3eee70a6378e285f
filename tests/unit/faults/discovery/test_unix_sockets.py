"""Which Unix sockets of a process discovery reports."""

import os
import socket
import subprocess
import sys
import uuid
from collections.abc import Sequence

import pytest

from raftchaos.faults.discovery.unix_sockets import paths_held_by, read_socket_paths
from raftchaos.faults.netstack.netns import own_namespace

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="discovery needs Linux")


def paths_of_process_with(sockets: Sequence[socket.socket]) -> tuple[str, ...]:
    """Return the paths that are reported for a process which holds only these sockets."""
    descriptors = [held.fileno() for held in sockets]
    with subprocess.Popen(
        ["cat"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=descriptors
    ) as process:
        return paths_held_by([process.pid], read_socket_paths(own_namespace()))


def test_a_client_and_its_server_both_have_the_path() -> None:
    name = f"database-{uuid.uuid4()}"
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        server.bind(f"\0{name}")
        server.listen()
        client.connect(f"\0{name}")
        with server.accept()[0]:
            assert paths_of_process_with([client]) == (f"@{name}",)
            assert paths_of_process_with([server]) == (f"@{name}",)


def test_pairs_and_datagrams_do_not_count() -> None:
    left, right = socket.socketpair()
    with left, right, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(f"\0log-{os.getpid()}")
        assert paths_of_process_with([left, right, log]) == ()
