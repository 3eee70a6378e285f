"""The object behind the pytest fixture `raftchaos`, and the types that tests use in annotations.

All methods can be called from synchronous and asynchronous tests alike. They block.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from raftchaos.capture.process import ProcessOptions, Stream
from raftchaos.capture.unavailable import CaptureUnavailable
from raftchaos.testing.captured_command import CapturedCommand, run_captured
from raftchaos.testing.injection import Fault, FaultInjector, NoEffectWarning, Proxy, ProxyFault
from raftchaos.testing.shared_peer import Member

__all__ = ["CaptureUnavailable", "CapturedCommand", "Chaos", "Fault", "NoEffectWarning", "Proxy", "ProxyFault"]


class Chaos(FaultInjector):
    """The fixture `raftchaos`, which opens proxies and injects faults."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self._proxy_numbers = itertools.count(1)
        """A counter that keeps proxy names unique, since a test and a fixture may choose the same name."""

    @contextmanager
    def proxy(self, name: str, upstream: str, *, listen: str = "127.0.0.1:0", **files: str) -> Iterator[Proxy]:
        """Run a TCP proxy for the duration of the block. The program under test connects to the proxy's `address`.

        Args:
            upstream: The server to relay to, as HOST:PORT or https://HOST.
            listen: The address to listen on. Port 0 selects a free port.
            files: Further options for `Client.add_proxy`, most of which are file paths. Pass `certificate` and `key` to
                terminate TLS. If the upstream is a cluster such as Kafka, pass a port range as `cluster`. Each server
                of the cluster then gets its own proxy on a port in that range.

        Raises:
            HostEnvironmentError: The proxy cannot listen on the address.
            UsageError: An argument is invalid.
        """
        unique_name = f"{name}-{self._member.number}-{next(self._proxy_numbers)}"
        proxy_info = self.call_api(lambda client: client.add_proxy(unique_name, listen, upstream, **files))
        proxy = Proxy(self, unique_name, proxy_info.listen, name)
        try:
            yield proxy
        finally:
            self._revert_abandoned_tasks()
            self.call_api(lambda client: client.remove_proxy(unique_name))

    @contextmanager
    def exec(
        self,
        command: Sequence[str | Path],
        *,
        hosts: Iterable[str] = (),
        env: Mapping[str, str] | None = None,
        cwd: str | Path | None = None,
        stdout: Stream = None,
        stderr: Stream = None,
    ) -> Iterator[CapturedCommand]:
        """Run a program for the duration of the block, with a proxy in front of each local server that it connects to.

        The program needs no changes; see docs/explanations/scan.md. The block's end stops it with all of its
        descendants.

        Args:
            hosts: Further destinations that get a proxy, as HOST or HOST:PORT.
            env: The program's whole environment. The default is that of the test.
            stdout: An open file for the program's output. By default, pytest captures it. `stderr` is similar.

        Raises:
            CaptureUnavailable: This machine does not support capture.
            UsageError: The program cannot be started, or a host is invalid.
        """
        options = ProcessOptions(env, None if cwd is None else Path(cwd), stdout=stdout, stderr=stderr)
        with run_captured(self, list(map(str, command)), hosts, options) as captured_command:
            try:
                yield captured_command
            finally:
                self._revert_abandoned_tasks()
