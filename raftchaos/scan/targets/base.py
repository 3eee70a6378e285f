"""The interfaces of a target that the scan has started. A service that was already running has none.

Procedures know a target only through these, so it need not be a process on this machine.
"""

from contextlib import AbstractAsyncContextManager
from signal import Signals
from typing import Protocol, runtime_checkable


class Target(Protocol):
    """A service that the scan can watch and restart."""

    def exit_code(self) -> int | None:
        """Return the exit code, or the negated number of the fatal signal, or None while the service is running."""

    async def restart(self) -> None:
        """Stop what is left of the service, and start it again. The caller then waits for a good response."""


class Lifecycle(Protocol):
    """The operations with which an orchestrator deploys a program."""

    def exit_code(self) -> int | None:
        """Return the exit code, or the negated number of the fatal signal, or None while the program is running."""

    async def start(self) -> object:
        """Stop what is left of the program, and start it. Do not wait until it is ready."""

    async def signal(self, number: Signals) -> None:
        """Send a signal to the program's main process, and not to its children."""

    async def has_ended(self) -> bool:
        """Return whether the process that got the signal has ended."""

    async def stop(self) -> None:
        """End all processes of the program, by force if they do not end soon."""

    async def kill(self) -> None:
        """End all processes of the program, and give them no chance to clean up."""


@runtime_checkable
class ServiceTarget(Target, Lifecycle, Protocol):
    """A service whose start and stop can be tested."""

    async def is_listening(self) -> bool:
        """Return whether the service accepts connections."""

    def frozen(self) -> AbstractAsyncContextManager[None]:
        """Suspend all processes of the service within a block. The requests that arrive meanwhile wait for its end."""

    def prepare_signal(self) -> None:
        """Find the processes that `signal` will address.

        Call this in advance, because the search takes too long to be done while a call is held.
        """

    async def development_server(self) -> str | None:
        """Return the name of the running server if it is known not to be meant for production, or None."""

    async def count_programs(self) -> int:
        """Return the number of distinct command lines that are running. In a container, each process counts."""

    def expire_sessions(self) -> None:
        """Make the requests log in again when they are next prepared, as they do after each start."""


class WorkerTarget(Lifecycle, Protocol):
    """The worker of a job queue."""

    arguments: tuple[str, ...]

    def frozen(self) -> AbstractAsyncContextManager[None]:
        """Suspend all processes of the worker within a block. A signal is delivered at its end."""

    def describe_output(self) -> str:
        """Return a clause for an error message that quotes the end of the worker's output."""
