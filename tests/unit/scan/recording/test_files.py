"""The format of scan recordings, and the screening of what enters the corpus."""

import contextlib
import dataclasses
import json
import lzma
import math
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import UnsupportedFormat, UsageError
from raftchaos.proxy.results.calls import Assignment, Change, ValueKind, WriteOperation
from raftchaos.scan.history.deployments import DeploymentTrial, StartHistory, StopHistory
from raftchaos.scan.history.deviations import CallOrigin, Deviations, MissingCall
from raftchaos.scan.history.jobs import WorkerFault, WorkerState, WorkerTrial, WorkerTrialResult
from raftchaos.scan.history.requests import History, Hold, Recovery, Response, SecondCopy
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.roles import TableOverrides
from raftchaos.scan.model.rows import Cell, CellChange, CellKind, ChangedRow, RowChanges
from raftchaos.scan.model.settings import ScanSettings, WorkerSettings
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.observations import BackgroundWork, NormalSends, SerialCopies
from raftchaos.scan.recording.entries import Entry, Occasion, ScanOptions
from raftchaos.scan.recording.files import FORMAT, Recorder, read_recording
from tests.support.scan_recordings.screening import screen
from tests.support.scan_traces import RESET, bad, call, good, interrupted, profile, sample, traits

CHANGE = Change(WriteOperation.INSERT, "orders", assignments=(Assignment("total", ValueKind.NUMBER, "1f"),))
INSERT = call("postgresql", "INSERT orders", change=CHANGE)
ORDER = profile("POST /orders", [INSERT])
HISTORY = interrupted(ORDER, [call("postgresql", "INSERT orders", change=CHANGE, **RESET)], bad())
OPTIONS = Entry(ScanOptions(settings=ScanSettings()))
NO_RESPONSE = Outcome(OutcomeKind.NO_RESPONSE)
STOP = DeploymentTrial(Site(event="stop"), ORDER.name)
START = DeploymentTrial(Site(dependency="postgresql", event="start"), ORDER.name)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "shop.scan.xz"


def write(file: Path, entries: Iterable[Entry], secrets: Iterable[str] = ()) -> str:
    """Write a recording, and return its text."""
    with contextlib.closing(Recorder(file, secrets)) as recorder:
        for entry in entries:
            recorder.add(*entry)
    return lzma.decompress(file.read_bytes()).decode()


def learned(status: int = 200) -> Entry:
    return Entry(NormalSends(traits=traits(ORDER.name), samples=(sample([INSERT], status),) * 4, first_calls=()))


def changed(**fields: Any) -> History:
    return dataclasses.replace(HISTORY, **fields)


# ---- The format


def test_entries_come_back_as_they_were(file: Path) -> None:
    entries = [
        Entry(
            ScanOptions(
                settings=ScanSettings(webhooks=("POST *",), tables=TableOverrides(("a",))),
                worker_settings=WorkerSettings(),
            )
        ),
        learned(),
        Entry(BackgroundWork((BackgroundCall(INSERT, math.inf), BackgroundCall(INSERT)))),
        Entry(changed(hold=Hold(1.5, SecondCopy.WAITING), closed_connections=frozenset({1, 2})), Occasion.TRIAL),
        Entry(StopHistory(trial=STOP, signal="TERM", outcome=good(), has_ended=True, grace_seconds=1), Occasion.TRIAL),
        Entry(WorkerTrialResult(trial=WorkerTrial(WorkerFault.KILL), injections=1, backlog=2, enqueued=3)),
    ]

    text = write(file, entries)

    assert list(read_recording(file)) == entries
    assert all(name in text for name in ('"SIGTERM"', '"LASTING_FAILURE"', '"SEND"', '"WAITING"', '"STANDALONE"'))


def trial_that_updated(*cells: CellChange) -> Entry:
    row = ChangedRow("postgresql", "orders", WriteOperation.UPDATE, cells)
    return Entry(changed(rows=RowChanges((("postgresql", "orders"),), (row,))), Occasion.TRIAL)


def test_the_rows_of_a_trial_come_back_as_they_were(file: Path) -> None:
    flag = CellChange("is_open", Cell(CellKind.EMPTY), Cell(CellKind.FLAG, "digest", "true"))
    number = CellChange("total", Cell(CellKind.NUMBER, "old"), Cell(CellKind.NUMBER, "new"), difference=12.0)
    entry = trial_that_updated(flag, number)

    write(file, [entry])

    assert list(read_recording(file)) == [entry]


