"""Tests that the data in the user's volumes is never removed."""

import os
import shutil
import signal

import pytest

from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS, WAIT_SECONDS, ComposeProject
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.processes.cluster_driver import wait_until


def volumes(project: ComposeProject) -> set[str]:
    return set(project.run("docker", "volume", "ls", "--quiet").split())


def wait_for_watchdog(project: ComposeProject) -> None:
    wait_until(lambda: not list(project.folder.rglob("undo.json")), WAIT_SECONDS, "the undo record is carried out")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.release
def test_exec_keeps_its_volumes_and_says_how_to_remove_them(shop: ScriptedShop, number: int) -> None:
    project = shop.project
    shop.sections["volumes"] = {"data": {}}
    shop.write(user="0", volumes=[*shop.service["volumes"], "data:/named", "/anonymous"])
    before = project.engine_state()
    capture = shop.capture()
    shop.evaluate("[Path(folder, 'order').touch() for folder in ('/named', '/anonymous')]")
    capture.process.send_signal(number)
    wait_for_watchdog(project)

    kept = project.engine_state() - before
    assert len(kept) == 2
    for name in kept:
        project.run(
            "docker", "run", "--rm", f"--volume={name}:/kept", PYTHON_IMAGE, "python3", "-c", "open('/kept/order')"
        )
    project.run(*capture.log.read_text().partition("To remove them: ")[2].splitlines()[0].split())
    assert project.engine_state() == before


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_scan_removes_and_names_only_its_own_volumes(shop: ScriptedShop, number: int) -> None:
    """The user creates `backup` and `early` while the scan creates the project, and later attaches `shared`."""
    project = shop.project
    prefix = project.folder.name
    shop.sections["volumes"] = {name: {} for name in ("own", "early", "shared", "backup")}
    shop.services["tool"] = {"image": REDIS_IMAGE, "profiles": ["tools"], "network_mode": "none"}
    shop.services["tool"]["volumes"] = ["backup:/backup", "early:/early"]
    shop.write(volumes=[*shop.service["volumes"], "own:/own", "early:/early", "shared:/shared", "/anonymous"])
    project.callback(project.compose, "--profile=tools", "down", "--volumes", "--timeout=0")
    before = volumes(project)
    docker = shutil.which("docker")
    client = project.folder / "docker"
    user_command = f"{docker} compose run --rm -T tool redis-cli --version < /dev/null &> /dev/null"
    client.write_text(f'#!/bin/bash\n[[ "$*" = *--no-start* ]] && {user_command}\nexec {docker} "$@"')
    client.chmod(0o755)
    path = f"PATH={project.folder}:{os.environ['PATH']}"
    scan = project.start("env", path, RAFTCHAOS, "scan", *shop.scan_options, "--timeout=300")
    scan.wait_for("Faults will be injected")
    project.run("docker", "create", f"--name={prefix}-reader", f"--volume={prefix}_shared:/shared", REDIS_IMAGE)
    project.callback(project.run, "docker", "rm", "--volumes", f"{prefix}-reader")
    during = volumes(project)
    scan.process.send_signal(number)
    wait_for_watchdog(project)

    assert volumes(project) - before == {f"{prefix}_{name}" for name in ("early", "shared", "backup")}
    removed = during - volumes(project)
    assert len(removed) == 2
    assert f"this command had created: {', '.join(sorted(removed))}." in scan.log.read_text()
