"""The wheels of this release and of earlier ones, for the tests of upgrades."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.records.formats import PEER_PROTOCOL
from tests.support.paths import REPOSITORY_ROOT

PREVIOUS_VERSION: Final = "0.5.0"
PREVIOUS_COMMIT: Final = "a61f8fd94"
WHEEL_SOURCES: Final = ("raftchaos", "cli", "setup.cfg", "pyproject.toml", "README.md", "LICENSE")


def run(*command: str | Path) -> str:
    """Run a command outside of the repository, assert that it succeeds, and return its output."""
    process = subprocess.run(command, cwd="/", capture_output=True, text=True, check=False, timeout=300)
    assert process.returncode == 0, process.stdout + process.stderr
    return process.stdout


class Wheels(NamedTuple):
    """The wheels of the two releases."""

    previous: Path
    current: Path


def build_wheel(source: Path) -> Path:
    """Build the wheel of a source tree within that tree."""
    run(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--skip-dependency-check", source)
    (wheel,) = source.glob("dist/*.whl")
    return wheel


def copy_working_tree(target: Path) -> Path:
    """Copy the sources of the wheel into a new folder, and return that folder."""
    listing = run(
        "git", "-C", REPOSITORY_ROOT, "ls-files", "--cached", "--others", "--exclude-standard", *WHEEL_SOURCES
    )
    for name in listing.splitlines():
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(REPOSITORY_ROOT / name, target / name, follow_symlinks=False)
    return target


def export_commit(commit: str, target: Path) -> Path:
    """Copy the sources of a commit's wheel into a new folder, and return that folder. A shallow clone lacks them."""
    archive = target.with_suffix(".tar")
    target.mkdir()
    run("git", "-C", REPOSITORY_ROOT, "archive", "--output", archive, commit, *WHEEL_SOURCES)
    run("tar", "--extract", "--file", archive, "--directory", target)
    return target


def build_wheels(folder: Path) -> Wheels:
    """Build the previous release from its commit, and this one from the working tree."""
    previous = export_commit(PREVIOUS_COMMIT, folder / "previous")
    # As long as the protocol has not changed since that release, it gets an earlier one, which is the harder upgrade.
    formats = previous / "raftchaos" / "common" / "records" / "formats.py"
    declaration = "PEER_PROTOCOL: Final = {}\n"
    formats.write_text(
        formats.read_text().replace(declaration.format(PEER_PROTOCOL), declaration.format(PEER_PROTOCOL - 1))
    )
    return Wheels(build_wheel(previous), build_wheel(copy_working_tree(folder / "current")))


def install_wheel(wheel: Path, environment: Path) -> None:
    """Install a wheel in a virtual environment, which borrows the dependencies from that of the tests."""
    if not environment.exists():
        run(sys.executable, "-m", "venv", "--without-pip", environment)
    python = environment / "bin" / "python"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-deps", "--no-compile", wheel)
    (packages,) = environment.glob("lib/*/site-packages")
    dependency_folders = [folder for folder in sys.path if folder.endswith("site-packages")]
    (packages / "dependencies.pth").write_text("\n".join(dependency_folders))