def test_a_state_is_stored_only_as_its_digest(file: Path) -> None:
    state = CellChange("state", Cell(CellKind.EMPTY), Cell(CellKind.STATE, "digest", "paid"))

    text = write(file, [trial_that_updated(state)])

    assert "paid" not in text
    digest_only = CellChange("state", Cell(CellKind.EMPTY), Cell(CellKind.STATE, "digest"))
    assert list(read_recording(file)) == [trial_that_updated(digest_only)]


def test_contents_can_still_be_compared_but_their_hashes_cannot_be_guessed(file: Path) -> None:
    contents = [Content.of(json.dumps({"items": [{"name": name}]})) for name in ("tea", "tea", "milk")]

    text = write(file, [Entry(changed(outcome=good().with_content(content))) for content in contents])

    first, same, other = (entry.value.outcome.content for entry in read_recording(file))
    assert first == same != other
    assert first.text_paths == first.hashes.keys() == {"$.items[*].name"}
    assert str(contents[0].hashes["$.items[*].name"]) not in text


def test_a_recording_outlasts_removed_and_added_fields(file: Path) -> None:
    header, line = write(file, [Entry(HISTORY)]).splitlines()
    entry = json.loads(line)
    history = entry["value"]
    for data in (history, history["outcome"], history["trace"][0], history["trace"][0]["change"]):
        data["former"] = 1
    del history["has_all_calls"], history["trial"]["preparation"], history["outcome"]["lacksContent"]
    file.write_bytes(lzma.compress(f"{header}\n{json.dumps(entry)}\n".encode()))

    assert list(read_recording(file)) == [Entry(HISTORY)]


def test_no_secret_and_no_value_of_a_response_is_stored(file: Path) -> None:
    password = "correct-horse-7"
    encoded = password.replace("-", "%2D")
    body = {"token": "issued", "swordfish": 1, "ada@example.com": 1, "sessions": {"f00dfeed": 1}}
    calls = (
        call("payments", f"POST /hooks/{password}"),
        call("payments", f"POST /hooks/{encoded}"),
        call("postgresql", "SELECT orders", statement=f"SELECT /* {password} */ ? FROM orders"),
    )
    outcome = Outcome(OutcomeKind.BAD_CONTENT, detail="found a confidential text")
    history = changed(trace=calls, outcome=outcome.with_content(Content.of(json.dumps(body), ["Set-Cookie"])))

    text = write(file, [Entry(history)], secrets=[password, "swordfish", "orders"])

    values = (password, encoded, "issued", "swordfish", "ada@", "f00dfeed", "confidential")
    assert [value for value in values if value in text] == []
    ((stored, _),) = read_recording(file)
    assert len({each.name for each in stored.trace}) == len(calls)
    assert len(stored.outcome.content.hashes) == len(body)
    assert stored.trial == history.trial


def test_names_have_no_email_address_and_no_secret_that_is_a_long_word(file: Path) -> None:
    names = ("GET /users/zoe.lovelace@example.com", "GET /users/zoe%40example.com", "POST /hooks/correcthorse")
    content = Content.of(json.dumps({"members": {"zoe.lovelace@example.com": 1, "zoe.byron@example.com": 2}}))
    history = changed(trace=tuple(call("payments", name) for name in names), outcome=good().with_content(content))

    text = write(file, [Entry(history)], secrets=["correcthorse"])

    assert [value for value in ("zoe", "lovelace", "example", "correcthorse") if value in text] == []
    ((stored, _),) = read_recording(file)
    assert (len({each.name for each in stored.trace}), len(stored.outcome.content.hashes)) == (3, 2)


