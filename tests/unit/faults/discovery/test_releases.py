"""The digest of a release, for real processes and for images."""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.faults.discovery.releases import ReleaseReader, combine, find_releases
from raftchaos.faults.discovery.workloads import pod_images
from raftchaos.faults.results.inventory import LocalService, ServiceKind

WAIT = "import sys\nprint(flush=True)\nsys.stdin.read()\n"
APPLICATION = {"main.py": WAIT, "bin/serve": WAIT, "shop/__init__.py": "", "shop/cache/__init__.py": ""}


def write(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


@contextlib.contextmanager
def running(folder: Path, *arguments: str) -> Iterator[int]:
    command = [sys.executable, "-S", *arguments]
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield process.pid


def release_of(*pids: int) -> str | None:
    return ReleaseReader().read_service(LocalService(name="shop", kind=ServiceKind.UNIT, namespace=1, pids=pids))


@pytest.mark.parametrize("command", ["main.py", "-m main", "bin/serve"])
def test_only_the_code_of_an_application_changes_its_release(tmp_path: Path, command: str) -> None:
    with running(write(tmp_path, APPLICATION), *command.split()) as pid:
        releases = [release_of(pid)]
        write(
            tmp_path, dict.fromkeys(("shop.log", "shop.pid", "db.sqlite3", ".env", "cache/page.py", "new/a.png"), "x")
        )
        assert release_of(pid) == releases[0]
        for change in ({"shop/cache/__init__.py": "SIZE = 2"}, {"shop/cart.py": ""}):
            write(tmp_path, change)
            releases.append(release_of(pid))
    assert len(set(releases) - {None}) == 3
    assert release_of(pid) is None


@pytest.mark.parametrize("is_settled", [True, False])
@pytest.mark.parametrize("file", ["shop/timeouts.py", "bin/serve"])
def test_an_edit_that_keeps_the_size_and_the_time_is_a_new_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, is_settled: bool
) -> None:
    """The checksums of settled files are cached."""
    if is_settled:
        monkeypatch.setattr("raftchaos.faults.discovery.releases._SETTLING_SECONDS", 0)
    releases = []
    with running(write(tmp_path, APPLICATION), "bin/serve") as pid:
        for seconds in (5, 9, 5):
            time.sleep(0.02)  # The kernel's clock for files has ticks of up to 10 ms.
            write(tmp_path, {file: f"SECONDS = {seconds}"})
            os.utime(tmp_path / file, (0, 0))
            releases.append(release_of(pid))
    assert releases[0] == releases[2] != releases[1]


def test_a_copy_with_other_times_arguments_and_commands_is_the_same_release(tmp_path: Path) -> None:
    first = write(tmp_path / "a", APPLICATION)
    second = shutil.copytree(first, tmp_path / "b")
    os.utime(second / "main.py", (0, 0))
    with (
        running(first, "main.py", "--password=1") as original,
        running(second, str(second / "main.py"), "--password=22") as copy,
        running(tmp_path, "-c", WAIT) as command,
    ):
        assert release_of(original) == release_of(copy, command) != release_of(command)


def test_the_packages_of_a_virtual_environment_count(tmp_path: Path) -> None:
    packages = tmp_path / "env/lib/python3.15/site-packages"
    write(tmp_path, {"env/pyvenv.cfg": "", "env/bin/serve": WAIT, f"{packages}/shop-1.0.dist-info/RECORD": ""})
    with running(Path("/"), str(tmp_path / "env/bin/serve")) as pid:
        before = release_of(pid)
        (packages / "shop-1.0.dist-info").rename(packages / "shop-1.1.dist-info")
        assert release_of(pid) not in (before, None)


def test_a_rollout_has_one_digest_whatever_its_progress() -> None:
    assert combine([]) is None
    assert combine(["old"] * 3) == combine(["old"])
    assert combine(["old", "old", "new"]) == combine(["new", "old", "new"]) not in ("old", "new")


def test_a_pod_is_known_by_the_digests_of_its_images() -> None:
    def release(*image_ids: str) -> tuple[str, ...]:
        statuses = [{"name": str(number), "imageID": image_id} for number, image_id in enumerate(image_ids)]
        pod = {"spec": {"containers": statuses}, "status": {"containerStatuses": statuses}}
        service = LocalService(name="shop/web", kind=ServiceKind.WORKLOAD, namespace=1, pod_uid="1")
        return find_releases([service], {"1": pod_images(pod)})[service]

    assert release("docker.io/web@sha256:1") == release("mirror.test/web@sha256:1") != release("web@sha256:2")
    assert release("web@sha256:1", "") == ()
