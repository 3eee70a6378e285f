"""Builds the .deb and the .rpm for tests, and keeps them in `build/packages` until their sources change."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal

from raftchaos._version import VERSION
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import require_programs

PackageFormat = Literal["deb", "rpm"]

NEXT_VERSION: Final = f"{VERSION}.1"
_CACHE: Final = REPOSITORY_ROOT / "build/packages"
_SCRIPTS: Final = REPOSITORY_ROOT / "deploy/package"
_SOURCES: Final = ("raftchaos", "cli", "deploy/package", "deploy/systemd", "setup.cfg", "requirements.lock")
_PACKERS: Final = {"deb": "dpkg-deb", "rpm": "rpmbuild"}
_BUILD_TIMEOUT_SECONDS: Final = 1200


def built_package(package_format: PackageFormat = "deb") -> Path:
    """Return the package of this checkout, built as by `make dist` but less compressed. Do not change the file."""
    require_programs("micromamba", "readelf", _PACKERS[package_format])
    payload = _payload()
    folder = _cached(payload.with_name(package_format), lambda target: _pack(package_format, payload, target))
    (package,) = folder.iterdir()
    return package


def next_package(package_format: PackageFormat) -> Path:
    """Return a package that differs from `built_package` only in that it, and its program, have `NEXT_VERSION`."""
    require_programs("micromamba", "readelf", _PACKERS[package_format])
    payload = _payload()
    next_payload = _cached(payload.with_name("next-payload"), lambda target: _copy_as_next_version(payload, target))
    folder = _cached(
        payload.with_name(f"next-{package_format}"), lambda target: _pack(package_format, next_payload, target)
    )
    (package,) = folder.iterdir()
    return package


def released_deb(commit: str) -> Path:
    """Return the .deb of release 0.4.0, built from its commit by its own script, for Debian's own Python."""
    require_programs("dpkg-deb", "dpkg-shlibdeps")

    def build(target: Path) -> None:
        checkout = target.with_name("checkout")
        _run("git", "clone", "--quiet", "--shared", "--no-checkout", REPOSITORY_ROOT, checkout)
        _run("git", "-C", checkout, "checkout", "--quiet", commit)
        _run(checkout / "deploy/debian/build.sh", target, _build_wheel(checkout, target.parent))

    (package,) = _cached(_CACHE / commit, build).iterdir()
    return package


def _payload() -> Path:
    def build(target: Path) -> None:
        for outdated in _CACHE.glob("checkout-*"):  # Each takes about a gigabyte.
            if outdated != folder:
                shutil.rmtree(outdated)
        _run(_SCRIPTS / "payload.sh", target, _build_wheel(REPOSITORY_ROOT, target.parent))

    folder = _CACHE / f"checkout-{_source_digest()}"
    return _cached(folder / "payload", build)


def _source_digest() -> str:
    list_files = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *_SOURCES]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(list_files, cwd=REPOSITORY_ROOT, text=True).split("\0")):
        if (REPOSITORY_ROOT / name).is_file():
            digest.update(f"{name}\0".encode() + (REPOSITORY_ROOT / name).read_bytes())
    return digest.hexdigest()[:16]


def _cached(path: Path, build: Callable[[Path], None]) -> Path:
    """Return the path, after creating it if necessary. `build` creates the path that it is given, in a new folder."""
    _CACHE.mkdir(parents=True, exist_ok=True)
    with (_CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Suites run side by side.
        if not path.exists():
            with tempfile.TemporaryDirectory(dir=_CACHE) as folder:
                build(Path(folder, "result"))
                path.parent.mkdir(exist_ok=True)
                Path(folder, "result").rename(path)
    return path


def _build_wheel(checkout: Path, folder: Path) -> Path:
    _run(sys.executable, "-m", "build", "--quiet", "--outdir", folder, checkout)
    (wheel,) = folder.glob("*.whl")
    return wheel


def _copy_as_next_version(payload: Path, target: Path) -> None:
    _run("cp", "--archive", "--link", payload, target)
    (libraries,) = target.glob("usr/lib/raftchaos/lib/*/site-packages")
    module = libraries / "raftchaos/_version.py"
    for file in (module, *libraries.glob("raftchaos-*.dist-info/METADATA")):
        text = file.read_text()
        file.unlink()  # It is a hard link to the original.
        file.write_text(text.replace(VERSION, NEXT_VERSION))
    python = target / "usr/lib/raftchaos/bin/python"
    _run(python, "-I", "-B", "-m", "compileall", "-q", "-f", "--invalidation-mode", "unchecked-hash", module)


def _pack(package_format: PackageFormat, payload: Path, folder: Path) -> None:
    _run(_SCRIPTS / "pack.sh", package_format, payload, folder)


def _run(*command: str | Path) -> None:
    environment = {**os.environ, "PYTHON": sys.executable, "ZSTD_LEVEL": "1"}
    subprocess.run(command, env=environment, check=True, timeout=_BUILD_TIMEOUT_SECONDS)
