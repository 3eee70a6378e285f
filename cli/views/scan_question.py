"""The questions of a running scan: whether it may repeat its traffic to other machines, and for a token."""

import asyncio
import os
import sys
import termios
from collections.abc import Sequence
from typing import Final

import click

from raftchaos.capture.traffic import Traffic
from raftchaos.cli.views.scan_progress import ScanDisplay
from raftchaos.scan.wording.traffic import allowing_options, describe_traffic

_MAX_LINE_BYTES: Final = 4096
_LOCAL_MODES: Final = 3
"""The index of the flags with ECHO among the settings of a terminal."""
_TOKEN_SECONDS: Final = 300.0


def can_ask() -> bool:
    """Return whether a person can see a question and answer it. A background job would be suspended if it tried."""
    if not all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # It is not the controlling terminal, so there is no job control.
        return True


async def ask_about_traffic(display: ScanDisplay, traffic: Sequence[Traffic]) -> bool:
    """Return whether the user allows the traffic. The event loop keeps running, because it renews the scan's lease."""
    with display.paused():
        problem = "The scan has blocked this traffic, which it would repeat hundreds of times:"
        click.echo(f"{problem}{describe_traffic(traffic)}\nAllow it? [y/N] ", nl=False, err=True)
        answer = b""
        try:
            answer = await _read_line(sys.stdin.fileno())
        finally:
            if not answer.endswith(b"\n"):
                click.echo(err=True)
    is_allowed = answer.strip().lower() in (b"y", b"yes")
    if is_allowed:
        display.print_line(f"To skip this question, add {allowing_options(traffic)}")
    return is_allowed


async def ask_for_token(display: ScanDisplay) -> str:
    """Return the token that the user types, without showing it."""
    terminal = sys.stdin.fileno()
    settings = termios.tcgetattr(terminal)
    hidden = [*settings[:_LOCAL_MODES], settings[_LOCAL_MODES] & ~termios.ECHO, *settings[_LOCAL_MODES + 1 :]]
    with display.paused():
        termios.tcsetattr(terminal, termios.TCSANOW, hidden)
        try:
            click.echo("The service needs a token or an API key (Enter to go without): ", nl=False, err=True)
            return (await asyncio.wait_for(_read_line(terminal), _TOKEN_SECONDS)).decode(errors="replace").strip()
        except TimeoutError:
            return ""
        finally:
            termios.tcsetattr(terminal, termios.TCSAFLUSH, settings)
            click.echo(err=True)


async def _read_line(terminal: int) -> bytes:
    loop = asyncio.get_running_loop()
    has_line = asyncio.Event()
    loop.add_reader(terminal, has_line.set)
    try:
        await has_line.wait()
    finally:
        loop.remove_reader(terminal)
    return os.read(terminal, _MAX_LINE_BYTES)
