"""Which processes of a node are meant: what the parameters of several faults have in common."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.parameters import Parameters
from raftchaos.model.part import Rule
from raftchaos.model.violations import MissingField, Violation

_FAULT_PATTERN: Final = 256  # characters of a pattern of names

SELECTORS: Final = {
    "pid_file": "pidFile",
    "name": "name",
    "command_line": "commandLine",
    "port": "port",
    "container": "container",
}
"""Fields that say which processes are meant, with their names in documents."""
SELECTION_RULE: Final = "pidFile, name, commandLine, port or container, to say which processes are meant"


def _is_path(text: str) -> bool:
    return text.startswith("/") and "\0" not in text and ".." not in text.split("/")


def _is_pattern(text: str) -> bool:
    return text.isprintable() and bool(text.strip())


def _is_word(text: str) -> bool:
    return text.isprintable() and not any(character.isspace() for character in text)


AbsolutePath = Annotated[str, Meta(max_length=limits.FAULT_PATH), Rule(_is_path, "an absolute path without ..")]
"""A path from the root of the file system."""
Pattern = Annotated[
    str, Meta(max_length=_FAULT_PATTERN), Rule(_is_pattern, "printable text, with * and ? for what may be there")
]
"""A shell-style pattern: `*`, `?` and `[...]` stand for characters; the whole text must match."""
Word = Annotated[str, Meta(min_length=1, max_length=_FAULT_PATTERN), Rule(_is_word, "printable text without spaces")]
"""A name without special characters of a shell."""
Bytes = Annotated[int, Meta(ge=1, le=limits.FAULT_SPACE)]
"""A number of bytes, up to a pebibyte."""
Room = Annotated[int, Meta(ge=2**20, le=limits.FAULT_SPACE)]
"""Bytes that are used up: a user who writes 512 means megabytes, and nothing would notice less than one."""


class ProcessSelection(Parameters):
    """Processes of the node, or of the pod, that fulfil everything that is said here."""

    in_pods = True

    pid_file: Annotated[AbsolutePath | None, "A file that holds the process's number."] = None
    name: Annotated[
        Pattern | None, "Pattern of the process name, or of its program's file name, e.g. nginx or java*."
    ] = None
    command_line: Annotated[
        Pattern | None, "Pattern of the whole command line, joined by spaces, e.g. *checkout.jar*."
    ] = None
    port: Annotated[
        Annotated[int, Meta(ge=1, le=65_535)] | None,
        "A TCP port that the process listens on, on the host, or within the container if one is given.",
    ] = None
    container: Annotated[
        Word | None,
        "Name of a Docker or Podman container on this host, or at least 12 characters of the id of any container: "
        "all its processes.",
    ] = None

    @classmethod
    def all_inside(cls, parameters: dict[str, Any]) -> dict[str, Any]:
        """Without a selection every process of the container is meant."""
        return parameters if parameters.keys() & SELECTORS.values() else {"name": "*", **parameters}

    @property
    def selects(self) -> bool:
        """Whether anything is said."""
        return any(getattr(self, name) is not None for name in SELECTORS)

    def text(self) -> str:
        """The selection in one line, as a target names it."""
        said = ((word, getattr(self, name)) for name, word in SELECTORS.items())
        return ",".join(f"{name}={value}" for name, value in said if value is not None)


class SelectedProcesses(ProcessSelection):
    """Processes of which at least one has to be said."""

    def validate(self) -> Violation | None:
        return super().validate() if self.selects else MissingField(SELECTION_RULE)
