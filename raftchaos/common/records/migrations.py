"""The migrations that let this build read what earlier releases have stored.

A migration converts the MessagePack bytes of one version of a format to those of the next version. It runs in memory
whenever old data is read, so a file changes only when it is next written. A migration must be deterministic, because
every peer applies it to the same commands. It must not use today's record classes, which will change again.

Migrations apply to backups, to the files of `raftchaos.common.records.files`, and to the formats "commands" and
"snapshot". The bytes of the last two and of "recording" include their version, which the migration must raise. The undo
journal and the files in `raft` have layouts of their own, so their readers have to accept earlier versions themselves.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

Migration = Callable[[bytes], bytes]

_SNAPSHOT_16_TASKS: Final = 7
"""The position of the unfinished tasks."""


def _unchanged(data: bytes) -> bytes:
    """Migrate a format whose version was raised only because it contains, or stands for, another format."""
    return data


def _rewrite(data: bytes, convert: Callable[[Any], Any]) -> bytes:
    """Decode MessagePack, convert the plain data, and encode the result. Raises ValueError if the data is damaged."""
    import msgpack  # Imported here, so that importing this module needs only the standard library.

    try:
        return bytes(msgpack.packb(convert(msgpack.unpackb(data, strict_map_key=False))))
    except (AttributeError, LookupError, TypeError, RecursionError) as error:
        raise ValueError(f"the data does not have the layout of its version: {error!r}") from None


def _snapshot_from_16(snapshot: list[Any]) -> list[Any]:
    """Migrate the state in a backup of 0.3.0."""
    for task in snapshot[_SNAPSHOT_16_TASKS]:
        task.pop("hasFormerRules", None)
    magic, _version, *content = snapshot
    return [magic, 17, *content]


MIGRATIONS: Final[dict[tuple[str, int], Migration]] = {
    ("backup", 16): _unchanged,
    ("snapshot", 16): lambda data: _rewrite(data, _snapshot_from_16),
}
"""The migrations, by the name of the format and the version that they read. Of 0.3.0, only backups can be read."""


def can_migrate(format_name: str, from_version: int, to_version: int) -> bool:
    """Return whether an unbroken chain of migrations leads from an earlier version to a later one."""
    versions = range(from_version, to_version)
    return from_version < to_version and all((format_name, version) in MIGRATIONS for version in versions)


def migrate(format_name: str, from_version: int, to_version: int, data: bytes) -> bytes:
    """Apply the chain of migrations that `can_migrate` has found. Raises ValueError if the data is damaged."""
    for version in range(from_version, to_version):
        data = MIGRATIONS[format_name, version](data)
    return data
