"""The container images of the pod tests, as archives that a container runtime can import."""

import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from deploy.image.pack import pack
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import find_program

RELEASE_ARCHIVE: Final = Path(__file__).parents[3] / "dist" / "raftchaos-image.tar"
"""The image that `make dist` builds."""
RAFTCHAOS_IMAGE: Final = "localhost/raftchaos:1"
"""The name of the release image in the cluster. Its Python and BusyBox also run the tests' sample services."""
UPGRADED_IMAGE: Final = "localhost/raftchaos:2"
"""Another name of the same image, to which the tests upgrade."""
IMAGE_0_4_0: Final = "localhost/raftchaos:0.4.0"
_COMMIT_OF_0_4_0: Final = "d5dd9402b"
BUSYBOX_IMAGE: Final = "localhost/busybox:1"
REDIS_IMAGE: Final = "localhost/redis:1"
ETCD_IMAGE: Final = "localhost/etcd:1"
"""An image with a real gRPC server that answers health checks."""


def retag_release_image(folder: Path) -> Path:
    """Copy the release image into a folder under the names above, and return the archive.

    Its own tag is `latest`, for which the kubelet would always ask a registry.
    """
    archive_path = folder / "raftchaos.tar"
    with tarfile.open(RELEASE_ARCHIVE) as source, tarfile.open(archive_path, "w") as target:
        for member in source:
            content = source.extractfile(member) if member.isfile() else None
            if member.name == "manifest.json":
                assert content is not None
                (image,) = json.load(content)
                manifest = json.dumps([{**image, "RepoTags": [RAFTCHAOS_IMAGE, UPGRADED_IMAGE]}]).encode()
                member.size = len(manifest)
                target.addfile(member, io.BytesIO(manifest))
            elif member.name not in ("index.json", "oci-layout"):  # `docker save` repeats the old tag in its OCI index.
                target.addfile(member, content)
    return archive_path


def build_image_of_0_4_0(checkout: Path) -> Path:
    """Check out the release in a new folder, build `IMAGE_0_4_0` there as `make dist` did, and return the archive."""
    checkout.mkdir()
    script = f"""
        git -C "$1" archive {_COMMIT_OF_0_4_0} | tar --extract
        "$PYTHON" -m build --wheel --no-isolation --skip-dependency-check
        deploy/image/files.sh build/image dist/*.whl
        "$PYTHON" -m deploy.image.pack build/image {IMAGE_0_4_0} image.tar
        rm -r build
    """
    command = ["bash", "-ec", script, "bash", str(REPOSITORY_ROOT)]
    subprocess.run(command, cwd=checkout, env={**os.environ, "PYTHON": sys.executable}, check=True, timeout=900)
    return checkout / "image.tar"


def pack_static_program(folder: Path, image: str, path: str, command: Sequence[str], links: Sequence[str] = ()) -> Path:
    """Pack a statically linked program as an image in a folder, and return the archive.

    Args:
        command: The default command of a container.
        links: Other names under which the program can be run.
    """
    name = Path(path).name
    root = folder / f"{name}-image"
    (root / "bin").mkdir(parents=True)
    shutil.copy(path, root / "bin")
    for link in links:
        (root / "bin" / link).symlink_to(name)
    archive_path = folder / f"{name}.tar"
    pack(root, image, archive_path, {"Cmd": list(command), "Env": ["PATH=/bin"]})
    return archive_path


def pack_busybox(folder: Path) -> Path:
    """Pack `BUSYBOX_IMAGE` in a folder, and return the archive. By default it only waits, as a pod's sandbox must."""
    busybox = shutil.which("busybox")
    assert busybox is not None
    return pack_static_program(folder, BUSYBOX_IMAGE, busybox, ["sleep", "1000d"], links=["sleep", "rm"])


def pack_redis(folder: Path) -> Path:
    """Pack this machine's Redis and its libraries as `REDIS_IMAGE` in a folder, and return the archive."""
    server = str(find_program("redis-server"))
    libraries = subprocess.run(["ldd", server], capture_output=True, text=True, check=True, timeout=60).stdout
    root = folder / "redis-image"
    for path in (server, *re.findall(r"(/\S+) \(0x", libraries)):
        copy = root / path.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    archive_path = folder / "redis.tar"
    pack(root, REDIS_IMAGE, archive_path, {"Cmd": [server, "--protected-mode", "no", "--save", ""]})
    return archive_path
