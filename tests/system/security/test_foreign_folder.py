"""A peer that was started in a folder of somebody else runs nothing that lies there."""

from __future__ import annotations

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


class Installed(PeerProcess):
    """Started by its command, as users do."""

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return [str(Path(sys.executable).with_name("raftchaos")), *super().command(join, extra)[3:]]


def test_neither_modules_nor_programs_of_the_current_folder_run(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    theirs, ran = tmp_path / "theirs", tmp_path / "ran"
    theirs.mkdir()
    for name in ("copy", "json", "msgpack", "numpy", "sitecustomize"):
        (theirs / f"{name}.py").write_text(MODULE.format(log=str(ran)))
    for name in ("nft", "tc", "unshare", "stress-ng", "systemctl", "timeout"):
        (theirs / name).write_text(PROGRAM.format(log=ran))
        (theirs / name).chmod(0o755)
    theirs.chmod(0o777)
    monkeypatch.chdir(theirs)
    monkeypatch.setenv("PATH", f":{theirs}:{os.environ['PATH']}")
    peer = cluster.peers["node-1"] = Installed("node-1", cluster.root)
    peer.start()
    wait_until(peer.ready, 60, "it is ready")
    wait_until(lambda: peer.get("/api/v1/analytics/metrics", 30) is not None, 60, "the analyst answers")
    step = {"name": "busy", "scenario": "cpu_load", "durationSeconds": 1, "parameters": {"percent": 10, "workers": 1}}
    assert cluster.wait_task(cluster.submit(orchestration("parallel", [step])), 60)["status"] == "completed"
    assert not ran.exists(), ran.read_text()
    assert peer.stop() == 0
