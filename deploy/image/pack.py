"""Packs a folder as a container image, which `docker load`, `podman load` and `ctr images import` take.

python -m deploy.image.pack FOLDER NAME:TAG FILE
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import platform
import re
import sys
import tarfile
from pathlib import Path
from typing import Any, Final

Json = dict[str, Any]

DOCKERFILE: Final = Path(__file__).parents[1] / "Dockerfile"
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}


def settings() -> Json:
    """How a container of our image starts, as the last part of the Dockerfile says it."""
    said = dict(re.findall(r"^([A-Z]+) (.*)", DOCKERFILE.read_text().rpartition("\nFROM ")[2], re.MULTILINE))
    return {"Env": [said["ENV"]], "User": said["USER"], "Entrypoint": json.loads(said["ENTRYPOINT"])}


def pack(folder: Path, name: str, file: Path, config: Json) -> None:
    """Write the image `name` with the files of a folder and these settings."""
    plain = io.BytesIO()
    with tarfile.open(fileobj=plain, mode="w", format=tarfile.GNU_FORMAT) as files:
        files.add(folder, arcname=".", filter=_timeless)
    layer = gzip.compress(plain.getvalue(), 6, mtime=0)
    digest = hashlib.sha256(plain.getvalue()).hexdigest()
    image = {
        "architecture": _ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    described = json.dumps(image).encode()
    about = f"{hashlib.sha256(described).hexdigest()}.json"
    manifest = [{"Config": about, "RepoTags": [name], "Layers": [f"{digest}/layer.tar"]}]
    with tarfile.open(file, "w") as archive:
        for path, data in (
            (about, described),
            (f"{digest}/layer.tar", layer),
            ("manifest.json", json.dumps(manifest).encode()),
        ):
            member = tarfile.TarInfo(path)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))


def _timeless(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """The same files make the same image, whoever packs them and whenever."""
    member.mtime = 0
    member.uname = ""
    member.gname = ""
    return member


if __name__ == "__main__":
    pack(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]), settings())
