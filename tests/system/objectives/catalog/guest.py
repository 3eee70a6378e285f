"""The program inside the virtual machine, which uses up the resources of its host one after the other.

It sends what node_exporter reports before each, and when the kernel refuses. Some of these limits exist only once for
a whole machine, so no namespace would do.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import contextlib
import errno
import itertools
import os
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from http.client import HTTPConnection
from pathlib import Path

from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.virtual_machine import send_to_host
from tests.support.services.real_servers import reachable
from tests.system.power.virtual_machine import DISK

PORT = 9100
NOBODY = 65534
COLLECTORS = ("conntrack", "filefd", "filesystem", "meminfo")
MEMORY_USER = """
import sys
open("/proc/self/oom_score_adj", "w").write("1000")
blocks = []
for line in sys.stdin:
    blocks.append(b"x" * 2**22)
    print(flush=True)
"""


class Exporter:
    """A running node_exporter. Its one connection still works when the kernel refuses new ones."""

    def __init__(self, program: str) -> None:
        options = ["--collector.disable-defaults", *(f"--collector.{name}" for name in COLLECTORS)]
        options.append("--collector.filesystem.mount-points-exclude=^/(dev|proc|sys)")  # Debian also excludes /mnt.
        self._process = subprocess.Popen([program, *options, "--web.disable-exporter-metrics"])
        wait_until(lambda: reachable(PORT), 120, "node_exporter listens")
        self._connection = HTTPConnection("127.0.0.1", PORT, timeout=120)

    def scrape(self) -> str:
        self._connection.request("GET", "/metrics")
        lines = self._connection.getresponse().read().decode().splitlines()
        return "\n".join(line for line in lines if line.startswith("node_"))


@contextlib.contextmanager
def as_ordinary_user() -> Iterator[None]:
    """Give up the rights of root, who may use reserved blocks and exceed the limit on open files."""
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)


def repeat_until(error_number: int, take: Callable[[int], object]) -> None:
    """Call `take` with rising numbers as an ordinary user, until it fails with this error."""
    with as_ordinary_user():
        try:
            for number in itertools.count():
                take(number)
        except OSError as error:
            if error.errno != error_number:
                raise


def use_disk(exporter: Exporter) -> str:
    with (DISK / "filler").open("wb", buffering=0) as file:
        repeat_until(errno.ENOSPC, lambda _: file.write(bytes(2**16)))
    metrics = exporter.scrape()
    (DISK / "filler").unlink()
    return metrics


def use_inodes(exporter: Exporter) -> str:
    repeat_until(errno.ENOSPC, lambda number: (DISK / str(number)).touch())
    return exporter.scrape()


def use_files(exporter: Exporter) -> str:
    with contextlib.ExitStack() as files:
        repeat_until(errno.ENFILE, lambda _: files.enter_context(open(os.devnull, "rb")))
        return exporter.scrape()


def use_conntrack(exporter: Exporter) -> str:
    with socket.create_server(("127.0.0.1", 0)) as server, contextlib.ExitStack() as connections:
        with contextlib.suppress(TimeoutError):  # The kernel drops the packets of a connection that it cannot track.
            while True:
                connections.enter_context(socket.create_connection(server.getsockname(), 10))
                connections.enter_context(server.accept()[0])
        return exporter.scrape()


def use_memory(exporter: Exporter) -> str:
    """Return the last metrics from before the kernel killed a process for lack of memory."""
    command = [sys.executable, "-c", MEMORY_USER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        metrics = ""
        with contextlib.suppress(BrokenPipeError):
            while process.stdin.write(b"\n") and process.stdout.readline():
                latest = exporter.scrape()
                metrics = latest if process.poll() is None else metrics
    assert process.returncode == -signal.SIGKILL
    return metrics


USERS = {
    "disks": use_disk,
    "inodes": use_inodes,
    "host-files": use_files,
    "conntrack": use_conntrack,
    "host-memory": use_memory,
}


def main(program: str) -> None:
    assert Path("/proc/cmdline").read_text().count("rootfstype=hostfs"), "this must run in the virtual machine"
    Path("/run/lib").mkdir()
    Path("/run/lib/modules").symlink_to("/usr/lib/uml/modules")
    subprocess.run(["modprobe", "--dirname=/run", "nf_conntrack", "enable_hooks=1"], check=True, timeout=60)
    Path("/proc/sys/net/netfilter/nf_conntrack_max").write_text("200")
    Path("/proc/sys/fs/file-max").write_text("800")
    DISK.chmod(0o777)
    exporter = Exporter(program)
    send_to_host(idle=exporter.scrape())
    for name, use in USERS.items():
        send_to_host(exhausted=name, metrics=use(exporter))


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except (AssertionError, OSError, subprocess.SubprocessError):
        send_to_host(failed=traceback.format_exc())
