"""The voters that `deploy/kubernetes` starts come back when their pods are replaced."""

import stat
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.keystore import Keystore
from raftchaos.node.data_directory import DataDirectory
from tests.support.paths import REPOSITORY_ROOT

DEPLOY = REPOSITORY_ROOT / "deploy"


def voters() -> dict[str, Any]:
    """Return the spec of the voters' StatefulSet."""
    documents = yaml.safe_load_all((DEPLOY / "kubernetes" / "base" / "peers.yaml").read_text())
    return next(document["spec"] for document in documents if document["kind"] == "StatefulSet")


def apply_fs_group(volume: Path) -> None:
    """Change modes as the kubelet does when it mounts a volume for a pod with `fsGroup`."""
    for path in (volume, *volume.rglob("*")):
        added = stat.S_ISGID | 0o770 if path.is_dir() else 0o660
        path.chmod(path.stat().st_mode | added)


def prepare_as_the_container_does(volume: Path) -> None:
    """Run the container's script up to the line that starts the peer."""
    (script,) = voters()["template"]["spec"]["containers"][0]["args"]
    preparation = script.partition("exec raftchaos peer")[0].replace("/data/", f"{volume}/")
    subprocess.run(["/bin/sh", "-e", "-c", preparation], check=True)


def open_keys(data_dir: Path) -> None:
    with closing(DataDirectory(data_dir)):
        Keystore(data_dir).key()


def test_a_voter_can_use_its_keys_after_its_volume_was_mounted_again(tmp_path: Path) -> None:
    prepare_as_the_container_does(tmp_path)
    open_keys(tmp_path / "peer")
    apply_fs_group(tmp_path)
    with pytest.raises(HostEnvironmentError):
        open_keys(tmp_path / "peer")
    prepare_as_the_container_does(tmp_path)
    open_keys(tmp_path / "peer")


def test_voters_start_without_waiting_for_each_other() -> None:
    """A voter is ready only with a quorum, so under `OrderedReady` the second one would never be created."""
    assert voters()["podManagementPolicy"] == "Parallel"
