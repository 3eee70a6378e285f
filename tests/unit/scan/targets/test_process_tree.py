"""Tests of which threads count as the only event loop of a service."""

import contextlib
import select
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from raftchaos.scan.targets.process_tree import is_only_event_loop


@contextlib.contextmanager
def server(waits_with: str, listener: socket.socket | None, prelude: str = "") -> Iterator[int]:
    """Run a process that has a listening socket, if there is one, and yield its ID."""
    code = f"{prelude}\nimport select; waiter = select.{waits_with}(); print(flush=True); input()"
    descriptors = [] if listener is None else [listener.fileno()]
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=descriptors
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        try:
            yield process.pid
        finally:
            process.kill()


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


def test_only_the_main_thread_of_a_running_process_is_its_event_loop(listener: socket.socket) -> None:
    with server("epoll", listener) as process_id:
        assert is_only_event_loop(process_id, process_id)
        assert not is_only_event_loop(process_id, process_id + 1)
    assert not is_only_event_loop(process_id, process_id)


def test_a_synchronous_worker_is_no_event_loop(listener: socket.socket) -> None:
    with server("poll", listener) as process_id:
        assert not is_only_event_loop(process_id, process_id)


def test_one_of_several_workers_is_not_the_only_one(listener: socket.socket) -> None:
    with server("epoll", listener) as first, server("epoll", listener), server("epoll", None) as without_port:
        assert not is_only_event_loop(first, first)
        assert not is_only_event_loop(without_port, without_port)


def test_a_process_whose_child_serves_too_is_not_the_only_one(listener: socket.socket) -> None:
    fork = "import os\nif os.fork() == 0: os.read(0, 1); os._exit(0)"
    with server("epoll", listener, fork) as parent:
        assert not is_only_event_loop(parent, parent)


def test_an_unknown_runtime_may_serve_requests_on_other_threads(listener: socket.socket) -> None:
    with (
        select.epoll() as waiter,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno(), waiter.fileno()]) as process,
    ):
        assert not is_only_event_loop(process.pid, process.pid)
