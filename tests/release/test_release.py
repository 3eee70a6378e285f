"""Tests that the artifacts that `make dist` puts into `dist` work without the source tree."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import pytest

from raftchaos._version import VERSION
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.proxy.catalog import PROXY_FAULTS
from tests.release import inject_in_image
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.containerd import Containerd, container

__all__ = ["container"]  # a fixture

DIST: Final = Path(__file__).parents[2] / "dist"
_IMPORT_ANALYTICS: Final = """
import importlib, pkgutil
from raftchaos import analytics
for module in pkgutil.walk_packages(analytics.__path__, "raftchaos.analytics."):
    importlib.import_module(module.name)
"""
"""A program that imports every module that needs the large libraries, which the image trims."""
IMAGE: Final = f"docker.io/library/raftchaos:{VERSION}"
IMAGE_FILES: Final = DIST.parent / "build" / "image"
"""The folder that `make dist` has packed as the image."""
_ENTER_IMAGE: Final = """
root=$1 tests=$2; shift 2
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --rbind /sys "$root/sys"
mount -t tmpfs tmpfs "$root/home"
mkdir "$root/home/tests"
mount --bind -o ro "$tests" "$root/home/tests"
chroot "$root" env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin PYTHONPATH=/home "$@"
exit  # As PID 1, the command could not try `process_restart`.
"""
"""A script that runs a command among the image's files, as root like the peer on a node. ctr cannot change the user."""
_CPU_SHARES: Final = "--cpu-shares=10240"
"""By default, the demo's twenty processes together would get as much CPU time as one busy process of the host."""

pytestmark = pytest.mark.timeout(600)

Run = Callable[..., str]


def _finish_writing() -> None:
    """Write an installation to the disk now. Linux would do so 30 s later, and delay the `fsync` of the peers."""
    subprocess.run(["sync"], check=True, timeout=300)


@pytest.fixture(scope="module")
def installed() -> Iterator[Run]:
    """Return a function that runs a program from an empty folder, where only the wheel is installed."""
    with tempfile.TemporaryDirectory(prefix="raftchaos-wheel-") as folder:
        programs = Path(folder) / "environment" / "bin"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        environment |= {"XDG_STATE_HOME": folder, "PATH": f"{programs}:{environment['PATH']}"}

        def run(*arguments: str) -> str:
            process = subprocess.run(
                arguments, cwd=folder, env=environment, capture_output=True, text=True, check=False
            )
            assert process.returncode == 0, process.stdout + process.stderr
            return process.stdout

        run(sys.executable, "-m", "venv", str(programs.parent))
        (wheel,) = DIST.glob("*.whl")  # `make dist` builds it before it starts these tests.
        run(str(programs / "pip"), "install", str(wheel))
        _finish_writing()
        yield run


