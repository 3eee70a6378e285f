"""Measure the wall time, the CPU time and the memory of a piece of work, across all processes that take part."""

import resource
import threading
import time
from collections.abc import Callable, Sequence
from typing import Self

import msgspec
import psutil

from benchmarks.processes import anonymous_mib, cpu, with_descendants
from benchmarks.suite.checks import WorkNotDone

_SAMPLE_SECONDS = 0.02
_RARE_SAMPLE_SECONDS = 1.0
_SAMPLES_PER_SEARCH = 10
"""A search for new child processes costs far more than a sample."""
_REPEAT_SECONDS = 0.25
"""A quick call is repeated for this long, so that one pause of a process does not decide its figure."""


class Measurement(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The cost of a piece of work.

    The client is a command, a program, a browser or the benchmark itself. The server is what it calls, such as the
    peers. Memory is the peak of the anonymous memory of all their processes, which leaves out mapped libraries.
    """

    wall_seconds: float
    client_cpu_seconds: float
    server_cpu_seconds: float
    client_mib: float
    server_mib: float
    operations: int | None = None
    """The number of completed operations, if the work lasts for a fixed time."""

    @property
    def cpu_seconds(self) -> float:
        """The CPU time of both sides."""
        return self.client_cpu_seconds + self.server_cpu_seconds

    @property
    def mib(self) -> float:
        """The memory of both sides."""
        return self.client_mib + self.server_mib


class Meter:
    """A context manager that measures its block.

    The CPU time of the calling thread counts as the client's.
    """

    def __init__(
        self, servers: Sequence[psutil.Process] = (), clients: Sequence[psutil.Process] = (), *, is_long: bool = False
    ) -> None:
        """Prepare to measure these running processes and their descendants.

        Args:
            is_long: Whether to sample the memory rarely, so that an idle machine stays idle.
        """
        self._sample_seconds = _RARE_SAMPLE_SECONDS if is_long else _SAMPLE_SECONDS
        self._servers = servers
        self._clients = list(clients)
        self._server_mib = 0.0
        self._client_mib = 0.0
        self._ended_children_seconds: float | None = None
        self._has_ended = threading.Event()
        self._sampler = threading.Thread(target=self._sample_memory)

    def add_child(self, pid: int) -> None:
        """Count a child process as a client. The block must have started it, and must wait for it and for no other."""
        self._clients.append(psutil.Process(pid))
        self._ended_children_seconds = _cpu_of_ended_children()

    def __enter__(self) -> Self:
        self._sampler.start()
        self._server_cpu_seconds = -cpu(self._servers)
        self._client_cpu_seconds = -cpu(self._clients) - time.thread_time()
        self._wall_seconds = -time.perf_counter()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._wall_seconds += time.perf_counter()
        self._client_cpu_seconds += time.thread_time() + cpu(self._clients)
        if self._ended_children_seconds is not None:
            self._client_cpu_seconds += _cpu_of_ended_children() - self._ended_children_seconds
        self._server_cpu_seconds += cpu(self._servers)
        self._has_ended.set()
        self._sampler.join()

    def result(self, *, repetitions: int = 1, operations: int | None = None) -> Measurement:
        """Return the cost of one of the block's `repetitions`."""
        if min(self._client_cpu_seconds, self._server_cpu_seconds) < 0:
            raise WorkNotDone("a measured process has lost its parent, and has taken its CPU time with it")
        return Measurement(
            wall_seconds=self._wall_seconds / repetitions,
            client_cpu_seconds=self._client_cpu_seconds / repetitions,
            server_cpu_seconds=self._server_cpu_seconds / repetitions,
            client_mib=self._client_mib,
            server_mib=self._server_mib,
            operations=operations,
        )

    def _sample_memory(self) -> None:
        while True:
            servers = with_descendants(self._servers)
            client_children = with_descendants(self._clients)
            for _ in range(_SAMPLES_PER_SEARCH):
                self._server_mib = max(self._server_mib, anonymous_mib(servers))
                self._client_mib = max(self._client_mib, anonymous_mib(client_children.union(self._clients)))
                if self._has_ended.wait(self._sample_seconds):
                    return


def _cpu_of_ended_children() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return children.ru_utime + children.ru_stime


def measure_repeatedly[T](call: Callable[[], T], servers: Sequence[psutil.Process]) -> tuple[Measurement, T]:
    """Return the mean cost of a quick call, and its last result."""
    repetitions = 0
    with Meter(servers) as meter:
        deadline = time.monotonic() + _REPEAT_SECONDS
        while repetitions == 0 or time.monotonic() < deadline:
            result = call()
            repetitions += 1
    return meter.result(repetitions=repetitions), result
