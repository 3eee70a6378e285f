"""Pack a folder as a container image for `docker load`, `podman load` or `ctr images import`.

Usage: python -m deploy.image.pack FOLDER NAME:TAG FILE
"""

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
    """Return the image's runtime configuration, read from the last stage of the Dockerfile."""
    instructions = dict(re.findall(r"^([A-Z]+) (.*)", DOCKERFILE.read_text().rpartition("\nFROM ")[2], re.MULTILINE))
    return {
        "Env": [instructions["ENV"]],
        "User": instructions["USER"],
        "Entrypoint": json.loads(instructions["ENTRYPOINT"]),
        "Cmd": json.loads(instructions["CMD"]),
        "ExposedPorts": {f"{instructions['EXPOSE']}/tcp": {}},
    }


def pack(folder: Path, name: str, file: Path, config: Json) -> None:
    """Write the image `name` to `file`, with the folder as its only layer."""
    layer_tar = io.BytesIO()
    with tarfile.open(fileobj=layer_tar, mode="w", format=tarfile.GNU_FORMAT) as files:
        files.add(folder, arcname=".", filter=_normalize)
    layer = gzip.compress(layer_tar.getvalue(), 6, mtime=0)
    digest = hashlib.sha256(layer_tar.getvalue()).hexdigest()
    image = {
        "architecture": _ARCHITECTURES[platform.machine()],
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    config_json = json.dumps(image).encode()
    config_name = f"{hashlib.sha256(config_json).hexdigest()}.json"
    manifest = [{"Config": config_name, "RepoTags": [name], "Layers": [f"{digest}/layer.tar"]}]
    with tarfile.open(file, "w") as archive:
        for path, data in (
            (config_name, config_json),
            (f"{digest}/layer.tar", layer),
            ("manifest.json", json.dumps(manifest).encode()),
        ):
            member = tarfile.TarInfo(path)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))


def _normalize(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Remove the time and the owner's names, so that the image is reproducible."""
    member.mtime = 0
    member.uname = ""
    member.gname = ""
    return member


if __name__ == "__main__":
    pack(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]), settings())
