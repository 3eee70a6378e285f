"""The migrations that let this build read what earlier releases have stored.

A migration converts the MessagePack bytes of one version of a format to those of the next version. It runs in memory
whenever old data is read, so a file changes only when it is next written. A migration must be deterministic, because
every peer applies it to the same commands. It must not use today's record classes, which will change again.

Migrations apply to backups, to the files of `raftchaos.common.records.files`, and to the formats "commands" and
"snapshot". The bytes of the last two and of "recording" include their version, which the migration must raise. The undo
journal and the files in `raft` have layouts of their own, so their readers have to accept earlier versions themselves.

The commands of releases before 0.4.0 have no migration, because they had other effects than today's.
`raftchaos.peer.conversion` turns such a log into a snapshot, once.
"""

from collections.abc import Callable
from typing import Any, Final

lazy import msgpack

Migration = Callable[[bytes], bytes]

# The positions of some fields in a snapshot of version 16 or earlier.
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
    try:
        return bytes(msgpack.packb(convert(msgpack.unpackb(data, strict_map_key=False))))
    except (AttributeError, LookupError, TypeError, RecursionError) as error:
        raise ValueError(f"the data does not have the layout of its version: {error!r}") from None


def _command_with_defaults(data: bytes) -> bytes:
    """Migrate a command to a version that has only added fields with defaults."""
    return _rewrite(data, lambda envelope: [envelope[0] + 1, *envelope[1:]])


def _snapshot_with_defaults(data: bytes) -> bytes:
    """Migrate a snapshot to a version that has only added fields with defaults."""
    return _rewrite(data, lambda snapshot: [snapshot[0], snapshot[1] + 1, *snapshot[2:]])


# ---- The data of 0.1.0


def _snapshot_from_14(snapshot: list[Any]) -> list[Any]:
    """Wrap each run whose revert had failed in a record."""
    snapshot[_SNAPSHOT_16_UNREVERTED_RUNS] = [{"run": run} for run in snapshot[_SNAPSHOT_16_UNREVERTED_RUNS]]
    magic, _version, *content = snapshot
    return [magic, 15, *content]


def _recording_from_1(recording: dict[str, Any]) -> dict[str, Any]:
    """Add the counts and latencies by proxy, which follow those of the other dimensions."""
    return {**recording, "version": 2, "names": {**recording["names"], "proxy": []}}


# ---- The data of 0.2.0


def _recording_from_2(recording: dict[str, Any]) -> dict[str, Any]:
    return {**recording, "version": 3, "fileSystems": [], "gaugeArchive": None}


# ---- The data of 0.3.0


def _snapshot_from_16(snapshot: list[Any]) -> list[Any]:
    """Migrate the state of 0.3.0. Whoever stores the result must save the scans; see `take_scans_from_16`."""
    take_scans_from_16(snapshot)
    for task in snapshot[_SNAPSHOT_16_TASKS]:
        _task_from_16(task)
    magic, _version, *content = snapshot
    return [magic, 17, *content]


def _task_from_16(task: dict[str, Any]) -> None:
    task.pop("hasFormerRules", None)
    task.pop("scanCounts", None)


def _task_report_from_17(report: dict[str, Any]) -> dict[str, Any]:
    report.pop("scan", None)
    if report["taskWithRuns"] is not None:
        _task_from_16(report["taskWithRuns"]["task"])
    return report


def is_scan_in_16(orchestration: dict[str, Any]) -> bool:
    """Return whether an experiment in a snapshot or command of version 16 or earlier is a scan."""
    return bool(orchestration["steps"][0]["faults"][0]["type"] == _SCAN_16)


