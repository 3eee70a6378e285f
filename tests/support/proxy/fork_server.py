"""A fork server that starts proxy processes without paying for their imports each time.

Importing the proxy takes about 0.3 s of CPU time, which is more than most tests of a real proxy process need for
everything else. The fork server imports it once and forks for each request, so every test still gets a new process.

`multiprocessing` has such a server too, but it cannot be stopped and its children skip the exit handlers, one of which
saves the coverage data.
"""

import contextlib
import gc
import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from subprocess import PIPE
from typing import Self

from raftchaos.proxy import __main__ as proxy_main
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from tests.support.paths import REPOSITORY_ROOT

RESPONSE_TIMEOUT_SECONDS = 60.0
"""The first response has to wait for the imports, possibly on an overloaded machine."""


class ProxyForkServer:
    """The client's side of the fork server. A request is a line of JSON, and its response is a process ID."""

    def __init__(self, server: subprocess.Popen[str]) -> None:
        self._server = server

    @classmethod
    @contextlib.contextmanager
    def open(cls) -> Iterator[Self]:
        """Run a fork server, which exits at the end of its input."""
        command = [sys.executable, "-m", __name__]
        with subprocess.Popen(command, cwd=REPOSITORY_ROOT, stdin=PIPE, stdout=PIPE, text=True) as server:
            yield cls(server)

    def start(self, socket_path: Path, log_path: Path | None, arguments: Sequence[str] = ()) -> ProxyProcessHandle:
        """Start a proxy process, as `ProxyProcessHandle.start` does."""
        assert self._server.stdout is not None
        request = [os.path.abspath(log_path or os.devnull), "--socket", os.path.abspath(socket_path), *arguments]
        print(json.dumps(request), file=self._server.stdin, flush=True)
        readable, _, _ = select.select([self._server.stdout], [], [], RESPONSE_TIMEOUT_SECONDS)
        assert readable, f"the fork server did not respond within {RESPONSE_TIMEOUT_SECONDS:g} s"
        return ProxyProcessHandle(int(self._server.stdout.readline()), None)


def _run_proxy(log_path: str, *arguments: str) -> int:
    """Turn a child of the fork server into a proxy process, and return its exit code."""
    os.setsid()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with open(os.devnull, "rb") as no_input, open(log_path, "ab") as log_file:
        os.dup2(no_input.fileno(), sys.stdin.fileno())
        os.dup2(log_file.fileno(), sys.stdout.fileno())
        os.dup2(log_file.fileno(), sys.stderr.fileno())
    sys.argv[1:] = arguments
    return proxy_main.main()


def _serve() -> int:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel reaps the children.
    gc.freeze()  # Otherwise, each child's first collection would copy all memory.
    for line in sys.stdin:
        pid = os.fork()
        if pid == 0:
            return _run_proxy(*json.loads(line))
        print(pid, flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(_serve())
