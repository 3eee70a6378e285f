"""The rule for files that raftchaos generates and users may edit: a file is replaced only if it is unchanged.

This is how dpkg treats configuration files. A hidden *manifest* in the folder has the digest of what was last generated
for each file. An edited file stays, and its new version is written beside it, under a name that no program loads.
A file of unknown origin counts as edited.
"""

import hashlib
import os
import re
from collections.abc import Callable, Collection
from enum import StrEnum
from pathlib import Path
from typing import Final, Literal

import msgspec

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError
from raftchaos.common.system.files import Permissions, write_atomically

MANIFEST_NAME: Final = ".raftchaos-generated.json"
_NEW_VERSION_SUFFIX: Final = ".generated"
_COMMENT: Final = re.compile(r"(^|\s)#")


class UserChange(StrEnum):
    """What the user has done to a file that was therefore not written."""

    EDITED = "edited"
    DELETED = "deleted"
    UNKNOWN = "unknown"
    """The file differs, and is not in the manifest: the user or an earlier release has written it."""


class KeptFile(msgspec.Struct, frozen=True, rename="camel"):
    """A file that was left as the user had it."""

    file: str
    change: UserChange
    new_version: str
    """The path of the file with the text that would have replaced it."""


class _Manifest(msgspec.Struct):
    version: Literal[1]
    digests: dict[str, str]
    """The digest of each generated text, by the file's path within the folder."""


def text_digest(text: str) -> str:
    """Return the hexadecimal SHA-256 of a text."""
    return hashlib.sha256(text.encode()).hexdigest()


class GeneratedFiles:
    """The generated files below one folder.

    All methods raise `HostEnvironmentError` if a file cannot be read or written, or if the manifest is damaged.

    Args:
        permissions: Those of each written file, which is then replaced atomically. By default, the umask applies.
        normalize: Removes from a text those edits that the caller carries over to the new version by itself.
    """

    def __init__(
        self, folder: Path, permissions: Permissions | None = None, normalize: Callable[[str], str] = str
    ) -> None:
        self.folder = folder
        self.kept: list[KeptFile] = []
        """The files that `write` has left alone."""
        self._permissions = permissions
        self._normalize = normalize
        self._manifest_file = folder / MANIFEST_NAME
        self._digests = self._read_manifest()

    def write(self, file: Path, text: str, *, known_digests: Collection[str] = (), may_restore: bool = True) -> bool:
        """Write a file unless the user has changed it, and return whether it now has this text.

        Args:
            known_digests: Those of further texts that count as unchanged, such as what an earlier release wrote.
            may_restore: Whether a file that the user has deleted is written again.
        """
        digest = text_digest(self._normalize(text))
        change = self._user_change(file, {digest, *known_digests})
        new_version = file.with_name(file.name + _NEW_VERSION_SUFFIX)
        if change is UserChange.DELETED and may_restore:
            change = None
        if change is None:
            self._store(file, text)
            new_version.unlink(missing_ok=True)
        else:
            self._store(new_version, text)
            self.kept.append(KeptFile(str(file), change, str(new_version)))
        self._digests[self._key(file)] = digest
        self._write_manifest()
        return change is None

    def is_deleted(self, file: Path) -> bool:
        """Return whether the user has deleted a file that was generated."""
        return self._user_change(file, ()) is UserChange.DELETED

    def forget(self, file: Path) -> None:
        """Record that raftchaos, and not the user, has removed a file."""
        file.with_name(file.name + _NEW_VERSION_SUFFIX).unlink(missing_ok=True)
        self._digests.pop(self._key(file), None)
        self._write_manifest()

    def _user_change(self, file: Path, known_digests: Collection[str]) -> UserChange | None:
        """Return what the user has done to a file, or None if it is unchanged or has never existed."""
        recorded_digest = self._digests.get(self._key(file))
        text = _read_if_present(file)
        if text is None:
            return None if recorded_digest is None else UserChange.DELETED
        if text_digest(self._normalize(text)) in (recorded_digest, *known_digests):
            return None
        return UserChange.UNKNOWN if recorded_digest is None else UserChange.EDITED

    def _key(self, file: Path) -> str:
        return file.relative_to(self.folder).as_posix()

    def _read_manifest(self) -> dict[str, str]:
        text = _read_if_present(self._manifest_file)
        try:
            return {} if text is None else msgspec.json.decode(text, type=_Manifest).digests
        except msgspec.DecodeError as error:
            raise DataCorrupt(
                f"{self._manifest_file} is damaged ({error})",
                hint="repair it, or delete it; all files in its folder then count as edited",
            ) from None

    def _write_manifest(self) -> None:
        if not self._digests:
            self._manifest_file.unlink(missing_ok=True)
            return
        data = msgspec.json.encode(_Manifest(1, dict(sorted(self._digests.items()))))
        self._store(self._manifest_file, msgspec.json.format(data).decode() + "\n")

    def _store(self, file: Path, text: str) -> None:
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            if self._permissions is None:
                file.write_text(text, encoding="utf-8")
            else:
                write_atomically(file, text.encode(), self._permissions)
        except OSError as error:
            raise HostEnvironmentError(f"cannot write {file}: {error.strerror}") from error


def back_up_comments(file: Path, new_text: str) -> Path | None:
    """Copy a file of the user's settings if its merged version lacks one of its comments, and return the copy's path.

    A command that is asked to change such a file carries all values over, but YAML's comments are not among them.
    The copy is private, since settings may hold secrets.
    """
    old_text = _read_if_present(file) or ""
    if all(line in new_text for line in old_text.splitlines() if _COMMENT.search(line)):
        return None
    backup = backup_path(file)
    write_atomically(backup, old_text.encode())
    return backup


def backup_path(file: Path) -> Path:
    """Return an unused path for an earlier version of a file."""
    backup = file.with_name(f"{file.name}.bak")
    while os.path.lexists(backup):
        backup = backup.with_name(f"{backup.name}.bak")
    return backup


def _read_if_present(file: Path) -> str | None:
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise HostEnvironmentError(f"cannot read {file}: {error.strerror}") from error
