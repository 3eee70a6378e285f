"""Tests of the system calls that raftchaos makes without Python's wrappers."""

import os
import select
import signal
import subprocess

import pytest

from raftchaos.common.system import syscalls


def test_a_process_is_signaled_and_watched_through_its_descriptor() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        pidfd = syscalls.pidfd_open(process.pid)
        try:
            assert select.select([pidfd], [], [], 0)[0] == []
            syscalls.pidfd_send_signal(pidfd, signal.SIGTERM)
            assert select.select([pidfd], [], [], 30)[0] == [pidfd]
            assert process.wait(30) == -signal.SIGTERM
            with pytest.raises(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd, signal.SIGTERM)
        finally:
            os.close(pidfd)


def test_a_process_id_that_overflows_names_no_process() -> None:
    with pytest.raises(ProcessLookupError):
        syscalls.pidfd_open(2**32 + os.getpid())


def test_a_file_in_memory_keeps_its_data_and_is_not_inherited() -> None:
    with open(syscalls.memfd_create("test"), "w+b") as file:
        file.write(b"data")
        file.seek(0)
        assert file.read() == b"data"
        assert not os.get_inheritable(file.fileno())
