"""Writes the files of `raftchaos init` to a project's folder, and keeps the user's edits."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.errors import Conflict
from raftchaos.common.system.generated_files import GeneratedFiles, KeptFile

_ACCEPTANCE_LINE: Final = re.compile(r"^ {4}raftchaos\.io/accepted: [^#\n]*\n(?: {5,}[^#\s][^#\n]*\n)*", re.MULTILINE)
"""The annotation that accepts a failure, with its continuation lines. One with a comment does not match."""


class WrittenFiles(NamedTuple):
    """What has become of the files of a project."""

    written: list[Path]
    kept: list[KeptFile]
    """The files that the user has changed, and that were therefore not written."""
    backups: Mapping[Path, Path] = {}
    """The new path of each earlier experiment that was not written again."""


class ProjectFiles(GeneratedFiles):
    """The generated files of a project, which can also be inspected."""

    def files(self) -> list[Path]:
        """Return the files that were generated, including those that the user has deleted."""
        return [self.folder / key for key in self._digests]

    def is_unchanged(self, file: Path) -> bool:
        """Return whether a file exists as it was generated."""
        return file.exists() and self._user_change(file, ()) is None


def write_files(folder: Path, texts: Mapping[Path, str], *, has_other_experiments: bool = False) -> WrittenFiles:
    """Write the files of a project that the user has not changed.

    An experiment that the user has deleted stays deleted, unless all of these are gone and the user is starting over.
    That is not so if `has_other_experiments`, which need not be among the texts.
    """
    generated = project_files(folder)
    experiments = [file for file in texts if file.parent != folder]
    is_starting_over = not has_other_experiments and not any(file.exists() for file in experiments)
    written = []
    for file, text in texts.items():
        if generated.write(file, text, may_restore=is_starting_over or file not in experiments):
            written.append(file)
    return WrittenFiles(written, generated.kept)


def check_overwrite(files: Iterable[Path], force: bool) -> None:
    """Raise `Conflict` if one of the files exists, unless `force` is set."""
    existing = [str(file) for file in files if file.exists()]
    if existing and not force:
        raise Conflict(
            f"`init` would overwrite {', '.join(existing)}",
            hint="name another folder, or add --force to replace those that you have not edited",
        )


def project_files(folder: Path) -> ProjectFiles:
    """Return the writer of a project's files. An acceptance is no edit, because `init` carries it over."""
    return ProjectFiles(folder, normalize=lambda text: _ACCEPTANCE_LINE.sub("", text))
