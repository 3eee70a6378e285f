"""Runs `raftchaos console` for the tests of the web console."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Callable, Iterator

from tests.support.processes.cluster_driver import Cluster

ConsoleLinkFactory = Callable[[Cluster], str]
"""The type of the `link` fixture, which starts a console for a cluster and returns its URL."""


@contextlib.contextmanager
def running_console(cluster: Cluster) -> Iterator[str]:
    """Run the console for the running peers of a cluster, and yield its one-time link."""
    peers = ",".join(f"127.0.0.1:{peer.api}" for peer in cluster.running())
    command = [sys.executable, "-m", "raftchaos.cli.main", "console", "--no-browser", "--peer", peers]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            yield process.stdout.readline().strip()
        finally:
            process.kill()
