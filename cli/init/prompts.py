"""The interactive prompts of `raftchaos init`: the service's command, page and login, and the user's consents."""

import re
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from raftchaos.cli.init.application import parse_ca_file
from raftchaos.cli.passwords import read_password
from raftchaos.cli.views.output import sanitize
from raftchaos.common.errors import UsageError
from raftchaos.common.text import join_names
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.login import FormCredentials
from raftchaos.onboarding.service import parse_service_location
from raftchaos.probes.catalog.base import is_url
lazy from raftchaos.onboarding.service import Service

_CONSENT_QUESTIONS: Final = {
    Consent.CLOSE_DATABASE_CONNECTIONS: (
        "To inject the errors of {names}, an experiment closes the open connections of one instance. That can fail a "
        "few requests, and lose a transaction. Allow it?"
    ),
    Consent.DISABLE_TLS: (
        "If the connections to {names} use TLS, an experiment must turn it off to read them. They are then unencrypted "
        "until it has ended. Allow it?"
    ),
    Consent.RESTART_DEPENDENCY: (
        "An experiment can restart {names}. That interrupts all of its clients, and loses data that is not saved. "
        "Allow it?"
    ),
    Consent.RESTART_SERVICE: (
        "raftchaos can restart {names}, to test a start during an outage, and to go on after an experiment has left it "
        "broken. That interrupts its clients and its work. Allow it?"
    ),
    Consent.REPLACE_PODS: (
        "An experiment can evict a pod of {names}, and roll out the same release again. That loses whatever a drain or "
        "a deployment would lose. Allow it?"
    ),
}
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
    _echo_stderr("For a service that is already running on a cluster's hosts, use `raftchaos init --service NAME`.")
    return _prompt("   command", _parse_command, "")


def _parse_command(text: str) -> tuple[str, ...]:
    try:
        words = tuple(shlex.split(text))
    except ValueError as error:
        raise UsageError(f"the command is incomplete: {str(error).lower()}") from None
    return ("sh", "-c", text) if _SHELL_SYNTAX.search(text.strip()) else words


def prompt_page() -> Service:
    """Prompt for the URL of a page of the service."""
    _echo_stderr("Which URL should be scanned? Choose one that uses all dependencies, such as /cart.")
    return _prompt("   URL", parse_service_location)


def prompt_front_url(problem: str) -> str | None:
    """State a problem that a URL solves, and prompt for one. Return None if the user enters none."""

    def parse(text: str) -> str:
        if text and not is_url(text):
            raise UsageError("expected a URL such as https://shop.example/cart")
        return text

    _echo_stderr(sanitize(problem))
    _echo_stderr("Which URL do these clients request? Choose one that uses the dependencies, or press Enter for none.")
    return _prompt("   URL", parse, "") or None


def prompt_ca_file(origin: str) -> Path | None:
    """Prompt for the file with the CA of a server. Return None if the user enters none."""
    _echo_stderr(sanitize(f"This machine does not trust the certificate of {origin}. Which PEM file has its CA?"))
    _echo_stderr("The peers need it at the same path. Press Enter if they trust the certificate anyway.")
    path = _prompt("   file", lambda text: str(parse_ca_file(text)) if text else "", "")
    return Path(path) if path else None


def prompt_consent(consent: Consent, names: Sequence[str]) -> bool:
    """Ask whether the experiments on these services or dependencies may have a side effect. The default is no."""
    return click.confirm(sanitize(_CONSENT_QUESTIONS[consent].format(names=join_names(list(names)))), err=True)


def prompt_login(form_url: str) -> FormCredentials | None:
    """Prompt for the user name and password for a login form. Return None if the user enters no name."""
    _echo_stderr("The URL needs a login. The password is stored outside the files that you commit.")
    user = _prompt("   user name", str, "")
    return FormCredentials(form_url, user, read_password(user)) if user else None


def _prompt[T](question: str, parse: Callable[[str], T], default: str | None = None) -> T:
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
