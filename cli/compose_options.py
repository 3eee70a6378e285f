"""The options that select a Docker Compose service, which `scan`, `exec`, `init` and `doctor` share."""

import shlex
from collections.abc import Callable, Sequence
from typing import Final

import click

from raftchaos.capture.compose.options import ComposeOptions, ComposeStep, refuse_compose_up
from raftchaos.common.errors import UsageError

STEP_DESCRIPTIONS: Final = {
    ComposeStep.PULLING_IMAGE: "Pulling the image of the sidecar.",
    ComposeStep.STARTING_PROJECT: "Starting the Compose project.",
    ComposeStep.STOPPING_SERVICE: "Stopping the service's container. A copy takes its place until the end.",
    ComposeStep.RESTORING_PROJECT: "Restoring the Compose project.",
}
_SERVICE_HELP: Final = "A service of the Docker Compose project in this folder."
_PROJECT_OPTIONS: Final = (
    click.option(
        "--compose-options",
        default="",
        metavar="'OPTIONS'",
        help="With --compose: what you put before `up`, such as '-f dev.yaml -p shop --profile full'.",
    ),
    click.option(
        "--docker-host", default="", metavar="URL", help="With --compose: the engine, even if it is on another machine."
    ),
)


def with_compose_options[F: Callable[..., object]](command: F) -> F:
    """Add the parameters `compose`, `compose_options` and `docker_host` to a command."""
    return click.option("--compose", default="", metavar="SERVICE", help=_SERVICE_HELP)(_with_project_options(command))


def with_repeatable_compose_options[F: Callable[..., object]](command: F) -> F:
    """Add the same parameters, of which `compose` is a tuple of a service and its workers."""
    help_text = f"{_SERVICE_HELP} Repeat it to add the service's workers."
    return click.option("--compose", multiple=True, metavar="SERVICE", help=help_text)(_with_project_options(command))


def _with_project_options[F: Callable[..., object]](command: F) -> F:
    for option in reversed(_PROJECT_OPTIONS):
        command = option(command)
    return command


def parse_compose_options(
    service: str | None, arguments: str, docker_host: str, program: Sequence[str] = (), workers: Sequence[str] = ()
) -> ComposeOptions | None:
    """Return the values of those parameters, or None if they name no service. Raises `UsageError`."""
    refuse_compose_up(program)
    if not service:
        if arguments or docker_host:
            raise UsageError("--compose-options and --docker-host need a service", hint="add --compose SERVICE")
        return None
    if program:
        raise UsageError("found both --compose and a command", hint="leave out the command; the Compose file has it")
    try:
        return ComposeOptions(service, tuple(shlex.split(arguments)), docker_host, tuple(workers))
    except ValueError as error:
        raise UsageError(f"--compose-options is incomplete: {str(error).lower()}") from None


def compose_settings(options: ComposeOptions | None) -> dict[str, str]:
    """Return the values of the options that can be saved, by their names. That of an unused one is empty."""
    options = options or ComposeOptions()
    return {
        "compose": options.service,
        "compose-options": shlex.join(options.arguments),
    }
