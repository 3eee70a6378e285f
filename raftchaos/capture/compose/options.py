"""The user's choice of a Compose service. The command line imports this module, so it imports little."""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError

_DEFAULT_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_SUBCOMMANDS: Final = ("up", "start", "run", "exec")


@dataclass(frozen=True)
class ComposeOptions:
    """A service with its workers, and the way to their project."""

    service: str = ""
    arguments: tuple[str, ...] = ()
    """The options of `docker compose` itself, such as `--file` and `--profile`."""
    docker_host: str = ""
    """The address of the engine, if the user has named it."""
    workers: tuple[str, ...] = ()
    """Further services whose connections go through the same proxies."""

    @property
    def services(self) -> tuple[str, ...]:
        """The service, if there is one, followed by its workers."""
        return (self.service, *self.workers) if self.service else ()


class ComposeStep(Enum):
    """A step before or after a capture that may take long."""

    PULLING_IMAGE = auto()
    STARTING_PROJECT = auto()
    STOPPING_SERVICE = auto()
    RESTORING_PROJECT = auto()


def has_compose_file() -> bool:
    """Return whether the current folder is that of a Compose project."""
    return bool(os.environ.get("COMPOSE_FILE")) or any(Path(name).is_file() for name in _DEFAULT_FILES)


def refuse_compose_up(command: Sequence[str]) -> None:
    """Raise `UsageError` for a command such as `docker compose up`, whose containers would outlive it."""
    last_command = re.split("[;&\n]", " ".join(command).strip())[-1]  # An earlier one may start the dependencies.
    words = list(map(os.path.basename, last_command.split()))
    for position, word in enumerate(words):
        is_compose = word == "docker-compose" or (word == "compose" and "docker" in words[:position])
        subcommand = next((later for later in words[position:] if later in _SUBCOMMANDS), "")
        if is_compose and subcommand in ("up", "start"):
            raise UsageError(
                f"the containers of `docker compose {subcommand}` are not part of the command, so they get no faults",
                hint="leave out the command, and name your service with --compose SERVICE",
            )
