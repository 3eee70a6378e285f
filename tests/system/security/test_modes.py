"""Tests that only a peer's own user can read or write its files."""

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.node.config import peer_settings
from raftchaos.peer.start import run_peer
from tests.support.processes.cluster_driver import Cluster, wait_until


@pytest.fixture
def permissive_umask() -> Iterator[None]:
    """Clear the umask, so that new files are open to all users by default."""
    before = os.umask(0)
    yield
    os.umask(before)


def open_to_others(data: Path) -> dict[str, str]:
    """Return the files, folders and sockets in a data directory that other users can access, with their modes."""
    modes = {data: stat.S_IMODE(data.lstat().st_mode)}
    for path in data.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # The running peer renames its temporary files.
            modes[path] = stat.S_IMODE(path.lstat().st_mode)
    return {str(path): f"{mode:04o}" for path, mode in modes.items() if mode & 0o077}


def test_nothing_in_the_data_directory_is_open_to_others_whatever_the_umask(
    permissive_umask: None, tmp_path: Path
) -> None:
    cluster = Cluster(tmp_path)
    try:
        peer = cluster.start(1)["node-1"]
        step = {"name": "load", "scenario": "cpu_load", "durationSeconds": 30, "parameters": {"percent": 1}}
        spec = {"targetNodes": {"names": ["node-1"]}, "steps": [step]}
        document = {
            "apiVersion": "raftchaos.io/v1",
            "kind": "ChaosOrchestration",
            "metadata": {"name": "t"},
            "spec": spec,
        }
        cluster.submit(document, peer)
        wait_until(lambda: peer.status()["activeFaults"], 20, "the load is on")
        assert open_to_others(peer.data) == {}
        assert peer.stop() == 0
        peer.start()  # A restart replaces files.
        cluster.wait_ready()
        assert open_to_others(peer.data) == {}
    finally:
        cluster.end()


@pytest.mark.parametrize("flags", [{}, {"insecure": True}])
def test_a_data_directory_in_which_others_may_write_is_refused(tmp_path: Path, flags: dict[str, bool]) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    folder.chmod(0o777)
    with pytest.raises(HostEnvironmentError) as error:
        run_peer(peer_settings({"name": "a", "data-dir": str(folder), **flags}))
    assert error.value.hint == f"chmod 700 {folder}"
    assert not list(folder.iterdir())
