"""The three questions of `raftchaos init`, for a terminal."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from raftchaos.address import format_address
from raftchaos.cli.options import Milliseconds
from raftchaos.errors import UsageError
from raftchaos.first_steps.dependencies import Dependency, dependencies, processes, sockets
from raftchaos.first_steps.experiments import Healthy, read_dependency, read_status
from raftchaos.first_steps.service import look, read_service

if TYPE_CHECKING:
    from raftchaos.first_steps.service import Seen, Service

T = TypeVar("T")


def ask_service() -> tuple[Service, Seen]:
    """The address of the service, and what it answers now."""
    _say("1. Address of your service (URL or HOST:PORT). Choose a page that uses all its dependencies, such as /cart.")
    before = None
    while True:
        typed = _asked("   address", read_service, before)
        service, seen = asyncio.run(look(typed))
        answer = f"it answers {seen.status} in {seen.milliseconds:.0f} ms" if seen.status else seen.problem
        _say(f"   now: {answer}")
        again = format_address(typed.host, typed.port) if typed.guessed else typed.url
        if not seen.problem or not service.url or again == before:
            return service, seen
        before = again
        _say("   Correct the address, or start the service and press Enter.")


def ask_dependencies(service: Service) -> list[tuple[str, str]]:
    """What it depends on: names and addresses."""
    found = sockets()
    port = service.port if service.here else 0
    known = processes(found, port)
    offered = dependencies(found, port, known.service, known.names, known.ours)
    _say("2. What does it depend on?")
    for number, one in enumerate(offered, 1):
        user = "your service" if one.own else one.used_by
        _say(f"   {number}  {one.address:<21} {one.service:<13} {user and f'{user} is connected'}".rstrip())
    if not offered:
        _say("   Nothing is connected now. Type where it connects to, such as 127.0.0.1:6379 or db.example:5432.")
    own = ",".join(str(number) for number, one in enumerate(offered, 1) if one.own)
    what = "numbers, or HOST:PORT, with commas" if offered else "HOST:PORT, with commas"
    return _asked(f"   {what}", lambda text: _chosen(text, offered), own or None)


def _chosen(text: str, offered: Sequence[Dependency]) -> list[tuple[str, str]]:
    words = [word for word in re.split(r"[,\s]+", text) if word]
    if not words:
        raise UsageError("found nothing, expected at least one address")
    numbers = {str(number): one.address for number, one in enumerate(offered, 1)}
    return [read_dependency(numbers.get(word, word)) for word in words]


def ask_healthy(service: Service, seen: Seen, status: str | None) -> Healthy:
    """When an answer is good. `status` is the one that was given as an option."""
    _say("3. When is the service healthy?")
    if service.url and status is None:
        now = str(seen.status) if 200 <= seen.status < 400 else "2xx"
        wanted = _asked("   status of the answer", read_status, now)
    else:
        wanted = read_status(status or "2xx")
    longest = click.prompt("   maximum response time, in ms", "1000", type=Milliseconds(1, 59_000), err=True)
    return Healthy(wanted, round(longest))


def _asked(question: str, read: Callable[[str], T], default: str | None = None) -> T:
    """What somebody types, once it can be read."""

    def value(text: Any) -> T:
        try:
            return read(str(text))
        except UsageError as error:
            raise click.BadParameter(f"{error.message} ({error.hint})" if error.hint else error.message) from None

    answer: T = click.prompt(question, default, value_proc=value, err=True)
    return answer


def _say(text: str) -> None:
    click.echo(text, err=True)