def test_an_entry_of_any_size_is_not_read_into_memory(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(file, [Entry(HISTORY)])
    monkeypatch.setattr("raftchaos.scan.recording.files._MAX_LINE_BYTES", 100)

    with pytest.raises(ValueError, match="more than 100 bytes"):
        list(read_recording(file))


def test_another_version_is_refused(file: Path) -> None:
    file.write_bytes(lzma.compress(dataclasses.replace(FORMAT, version=FORMAT.version + 1).header))

    with pytest.raises(UnsupportedFormat, match="a later build"):
        list(read_recording(file))


@pytest.mark.parametrize(
    "data",
    [
        b"a report",
        lzma.compress(b"raftchaos recording 2\n"),
        lzma.compress(FORMAT.header)[:-4],
        lzma.compress(FORMAT.header + b'{"type": "verdict", "value": {}}'),
        lzma.compress(FORMAT.header + b'{"type": "options", "value": []}'),
        lzma.compress(FORMAT.header + b'{"type": "options", "value": {"settings": {"webhooks": 1}}}'),
    ],
    ids=["uncompressed", "other format", "cut off", "unknown entry", "no object", "wrong type"],
)
def test_a_damaged_file_is_refused(file: Path, data: bytes) -> None:
    file.write_bytes(data)

    with pytest.raises(ValueError, match="is not a complete scan recording"):
        list(read_recording(file))


def test_a_missing_folder_is_an_error_but_a_full_disk_only_a_warning(file: Path, caplog: Any) -> None:
    with pytest.raises(UsageError, match="cannot be written"):
        Recorder(file / "missing")

    with contextlib.closing(Recorder(Path("/dev/full"))) as recorder:
        recorder.add(HISTORY)

    assert caplog.messages == ["The recording /dev/full is incomplete: No space left on device"]


# ---- Screening


def screened(*values: Any, status: int = 200, planted_checks: tuple[str, ...] = ()) -> list[Any]:
    entries = [Entry(value, None if isinstance(value, SerialCopies) else Occasion.TRIAL) for value in values]
    return [entry.value for entry in screen([OPTIONS, learned(status), *entries], planted_checks)[2:]]


def test_a_trial_with_an_error_response_is_kept() -> None:
    assert screened(HISTORY) == [HISTORY]


@pytest.mark.parametrize(
    "fields",
    [
        {"outcome": NO_RESPONSE},
        {"outcome": Outcome(OutcomeKind.NO_CONNECTION)},
        {"outcome": Outcome(OutcomeKind.NOT_REACHED)},
        {"has_pending_call": True},
        {"bystanders": (Response(ORDER.name, NO_RESPONSE, 2.0),)},
        {"recovery": Recovery(exit_code=1)},
        {"recovery": Recovery(succeeds=False, last_failure=bad())},
        {"recovery": Recovery(failed_requests=1, last_failure=NO_RESPONSE)},
        {"recovery": Recovery(seconds=1.0, failed_requests=5, last_failure=bad())},
        {"recovery": Recovery(deviations=Deviations(10.0, (MissingCall(CallOrigin.PERIODIC, "db", "SELECT jobs"),)))},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_a_crash_or_a_hang_removes_all_histories_of_its_trial(fields: dict[str, Any]) -> None:
    assert screened(HISTORY, changed(**fields)) == []


def test_a_crash_or_a_hang_of_a_deployment_or_a_worker_is_removed() -> None:
    start = StartHistory(trial=START, came_up=False, exit_code=1, outage_seconds=1.0)
    stop = StopHistory(trial=STOP, signal="SIGTERM", outcome=good(), has_ended=False, grace_seconds=1.0)
    options = Entry(ScanOptions(settings=ScanSettings(), worker_settings=WorkerSettings()))
    trial = WorkerTrial(WorkerFault.RESTART, "redis")
    stall = WorkerTrialResult(trial=trial, injections=1, backlog=2, enqueued=3, worker=WorkerState.STALLED)

    assert screened(start, stop) == []
    assert screen([options, Entry(stall, Occasion.TRIAL)]) == [options]


def test_only_the_weakness_that_a_sample_has_planted_is_kept() -> None:
    crash = changed(recovery=Recovery(exit_code=1))

    assert screened(crash, planted_checks=("recovery",)) == [crash]
    assert screened(crash, planted_checks=("timeout",)) == []


def test_a_trial_that_gets_past_a_refusal_is_removed() -> None:
    assert screened(changed(outcome=bad(302)), status=403) == []


@pytest.mark.parametrize(("second_status", "is_kept"), [(404, True), (200, False), (409, False), (429, False)])
def test_a_race_that_gets_past_a_limit_is_removed(second_status: int, is_kept: bool) -> None:
    trial = dataclasses.replace(HISTORY.trial, procedure=ProcedureName.RACE, only_for="race_condition")
    first = Response(ORDER.name, good(), 0.1)
    second = Response(ORDER.name, bad(second_status), 0.1, sent_at=1.0)
    serial = SerialCopies(changed(trial=dataclasses.replace(trial, faults=()), outcome=good(), copies=(first, second)))
    race = changed(trial=trial, outcome=good(), copies=(first, first), hold=Hold(1.0, SecondCopy.ENDED))

    assert (race in screened(serial, serial, race)) == is_kept
