"""Tests that the file of accepted findings which a release has written keeps its entries."""

import json
from pathlib import Path

import msgspec
import pytest

from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.wording.accepted import parse_accepted
from tests.support.paths import REPOSITORY_ROOT

FILES = sorted(REPOSITORY_ROOT.glob("tests/data/*/project/accepted.yaml"))


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.parents[1].name)
def test_the_entries_of_a_release_are_read_whole(file: Path) -> None:
    entries = parse_accepted(file.read_text(), str(file))
    expected = json.loads(file.with_name("expected.json").read_text())["acceptedFindings"]
    assert json.loads(msgspec.json.encode(entries)) == expected
    for entry in entries:
        assert entry.fingerprint.startswith(f"{Replay.parse(entry.replay).check}:")
