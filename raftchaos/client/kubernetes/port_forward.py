"""A `kubectl port-forward` to one pod, which ends with this process however that ends."""

import re
import threading
import time
from subprocess import PIPE, STDOUT
from typing import Final

from raftchaos.client.kubernetes.kubectl import Kubectl, failure_of, start_process

_START_TIMEOUT_SECONDS: Final = 15.0
_LISTENING_LINE: Final = re.compile(r"Forwarding from (127\.0\.0\.1:\d+) ")
_UNTIL_INPUT_ENDS: Final = 'exec 3<&0; { read -r _ <&3; kill 0; } & "$@" </dev/null; kill 0'
"""A shell script that ends its process group as soon as its command exits or its standard input is closed."""


class PortForward:
    """A free local port that leads to a port of a pod. It may be used from any thread."""

    def __init__(self, kubectl: Kubectl, namespace: str, pod: str, port: int) -> None:
        """Start kubectl without waiting for it. Raises OSError."""
        command = kubectl.command(f"--namespace={namespace}", "port-forward", "--address=127.0.0.1", pod, f":{port}")
        # In a session of its own, the forward survives Ctrl-C, after which a command still has to cancel its task.
        self._process = start_process(
            ["/bin/sh", "-c", _UNTIL_INPUT_ENDS, "sh", *command],
            stdin=PIPE,
            stdout=PIPE,
            stderr=STDOUT,
            start_new_session=True,
        )
        self._deadline = time.monotonic() + _START_TIMEOUT_SECONDS
        self._has_started_or_ended = threading.Event()
        self._last_line = ""
        self.local_address: str | None = None
        """`HOST:PORT`, once kubectl listens."""
        self.has_ended = False
        threading.Thread(target=self._read_output, name=f"port-forward {pod}", daemon=True).start()

    def wait(self) -> str:
        """Return the local address once kubectl listens. Raises `RaftchaosError` if it fails or takes too long."""
        if not self._has_started_or_ended.wait(self._deadline - time.monotonic()):
            self.close()
            raise failure_of(f"kubectl port-forward did not start within {_START_TIMEOUT_SECONDS:.0f} s")
        if self.local_address is None:
            raise failure_of(self._last_line)
        return self.local_address

    def close(self) -> None:
        """End kubectl, and with it all connections through it."""
        assert self._process.stdin is not None
        self.has_ended = True
        self._process.stdin.close()

    def _read_output(self) -> None:
        """Read until kubectl ends. It prints a line for each connection, and would block on a full pipe."""
        assert self._process.stdout is not None
        with self._process:
            for data in self._process.stdout:
                self._last_line = data.decode(errors="replace").strip() or self._last_line
                if listening := _LISTENING_LINE.match(self._last_line):
                    self.local_address = listening[1]
                    self._has_started_or_ended.set()
        self.has_ended = True
        self._has_started_or_ended.set()
