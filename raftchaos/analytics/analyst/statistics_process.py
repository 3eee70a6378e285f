"""Runs the analyses that need statsmodels in a child process of the analyst, which exists only while it is needed.

statsmodels and the libraries that it imports take about 100 MiB, and Python cannot unload them. `multiprocessing` is
not used because its helper processes stay resident, and its workers outlive a parent that is killed.
"""

from __future__ import annotations

import logging
import socket
import sys
from collections.abc import Callable
from multiprocessing.connection import Connection  # noqa: TID251 - it only frames messages, and starts nothing
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import logs
from raftchaos.common.system.clock import Clock

log = logging.getLogger("raftchaos.analytics")

IDLE_SECONDS: Final = 20.0
"""The process that answers queries is kept for this long, because queries come in groups and a start takes seconds."""
_EXIT_TIMEOUT_SECONDS: Final = 5.0


class StatisticsProcess:
    """A child process that runs one function at a time. Functions, arguments and results must be picklable."""

    def __init__(self) -> None:
        """Start the process. Raises AnalystUnavailable if that fails."""
        own_end, child_end = socket.socketpair()
        with own_end, child_end:
            command = spawn.python_command("-m", __name__, str(child_end.fileno()))
            try:
                self._process = spawn.start(command, spawn.inherited_environment(), pass_fds=[child_end.fileno()])
            except OSError as error:
                raise AnalystUnavailable(f"cannot start the process that fits the models: {error}") from error
            self._connection = Connection(own_end.detach())

    def submit(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Start a call, whose outcome `result` returns. Raises AnalystUnavailable if the process has exited."""
        try:
            self._connection.send((function, arguments))
        except OSError as error:
            raise AnalystUnavailable("the process that fits the models has exited") from error

    @property
    def is_done(self) -> bool:
        """Whether `result` would return or raise at once."""
        return self._connection.poll()

    def result(self, timeout: float) -> Any:
        """Return the result of the submitted call, or raise its error.

        Raises:
            AnalystUnavailable: The process has exited, or needs more than `timeout` seconds. It must then be closed.
        """
        try:
            if not self._connection.poll(timeout):
                raise AnalystUnavailable("the analysis took too long", hint="use a shorter time range or a longer step")
            outcome = self._connection.recv()
        except (EOFError, OSError) as error:
            raise AnalystUnavailable("the process that fits the models has exited") from error
        if isinstance(outcome, RaftchaosError):
            raise outcome
        return outcome

    def close(self) -> None:
        """End the process, even in the middle of a call."""
        self._connection.close()
        self._process.kill()
        self._process.wait(_EXIT_TIMEOUT_SECONDS)


class OnDemandStatistics:
    """Runs the analyses of queries in a `StatisticsProcess` that is started when needed and ended when idle."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._process: StatisticsProcess | None = None
        self._used_at = clock.boot()

    def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Return the result of `function`, or raise its error or AnalystUnavailable."""
        if self._process is None:
            self._process = StatisticsProcess()
        try:
            self._process.submit(function, *arguments)
            return self._process.result(limits.ANALYST_QUERY_TIMEOUT)
        except AnalystUnavailable:
            self.close()
            raise
        finally:
            self._used_at = self._clock.boot()

    def close_if_idle(self) -> None:
        """End the process if it has not been used for `IDLE_SECONDS`."""
        if self._clock.boot() - self._used_at >= IDLE_SECONDS:
            self.close()

    def close(self) -> None:
        """End the process, if there is one."""
        process = self._process
        self._process = None
        if process is not None:
            process.close()


def _serve(connection: Connection) -> None:
    """Answer calls until the analyst closes the connection or exits."""
    try:
        while True:
            function, arguments = connection.recv()
            try:
                outcome = function(*arguments)
            except RaftchaosError as error:
                outcome = error
            except Exception as error:
                log.exception("an analysis failed")
                outcome = RaftchaosError(f"the analysis failed: {error!r}")
            connection.send(outcome)
    except (EOFError, ConnectionError):
        return


if __name__ == "__main__":
    logs.set_up_child("statistics")
    _serve(Connection(int(sys.argv[1])))
