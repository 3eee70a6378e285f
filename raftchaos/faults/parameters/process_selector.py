"""The fault parameters that select processes on a node, and value types that several host-level faults share."""

from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.common.schema.violations import MissingField, Violation

_MAX_PATTERN_LENGTH: Final = 256

SELECTORS: Final = {
    "pid_file": "pidFile",
    "name": "name",
    "command_line": "commandLine",
    "port": "port",
    "container": "container",
}
"""The fields that select processes, each mapped to its name in experiment documents."""
SELECTION_RULE: Final = "pidFile, name, commandLine, port or container, to select the processes"
"""The text with which an error message asks for a missing process selector."""


def _is_absolute_path(text: str) -> bool:
    return text.startswith("/") and "\0" not in text and ".." not in text.split("/")


def _is_pattern(text: str) -> bool:
    return text.isprintable() and bool(text.strip())


def _is_word(text: str) -> bool:
    return text.isprintable() and not any(character.isspace() for character in text)


AbsolutePath = Annotated[
    str, Meta(max_length=limits.MAX_PATH_LENGTH), Constraint(_is_absolute_path, "an absolute path without ..")
]
"""An absolute path without `..` components."""
Pattern = Annotated[
    str, Meta(max_length=_MAX_PATTERN_LENGTH), Constraint(_is_pattern, "printable text, with * and ? as wildcards")
]
"""A shell-style pattern with `*`, `?` and `[...]`. It must match the whole text."""
Word = Annotated[
    str, Meta(min_length=1, max_length=_MAX_PATTERN_LENGTH), Constraint(_is_word, "printable text without spaces")
]
"""A printable name without whitespace."""
Bytes = Annotated[int, Meta(ge=1, le=limits.MAX_FAULT_SPACE_BYTES)]
"""A number of bytes, up to a pebibyte."""
ConsumedBytes = Annotated[int, Meta(ge=2**20, le=limits.MAX_FAULT_SPACE_BYTES)]
"""An amount of memory or disk space to use up, in bytes.

The minimum is 1 MiB: a smaller amount has no noticeable effect, and a user who writes 512 probably means megabytes.
"""


class ProcessSelection(Parameters):
    """Selects the processes of the node or pod that match all given fields."""

    supports_pods = True

    pid_file: Annotated[AbsolutePath | None, "A file that holds the process ID."] = None
    name: Annotated[
        Pattern | None, "Pattern for the process name or the executable's file name, such as nginx or java*."
    ] = None
    command_line: Annotated[
        Pattern | None, "Pattern for the whole command line, with arguments joined by spaces, such as *checkout.jar*."
    ] = None
    port: Annotated[
        Annotated[int, Meta(ge=1, le=65_535)] | None,
        "A TCP port on which the process listens: on the host, or inside `container` if that is set.",
    ] = None
    container: Annotated[
        Word | None,
        "Selects all processes of a container: the name of a Docker or Podman container or of a Compose service "
        "on this host, or at least 12 "
        "characters of any container's ID.",
    ] = None

    @classmethod
    def with_pod_defaults(cls, parameters: dict[str, Any]) -> dict[str, Any]:
        """Return the parameters for a fault in a pod. If they have no selector, add one that matches every process."""
        return parameters if parameters.keys() & SELECTORS.values() else {"name": "*", **parameters}

    @property
    def has_selector(self) -> bool:
        """Whether any field that selects processes is set."""
        return any(getattr(self, name) is not None for name in SELECTORS)

    def label(self) -> str:
        """Return the selection as a short text for messages and target names, such as `name=nginx,port=80`."""
        selectors = ((document_name, getattr(self, name)) for name, document_name in SELECTORS.items())
        return ",".join(f"{name}={value}" for name, value in selectors if value is not None)


class RequiredProcessSelection(ProcessSelection):
    """A process selection in which at least one field is required."""

    def validate(self) -> Violation | None:
        return super().validate() if self.has_selector else MissingField(SELECTION_RULE)
