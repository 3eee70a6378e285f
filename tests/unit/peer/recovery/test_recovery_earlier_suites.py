"""Tests that the suites, suite runs, schedules and secrets of a release come back whole.

A real peer of that release has written the files, and its API has given what `expected.json` holds.
`tests/data/writers/suites.py` has the scenario.
"""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.secrets import state_without_secrets
from raftchaos.cluster.state_machine.commands import SaveSuite
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.network.http_client import http_session
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record
from raftchaos.node.joining.residence import read_residence
from raftchaos.peer.conversion.upgrade_check import logged_commands
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from raftchaos.peer.recovery.offline import read_backup
from raftchaos.raft.storage.wal import read_journal
from raftchaos.suites.report.run_view import run_rows
from raftchaos.suites.runs.standing import standing_counts
from raftchaos.verdicts.task_records.task_history import TaskRecord
from tests.support.api.plain_http import API
from tests.support.api_servers import served
from tests.support.core.suite_cluster import SuiteCluster
from tests.support.earlier_directories import DATA, known_part, releases_with
from tests.support.fakes.fake_peer import ServedPeers

__all__ = ["served"]  # a fixture

pytestmark = pytest.mark.parametrize("release", releases_with("with-suites"))

BACKUP = "cluster.backup"


def expected_of(release: str) -> dict[str, Any]:
    expected: dict[str, Any] = json.loads((DATA / release / "with-suites" / "expected.json").read_text())
    return expected


def load(release: str, kind: str) -> ReplicatedState:
    """Return a state machine with the content of a data directory, or of the backup."""
    path = DATA / release / "with-suites" / kind
    machine = ReplicatedState()
    if kind == BACKUP:
        machine.restore(read_backup(path).state)
        return machine
    journal = read_journal(path / "raft")
    assert (journal.snapshot is not None) == (kind == "snapshot")
    if journal.snapshot is not None:
        machine.restore(journal.snapshot.state)
    for entry in logged_commands(journal):
        machine.apply(entry)
    assert (machine.incompatibility_reason, list(machine.internal_errors)) == (None, [])
    return machine


@pytest.mark.parametrize("kind", ["log", "snapshot", BACKUP])
async def test_the_api_says_what_that_of_the_release_said(served: ServedPeers, release: str, kind: str) -> None:
    machine = load(release, kind)
    assert check(machine.state) == []
    served.peers[0].machine.restore(machine.snapshot())
    expected = expected_of(release)
    async with http_session(f"http://{served.addresses[0]}", raise_for_status=True) as http:
        for path, earlier_response in expected["responses"].items():
            if kind == BACKUP and path.endswith("/with-secret"):
                earlier_response["missingSecrets"] = [expected["secret"]["name"]]
                del earlier_response["digest"]  # It covers the secret.
            async with http.get(f"{API}/{path}") as response:
                assert known_part(await response.json(), earlier_response) == earlier_response, path


def test_the_log_the_snapshot_and_the_backup_have_the_same_state(release: str) -> None:
    state = load(release, "log").state
    assert [task.status for task in state.tasks.values()] == ["paused"]
    assert load(release, "snapshot").state == state
    assert load(release, BACKUP).state == state_without_secrets(state)


def test_only_the_data_directory_has_the_secret(release: str) -> None:
    secret = expected_of(release)["secret"]
    state = load(release, "snapshot").state
    (task,) = state.tasks.values()
    for experiment in (
        task.orchestration,
        state.schedules["with-secret"].orchestration,
        state.suites["with-secret"].suite.experiment("paused"),
        state.suite_runs["unfinished"].suite.experiment("paused"),
    ):
        assert experiment.secrets == {secret["name"]: secret["value"]}
    assert secret["value"].encode() not in load(release, BACKUP).snapshot()


def test_a_restore_stops_the_runs_and_names_the_missing_secrets(release: str) -> None:
    saved = read_backup(DATA / release / "with-suites" / BACKUP)
    restored = prepare_restored_state(saved.state, saved.wall_ms + 1000)
    missing_secrets = {"with-secret": [expected_of(release)["secret"]["name"]]}
    assert restored.missing_secrets == restored.missing_suite_secrets == missing_secrets
    assert (restored.suspended_schedules, restored.suspended_suites) == (("with-secret",), ("whole-system",))
    machine = ReplicatedState()
    machine.restore(restored.state)
    assert check(machine.state) == []
    stop_reasons = {run.id: run.stop_reason for run in machine.state.suite_runs.values()}
    assert stop_reasons == {"unfinished": "restored", "queued": "restored"}


@pytest.mark.parametrize("kind", ["log", "snapshot"])
def test_a_suite_keeps_its_runs_and_results_under_a_name_with_a_namespace(release: str, kind: str) -> None:
    before = load(release, kind).state
    cluster = SuiteCluster()
    cluster.machine.state = before
    cluster.term = before.term
    assert any(run.name in before.suites for run in before.finished_suite_runs.values())
    for name, saved in before.suites.items():
        cluster.must(SaveSuite(saved.renamed(f"shop/{name}"), former_name=name))
    assert list(cluster.state.suites) == [f"shop/{name}" for name in before.suites]
    for name in before.suites:
        rows = run_rows(cluster.state, f"shop/{name}")
        assert tuple(replace(row, suite=name) for row in rows) == run_rows(before, name)
        assert standing_counts(cluster.state, f"shop/{name}", 0) == standing_counts(before, name, 0)


def test_the_reports_and_the_residence_are_readable(release: str) -> None:
    folder = DATA / release / "with-suites" / "log"
    for task_id in load(release, "log").state.finished_tasks:
        record = read_record(folder / "reports" / f"{task_id}.msgpack", formats.TASK_REPORT, TaskRecord)
        assert record.task_with_runs.task.id == task_id
    assert read_residence(folder).address.startswith("127.0.0.1:")
