"""What tests need from the machine. A test that lacks something is skipped, and `tests/conftest.py` fails it in CI."""

import os
import shutil
from pathlib import Path

import pytest

from tests.applications.processes import SuiteError

_DEBIAN_PACKAGES = {
    "amtool": "prometheus-alertmanager",
    "busybox": "busybox-static",
    "cc": "gcc",
    "etcd": "etcd-server",
    "initdb": "postgresql",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "keytool": "default-jdk-headless",
    "kubectl": "kubernetes-client",
    "mariadb-install-db": "mariadb-server-core",
    "mariadbd": "mariadb-server-core",
    "mkfs.btrfs": "btrfs-progs",
    "mkfs.ext4": "e2fsprogs",
    "mkfs.xfs": "xfsprogs",
    "nft": "nftables",
    "nginx": "nginx-light",
    "node": "nodejs",
    "promtool": "prometheus",
    "psql": "postgresql-client",
    "redis-cli": "redis-tools",
    "setpriv": "util-linux",
    "ss": "iproute2",
    "tc": "iproute2",
}
"""The packages of the programs whose package has another name."""
MICROMAMBA_COMMAND = "conda install --channel conda-forge micromamba (or see https://mamba.readthedocs.io)"


class MissingProgram(SuiteError):
    """A program is not installed. A test that raises this is skipped."""


def find_program(name: str) -> Path:
    """Return the path of a program of the system, or raise a `MissingProgram` that says how to install it."""
    # Debian does not put PostgreSQL's server programs on the PATH.
    postgresql_folders = sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)
    search_path = os.pathsep.join([os.environ["PATH"], *map(str, postgresql_folders)])
    program = shutil.which(name, path=search_path)
    if program is None:
        command = MICROMAMBA_COMMAND if name == "micromamba" else f"apt-get install {_DEBIAN_PACKAGES.get(name, name)}"
        raise MissingProgram(f"{name} is missing. Install it with: {command}")
    return Path(program)


def require_programs(*names: str) -> None:
    """Skip the test unless all of these programs are installed."""
    for name in names:
        find_program(name)


def require(condition: bool, missing: str) -> None:
    """Skip the test unless a condition holds. `missing` names what the machine then lacks, and how to get it."""
    if not condition:
        pytest.skip(f"this machine lacks {missing}")
