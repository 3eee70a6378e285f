"""An HTTP service that runs as a command or in a container, and the errors of its start."""

import contextlib
import time
from collections.abc import AsyncIterator, Sequence
from signal import Signals

from raftchaos.capture.compose.options import ComposeOptions
from raftchaos.capture.compose.session import project_running
from raftchaos.scan.inputs.plan import ScanNotStarted, StartProblem
from raftchaos.scan.targets.compose_service import ScannedProgram
from raftchaos.scan.targets.development_servers import find_development_server
from raftchaos.scan.targets.process import LoggedCommand, LoggedProgram
from raftchaos.scan.wording.sentences import describe_exit
from raftchaos.scan.workloads.http import readiness
from raftchaos.scan.workloads.http.requests import OriginSession


class RestartableService:
    """The `ServiceTarget` for a command that starts an HTTP service."""

    def __init__(
        self, command: ScannedProgram, sessions: Sequence[OriginSession], origins: Sequence[str], start_timeout: float
    ) -> None:
        """Wrap a command. `origins` are those of its flows, at which it listens besides those of the sessions."""
        self._command = command
        self._sessions = sessions
        self._start_timeout = start_timeout
        self._origins = list(dict.fromkeys([*(session.http.plan.origin for session in sessions), *origins]))

    def exit_code(self) -> int | None:
        return self._command.exit_code()

    async def restart(self) -> None:
        """Start the service again, and wait until it listens. If it never does, the next requests show that."""
        deadline = time.monotonic() + self._start_timeout
        await self._command.start_and_wait_for(lambda: self._command.wait_until_listening(self._origins, deadline))
        self.expire_sessions()

    async def start(self) -> None:
        await self._command.start()
        self.expire_sessions()

    def prepare_signal(self) -> None:
        self._command.prepare_signal()

    async def signal(self, number: Signals) -> None:
        await self._command.signal(number)

    async def has_ended(self) -> bool:
        return await self._command.has_ended()

    async def stop(self) -> None:
        await self._command.stop()

    async def kill(self) -> None:
        await self._command.kill()

    def frozen(self) -> contextlib.AbstractAsyncContextManager[None]:
        return self._command.frozen()

    async def is_listening(self) -> bool:
        return await self._command.is_listening(self._origins)

    async def development_server(self) -> str | None:
        header = await readiness.server_header(self._origins[0])
        return find_development_server(header, await self._command.command_lines())

    async def count_programs(self) -> int:
        return len(set(map(tuple, await self._command.command_lines())) - {()})

    def expire_sessions(self) -> None:
        for session in self._sessions:
            session.expire()


@contextlib.asynccontextmanager
async def running_service(arguments: Sequence[str], origin: str, start_timeout: float) -> AsyncIterator[None]:
    """Run a service without capture for the duration of the block, so that its requests can be tried before a scan.

    Raises:
        ScanNotStarted: The service does not respond at `origin`, or another one already does.
        UsageError: The command cannot be started.
    """
    if await readiness.is_running(origin):
        raise already_running_error(origin)
    deadline = time.monotonic() + start_timeout
    async with LoggedCommand(arguments) as command:
        is_running = await command.start_and_wait_for(lambda: readiness.wait_until_running(origin, deadline))
        if (exit_code := command.exit_code()) is not None:
            raise exited_error(command, exit_code)
        if not is_running:
            raise silent_command_error(f"{origin} did not respond within {start_timeout:g} s", command)
        yield


@contextlib.asynccontextmanager
async def running_compose_service(options: ComposeOptions, origin: str, start_timeout: float) -> AsyncIterator[None]:
    """Run a Compose service for the duration of the block, like `running_service`. It may already be running."""
    async with project_running(options):
        if not await readiness.wait_until_running(origin, time.monotonic() + start_timeout):
            raise ScanNotStarted.because(
                StartProblem.NO_RESPONSE,
                f"{origin} did not respond within {start_timeout:g} s",
                hint=f"use the port that {options.service} publishes, or allow more time with --start-timeout",
            )
        yield


def already_running_error(origin: str) -> ScanNotStarted:
    return ScanNotStarted.because(
        StartProblem.ALREADY_RUNNING,
        f"{origin} already responds, although the command has not been started",
        hint="stop that service: the scan must start it in order to see its connections",
    )


def exited_error(command: LoggedProgram, exit_code: int, further_advice: str = "") -> ScanNotStarted:
    return ScanNotStarted.because(
        StartProblem.COMMAND_EXITED,
        f"{command.subject} {describe_exit(exit_code)} before the scan began; {command.describe_output()}",
        hint=f"the command must start the service and stay in the foreground{further_advice}",
    )


def silent_command_error(message: str, command: LoggedProgram) -> ScanNotStarted:
    return ScanNotStarted.because(
        StartProblem.NO_RESPONSE,
        f"{message}; {command.describe_output()}",
        hint="check the host and the port, or allow more time with --start-timeout",
    )
