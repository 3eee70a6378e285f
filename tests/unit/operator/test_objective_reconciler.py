"""Tests of how the operator applies a file of objectives, against real API servers on loopback."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.operator.objectives import ObjectiveReconciler
from tests.support.api_servers import served
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.sample_objectives import objective

__all__ = ["served"]  # a fixture


async def test_the_cluster_follows_a_valid_file_and_keeps_other_objectives(
    served: ServedPeers, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "objectives.yaml"
    reconciler = ObjectiveReconciler(file, served.client)

    async def reconcile() -> list[str]:
        await reconciler.reconcile()
        return sorted(served.peers[0].state.objectives)

    await served.client.save_objectives([objective("manual")], check=False)
    file.write_text("objectives: [{name: disks, kind: saturation, prometheus: 'http://127.0.0.1:1', query: used}]")
    assert await reconcile() == ["disks", "manual"]
    await served.client.remove_objective("disks")
    assert await reconcile() == ["disks", "manual"]
    file.write_text("objectives: [{name: typo}]")
    assert await reconcile() == ["disks", "manual"]
    assert "cannot be applied" in caplog.text
    file.unlink()
    assert await reconcile() == ["manual"]
