"""Collects the scans in the snapshot and the log of a release before 0.4.0, in which a scan was a task."""

from typing import Any, Final

import msgpack

from raftchaos.common.records import migrations
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import TaskStatus

type ScanRecord = dict[str, Any]
"""A scan as plain data, with the field names of its release. It has an `id`, and an `endedMs` if it has ended."""

_LAST_SNAPSHOT_VERSION: Final = 16
"""The last version of snapshots that could hold scans."""


def scans_in_snapshot(data: bytes) -> list[ScanRecord]:
    """Return the scans that are left out when a snapshot is read. The snapshot must be valid."""
    _magic, version, *_ = msgpack.unpackb(data, strict_map_key=False)
    if version > _LAST_SNAPSHOT_VERSION:
        return []
    data = migrations.migrate("snapshot", version, _LAST_SNAPSHOT_VERSION, data)
    return migrations.take_scans_from_16(msgpack.unpackb(data, strict_map_key=False))


class ScanHistory:
    """The scans of a cluster, as of some entry of its log."""

    def __init__(self, scans: list[ScanRecord]) -> None:
        self._scans = {scan["id"]: scan for scan in scans}
        self._unfinished_ids = {scan["id"] for scan in scans if "endedMs" not in scan}
        self._interrupted_ids: set[str] = set()
        """The scans whose only run has ended, and which therefore accept no result any more."""

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._scans

    @property
    def records(self) -> list[ScanRecord]:
        """All scans, oldest first."""
        return list(self._scans.values())

    @property
    def has_unfinished_scan(self) -> bool:
        """Whether a scan may have faults."""
        return bool(self._unfinished_ids)

    def add(self, task_id: str, orchestration: dict[str, Any], caller_name: str, wall_ms: int) -> None:
        """Add a scan that the cluster has accepted."""
        self._scans[task_id] = {
            "id": task_id,
            "submittedBy": caller_name,
            "submittedMs": wall_ms,
            "orchestration": orchestration,
        }
        self._unfinished_ids.add(task_id)

    def halt(self) -> None:
        """Record that a halt has stopped all unfinished scans."""
        for task_id in self._unfinished_ids:
            _wind_down(self._scans[task_id], TaskStatus.HALTED)

    def lose_node(self, name: str) -> None:
        """Record that a node has failed or restarted, which has ended the runs of its scans."""
        self._interrupted_ids |= {
            task_id for task_id in self._unfinished_ids if name in self._scans[task_id].get("targets", ())
        }

    def apply(self, task_id: str, kind: str, fields: dict[str, Any], caller_name: str, wall_ms: int) -> None:
        """Record the effect of a command about a scan."""
        if task_id not in self._unfinished_ids:
            return
        scan = self._scans[task_id]
        has_result = scan.get("scanCounts") is not None
        is_running = not (has_result or scan.get("finalStatus") or task_id in self._interrupted_ids)
        match kind:
            case "finishScan" if is_running and caller_name == scan.get("submittedBy", ""):
                scan["scanCounts"] = fields["counts"]
            case "abandonScan" if not has_result:
                scan.setdefault("obstacle", fields["obstacle"])
                _wind_down(scan, TaskStatus.FAILED)
            case "runActive":
                scan["targets"] = [fields["node"]]
            case "cancelTask":
                _wind_down(scan, TaskStatus.CANCELLED)
            case "windDownTask":
                _wind_down(scan, fields["finalStatus"])
            case "runFinished" if fields["status"] == TaskStatus.REVERT_FAILED:
                scan["finalStatus"] = TaskStatus.REVERT_FAILED
            case "runFinished":
                self._interrupted_ids.add(task_id)
            case "finishTask":
                scan["status"], scan["verdict"] = _conclude(scan)
                scan["endedMs"] = wall_ms
                self._unfinished_ids.remove(task_id)


def _wind_down(scan: ScanRecord, final_status: str) -> None:
    scan["finalStatus"] = scan.get("finalStatus") or final_status


def _conclude(scan: ScanRecord) -> tuple[str, Verdict]:
    """Return the status and the verdict with which a scan has ended."""
    final_status = scan.get("finalStatus")
    counts = scan.get("scanCounts")
    if final_status == TaskStatus.REVERT_FAILED:
        return final_status, Verdict.FAILED
    if final_status or counts is None:
        return final_status or TaskStatus.FAILED, Verdict.INCONCLUSIVE
    if counts["newFindings"]:
        return TaskStatus.COMPLETED, Verdict.FAILED
    has_passed = counts["isComplete"] and (counts["passedCases"] or counts["acceptedFindings"])
    return TaskStatus.COMPLETED, Verdict.PASSED if has_passed else Verdict.INCONCLUSIVE
