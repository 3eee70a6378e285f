"""Images made of this machine's programs. Running this module makes stand-ins for two official images."""

import functools
import os
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.applications.installation import cache_folder
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import find_program

PYTHON_IMAGE = "python:3.15-slim"
REDIS_IMAGE = "redis:7"


def _import_image(name: str, files: Iterable[Path], *instructions: str) -> None:
    """Make an image of files and of the libraries that they load."""
    paths = set(map(str, files))
    binaries = [path for path in paths if path.endswith(".so") or "/bin/" in path]
    libraries = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False, timeout=120).stdout
    paths.update(f"/usr{path}" for path in re.findall(r"(/lib\S+) \(0x", libraries))
    with tempfile.NamedTemporaryFile() as file:
        with tarfile.open(file.name, "w") as archive:
            for link_or_folder in filter(os.path.exists, ("/bin", "/lib", "/lib64", "/tmp")):
                archive.add(link_or_folder, recursive=False)
            archive.dereference = True
            for path in sorted(filter(os.path.isfile, paths)):
                archive.add(path)
        changes = [f"--change={instruction}" for instruction in ("ENV PATH=/usr/local/bin:/usr/bin", *instructions)]
        subprocess.run(
            ["docker", "import", *changes, file.name, name], check=True, stdout=subprocess.DEVNULL, timeout=300
        )


@functools.cache
def _empty_image() -> str:
    name = "raftchaos-test-empty"
    _import_image(name, map(Path, ("/etc/passwd", "/etc/group", "/etc/ld.so.cache")))
    return name


def with_host_programs(*writable_folders: Path, **settings: Any) -> dict[str, Any]:
    """Return a Compose service that can run the programs of this machine, and those that the tests have installed."""
    folders = [
        "/usr",
        "/etc/alternatives",
        "/etc/ssl",
        *Path("/etc").glob("java*"),
        sys.base_prefix,
        REPOSITORY_ROOT,
        cache_folder(),
    ]
    volumes = [f"{folder}:{folder}:ro" for folder in dict.fromkeys(map(str, folders))]
    volumes += [f"{folder}:{folder}" for folder in writable_folders]
    return {"image": _empty_image(), "volumes": volumes, **settings}


def main() -> None:
    python = Path("/usr/bin/python3")  # On Debian 12 this is 3.11, the oldest that the sidecar accepts.
    library = Path("/usr/lib", python.resolve().name)
    modules = [
        file for file in library.rglob("*") if file.suffix in (".py", ".pyc", ".so") and "test" not in file.parts
    ]
    _import_image(PYTHON_IMAGE, [python, *modules, *Path("/usr/lib").glob("*/libgcc_s.so.1")])
    server = 'CMD ["redis-server", "--protected-mode", "no", "--save", ""]'
    _import_image(REDIS_IMAGE, map(find_program, ("redis-server", "redis-cli")), "EXPOSE 6379", server)


if __name__ == "__main__":
    main()
