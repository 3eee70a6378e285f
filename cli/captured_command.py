"""The program of `raftchaos exec`, run in the foreground as if the user had started it directly."""

import asyncio
import contextlib
import resource
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.capture.compose.options import ComposeOptions, ComposeStep
from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.router import CapturedDependency, CaptureEvent
from raftchaos.capture.session import Capture
from raftchaos.capture.supervisor import FORWARDED_SIGNALS, become_subreaper
from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedReason, describe_untouched
from raftchaos.cli.compose_options import STEP_DESCRIPTIONS
from raftchaos.cli.signals import SIGNAL_EXIT_BASE, cancel_on_signal
from raftchaos.client.api_client import Client
lazy from raftchaos.capture.compose.project import Project
lazy from raftchaos.capture.compose.session import ComposeCapture
lazy from raftchaos.capture.compose.volumes import VolumePolicy

_UNREMARKABLE_REASONS: Final = (UntouchedReason.OWN_PROCESS, UntouchedReason.RAFTCHAOS)


async def run_captured(client: Client, program: Sequence[str], hosts: Sequence[str], ca_files: Sequence[Path]) -> int:
    """Run a program under capture, and return its exit code or the negated number of its fatal signal.

    Raises:
        CaptureUnavailable: The program was not started.
    """
    become_subreaper()  # The program's exit code then survives the death of its supervisor.
    loop = asyncio.get_running_loop()
    signals: asyncio.Queue[int] = asyncio.Queue()
    for number in FORWARDED_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:  # As under nohup.
            loop.add_signal_handler(number, signals.put_nowait, number)
    async with client.temporary_proxies() as proxies, Capture(proxies, hosts=hosts, on_event=_print_event) as capture:
        process = await capture.start(program, ProcessOptions(stdin=None, is_foreground=True, ca_files=ca_files))
        forwarding = asyncio.create_task(_forward_signals(signals, process))
        try:
            return await process.wait()
        finally:
            forwarding.cancel()


async def run_compose_service(
    client: Client, options: ComposeOptions, hosts: Sequence[str], ca_files: Sequence[Path]
) -> int:
    """Run a Compose service under capture until a signal arrives or it exits for good, and return its exit code."""

    async def run() -> int:
        proxies = client.temporary_proxies()
        capture = ComposeCapture(proxies, await Project.load(options), hosts, ca_files, _print_event, VolumePolicy.KEEP)
        async with proxies, capture.running(checks_health=True):
            note(f"Starting {options.service}. Each dependency gets a proxy at its first connection. Ctrl-C ends this.")
            return await capture.serve()

    return await cancel_on_signal(run())


async def _forward_signals(signals: asyncio.Queue[int], process: SupervisedProcess) -> None:
    while True:
        process.forward_signal(await signals.get())


def exit_like(code: int) -> int:
    """Return a program's exit code. If a signal has ended the program, end this process with the same signal.

    A shell script stops after Ctrl-C only if its command has died of SIGINT.
    """
    if code >= 0:
        return code
    number = -code
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)
    return SIGNAL_EXIT_BASE + number  # The first process of a container is immune to its own signals.


def note(message: str) -> None:
    """Print a message that can be told from the program's own output. A closed stderr must not end the program."""
    with contextlib.suppress(OSError):
        print(f"raftchaos: {message}\n", end="", file=sys.stderr, flush=True)


def _print_event(event: CaptureEvent | ComposeStep) -> None:
    if isinstance(event, ComposeStep):
        note(STEP_DESCRIPTIONS[event])
    elif isinstance(event, CapturedDependency):
        if event.is_temporary:  # The user already knows the names of the other proxies.
            note(f'connections to {event.address} go through the proxy "{event.proxy}"')
    elif event.reason not in _UNREMARKABLE_REASONS:
        advice = f" (to include it: --allow-host {event.address})" if event.reason in OVERRIDABLE_REASONS else ""
        note(f"no proxy for {event.address}: {describe_untouched(event.reason)}{advice}")
