"""Install pinned packages from conda-forge, PyPI and npm into a cache.

Each installation has its own folder, whose name contains a hash of its pins. Changing a pin therefore installs anew.
"""

import fcntl
import hashlib
import os
import re
import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.applications.processes import ProcessGroup
from tests.support.requirements import find_program

PINS = Path(__file__).with_name("pins")
_DEFAULT_CACHE = Path(__file__).parents[2] / "build" / "applications" / "cache"
_INSTALL_TIMEOUT_SECONDS = 900.0

CACHE_BYTECODE = {"PYTHONDONTWRITEBYTECODE": ""}
"""The variables for a large Python application. It is installed uncompiled, and must not be compiled at every start."""

PYTHON_3_12 = "3.12.15"
PYTHON_3_14 = "3.14.8"
"""The versions for applications and libraries that do not run on the Python of raftchaos yet."""

SERVER_PACKAGES = {
    "kubernetes": (
        "kubernetes-server==1.34.3",
        "kubernetes-node==1.34.3",
        "kubernetes-client==1.34.3",
        "kubernetes-helm==4.2.0",
        "etcd==3.4.16",
        "coredns==1.8.4",
    ),
    "mongodb": ("mongodb==8.3.7",),
    "mysql": ("mysql-server==9.6.0", "mysql-client==9.6.0"),
    "nodejs": ("nodejs==24.16.0",),
    "postgresql": ("postgresql==18.6",),
    "rabbitmq": ("rabbitmq-server==4.2.5",),
    "redis": ("redis-server==8.8.0",),
    "valkey": ("valkey-server==9.1.0",),
}
"""The conda-forge packages of the current servers that tests use beside Debian's older ones."""


def cache_folder() -> Path:
    """Return the absolute path of the folder that holds all installations, without symbolic links."""
    return Path(os.environ.get("RAFTCHAOS_APPLICATIONS_CACHE", _DEFAULT_CACHE)).resolve()


def install_from_conda_forge(name: str, version: str) -> Path:
    """Install a self-contained program without its dependencies, and return the folder that contains it."""

    def install(processes: ProcessGroup) -> None:
        options = ["--yes", "--quiet", "--no-deps", "--override-channels", "--channel", "conda-forge"]
        prefix = processes.folder / "prefix"
        command = [find_program("micromamba"), "create", *options, "--prefix", prefix, f"{name}=={version}"]
        processes.run(command, timeout=_INSTALL_TIMEOUT_SECONDS)

    return _install_once(name, version, install) / "prefix" / "bin"


def install_server(name: str) -> Path:
    """Install a server of `SERVER_PACKAGES` with its dependencies, and return the folder that contains its programs."""
    return _create_conda_environment(name, SERVER_PACKAGES[name])


