"""Tests that a folder drops no experiment in silence."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cli import CliResult

EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: NAME}
spec:
  steps: [{name: outage, scenario: reset_peer, durationSeconds: 1, parameters: {proxy: web}}]
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    folder = tmp_path / "chaos"
    folder.mkdir()
    (folder / "first.yaml").write_text(EXPERIMENT.replace("NAME", "first"))
    return folder


SECOND = EXPERIMENT.replace("NAME", "second")


@pytest.mark.parametrize(
    "content",
    [
        SECOND.encode("utf-16"),
        SECOND.replace("raftchaos.io", "raftchoas.io").encode(),
        SECOND.partition("\n")[2].encode(),
    ],
    ids=["utf-16", "misspelled group", "no apiVersion"],
)
def test_a_broken_experiment_is_refused(raftchaos: Callable[..., CliResult], folder: Path, content: bytes) -> None:
    (folder / "second.yaml").write_bytes(content)
    result = raftchaos("validate", str(folder))
    assert result.code == 2
    assert "second.yaml" in result.err


def test_the_case_of_a_suffix_does_not_matter(raftchaos: Callable[..., CliResult], folder: Path) -> None:
    (folder / "second.YAML").write_text(SECOND)
    assert "2 documents are valid" in raftchaos("validate", str(folder)).out


def test_a_broken_link_is_refused(raftchaos: Callable[..., CliResult], folder: Path) -> None:
    (folder / "second.yaml").symlink_to("moved.yaml")
    assert raftchaos("validate", str(folder)).code == 2


def test_only_what_may_hold_an_experiment_is_named(raftchaos: Callable[..., CliResult], folder: Path) -> None:
    named = {"second.yaml.txt": SECOND, "empty.yaml": "", "other.json": "{}"}
    silent = {"peer.yaml": "name: a", "known.yaml": "accepted: []", "a.yaml.bak": SECOND, ".hidden.yaml": SECOND}
    for name, text in (named | silent).items():
        (folder / name).write_text(text)
    (folder / "linked").symlink_to(folder.parent)
    result = raftchaos("validate", str(folder))
    assert "1 document is valid" in result.out
    assert {name for name in (*named, *silent, "linked") if name in result.err} == {*named, "linked"}