def test_the_wheel_runs_the_demonstration(installed: Run) -> None:
    assert installed("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert "passed" in installed("raftchaos", "demo")


@pytest.fixture
def runtime(container: Containerd) -> Containerd:
    """Provide a containerd daemon that has the image."""
    container.ctr("images", "import", str(DIST / "raftchaos-image.tar"))
    _finish_writing()
    return container


@pytest.mark.root
@pytest.mark.servers
@pytest.mark.release
def test_the_image_runs_what_the_wheel_does(runtime: Containerd) -> None:
    def run(*arguments: str) -> str:
        command = ["ctr", "--address", runtime.socket, "run", "--rm", _CPU_SHARES, IMAGE, "release", *arguments]
        process = subprocess.run(command, capture_output=True, text=True, check=False)
        assert process.returncode == 0, process.stdout + process.stderr
        return process.stdout

    assert run("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert run("/bin/sh", "-c", "id -u; echo eu.1 | tr . -").split() == ["65532", "eu-1"]  # as deploy/kubernetes does
    run("python3", "-c", _IMPORT_ANALYTICS)
    assert "passed" in run("raftchaos", "demo")


def test_every_fault_is_tried_in_the_image() -> None:
    tried = {fault_type for fault_type, _ in inject_in_image.CASES}
    # The suite `pods` runs these from the image.
    in_pods = {*PROXY_FAULTS, *(name for name, fault in FAULTS.items() if "kubernetes" in fault.needs)}
    needs_only_the_kernel = {"disk_throttle"}
    assert tried | in_pods | needs_only_the_kernel == set(FAULTS), "add the new fault to inject_in_image.CASES"


@pytest.mark.root
@pytest.mark.release
def test_the_image_has_what_each_fault_needs() -> None:
    """A fault may be unavailable only for the reason for which it is unavailable on this machine: its kernel."""
    namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child"]
    tests_folder = Path(__file__).parents[1]
    program = ["python3", "-m", inject_in_image.__name__]
    command = [*namespaces, "sh", "-ec", _ENTER_IMAGE, "sh", str(IMAGE_FILES), str(tests_folder), *program]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr

    expected = {}
    for fault_type, parameters in inject_in_image.CASES:
        kernel_needs = [need for need in FAULTS[fault_type].needs if need in ("packetDelay", "trafficControl")]
        kernel_problem = capabilities.unsupported_reason(kernel_needs)
        outcome = inject_in_image.UNAVAILABLE + kernel_problem if kernel_problem else inject_in_image.WORKS
        expected[inject_in_image.case_name(fault_type, parameters)] = outcome
    assert json.loads(process.stdout) == expected


@contextlib.contextmanager
def _running_image(runtime: Containerd, options: list[str], command: list[str]) -> Iterator[Callable[..., str]]:
    """Start the image, and provide a function that runs wget in it, once toxiproxy's readiness check passes."""

    def wget(*arguments: str) -> str:
        command = [
            "ctr",
            "-a",
            runtime.socket,
            "task",
            "exec",
            "--exec-id=wget",
            "stand-in",
            "wget",
            "-qO-",
            *arguments,
        ]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout

    runtime.ctr("run", "--detach", *options, IMAGE, "stand-in", *command)
    try:
        # This address is reachable only if the server listens on all addresses, as a published port requires.
        wait_until(lambda: "version" in wget("http://127.0.0.2:8474/version"), 60, "GET /version succeeds")
        yield wget
    finally:
        runtime.ctr("task", "rm", "--force", "stand-in")
        runtime.ctr("container", "rm", "stand-in")


@pytest.mark.root
@pytest.mark.servers
@pytest.mark.release
def test_the_image_stands_in_for_that_of_toxiproxy(runtime: Containerd, tmp_path: Path) -> None:
    proxy = {"name": "web", "listen": "0.0.0.0:8666", "upstream": "127.0.0.1:8080"}
    proxies_url = "http://127.0.0.1:8474/proxies"
    file_url = "http://127.0.0.2:8666/passwd"
    toxic = json.dumps({"type": "reset_peer", "stream": "upstream"})

    with _running_image(runtime, [], []) as wget:
        runtime.ctr("task", "exec", "--detach", "--exec-id=web", "stand-in", "busybox", "httpd", "-fp8080", "-h/etc")
        wget("--post-data", json.dumps(proxy), proxies_url)
        wait_until(lambda: "raftchaos" in wget(file_url), 30, "the proxy relays a request")
        assert "reset_peer" in wget("--post-data", toxic, f"{proxies_url}/web/toxics")
        assert wget(file_url) == ""

    config = tmp_path / "toxiproxy.json"
    config.write_text(json.dumps([proxy]))
    config.chmod(0o644)
    mount = f"--mount=type=bind,src={config},dst=/toxiproxy.json,options=rbind:ro"
    # Unlike Docker, ctr replaces the image's entry point with the command.
    command = ["raftchaos-entrypoint", "-host", "0.0.0.0", "-config=/toxiproxy.json"]
    with _running_image(runtime, [mount], command) as wget:
        assert json.loads(wget(proxies_url))["web"]["upstream"] == proxy["upstream"]