def _create_conda_environment(name: str, packages: Sequence[str]) -> Path:
    def install(processes: ProcessGroup) -> None:
        options = ["--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
        command = [find_program("micromamba"), "create", *options, "--prefix", processes.folder / "prefix", *packages]
        processes.run(command, timeout=_INSTALL_TIMEOUT_SECONDS)

    return _install_once(name, " ".join(packages), install) / "prefix" / "bin"


def install_from_pypi(name: str, python_version: str | None = None) -> Path:
    """Install the packages of `pins/NAME.txt` into a virtual environment, and return its `bin` folder.

    Args:
        name: The name of the pins.
        python_version: The version of Python to take from conda-forge. By default, the tests' own Python is used.
    """
    requirements = PINS / f"{name}.txt"
    if python_version is None:
        python = Path(sys.executable)
        python_version = f"{sys.version_info.major}.{sys.version_info.minor}"
    else:
        python = _create_conda_environment("python", [f"python=={python_version}"]) / "python"

    def install(processes: ProcessGroup) -> None:
        processes.run([python, "-m", "venv", "--without-pip", "venv"])
        pip = [sys.executable, "-m", "pip", "--python", "venv/bin/python"]
        # Most modules are never imported, so compiling all of them would take longer than it saves.
        options = ["--quiet", "--no-deps", "--no-compile", "--requirement", requirements]
        processes.run([*pip, "install", *options], timeout=_INSTALL_TIMEOUT_SECONDS)

    return _install_once(name, python_version + requirements.read_text(), install) / "venv" / "bin"


def install_from_npm(name: str) -> Path:
    """Install the packages of `pins/NAME/package-lock.json`, and return their `node_modules` folder."""

    def install(processes: ProcessGroup) -> None:
        shutil.copytree(PINS / name, processes.folder, dirs_exist_ok=True)
        options = ["--ignore-scripts", "--omit=optional", "--no-audit", "--no-fund"]
        processes.run([find_program("npm"), "ci", *options], timeout=_INSTALL_TIMEOUT_SECONDS)

    return _install_once(name, (PINS / name / "package-lock.json").read_text(), install) / "node_modules"


def unpack_from_npm(name: str, version: str) -> Path:
    """Unpack one package without its dependencies, and return its folder."""

    def install(processes: ProcessGroup) -> None:
        processes.run([find_program("npm"), "pack", f"{name}@{version}"], timeout=_INSTALL_TIMEOUT_SECONDS)
        (archive,) = processes.folder.glob("*.tgz")
        shutil.unpack_archive(archive, processes.folder, filter="data")
        archive.unlink()

    return _install_once(name.removeprefix("@").replace("/", "-"), version, install) / "package"


def generate_prisma_client(schema: str, node_modules: Path) -> Path:
    """Generate the client of a schema whose `output` is `./client`, and return that folder."""

    def install(processes: ProcessGroup) -> None:
        (processes.folder / "schema.prisma").write_text(schema)
        (processes.folder / "node_modules").symlink_to(node_modules)
        # Otherwise Prisma reports its use, and downloads a program that only migrations need.
        offline = {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": str(find_program("true"))}
        processes.run([node_modules / ".bin/prisma", "generate"], offline, timeout=_INSTALL_TIMEOUT_SECONDS)

    return _install_once("prisma-client", f"{node_modules}{schema}", install) / "client"


def unpack_from_debian(name: str, packages: Sequence[str]) -> Path:
    """Unpack Debian packages and the dependencies that this machine lacks, and return the root of their files."""

    def install(processes: ProcessGroup) -> None:
        processes.run(["apt-get", "update"], timeout=_INSTALL_TIMEOUT_SECONDS)
        plan = processes.run(["apt-get", "install", "--simulate", "--no-install-recommends", *packages])
        needed = {*packages, *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)}
        processes.run(["apt-get", "download", *needed], timeout=_INSTALL_TIMEOUT_SECONDS)
        for archive in processes.folder.glob("*.deb"):
            processes.run(["dpkg-deb", "--extract", archive, "root"])
            archive.unlink()

    return _install_once(name, " ".join(packages), install) / "root"


def install_java_program(source: Path, jars: Sequence[Path]) -> str:
    """Compile a program of one source file, and return the class path that runs it."""
    libraries = os.pathsep.join(map(str, jars))

    def install(processes: ProcessGroup) -> None:
        command = [find_program("javac"), "-cp", libraries, "-d", "classes", source]
        processes.run(command, timeout=_INSTALL_TIMEOUT_SECONDS)

    classes = _install_once(source.stem, source.read_text(), install) / "classes"
    return f"{classes}{os.pathsep}{libraries}"


def build_file(name: str, recipe: str, build: Callable[[Path], None]) -> Path:
    """Return a file of the cache, after calling `build` to write it unless that was done for the same recipe."""
    return _install_once(name, recipe, lambda processes: build(processes.folder / name)) / name


def _install_once(name: str, pins: str, install: Callable[[ProcessGroup], None]) -> Path:
    """Return the folder of an installation, after calling `install` in it unless an earlier call has succeeded."""
    cache = cache_folder()
    cache.mkdir(parents=True, exist_ok=True)
    folder = cache / f"{name}-{hashlib.sha256(pins.encode()).hexdigest()[:8]}"
    completion_marker = folder / "installed"
    with (cache / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not completion_marker.exists():
            print(f"Installing {name} into {folder}", flush=True)
            if folder.exists():
                shutil.rmtree(folder)
            folder.mkdir()
            with ProcessGroup(folder) as processes:
                install(processes)
            completion_marker.touch()
    return folder
