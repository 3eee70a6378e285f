"""Tests what a host keeps after it has left its cluster. `tests/system/systemd` has the cases with a real service."""

import asyncio
from pathlib import Path

import pytest

from raftchaos.node.joining.former_cluster import note_members, refuse_second_cluster
from raftchaos.peer.system_service import leaving, unit


def test_a_host_that_has_left_may_found_a_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data_dir = tmp_path / "data"
    monkeypatch.setattr(leaving, "SERVICE_DATA_DIR", data_dir)
    monkeypatch.setattr(unit, "CONFIG_FILE", tmp_path / "peer.yaml")
    monkeypatch.setattr(unit, "check_root", lambda: None)
    monkeypatch.setattr(unit, "is_installed", lambda: False)
    note_members(data_dir, ["node-2.example:7480"])
    assert leaving.leave(force=True).is_data_deleted
    asyncio.run(refuse_second_cluster(data_dir))
