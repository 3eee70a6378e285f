"""Tests of how the operator applies a file of objectives, against real API servers on loopback."""

from pathlib import Path

import pytest

from raftchaos.operator.objectives import DISCOVERY_INTERVAL_SECONDS, DiscoveryReconciler, ObjectiveReconciler
from tests.support.api_servers import served
from tests.support.fakes.fake_clock import FakeClock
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


async def test_a_discovery_is_repeated_and_has_the_limits_of_its_file(
    served: ServedPeers, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "discover.yaml"
    clock = FakeClock()
    reconciler = DiscoveryReconciler(file, served.client, clock)

    async def reconcile() -> dict[str, float | None]:
        await reconciler.reconcile()
        return {name: stored.objective.below for name, stored in served.peers[0].state.objectives.items()}

    await served.client.save_objectives([objective("inodes", below=5)], check=False)
    file.write_text("{prometheus: 'http://127.0.0.1:1', catalog: {limits: {volumes: 0.8}}}")
    first = await reconcile()
    assert (first["disks"], first["volumes"], first["inodes"]) == (0.9, 0.8, 5)
    assert "cert-manager is untested" in caplog.text

    await served.client.save_objectives([objective("disks", below=0.5)], check=False)
    await served.client.remove_objective("volumes")
    assert "volumes" not in await reconcile()
    clock.now += DISCOVERY_INTERVAL_SECONDS
    assert await reconcile() == first

    file.write_text("{prometheus: 'http://127.0.0.1:1'}")
    assert await reconcile() == {**first, "volumes": 0.9}

    file.write_text("{prometheus: 'http://127.0.0.1:1', catalog: {limits: {volumes: 80}}}")
    assert await reconcile() == {**first, "volumes": 0.9}
    assert "cannot be discovered" in caplog.text
    file.unlink()
    assert await reconcile() == {"inodes": 5}
