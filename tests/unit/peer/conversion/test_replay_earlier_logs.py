"""Tests that the log of an earlier release leads to the state that this release had reached with it.

An upgraded peer applies the entries after its snapshot again. The snapshots of the peers end at different entries, so
their states would diverge if an entry had another effect the second time. The logs of releases before 0.4.0 are
converted instead, and must lead to the same history.

`tests/data/logs` has logs that each release wrote in its own unit tests, chosen to cover its commands and the ways in
which a task ends. Each comes with the snapshots that the release took after two thirds of the log, and at its end.
"""

import functools
import json
import lzma
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack
import msgspec
import pytest

from raftchaos.api.handlers.matrix import matrix_view
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import UnsupportedFormat
from raftchaos.peer.conversion.replay import convert_log
from raftchaos.peer.conversion.scans import ScanRecord, scans_in_snapshot
from raftchaos.peer.conversion.upgrade_check import logged_commands
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage.wal import read_journal
from tests.support.core.state_machine_driver import orchestration, probe
from tests.support.paths import REPOSITORY_ROOT

DATA = REPOSITORY_ROOT / "tests" / "data"
CONVERTED_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0")
RELEASES: Final = sorted(folder.parent.name for folder in DATA.glob("*/snapshot"))
DIGEST_OF_0_3_0 = "13f7a1769c60451bd3dc6f2dcb997ccb3226ee0df1719118b263ef17af34bf06"
"""The digest of the experiment below in a backup of that release."""


class RecordedLog(NamedTuple):
    """A snapshot or None, the entries that follow it, and the release's own snapshot after those."""

    name: str
    start: bytes | None
    entries: list[CommittedEntry]
    end: bytes


