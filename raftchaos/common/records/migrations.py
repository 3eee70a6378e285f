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


# ---- The removal of loads that submit jobs, or that write directly to Redis, PostgreSQL or Kafka

_SNAPSHOT_12_FINISHED_TASKS: Final = 10
"""The position of the finished tasks in a snapshot. Each of them is encoded separately."""


def _command_from_12(command: list[Any]) -> list[Any]:
    _version, *content = command
    return [13, *_without_removed_loads(content)]


def _snapshot_from_12(snapshot: list[Any]) -> list[Any]:
    summaries = snapshot[_SNAPSHOT_12_FINISHED_TASKS]
    summaries[:] = [_rewrite(summary, _without_removed_loads) for summary in summaries]
    magic, _version, *content = snapshot
    return [magic, 13, *_without_removed_loads(content)]


def _task_report_from_13(report: dict[str, Any]) -> Any:
    report.pop("backlogs", None)
    return _without_removed_loads(report)


def _without_removed_loads(value: Any) -> Any:
    """Convert all experiments within a value, and replace the results that only the removed loads could have.

    No replacement is larger than the original, because the summary of a finished task has a size limit.
    """
    match value:
        case {"steps": list(), "seed": int()}:  # An experiment. It holds the user's own data, which is not searched.
            for load in value.get("load", ()):
                load["parameters"] = _load_parameters_from_12(load["parameters"])
            for assertion in value.get("assertions", ()):
                if assertion["kind"] == "maxDrainSeconds":  # It keeps its position, by which results refer to it.
                    assertion["kind"] = "audit"
            return value
        case ["jobsNotReady", str(load), None | dict()]:
            return ["loadRemoved", load]
        case {"code": "storeTlsFailed"}:
            return {"code": "storeRequestFailed", "error": value.get("verifyError") or ""}
        case dict():
            return {key: _without_removed_loads(item) for key, item in value.items()}
        case list():
            return [_without_removed_loads(item) for item in value]
        case _:
            return value


def _load_parameters_from_12(parameters: dict[str, Any]) -> dict[str, Any]:
    """Convert the parameters of a load. A load of a removed kind is left without a target.

    Such a load and the assertion of its audit stay in the experiment, which could otherwise pass without the audit.
    """
    has_command = parameters.pop("command", None) is not None
    if has_command or (parameters.get("url") or "").startswith(("redis", "postgres", "kafka")):
        return {"requestsPerSecond": parameters["requestsPerSecond"]}
    if audit := parameters.get("audit"):
        audit.pop("backlog", None)
        if audit.get("settleSeconds") is None:
            audit["settleSeconds"] = 15.0
    return parameters


# ---- The addition of captures by a regular expression, which leaves earlier data valid


def _command_from_13(command: list[Any]) -> list[Any]:
    _version, *content = command
    return [14, *content]


def _snapshot_from_13(snapshot: list[Any]) -> list[Any]:
    magic, _version, *content = snapshot
    return [magic, 14, *content]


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


# ---- The addition of counts and latencies by proxy, which follow those of the other dimensions


def _recording_from_1(recording: dict[str, Any]) -> dict[str, Any]:
    return {**recording, "version": 2, "names": {**recording["names"], "proxy": []}}


MIGRATIONS: Final[dict[tuple[str, int], Migration]] = {
    ("backup", 12): _unchanged,
    ("backup", 13): _unchanged,
    ("backup", 14): _unchanged,
    ("commands", 12): lambda data: _rewrite(data, _command_from_12),
    ("commands", 13): lambda data: _rewrite(data, _command_from_13),
    ("commands", 14): lambda data: _rewrite(data, _command_from_14),
    ("data-directory", 11): _unchanged,
    ("data-directory", 12): _unchanged,
    ("data-directory", 13): _unchanged,
    ("recording", 1): lambda data: _rewrite(data, _recording_from_1),
    ("snapshot", 12): lambda data: _rewrite(data, _snapshot_from_12),
    ("snapshot", 13): lambda data: _rewrite(data, _snapshot_from_13),
    ("snapshot", 14): lambda data: _rewrite(data, _snapshot_from_14),
    ("task-report", 13): lambda data: _rewrite(data, _task_report_from_13),
    ("task-report", 14): _unchanged,
    ("task-report", 15): _unchanged,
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
