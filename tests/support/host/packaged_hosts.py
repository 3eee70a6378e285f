"""Hosts with real systemd and its journal on one network, on which a test installs the Debian package."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from raftchaos._version import VERSION
from tests.support.host.simulated_hosts import addresses_of, connect, network_switch
from tests.support.host.systemd_host import SystemdHost, booted_host
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import require_programs

NEXT_VERSION: Final = f"{VERSION}.1"
_BUILD_TIMEOUT_SECONDS: Final = 1200
_JOURNAL_SOCKET: Final = """[Unit]
DefaultDependencies=no
[Socket]
ListenStream=/run/systemd/journal/stdout
ListenDatagram=/run/systemd/journal/socket
PassCredentials=yes
"""
_JOURNAL_SERVICE: Final = """[Unit]
DefaultDependencies=no
Requires=systemd-journald.socket
After=systemd-journald.socket
[Service]
Type=notify
ExecStart=/lib/systemd/systemd-journald
StandardOutput=null
"""


def build_package(folder: Path) -> Path:
    """Build the package as `make dist` does, and return its path."""
    require_programs("dpkg-deb", "dpkg-shlibdeps")
    _run(sys.executable, "-m", "build", "--outdir", folder, REPOSITORY_ROOT)
    _run(REPOSITORY_ROOT / "deploy/debian/build.sh", folder, *folder.glob("*.whl"))
    (package,) = folder.glob("*.deb")
    return package


def repack_as_next_version(package: Path, target: Path) -> None:
    """Write a copy of the package in which the package and the program have `NEXT_VERSION`."""
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder, "root")
        _run("dpkg-deb", "--raw-extract", package, root)
        (module,) = root.glob("usr/lib/raftchaos/lib/*/site-packages/raftchaos/_version.py")
        for file in (module, root / "DEBIAN/control"):
            file.write_text(file.read_text().replace(VERSION, NEXT_VERSION))
        _run("/usr/bin/python3", "-m", "compileall", "-q", "-f", "--invalidation-mode", "unchecked-hash", module)
        _run("dpkg-deb", "-Zzstd", "-z1", "--build", root, target)


@contextlib.contextmanager
def hosts_with_package(folder: Path, names: Sequence[str], package: Path) -> Iterator[list[SystemdHost]]:
    """Boot a host for each name. The package is in the folder of its shell, but is not installed."""
    with contextlib.ExitStack() as cleanup:
        switch = cleanup.enter_context(network_switch(folder))
        hosts = []
        for name, address in addresses_of(names).items():
            (folder / name).mkdir()
            copy = Path(shutil.copy(package, folder / name))
            cleanup.callback(copy.unlink)
            host = cleanup.enter_context(booted_host(folder / name, owns_processor=False))
            connect(switch, host, host.systemd.pid, address)
            host.write("/etc/systemd/system/systemd-journald.socket", _JOURNAL_SOCKET)
            host.write("/etc/systemd/system/systemd-journald.service", _JOURNAL_SERVICE)
            host.write("/etc/systemd/system/multi-user.target", "[Unit]\n")
            host.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
            host.run(f"hostname {name}", "systemctl daemon-reload", "systemctl start systemd-journald")
            hosts.append(host)
        yield hosts


def printed_join_command(output: str) -> str:
    """Return the command in the output of `raftchaos token create --join`."""
    (command,) = re.findall(r"^RAFTCHAOS_JOIN_TOKEN=.*", output, re.MULTILINE)
    return str(command)


def _run(*command: str | Path) -> None:
    environment = {**os.environ, "PYTHON": sys.executable}
    subprocess.run(command, env=environment, check=True, timeout=_BUILD_TIMEOUT_SECONDS)
