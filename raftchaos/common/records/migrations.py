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

# The positions of some fields in a snapshot of version 16.
_SNAPSHOT_16_TASKS: Final = 7
_SNAPSHOT_16_RUNS: Final = 8
_SNAPSHOT_16_UNREVERTED_RUNS: Final = 9
_SNAPSHOT_16_FINISHED_TASKS: Final = 10
_SNAPSHOT_16_NOTICES: Final = 18
_SCAN_16: Final = "scan"
"""In version 16, the type of the only fault of a scan, and the beginning of the codes of its reasons."""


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
    _drop_scans_from_16(snapshot)
    for task in snapshot[_SNAPSHOT_16_TASKS]:
        task.pop("hasFormerRules", None)
        task.pop("scanCounts", None)
    magic, _version, *content = snapshot
    return [magic, 17, *content]


def _drop_scans_from_16(snapshot: list[Any]) -> None:
    """Remove the tasks that were scans, and their runs and notices. Their faults have ended with their leases."""
    import msgpack

    scan_ids = set()
    tasks = []
    for task in snapshot[_SNAPSHOT_16_TASKS]:
        if task["orchestration"]["steps"][0]["faults"][0]["type"] == _SCAN_16:
            scan_ids.add(task["id"])
        else:
            tasks.append(task)
    finished_tasks = []
    for encoded_summary in snapshot[_SNAPSHOT_16_FINISHED_TASKS]:
        summary = msgpack.unpackb(encoded_summary, strict_map_key=False)
        if any(_SCAN_16 in step["faults"] for step in summary["steps"]):
            scan_ids.add(summary["id"])
        else:
            finished_tasks.append(encoded_summary)

    def is_run_of_scan(run: list[Any]) -> bool:
        task_id, *_ = run[0]
        return task_id in scan_ids

    def is_notice_of_scan(notice: dict[str, Any]) -> bool:
        _category, reasons = notice["explanation"]
        # An undelivered notice may outlive the summary of its task.
        return notice["task"] in scan_ids or any(code.startswith(_SCAN_16) for code, *_ in reasons)

    snapshot[_SNAPSHOT_16_TASKS] = tasks
    snapshot[_SNAPSHOT_16_FINISHED_TASKS] = finished_tasks
    snapshot[_SNAPSHOT_16_RUNS] = [run for run in snapshot[_SNAPSHOT_16_RUNS] if not is_run_of_scan(run)]
    snapshot[_SNAPSHOT_16_UNREVERTED_RUNS] = [
        record for record in snapshot[_SNAPSHOT_16_UNREVERTED_RUNS] if _SCAN_16 not in record.get("faultTypes", ())
    ]
    snapshot[_SNAPSHOT_16_NOTICES] = [
        notice for notice in snapshot[_SNAPSHOT_16_NOTICES] if not is_notice_of_scan(notice)
    ]


def _commands_from_17(envelope: list[Any]) -> list[Any]:
    """Migrate a command of 0.4.0. The fields that were added since then have defaults."""
    _version, *content = envelope
    return [18, *content]


def _snapshot_from_17(snapshot: list[Any]) -> list[Any]:
    """Migrate the state of 0.4.0. The fields that were added since then have defaults."""
    magic, _version, *content = snapshot
    return [magic, 18, *content]


MIGRATIONS: Final[dict[tuple[str, int], Migration]] = {
    ("backup", 16): _unchanged,
    ("snapshot", 16): lambda data: _rewrite(data, _snapshot_from_16),
    ("backup", 17): _unchanged,
    ("commands", 17): lambda data: _rewrite(data, _commands_from_17),
    ("data-directory", 16): _unchanged,
    ("snapshot", 17): lambda data: _rewrite(data, _snapshot_from_17),
    ("task-report", 18): _unchanged,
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
