"""Finds the raftchaos documents in a folder, which may also hold settings, reports and the files of other programs.

A file that looks as if it was meant to be a document is returned even if it is broken, so that validation refuses it.
Any other file in YAML or JSON is reported as skipped, unless it is one of those that raftchaos keeps beside
experiments. Hidden files and folders are ignored.
"""

import os
import re
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Final, NoReturn

from raftchaos.common.errors import UsageError
from raftchaos.common.system.files import read_bytes

DOCUMENT_SUFFIXES: Final = (".yaml", ".yml", ".json")
API_GROUP_MARKER: Final = b"raftchaos.io/"
"""The `apiVersion` prefix found in every raftchaos document, but not in a peer's configuration."""
_DOCUMENT_SIGNS: Final = re.compile(rb"raftchaos\.io/|kind\W+Chaos(Orchestration|Scenario)|\0", re.IGNORECASE)
"""A null byte is a sign of UTF-16, in which the others would not be found."""
_OTHER_OWN_FILE: Final = re.compile(rb'^accepted:|\A\{\s*"formatVersion"', re.MULTILINE)
"""The accepted findings, or the report of a scan."""
SERVICE_OPTIONS_FILE_NAME: Final = "init.yaml"
_SETTINGS_NAMES: Final = ("peer.yaml", "scan.yaml", SERVICE_OPTIONS_FILE_NAME)
_MISNAMED_SUFFIXES: Final = ("", ".txt")
"""What an editor gives a file whose user has chosen no suffix. Any other, such as `.bak`, is taken to be deliberate."""


class SkipReason(Enum):
    """The reason why something that might hold experiments was not read."""

    OTHER_DOCUMENT = auto()
    OTHER_SUFFIX = auto()
    LINKED_FOLDER = auto()


@dataclass(frozen=True)
class FolderContents:
    """The files with documents, and what was skipped, each sorted by path."""

    texts: dict[Path, bytes] = field(default_factory=dict)
    skipped: dict[Path, SkipReason] = field(default_factory=dict)


def read_folder(folder: Path) -> FolderContents:
    """Read the documents below a folder. Raises `UsageError` if a subfolder or a possible document cannot be read."""
    contents = FolderContents()
    for path in _visible_entries(folder):
        suffix = path.suffix.lower()
        if path.is_dir():
            contents.skipped[path] = SkipReason.LINKED_FOLDER
        elif suffix in DOCUMENT_SUFFIXES and (path.is_file() or not path.exists()):  # A broken link is an error.
            text = read_bytes(path)
            if _DOCUMENT_SIGNS.search(text):
                contents.texts[path] = text
            elif path.name not in _SETTINGS_NAMES and not _OTHER_OWN_FILE.search(text):
                contents.skipped[path] = SkipReason.OTHER_DOCUMENT
        elif suffix in _MISNAMED_SUFFIXES and path.is_file() and _has_api_group(path):
            contents.skipped[path] = SkipReason.OTHER_SUFFIX
    return contents


def _visible_entries(folder: Path) -> list[Path]:
    """Return the files below a folder, and the links to folders, which are not followed."""

    def refuse(error: OSError) -> NoReturn:
        raise UsageError(f"{error.filename} cannot be read: {error.strerror}", hint="check its permissions")

    entries = []
    for parent, subfolders, files in os.walk(folder, onerror=refuse):
        subfolders[:] = [name for name in subfolders if not name.startswith(".")]
        entries += [Path(parent, name) for name in subfolders if Path(parent, name).is_symlink()]
        entries += [Path(parent, name) for name in files if not name.startswith(".")]
    return sorted(entries)


def _has_api_group(file: Path) -> bool:
    try:
        return API_GROUP_MARKER in read_bytes(file)
    except UsageError:  # It is too large for a document, or private, like the files of a peer's data directory.
        return False
