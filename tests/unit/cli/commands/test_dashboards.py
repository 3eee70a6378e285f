"""Tests of what `raftchaos dashboards export` says, with and without a peer."""

from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.cluster.state_machine.commands import TrustAuthority
from raftchaos.common.subprocesses.ports import free_port
from tests.support.cli import AsyncCliRunner, CliResult
from tests.support.fakes.fake_peer import ServedPeers


async def test_the_export_says_who_can_scrape_and_until_when(
    ask: AsyncCliRunner, served: ServedPeers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    served.log.append(TrustAuthority("a" * 64, "pem"))
    result = await ask("dashboards", "export", str(tmp_path))
    assert result.code == 0, result.err
    assert "\n\nPrometheus will ask node-1, node-2, node-3 for the list of peers." in result.out
    assert "the peers on loopback: node-1, node-2, node-3." in result.out
    assert "Export again before it expires at 2024-11-14" in result.out
    assert "name that user's group with --group" in result.out
    assert "rct_" not in result.out + result.err


def test_nothing_is_written_without_a_peer(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    result = raftchaos("dashboards", "export", str(tmp_path), "--peer", f"127.0.0.1:{free_port()}")
    assert result.code == 3
    assert "--no-job exports the other files" in result.err
    assert not list(tmp_path.iterdir())


def test_an_unknown_group_is_refused(raftchaos: Callable[..., CliResult], tmp_path: Path) -> None:
    result = raftchaos("dashboards", "export", str(tmp_path), "--group", "no-such-group")
    assert result.code == 2
    assert "there is no group 'no-such-group'" in result.err
