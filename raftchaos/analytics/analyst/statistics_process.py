"""Runs the analyses that need statsmodels in a child process of the analyst, which exists only while it is needed.

statsmodels and the libraries that it imports take about 100 MiB, and Python cannot unload them. `multiprocessing` is
not used because its helper processes stay resident, and its workers outlive a parent that is killed.

`StatisticsPool` uses such processes for the queries of users, and `ModelFitter` for the periodic forecasts.
"""

import contextlib
import logging
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection  # noqa: TID251 - it only frames messages, and starts nothing
from typing import Any, Final, NamedTuple

from raftchaos.analytics.analyst.progress import CpuProgress
from raftchaos.analytics.insights.metric_model import MetricModel, Subject, fit_all
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import logs
from raftchaos.common.system.clock import Clock

log = logging.getLogger("raftchaos.analytics")

IDLE_SECONDS: Final = 20.0
"""A process that answers queries is kept for this long, because queries come in groups and a start takes seconds."""
_MAX_PROCESSES: Final = 2  # One slow analysis leaves a process for the others. A third would cost another 100 MiB.
_EXIT_TIMEOUT_SECONDS: Final = 5.0
STALL_SECONDS: Final = 120.0
"""A call is stuck if its process has made no progress for this long."""
_MAX_CALL_CPU_SECONDS: Final = 600.0  # This is many times what the slowest fit needs.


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
        self._progress: CpuProgress | None = None
        self._advanced_at = 0.0

    def submit(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Start a call, whose outcome `result` returns. Raises AnalystUnavailable if the process has exited."""
        self._progress = None
        try:
            self._connection.send((function, arguments))
        except OSError as error:
            raise AnalystUnavailable("the process that fits the models has exited") from error

    @property
    def is_done(self) -> bool:
        """Whether `result` would return or raise at once."""
        return self._connection.poll()

    def is_stuck(self, now: float) -> bool:
        """Return whether the call has stopped making progress. Ask regularly, with the time of a monotonic clock."""
        if self._progress is None:
            self._progress = CpuProgress(self._process.pid, _MAX_CALL_CPU_SECONDS)
            self._advanced_at = now
        elif self._progress.has_advanced():
            self._advanced_at = now
        return now - self._advanced_at > STALL_SECONDS

    def fileno(self) -> int:
        """Return a file descriptor that becomes readable when the call is done."""
        return self._connection.fileno()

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
        # On a busy host, even exiting can take longer. `subprocess` then collects the process later.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_TIMEOUT_SECONDS)


@dataclass(frozen=True, kw_only=True, eq=False)
class Job[Key]:
    """An analysis for a `StatisticsPool`."""

    key: Key
    """What the submitter needs to use the outcome."""
    kind: str
    function: Callable[[], Any]
    deadline: float
    """When nobody waits for the outcome any longer, in seconds since the host booted."""


class StatisticsPool[Key]:
    """Runs jobs without waiting for them, in processes that are started when needed and ended when idle.

    Jobs of one kind run one after another, so that slow forecasts never occupy all processes. The queue is bounded by
    the deadlines, since the main process has a limited number of queries pending.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._queue: list[Job[Key]] = []
        self._running: dict[StatisticsProcess, Job[Key]] = {}
        self._idle_since: dict[StatisticsProcess, float] = {}

    @property
    def busy_processes(self) -> list[StatisticsProcess]:
        """The processes that run a job. Call `advance` when one of them becomes readable."""
        return list(self._running)

    def submit(self, job: Job[Key]) -> None:
        """Queue a job, which `advance` starts."""
        self._queue.append(job)

    def advance(self) -> list[tuple[Key, Any]]:
        """Start and end processes as needed, and return the key and the result or RaftchaosError of each ended job."""
        now = self._clock.boot()
        outcomes = [
            (job.key, self._finish(process))
            for process, job in list(self._running.items())
            if process.is_done or now > job.deadline
        ]
        for job in list(self._queue):
            running_kinds = [running.kind for running in self._running.values()]
            if now > job.deadline:
                self._queue.remove(job)
            elif job.kind not in running_kinds and len(running_kinds) < _MAX_PROCESSES:
                self._queue.remove(job)
                try:
                    self._start(job)
                except AnalystUnavailable as error:
                    outcomes.append((job.key, error))
        for process, idle_since in list(self._idle_since.items()):
            if now - idle_since >= IDLE_SECONDS:
                del self._idle_since[process]
                process.close()
        return outcomes

    def close(self) -> None:
        """Abandon all jobs, and end the processes."""
        processes = [*self._running, *self._idle_since]
        self._queue.clear()
        self._running.clear()
        self._idle_since.clear()
        for process in processes:
            process.close()

    def _start(self, job: Job[Key]) -> None:
        process = self._idle_since.popitem()[0] if self._idle_since else StatisticsProcess()
        try:
            process.submit(job.function)
        except AnalystUnavailable:
            process.close()
            raise
        self._running[process] = job

    def _finish(self, process: StatisticsProcess) -> Any:
        del self._running[process]
        try:
            outcome = process.result(timeout=0)
        except AnalystUnavailable as error:
            process.close()
            return error
        except RaftchaosError as error:
            outcome = error
        self._idle_since[process] = self._clock.boot()
        return outcome


class FitRequest(NamedTuple):
    """A metric to fit."""

    subject: Subject
    on_done: Callable[[MetricModel | RaftchaosError], None]
    """Takes the outcome. AnalystUnavailable means that the process has failed, not the model."""


class ModelFitter:
    """Fits the models of all metrics in one process, which exists only while there is work."""

    def __init__(self, next_request: Callable[[], FitRequest | None]) -> None:
        self._next_request = next_request
        self._running: FitRequest | None = None
        self.process: StatisticsProcess | None = None
        """The process, while it works. Call `advance` when it becomes readable, and also about every second."""

    def advance(self, now: float) -> None:
        """Hand over a finished fit, and start the next one. `now` is in seconds on a monotonic clock."""
        if self._running is not None and self.process is not None:
            if not (self.process.is_done or self.process.is_stuck(now)):
                return
            self._finish(self._running, self.process)
        request = self._next_request()
        if request is None:
            self.close()
            return
        try:
            self.process = self.process or StatisticsProcess()
            self.process.submit(fit_all, [request.subject])
            self._running = request
        except AnalystUnavailable as error:
            self.close()
            request.on_done(error)

    def close(self) -> None:
        """Abandon the running fit, if any, and end the process."""
        process = self.process
        self.process = None
        self._running = None
        if process is not None:
            process.close()

    def _finish(self, request: FitRequest, process: StatisticsProcess) -> None:
        self._running = None
        try:
            outcome = process.result(timeout=0)[request.subject.metric]
        except RaftchaosError as error:
            self.close()
            outcome = error
        request.on_done(outcome)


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
    except EOFError, ConnectionError:
        return


if __name__ == "__main__":
    logs.set_up_child("statistics")
    _serve(Connection(int(sys.argv[1])))
