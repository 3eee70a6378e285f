"""Tests of how a starting peer tells a move from a possible copy."""

import shutil
from pathlib import Path

import pytest

from raftchaos.node.joining.residence import Move, Residence, current_residence, judge_move

PREVIOUS = Residence("10.0.0.1:7481", owns_address=True, mount="first boot")


@pytest.mark.parametrize(
    ("current", "move"),
    [
        (Residence("10.0.0.1:7481", True, "second boot"), Move.NONE),
        (Residence("10.0.0.2:7481", True, "first boot"), Move.PROVEN),
        (Residence("10.0.0.2:7481", True, "second boot"), Move.UNPROVEN),
        (Residence("10.0.0.1:7481", False, "second boot"), Move.UNPROVEN),  # A clone has its original's settings.
    ],
)
def test_only_the_same_mount_proves_a_move(current: Residence, move: Move) -> None:
    assert judge_move(PREVIOUS, current) is move


def test_unknown_mounts_prove_nothing() -> None:
    assert judge_move(Residence("a:1"), Residence("b:1")) is Move.UNPROVEN


def test_a_copy_on_the_same_host_is_another_mount(tmp_path: Path) -> None:
    (tmp_path / "original").mkdir()
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    previous = current_residence(tmp_path / "original", "127.0.0.1:1")
    assert judge_move(previous, current_residence(tmp_path / "copy", "127.0.0.1:2")) is Move.UNPROVEN


@pytest.mark.parametrize(("host", "is_owned"), [("127.0.0.1", True), ("192.0.2.1", False), ("peer.example", None)])
def test_a_host_knows_its_own_ip_addresses(tmp_path: Path, host: str, is_owned: bool | None) -> None:
    assert current_residence(tmp_path, f"{host}:7481").owns_address is is_owned
