"""Saves the scans of a release before 0.4.0 as JSON. They were tasks then, and have no place in a cluster any more."""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record
from raftchaos.common.system.files import write_atomically
from raftchaos.peer.conversion.scans import ScanRecord

SCANS_FILE: Final = "scans.json"
_LAST_REPORT_WITH_SCAN: Final = replace(formats.TASK_REPORT, version=17)

LOGGER = logging.getLogger(__name__)


def save_scans(data_dir: Path, scans: Sequence[ScanRecord], reports_folder: Path | None = None) -> None:
    """Write the scans to `SCANS_FILE`, each with its `report` if that is in the folder. Without any, do nothing.

    Raises:
        HostEnvironmentError: If the file cannot be written.
    """
    scans_by_id = {scan["id"]: scan for scan in scans}
    if reports_folder is not None:
        for task_id, report in _scan_reports(reports_folder):
            scans_by_id[task_id] = {**scans_by_id.get(task_id, {"id": task_id}), "report": report}
    if scans_by_id:
        text = msgspec.json.format(msgspec.json.encode({"scans": list(scans_by_id.values())}))
        write_atomically(data_dir / SCANS_FILE, text + b"\n")


def _scan_reports(folder: Path) -> Iterator[tuple[str, Any]]:
    for file in sorted(folder.glob("*.msgpack")):
        try:
            record = read_record(file, _LAST_REPORT_WITH_SCAN, dict)
        except RaftchaosError as error:  # The file stays, and a peer can run without it.
            LOGGER.warning("cannot read this node's data for a report: %s", error)
            continue
        if record is not None and record.get("scan") is not None:
            yield file.stem, record["scan"]
