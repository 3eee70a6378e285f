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

from raftchaos.common.text import clip

Migration = Callable[[bytes], bytes]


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


# ---- The changes of release 0.2.0

_SNAPSHOT_14_UNREVERTED_RUNS: Final = 9
"""The position of the runs whose revert had failed. Each of them is now part of a record."""


def _command_from_14(command: list[Any]) -> list[Any]:
    _version, *content = command
    return [15, *content]


def _snapshot_from_14(snapshot: list[Any]) -> list[Any]:
    snapshot[_SNAPSHOT_14_UNREVERTED_RUNS] = [{"run": run} for run in snapshot[_SNAPSHOT_14_UNREVERTED_RUNS]]
    magic, _version, *content = snapshot
    return [magic, 15, *content]


def _task_report_from_15(record: dict[str, Any]) -> dict[str, Any]:
    scan = record.get("scan")
    for number, finding in enumerate(scan["findings"] if scan else (), start=1):
        finding["number"] = number
    return record


# ---- The addition of counts and latencies by proxy, which follow those of the other dimensions


def _recording_from_1(recording: dict[str, Any]) -> dict[str, Any]:
    return {**recording, "version": 2, "names": {**recording["names"], "proxy": []}}


# ---- The changes of release 0.3.0, which adds reasons, and fields that have defaults


# Release 0.2.0 stored only the beginning of these texts. A peer that applies its log again must store the same.
_COMMAND_15_RUN_REASON_BYTES: Final = 96
_COMMAND_15_DEGRADED_REASON_BYTES: Final = 120

_SNAPSHOT_15_TASKS: Final = 7
"""The position of the unfinished tasks."""


def _command_from_15(command: list[Any]) -> list[Any]:
    _version, kind, fields, *rest = command
    if kind in ("runFinished", "skipRun") and "reason" in fields:
        fields["reason"] = clip(fields["reason"], _COMMAND_15_RUN_REASON_BYTES)
    if kind == "nodeDegraded" and "reasons" in fields:
        fields["reasons"] = [clip(reason, _COMMAND_15_DEGRADED_REASON_BYTES) for reason in fields["reasons"]]
    return [16, kind, fields, *rest]


def _snapshot_from_15(snapshot: list[Any]) -> list[Any]:
    for task in snapshot[_SNAPSHOT_15_TASKS]:
        task["hasFormerRules"] = True
    magic, _version, *content = snapshot
    return [magic, 16, *content]


def _recording_from_2(recording: dict[str, Any]) -> dict[str, Any]:
    return {**recording, "version": 3, "fileSystems": [], "gaugeArchive": None}


# ---- The changes after release 0.3.0, which only add to what can be stored


def _command_from_16(command: list[Any]) -> list[Any]:
    _version, *content = command
    return [17, *content]


def _snapshot_from_16(snapshot: list[Any]) -> list[Any]:
    magic, _version, *content = snapshot
    return [magic, 17, *content]


MIGRATIONS: Final[dict[tuple[str, int], Migration]] = {
    ("backup", 14): _unchanged,
    ("backup", 15): _unchanged,
    ("backup", 16): _unchanged,
    ("commands", 14): lambda data: _rewrite(data, _command_from_14),
    ("commands", 15): lambda data: _rewrite(data, _command_from_15),
    ("commands", 16): lambda data: _rewrite(data, _command_from_16),
    ("data-directory", 13): _unchanged,
    ("data-directory", 14): _unchanged,
    ("data-directory", 15): _unchanged,
    ("recording", 1): lambda data: _rewrite(data, _recording_from_1),
    ("recording", 2): lambda data: _rewrite(data, _recording_from_2),
    ("snapshot", 14): lambda data: _rewrite(data, _snapshot_from_14),
    ("snapshot", 15): lambda data: _rewrite(data, _snapshot_from_15),
    ("snapshot", 16): lambda data: _rewrite(data, _snapshot_from_16),
    ("task-report", 15): lambda data: _rewrite(data, _task_report_from_15),
    ("task-report", 16): _unchanged,
    ("task-report", 17): _unchanged,
}
"""The migrations, by the name of the format and the version that they read. The oldest are those of release 0.1.0."""


def can_migrate(format_name: str, from_version: int, to_version: int) -> bool:
    """Return whether an unbroken chain of migrations leads from an earlier version to a later one."""
    versions = range(from_version, to_version)
    return from_version < to_version and all((format_name, version) in MIGRATIONS for version in versions)


def migrate(format_name: str, from_version: int, to_version: int, data: bytes) -> bytes:
    """Apply the chain of migrations that `can_migrate` has found. Raises ValueError if the data is damaged."""
    for version in range(from_version, to_version):
        data = MIGRATIONS[format_name, version](data)
    return data