@functools.cache
def recorded_logs(release: str) -> tuple[RecordedLog, ...]:
    """Return each log of a release twice: whole, and compacted up to its middle snapshot."""

    def variants(name: str, log: dict[str, Any]) -> Iterator[RecordedLog]:
        entries = [CommittedEntry(*entry) for entry in log["entries"]]
        yield RecordedLog(name, None, entries, log["end"])
        yield RecordedLog(f"{name}, compacted", log["middle"], entries[len(entries) * 2 // 3 :], log["end"])

    logs = msgpack.unpackb(lzma.decompress((DATA / "logs" / f"{release}.msgpack.xz").read_bytes()))
    return tuple(variant for name, log in logs.items() for variant in variants(name, log))


def state_after(release: str, start: bytes | None, entries: list[CommittedEntry]) -> ClusterState:
    """Return the state that a peer of this release gets from a snapshot and a log of an earlier one."""
    if release in CONVERTED_RELEASES:
        return snapshot.unpack(convert_log(start, entries).state).state
    machine = ReplicatedState()
    if start is not None:
        machine.restore(start)
    for entry in entries:
        machine.apply(entry)
    assert (machine.incompatibility_reason, list(machine.internal_errors)) == (None, [])
    return machine.state


def stored_state(release: str, data_dir: Path) -> ClusterState:
    """Return the state after a data directory's snapshot and log."""
    journal = read_journal(data_dir / "raft")
    return state_after(release, None if journal.snapshot is None else journal.snapshot.state, logged_commands(journal))


def history(state: ClusterState) -> dict[str, Any]:
    """Return what users can see of a state. The wording of a wait and the reserved space are left out."""
    return {
        "finished": [decode_summary(summary) for summary in state.finished_tasks.values()],
        "tasks": {task.id: (task.status, task.targets, task.orchestration) for task in state.tasks.values()},
        "runs": {run.id: (run.status, run.node, run.active_ms, run.effects) for run in state.runs.values()},
        "unreverted": {record.id: record.is_dismissed for record in state.unreverted_runs.values()},
        "nodes": {node.name: (node.status, node.drained, node.labels) for node in state.nodes.values()},
        "notices": {notice.id: (notice.verdict, notice.pending_receivers) for notice in state.notices.values()},
        "schedules": state.schedules,
        "freezes": state.freezes,
        "objectives": state.objectives,
        "halts": (state.halts, state.lifted_halts),
        "access": state.access,
    }


@pytest.mark.parametrize("release", RELEASES)
def test_the_log_and_the_snapshot_of_a_release_have_the_same_tasks(release: str) -> None:
    from_log = history(stored_state(release, DATA / release / "log"))
    from_snapshot = history(stored_state(release, DATA / release / "snapshot"))
    assert from_log["tasks"]
    assert from_log["tasks"] == from_snapshot["tasks"]
    assert from_log["finished"]
    assert from_log["finished"] == from_snapshot["finished"]


@pytest.mark.parametrize("kind", ["log", "snapshot"])
def test_a_data_directory_of_0_4_0_has_its_cells_and_schedules(kind: str) -> None:
    """A peer of that release has written the directories, and its API has given what `expected.json` holds."""
    folder = DATA / "0.4.0" / "with-cells"
    expected = json.loads((folder / "expected.json").read_text())
    state = stored_state("0.4.0", folder / kind)
    assert check(state) == []
    assert json.loads(msgspec.json.encode(matrix_view(state).cells)) == expected["cells"]
    schedules = [
        {
            "name": name,
            "digest": schedule.digest,
            "suspended": schedule.suspended,
            "when": schedule.timing.cron,
            "timeZone": schedule.timing.time_zone,
            "savedBy": schedule.saved_by,
        }
        for name, schedule in sorted(state.schedules.items())
    ]
    assert schedules == expected["schedules"]
    assert snapshot.unpack(snapshot.pack(snapshot.Snapshot(1, state, ResultCache()))).state == state


@pytest.mark.parametrize("release", [release for release in RELEASES if release not in CONVERTED_RELEASES])
def test_a_log_leads_to_the_very_state_that_its_release_had(release: str) -> None:
    for log in recorded_logs(release):
        assert state_after(release, log.start, log.entries) == snapshot.unpack(log.end).state, log.name


@pytest.mark.parametrize("release", CONVERTED_RELEASES)
def test_a_converted_log_has_the_history_that_its_release_had(release: str) -> None:
    for log in recorded_logs(release):
        state = state_after(release, log.start, log.entries)
        assert history(state) == history(snapshot.unpack(log.end).state), log.name
        assert check(state) == [], log.name


@pytest.mark.parametrize("release", CONVERTED_RELEASES)
def test_the_scans_of_a_converted_log_have_the_results_that_their_release_gave_them(release: str) -> None:
    def results(scans: list[ScanRecord]) -> dict[str, tuple[Any, ...]]:
        return {
            scan["id"]: (scan["status"], scan["verdict"], scan["endedMs"]) if "endedMs" in scan else ()
            for scan in scans
        }

    verdicts = set()
    for log in recorded_logs(release):
        if expected := results(scans_in_snapshot(log.end)):
            assert results(convert_log(log.start, log.entries).scans) == expected, log.name
            verdicts |= {result[1] for result in expected.values() if result}
    assert verdicts == {"passed", "failed", "inconclusive"}


def test_the_state_machine_refuses_the_commands_that_need_a_conversion() -> None:
    machine = ReplicatedState()
    machine.apply(recorded_logs("0.3.0")[0].entries[0])
    assert machine.incompatibility_reason is not None


def test_a_command_that_no_release_wrote_is_not_skipped() -> None:
    entry = CommittedEntry(3, 1, "", 0, msgpack.packb([13, "resume", {"halts": []}]))
    with pytest.raises(UnsupportedFormat, match="entry 3"):
        convert_log(None, [entry])


def test_an_experiment_with_a_probe_keeps_its_digest() -> None:
    assert orchestration(steady_state=(probe(),)).digest == DIGEST_OF_0_3_0
