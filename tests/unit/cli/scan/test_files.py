"""Tests of the accepted-findings file."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cli.scan.files import find_project_file, read_accepted, write_accepted
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.wording.accepted import with_findings
from tests.support.report.scan_results import DUPLICATE_WRITE, TIMEOUT


def test_updating_the_accepted_findings_keeps_the_earlier_entries_and_their_reasons(tmp_path: Path) -> None:
    file = tmp_path / "accepted.yaml"
    earlier = [AcceptedEntry("isolation:old", "Gone.", "no"), AcceptedEntry(TIMEOUT.fingerprint, reason="1e3")]
    write_accepted(file, with_findings(earlier, (TIMEOUT, DUPLICATE_WRITE)))
    added, *earlier_entries = read_accepted(file)
    assert earlier_entries == [earlier[0], replace(earlier[1], replay=TIMEOUT.replay, requests=TIMEOUT.requests)]
    assert added.fingerprint == DUPLICATE_WRITE.fingerprint
    assert "POST /charges" in added.description


def test_the_file_that_stands_for_the_project_exists_in_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    project = tmp_path / "project"
    (project / "chaos").mkdir(parents=True)
    monkeypatch.chdir(project)
    settings = project / "chaos" / "scan.yaml"
    (tmp_path / "outside.yaml").touch()
    assert find_project_file(settings, None, tmp_path / "outside.yaml") is None
    (project / "package.json").touch()
    assert find_project_file(settings) == "package.json"
    settings.touch()
    assert find_project_file(settings) == "chaos/scan.yaml"


@pytest.mark.parametrize(
    "text",
    [
        "accepted: [",
        "- timeout:redis",
        "accepted: [{reason: x}]",
        "accepted: [{fingerprint: a, reson: x}]",
        "<<<<<<< HEAD",
    ],
)
def test_a_damaged_file_of_accepted_findings_is_an_error_that_names_it(tmp_path: Path, text: str) -> None:
    file = tmp_path / "accepted.yaml"
    file.write_text(text)
    with pytest.raises((UsageError, InvalidDocument), match=r"accepted\.yaml"):
        read_accepted(file)


def test_an_update_keeps_a_copy_only_if_comments_would_be_lost(tmp_path: Path) -> None:
    file = tmp_path / "accepted.yaml"
    write_accepted(file, [AcceptedEntry("isolation:old", reason="ticket #4")])
    write_accepted(file, read_accepted(file))
    assert list(tmp_path.iterdir()) == [file]
    file.write_text(file.read_text() + "# Ask Ann about these.\n")
    write_accepted(file, read_accepted(file))
    assert "Ask Ann" in (tmp_path / "accepted.yaml.bak").read_text()
