"""The interactive prompts of `raftchaos init`: the service's command, address, dependencies, health and login."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from raftchaos.cli.init_application import read_password
from raftchaos.cli.onboarding.experiments import MAX_LATENCY_LIMIT_MS, HealthCriteria, parse_dependency, parse_status
from raftchaos.cli.onboarding.login import FormCredentials
from raftchaos.cli.onboarding.service import observe_service, parse_service_location
from raftchaos.cli.options import Milliseconds
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import format_address

if TYPE_CHECKING:
    from raftchaos.cli.onboarding.service import Service

T = TypeVar("T")

# The default answers to the questions about a healthy response.
_AS_BEFORE_FAULT: Final = "as before the fault"
_AUTOMATIC: Final = "automatic"
_SHELL_SYNTAX: Final = re.compile(r"^\w+=|[|&;<>()$`*?~]")
"""Matches a command that only a shell can run, such as `PORT=8000 npm start` or `cd shop && npm start`."""


def prompt_compose_service(services: Sequence[str]) -> str | None:
    """Prompt for a service of the Compose project. The result is None if the user's service is none of them."""

    def parse(name: str) -> str:
        if name and name not in services:
            raise UsageError(f"found {name!r}, expected one of {', '.join(services)}")
        return name

    _echo_stderr(f"This Compose project has the services {', '.join(services)}. Which one should raftchaos scan?")
    _echo_stderr("Press Enter if your service runs outside of it.")
    return _prompt("   service", parse, "") or None


def prompt_command() -> tuple[str, ...]:
    """Prompt for the command that starts the service, and return its words. There are none if the user skips it."""
    _echo_stderr("Which command starts your service? raftchaos will run it and scan it, so it must not be running now.")
    _echo_stderr("Press Enter if the service runs elsewhere, or does not speak HTTP.")
    return _prompt("   command", _parse_command, "")


def _parse_command(text: str) -> tuple[str, ...]:
    try:
        words = tuple(shlex.split(text))
    except ValueError as error:
        raise UsageError(f"the command is incomplete: {str(error).lower()}") from None
    return ("sh", "-c", text) if _SHELL_SYNTAX.search(text.strip()) else words


def prompt_page() -> Service:
    """Prompt for the URL of a page of a service that is not running yet."""
    _echo_stderr("Which page should be scanned? Choose one that uses all dependencies, such as /cart.")
    return _prompt("   URL", parse_service_location)


def prompt_service() -> Service:
    """Prompt for the address of the service, and show its current response.

    If an HTTP service does not respond properly, the prompt repeats. If the user then enters the same address again,
    the address is accepted despite the problem.
    """
    _echo_stderr(
        "1. Address of your service (URL or HOST:PORT). Choose a page that uses all its dependencies, such as /cart."
    )
    previous_address = None
    while True:
        location = _prompt("   address", parse_service_location, previous_address)
        service, response = asyncio.run(observe_service(location))
        description = response.problem or f"it returned {response.status} in {response.milliseconds:.0f} ms"
        _echo_stderr(f"   now: {description}")
        address = format_address(location.host, location.port) if location.http_assumed else location.url
        if not response.problem or not service.url or address == previous_address:
            return service
        previous_address = address
        _echo_stderr("   Correct the address, or start the service and press Enter.")


def prompt_dependencies() -> list[tuple[str, str]]:
    """Prompt for the service's dependencies, and return the name and address of each."""
    _echo_stderr("2. What does it depend on? Enter the addresses it uses, such as 127.0.0.1:6379 or db.example:5432.")
    return _prompt("   HOST:PORT, with commas", _parse_dependencies)


def _parse_dependencies(text: str) -> list[tuple[str, str]]:
    words = text.replace(",", " ").split()
    if not words:
        raise UsageError("enter at least one address")
    return list(map(parse_dependency, words))


def prompt_health_criteria(service: Service, given: HealthCriteria) -> HealthCriteria:
    """Prompt for the status and the response time of a healthy service, unless the options have `given` the latter."""
    if given.max_latency_ms is not None:
        return given
    _echo_stderr("3. When is the service healthy?")
    status = given.status
    if service.url and status is None:
        status = _prompt("   expected HTTP status", _parse_optional_status, _AS_BEFORE_FAULT)
    max_latency_ms = _prompt("   maximum response time, in ms", _parse_optional_milliseconds, _AUTOMATIC)
    return HealthCriteria(status, max_latency_ms)


def _parse_optional_status(text: str) -> int | str | None:
    return None if text == _AS_BEFORE_FAULT else parse_status(text)


def _parse_optional_milliseconds(text: str) -> int | None:
    return None if text == _AUTOMATIC else round(Milliseconds(1, MAX_LATENCY_LIMIT_MS).convert(text, None, None))


def prompt_login(form_url: str) -> FormCredentials | None:
    """Prompt for the user name and password for a login form. Return None if the user enters no name."""
    _echo_stderr("The page needs a login. The password is stored outside the files that you commit.")
    user = _prompt("   user name", str, "")
    return FormCredentials(form_url, user, read_password(user)) if user else None


def _prompt(question: str, parse: Callable[[str], T], default: str | None = None) -> T:
    """Prompt until `parse` accepts the input, and return the parsed value."""

    def convert(text: Any) -> T:
        try:
            return parse(str(text))
        except UsageError as error:
            raise click.BadParameter(f"{error.message} ({error.hint})" if error.hint else error.message) from None

    answer: T = click.prompt(question, default, value_proc=convert, err=True)
    return answer


def _echo_stderr(text: str) -> None:
    click.echo(text, err=True)
