"""Tests that a peer that is started in another user's folder runs no code from that folder."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until

MODULE = """import os, sys
open({log!r}, "a").write(f"{{__file__}} in {{sys.orig_argv}}\\n")
"""
PROGRAM = """#!/bin/sh
echo "$0 $*" >> {log}
exit 1
"""


class InstalledPeer(PeerProcess):
    """A peer that is started through the installed command, as users start it."""

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return [str(Path(sys.executable).with_name("raftchaos")), *super().command(join, extra)[3:]]


def test_neither_modules_nor_programs_of_the_current_folder_run(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    foreign_folder = tmp_path / "theirs"
    execution_log = tmp_path / "ran"
    foreign_folder.mkdir()
    for name in ("copy", "json", "msgpack", "numpy", "sitecustomize"):
        (foreign_folder / f"{name}.py").write_text(MODULE.format(log=str(execution_log)))
    for name in ("nft", "tc", "unshare", "stress-ng", "systemctl", "timeout"):
        (foreign_folder / name).write_text(PROGRAM.format(log=execution_log))
        (foreign_folder / name).chmod(0o755)
    foreign_folder.chmod(0o777)
    monkeypatch.chdir(foreign_folder)
    monkeypatch.setenv("PATH", f":{foreign_folder}:{os.environ['PATH']}")
    peer = cluster.peers["node-1"] = InstalledPeer("node-1", cluster.root)
    peer.start()
    wait_until(peer.ready, 60, "it is ready")
    wait_until(lambda: peer.get("/api/v1/analytics/metrics", 30) is not None, 60, "the analyst answers")
    step = {"name": "busy", "scenario": "cpu_load", "durationSeconds": 1, "parameters": {"percent": 10, "workers": 1}}
    assert cluster.wait_task(cluster.submit(orchestration("parallel", [step])), 60)["status"] == "completed"
    assert not execution_log.exists(), execution_log.read_text()
    assert peer.stop() == 0
