"""The list of the services and links on which `raftchaos init --all` has decided, in `known-services.txt`.

The list tells what is new from what the user has deleted in order to exclude it.
"""

import re
from collections.abc import Collection, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import Final

from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import read_text
from raftchaos.experiments.suites import SystemPart

KNOWN_SERVICES_FILE_NAME: Final = "known-services.txt"

_HEADER: Final = """\
# The services, and their links to dependencies, that `raftchaos init --all` knows. It adds only what is not listed.
# To exclude one, delete its folder or its files, or add its line beforehand. To get it back, delete its lines.
# What the cluster has refused is tried again.
"""
_ARROW: Final = "->"
_REFUSED_MARK: Final = " (refused)"
_COMMENT: Final = re.compile(r"(?:^|\s)#.*")


class Decision(Enum):
    """What `init --all` has decided about a service or a link."""

    SETTLED = auto()
    """It has got experiments, or is excluded."""
    REFUSED = auto()
    """It could get no experiments, so the next `init --all` tries again."""


def folder_name(service: str) -> str:
    """Return the name of a service's subfolder, by which the list may also name the service."""
    return sanitize_name(service) or "service"


def canonical(part: SystemPart) -> SystemPart:
    """Return a part in the form in which it is compared with the list."""
    return SystemPart(folder_name(part.service), part.dependency)


def read_known_parts(folder: Path) -> dict[SystemPart, Decision] | None:
    """Return the parts in a folder's list, as they are spelled there, or None if it has no list."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    if not file.exists():
        return None
    return dict(filter(None, map(_parse_line, read_text(file).splitlines())))


def remember_parts(folder: Path, decisions: Mapping[SystemPart, Decision]) -> None:
    """Append the new parts to a folder's list, and update refusals. The user's lines stay as they are."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    old_text = read_text(file) if file.exists() else _HEADER
    settled = {canonical(part) for part, decision in decisions.items() if decision is Decision.SETTLED}
    lines = []
    listed = set()
    for line in old_text.splitlines():
        if entry := _parse_line(line):
            part, decision = entry
            if decision is Decision.REFUSED and canonical(part) in settled:
                continue
            listed.add(canonical(part))
        lines.append(line)
    for part, decision in decisions.items():
        if canonical(part) not in listed:
            listed.add(canonical(part))
            lines.append(describe_part(part) + (_REFUSED_MARK if decision is Decision.REFUSED else ""))
    if lines != old_text.splitlines():
        folder.mkdir(parents=True, exist_ok=True)
        file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def forget_parts(folder: Path, parts: Collection[SystemPart]) -> None:
    """Remove some parts from a folder's list, so that they count as new."""
    file = folder / KNOWN_SERVICES_FILE_NAME
    if not parts or not file.exists():
        return
    forgotten = set(map(canonical, parts))
    lines = []
    for line in read_text(file).splitlines():
        entry = _parse_line(line)
        if entry is None or canonical(entry[0]) not in forgotten:
            lines.append(line)
    file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")


def describe_part(part: SystemPart) -> str:
    """Return a part as the list spells it, such as `shop -> redis`."""
    return part.service if part.dependency is None else f"{part.service} {_ARROW} {part.dependency}"


def _parse_line(line: str) -> tuple[SystemPart, Decision] | None:
    text = _COMMENT.sub("", line).strip()
    service, _, dependency = text.removesuffix(_REFUSED_MARK).partition(_ARROW)
    if not service.strip():
        return None
    decision = Decision.REFUSED if text.endswith(_REFUSED_MARK) else Decision.SETTLED
    return SystemPart(service.strip(), dependency.strip() or None), decision
