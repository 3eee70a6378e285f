"""The base class of all probers, and the interfaces and checks that they share.

A prober runs one probe, which is a repeated check of a service.
"""

from __future__ import annotations

import asyncio
import signal
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, Final, NamedTuple, Protocol

from raftchaos.common.schema.safe_regex import TextTooLongError, search
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import (
    EvaluationTimeout,
    PatternNotMatched,
    PatternTooExpensive,
    PendingOperation,
    ProbeFailure,
    ResponseTimeout,
    TextNotFound,
    excerpt,
)
from raftchaos.probes.catalog.base import TextExpected
from raftchaos.probes.results.metric_timing import MetricReading

PROBE_CHECK_CPU_SECONDS: Final = 0.05
"""The CPU time for checking one response. It is limited because a regular expression might never finish."""


class ProbeUnavailableError(Exception):
    """A probe could not be run or its response could not be evaluated, so the state of the service is unknown."""

    def __init__(self, failure: ProbeFailure) -> None:
        super().__init__(failure)
        self.failure = failure


class ProbePolicy(NamedTuple):
    """The limits that the administrator of this peer has set for probes."""

    plugin_dir: Path | None = None
    """The directory of the commands that probes may run."""
    allow_link_local: bool = False
    """Whether probes may reach link-local addresses, such as those of cloud providers' metadata services."""
    secret_dir: Path | None = None
    """The directory of the secrets that requests may carry. It has a subdirectory for each host."""
    blocked_ports: frozenset[int] = frozenset()
    """The ports of this machine that probes must not connect to, because raftchaos itself listens on them."""


class ProbeAccess(Protocol):
    """The interface through which a prober obtains sockets, files and privileged data."""

    def start_connect(self, host: str, port: int) -> socket.socket:
        """Return a socket that has started to connect to an IP address. Raises OSError."""
        ...

    def create_worker(self, description: str) -> DedicatedThread:
        """Return a worker that runs the blocking functions of `raftchaos.probes.runtime.unprivileged_ops`.

        Args:
            description: The phrase that error messages use to refer to a call of this worker.
        """
        ...

    async def run_privileged(self, key: str) -> Any:
        """Perform the privileged operation of the probe or load with this key, and return its result.

        A privileged operation, such as reading a secret, needs the rights of the OS user that runs raftchaos.
        `raftchaos.probes.runtime.privileged_ops` defines the operation for each probe type. Raises
        ProbeUnavailableError or OSError.
        """
        ...


class Prober(ABC):
    """Runs one probe repeatedly, one check at a time. Each probe type has a subclass."""

    key = ""
    """The probe's cluster-wide ID.

    If the probe runs a command, the command receives this ID. A command that an experiment triggers as an action (a
    *hook*) can use the ID to detect that it was called twice.
    """
    timeout: asyncio.Timeout | None = None
    """The timeout of the current check."""
    measured_value: float | None = None
    """The number that the last check measured, if the probe type measures one."""
    metric_reading: MetricReading | None = None
    """The times that the last check describes, if the probe type reads metrics, which describe the past."""

    async def prepare(self, timeout_seconds: float) -> None:
        """Do the work before a check that does not count toward its latency. Raises ProbeUnavailableError.

        An implementation limits its own waits. `timeout_seconds` is the timeout of the check.
        """

    @abstractmethod
    async def check(self) -> ProbeFailure | None:
        """Run the probe once, and return its failure or None if it passed. Raises ProbeUnavailableError."""

    def pending_operation(self) -> PendingOperation | None:
        """Return the preparatory operation that the probe is waiting for, such as a DNS lookup.

        None means that the probe is waiting for the service itself. In that case, a timeout is attributed to the
        service.
        """
        return None

    def attribute_timeout(self, timeout: ResponseTimeout) -> ProbeFailure:
        """Return the failure of a check that the service did not answer in time."""
        return timeout

    async def close(self) -> None:
        """Release the prober's resources after its last check."""


class _CpuLimitInterrupt(BaseException):
    """An evaluation has used up its CPU time. As a BaseException, this passes through any `except Exception`."""


def call_with_cpu_limit[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a function, and interrupt it after `PROBE_CHECK_CPU_SECONDS` seconds of CPU time.

    The limit is needed because a JSONPath query can take very long on an untrusted response. It is implemented with a
    signal, so it works only in the main thread.

    Raises:
        ProbeUnavailableError: The function ran out of time, or a pattern was too expensive to match.
    """
    previous_handler = signal.signal(signal.SIGVTALRM, _on_cpu_timer)
    try:
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, PROBE_CHECK_CPU_SECONDS)
            return function(*arguments)
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    except _CpuLimitInterrupt:
        raise ProbeUnavailableError(EvaluationTimeout(1000 * PROBE_CHECK_CPU_SECONDS)) from None
    except TextTooLongError as error:
        raise ProbeUnavailableError(PatternTooExpensive(str(error))) from None
    finally:
        signal.signal(signal.SIGVTALRM, previous_handler)


def _on_cpu_timer(_signal_number: int, _frame: FrameType | None) -> None:
    raise _CpuLimitInterrupt


def check_text(expected: TextExpected, text: str) -> TextNotFound | PatternNotMatched | None:
    """Check that a text contains the expected substring and matches the expected pattern."""
    if expected.contains is not None and expected.contains not in text:
        return TextNotFound(excerpt(text), excerpt(expected.contains))
    if expected.matches is not None and not search(expected.matches, text):
        return PatternNotMatched(excerpt(text), excerpt(expected.matches))
    return None