def take_scans_from_16(snapshot: list[Any]) -> list[dict[str, Any]]:
    """Remove the scans from a snapshot of version 16, together with their runs and notices.

    Returns:
        The summaries of the finished scans, followed by the tasks of the unfinished ones.
    """
    scans = []
    finished_tasks = []
    for encoded_summary in snapshot[_SNAPSHOT_16_FINISHED_TASKS]:
        summary = msgpack.unpackb(encoded_summary, strict_map_key=False)
        if any(_SCAN_16 in step["faults"] for step in summary["steps"]):
            scans.append(summary)
        else:
            finished_tasks.append(encoded_summary)
    tasks = []
    for task in snapshot[_SNAPSHOT_16_TASKS]:
        if is_scan_in_16(task["orchestration"]):
            scans.append(task)
        else:
            tasks.append(task)
    scan_ids = {scan["id"] for scan in scans}

    def is_run_of_scan(run: list[Any]) -> bool:
        task_id, *_ = run[0]
        return task_id in scan_ids

    def is_record_of_scan(record: dict[str, Any]) -> bool:
        # The record may outlive the summary of its task, and one of 0.1.0 has no fault types.
        return is_run_of_scan(record["run"]) or _SCAN_16 in record.get("faultTypes", ())

    def is_notice_of_scan(notice: dict[str, Any]) -> bool:
        _category, reasons = notice["explanation"]
        # An undelivered notice may outlive the summary of its task.
        return notice["task"] in scan_ids or any(code.startswith(_SCAN_16) for code, *_ in reasons)

    snapshot[_SNAPSHOT_16_TASKS] = tasks
    snapshot[_SNAPSHOT_16_FINISHED_TASKS] = finished_tasks
    snapshot[_SNAPSHOT_16_RUNS] = [run for run in snapshot[_SNAPSHOT_16_RUNS] if not is_run_of_scan(run)]
    snapshot[_SNAPSHOT_16_UNREVERTED_RUNS] = [
        record for record in snapshot[_SNAPSHOT_16_UNREVERTED_RUNS] if not is_record_of_scan(record)
    ]
    snapshot[_SNAPSHOT_16_NOTICES] = [
        notice for notice in snapshot[_SNAPSHOT_16_NOTICES] if not is_notice_of_scan(notice)
    ]
    return scans


MIGRATIONS: Final[dict[tuple[str, int], Migration]] = {
    # 0.1.0
    ("backup", 14): _unchanged,
    ("data-directory", 13): _unchanged,
    ("recording", 1): lambda data: _rewrite(data, _recording_from_1),
    ("snapshot", 14): lambda data: _rewrite(data, _snapshot_from_14),
    ("task-report", 15): _unchanged,
    # 0.2.0
    ("backup", 15): _unchanged,
    ("data-directory", 14): _unchanged,
    ("recording", 2): lambda data: _rewrite(data, _recording_from_2),
    ("snapshot", 15): _snapshot_with_defaults,
    ("task-report", 16): _unchanged,
    # 0.3.0
    ("backup", 16): _unchanged,
    ("data-directory", 15): _unchanged,
    ("snapshot", 16): lambda data: _rewrite(data, _snapshot_from_16),
    ("task-report", 17): lambda data: _rewrite(data, _task_report_from_17),
    # 0.4.0
    ("backup", 17): _unchanged,
    ("commands", 17): _command_with_defaults,
    ("data-directory", 16): _unchanged,
    ("snapshot", 17): _snapshot_with_defaults,
    ("task-report", 18): _unchanged,
    # 0.5.0
    ("backup", 18): _unchanged,
    ("commands", 18): _command_with_defaults,
    ("data-directory", 17): _unchanged,
    ("snapshot", 18): _snapshot_with_defaults,
    ("task-report", 19): _unchanged,
}
"""The migrations, by the name of the format and the version that they read."""


def can_migrate(format_name: str, from_version: int, to_version: int) -> bool:
    """Return whether an unbroken chain of migrations leads from an earlier version to a later one."""
    versions = range(from_version, to_version)
    return from_version < to_version and all((format_name, version) in MIGRATIONS for version in versions)


def migrate(format_name: str, from_version: int, to_version: int, data: bytes) -> bytes:
    """Apply the chain of migrations that `can_migrate` has found. Raises ValueError if the data is damaged."""
    for version in range(from_version, to_version):
        data = MIGRATIONS[format_name, version](data)
    return data
