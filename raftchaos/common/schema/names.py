"""The syntax of labels, of commands, and of the names of nodes, experiments, scenarios, pods, proxies and steps.

Each `*_RULE` constant is a phrase for error messages. It describes what the corresponding `is_*` function accepts.
"""

import re
from typing import Final

from raftchaos.common import limits

MAX_LABEL_LENGTH: Final = 253
"""The maximum length of the key or the value of a label. A value may be the name of a Kubernetes node."""
NAME_RULE: Final = f"a name of at most {limits.MAX_NAME_LENGTH} lower-case letters, digits and inner hyphens"
PROXY_NAME_RULE: Final = f"a name of at most {limits.MAX_PROXY_NAME_LENGTH} letters, digits, and inner . _ : -"
POD_NAME_RULE: Final = f"a name of at most {limits.MAX_POD_NAME_LENGTH} lower-case letters, digits, and inner . and -"
STEP_NAME_RULE: Final = f"a name of at most {limits.MAX_NAME_LENGTH} printable characters, without / and outer spaces"
LABEL_RULE: Final = f"at most {MAX_LABEL_LENGTH} letters, digits, and inner . _ - /"
COMMAND_RULE: Final = (
    "the name of a file in the peer's plug-in folder, followed by its arguments, without NUL characters"
)

NAME_PATTERN: Final = "[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
"""`NAME_RULE` as a regular expression, without the length limit."""

POD_NAME_PATTERN: Final = rf"{NAME_PATTERN}(?:\.{NAME_PATTERN})*"
"""`POD_NAME_RULE` as a regular expression, without the length limit."""

FORBIDDEN_NAMESPACE: Final = "kube-system"
"""The Kubernetes namespace into which raftchaos never injects faults.

It holds the components of Kubernetes itself. If a fault broke those, the experiment could no longer be stopped.
"""
SYSTEM_NAMESPACES: Final = (FORBIDDEN_NAMESPACE, "kube-public", "kube-node-lease")
"""The namespaces that belong to Kubernetes itself."""

_NAME = re.compile(NAME_PATTERN)
_POD_NAME = re.compile(POD_NAME_PATTERN)
_PROXY_NAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._:-]*[A-Za-z0-9_])?")
_LABEL = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._/-]*[A-Za-z0-9])?")
_PROGRAM = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")


def sanitize_name(text: str) -> str:
    """Turn arbitrary text into a valid peer name, or into an empty string if it has no ASCII letters or digits."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[: limits.MAX_NAME_LENGTH].strip("-")


def is_name(text: str) -> bool:
    """Return whether a string is a valid name for a node, experiment or scenario. Such names are DNS labels."""
    return len(text) <= limits.MAX_NAME_LENGTH and _NAME.fullmatch(text) is not None


def is_pod_name(text: str) -> bool:
    """Return whether a string is a valid name for a Kubernetes pod."""
    return len(text) <= limits.MAX_POD_NAME_LENGTH and _POD_NAME.fullmatch(text) is not None


def is_proxy_name(text: str) -> bool:
    """Return whether a string is a valid proxy name.

    Colons are allowed because clients of Toxiproxy's API use names such as `redis:6379`.
    """
    return len(text) <= limits.MAX_PROXY_NAME_LENGTH and _PROXY_NAME.fullmatch(text) is not None


def is_step_name(text: str) -> bool:
    """Return whether a string is a valid step name: short, printable, without slashes or surrounding spaces."""
    return 0 < len(text) <= limits.MAX_NAME_LENGTH and text.isprintable() and text == text.strip() and "/" not in text


def is_label(text: str) -> bool:
    """Return whether a string is a valid label key or value."""
    return len(text) <= MAX_LABEL_LENGTH and _LABEL.fullmatch(text) is not None


def is_command(argv: list[str]) -> bool:
    """Return whether `argv` is a valid command: the file name of a plug-in executable, followed by its arguments.

    The file name must not include a directory.
    """
    return bool(argv) and _PROGRAM.fullmatch(argv[0]) is not None and not any("\0" in argument for argument in argv)
