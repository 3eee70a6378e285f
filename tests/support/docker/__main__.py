"""Run a command, such as pytest or bash, beside a private Docker engine. This needs root, Debian 12 and cgroup v1.

The engine and the command share new namespaces, which no packet leaves, and nothing of them remains afterwards.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.applications.installation import (
    install_from_conda_forge,
    install_from_npm,
    install_from_pypi,
    unpack_from_debian,
)
from tests.support.processes.cluster_driver import wait_until

COMPOSE_VERSION = "5.5.1"
_PACKAGES = ("docker.io", "containerd", "runc", "tini", "iptables")
_CGROUP_ROOT = Path("/sys/fs/cgroup")
_CPU_SHARES = 3 * 1024
"""The weight of an engine, a scan and a service. By default, all of them together would count as one process."""


@contextlib.contextmanager
def _own_cgroup(parent: Path) -> Iterator[None]:
    """Move this process into a new group, which becomes the root of the engine's hierarchy."""
    group = parent / f"docker-engine-{os.getpid()}"
    group.mkdir()

    def remove() -> bool:
        for state in group.rglob("freezer.state"):  # A paused container does not die.
            state.write_text("THAWED")
        for folder, _, _ in os.walk(group, topdown=False):
            os.rmdir(folder)
        return True

    try:
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (parent / name).exists():
                (group / name).write_text((parent / name).read_text())
        if (group / "cpu.shares").exists():
            (group / "cpu.shares").write_text(str(_CPU_SHARES))
        (group / "cgroup.procs").write_text("0")
        yield
    finally:
        (parent / "cgroup.procs").write_text("0")
        wait_until(remove, 60, f"{group} is removed")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.docker", description=__doc__)
    parser.add_argument("--userland-proxy", choices=("true", "false"), default="true")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if os.geteuid() != 0 or not (_CGROUP_ROOT / "memory").is_dir():
        parser.error("this needs root and cgroup v1; to use this machine's engine, run the command directly")
    (compose, *_) = install_from_conda_forge("docker-compose", COMPOSE_VERSION).parent.rglob("docker-compose")
    programs = unpack_from_debian("docker", _PACKAGES)
    # No registry can be reached from inside.
    install_from_npm("sample-shop")
    install_from_pypi("testcontainers")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="docker-"))
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers:
                stack.enter_context(_own_cgroup(_CGROUP_ROOT / controllers.removeprefix("name=") / path.lstrip("/")))
        unshare = ["unshare", "--net", "--mount", "--pid", "--cgroup", "--ipc", "--kill-child", "--mount-proc"]
        script = [
            Path(__file__).with_name("engine.sh"),
            folder,
            programs,
            compose,
            sys.executable,
            options.userland_proxy,
        ]
        engine = subprocess.Popen([*unshare, "bash", *map(str, script), *options.command])
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # The command gets it from the terminal.
        signal.signal(signal.SIGTERM, lambda *_: engine.kill())
        return engine.wait()


if __name__ == "__main__":
    sys.exit(main())
