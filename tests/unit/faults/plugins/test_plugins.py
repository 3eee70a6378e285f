"""Tests of plug-in faults: the examples work, and files that other users could change are not run."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import InjectionFailed, NotFound, RaftchaosError, Refused
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Fault, Host, NodeContext
from raftchaos.faults.catalog.custom import CustomParameters
from raftchaos.faults.journal.plugin_steps import ENTRY_POINT_GROUP
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine import process_tree
from raftchaos.faults.plugins import executables, packages
from raftchaos.faults.plugins.packages import PLUGIN_MODULES
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.runtime.injection import Injection, build_undo_plan
from raftchaos.faults.spec.registry import FAULTS
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import undo_open_records
from tests.support.paths import REPOSITORY_ROOT

EXAMPLES = REPOSITORY_ROOT / "examples" / "plugins"
NODE = NodeContext("a", ())
KEY = "t/1/0/a/1#0"
TARGET = "plugin:maintenance-page"


class PluginFolder:
    """A plug-in folder that contains the example, with helpers to edit and inject it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder / "plugins"
        shutil.copytree(EXAMPLES / "executables", self.folder)
        for path in (self.folder, *self.folder.rglob("*")):
            path.chmod(0o755)
        self.flag = folder / "flag"
        self.parameters = CustomParameters(plugin="maintenance-page", arguments={"file": str(self.flag)})
        self.host = Host(proxy=FakeDataPlane(SystemClock()), data_dir=folder, plugins=self.folder)
        self.fault: Fault = build_fault(self.host, "custom")

    def script(self, name: str, text: str) -> None:
        path = self.folder / "maintenance-page" / name
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)

    async def inject(self) -> None:
        await self.fault.inject(KEY, TARGET, self.parameters, 7, 1e12)

    def steps(self) -> list[dict[str, Any]]:
        return build_undo_plan([Injection(0, self.fault, TARGET, self.parameters, KEY, 7)])


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PluginFolder:
    # A busy machine starts programs slowly.
    for limit in ("REVERT_TIMEOUT_SECONDS", "_LEFTOVER_KILL_TIMEOUT_SECONDS", "_KILL_WAIT_SECONDS"):
        monkeypatch.setattr(executables, limit, 15.0)
    return PluginFolder(tmp_path)


async def test_the_example_is_injected_and_reverted(stage: PluginFolder) -> None:
    assert stage.fault.unsupported_reason() is None
    assert stage.fault.resolve(stage.parameters, NODE) == (TARGET,)
    await stage.inject()
    assert stage.flag.read_text() == KEY
    assert await stage.fault.revert(KEY, TARGET) == {"affected": 1}
    assert not stage.flag.exists()
    assert await stage.fault.revert(KEY, TARGET) == {"affected": 1}


async def test_the_effect_of_a_cancelled_revert_is_counted(stage: PluginFolder) -> None:
    stage.script("revert", """[ -e "$0.begun" ] && exit 0; touch "$0.begun"; sleep 0.2; echo '{"affected": 5}'""")
    await stage.inject()
    begun = stage.folder / "maintenance-page" / "revert.begun"
    reverting = asyncio.create_task(stage.fault.revert(KEY, TARGET))
    async with asyncio.timeout(10):
        while not begun.exists():  # noqa: ASYNC110 - a file has no event to wait for
            await asyncio.sleep(0.01)
    reverting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reverting
    assert await stage.fault.revert(KEY, TARGET) == {"affected": 5}


async def test_a_plugin_is_reverted_without_the_peer(stage: PluginFolder, tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with journal.lock(1.0):
        journal.record_open("t/1/0/a/1", "continuous", stage.steps())
        await stage.inject()
        assert undo_open_records(journal) == {}
    assert not stage.flag.exists()
    assert journal.records()["t/1/0/a/1"].effects == ({"affected": 1},)
    journal.close()


async def test_revert_kills_the_processes_that_inject_left_running(stage: PluginFolder) -> None:
    stage.script("inject", "sleep 600 >/dev/null 2>&1 &")
    await stage.inject()
    token = process_tree.make_token(stage.host.owner_id, KEY, TARGET)
    assert len(process_tree.stressor_pids(token)) == 1
    await stage.fault.revert(KEY, TARGET)
    assert process_tree.stressor_pids(token) == []


async def test_a_failing_plugin_reports_its_output(stage: PluginFolder) -> None:
    stage.flag.write_text("somebody else's")
    with pytest.raises(InjectionFailed, match=r"cannot set the flag .*: File exists"):
        await stage.inject()
    await stage.fault.revert(KEY, TARGET)
    assert stage.flag.read_text() == "somebody else's"
    stage.script("revert", "echo it is stuck; exit 3")
    with pytest.raises(RaftchaosError, match="exit code 3: it is stuck"):
        await stage.fault.revert(KEY, TARGET)


async def test_a_hanging_revert_times_out(stage: PluginFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executables, "REVERT_TIMEOUT_SECONDS", 0.2)
    await stage.inject()
    stage.script("revert", "sleep 600")
    with pytest.raises(RaftchaosError, match="did not finish within"):
        await stage.fault.revert(KEY, TARGET)


async def test_a_service_that_revert_starts_again_is_left_running(stage: PluginFolder) -> None:
    await stage.inject()
    pid_file = stage.folder.parent / "pid"
    stage.script("revert", f"sleep 60 & echo $! >{pid_file}; echo '{{\"affected\": 2}}'")
    assert await stage.fault.revert(KEY, TARGET) == {"affected": 2}
    os.kill(int(pid_file.read_text()), signal.SIGKILL)  # This raises if the service is no longer running.


async def test_a_revert_times_out_even_if_a_child_keeps_its_output_open(
    stage: PluginFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(executables, "REVERT_TIMEOUT_SECONDS", 0.5)
    await stage.inject()
    pid_file = stage.folder.parent / "pid"
    stage.script("revert", f"setsid sh -c 'echo $$ >{pid_file}; exec sleep 600' & sleep 600")
    with pytest.raises(RaftchaosError, match="did not finish within"):
        await stage.fault.revert(KEY, TARGET)
    os.kill(int(pid_file.read_text()), signal.SIGKILL)


def test_files_that_other_users_could_change_are_not_run(stage: PluginFolder) -> None:
    folder = stage.folder / "maintenance-page"
    for path in (folder / "inject", folder, stage.folder):
        path.chmod(0o777)
        with pytest.raises(Refused, match="can be changed by other users"):
            stage.fault.resolve(stage.parameters, NODE)
        path.chmod(0o755)
    (folder / "revert").rename(folder / "elsewhere")
    (folder / "revert").symlink_to(folder / "elsewhere")
    with pytest.raises(Refused, match="is a symbolic link"):
        stage.fault.resolve(stage.parameters, NODE)


@pytest.mark.root
def test_a_folder_that_other_users_could_replace_is_not_used(stage: PluginFolder) -> None:
    assert stage.fault.resolve(stage.parameters, NODE) == (TARGET,)
    home = stage.folder.parent
    os.chown(home, 65534, 65534)
    with pytest.raises(Refused, match="can replace a parent folder"):
        stage.fault.resolve(stage.parameters, NODE)


@pytest.mark.parametrize("name", ["other", "..", "maintenance-page/inject", ""])
def test_only_the_exact_name_of_an_existing_plugin_is_accepted(stage: PluginFolder, name: str) -> None:
    with pytest.raises(RaftchaosError) as error:
        stage.fault.resolve(stage.fault.decode({"plugin": name}), NODE)
    if name == "other":
        assert isinstance(error.value, NotFound)
        assert "available: maintenance-page" in str(error.value)


def test_a_peer_without_a_plugin_folder_supports_no_plugins(tmp_path: Path) -> None:
    host = Host(proxy=FakeDataPlane(SystemClock()), data_dir=tmp_path)
    assert "--plugins" in build_fault(host, "custom").unsupported_reason()


@pytest.mark.parametrize(
    ("output", "counts"),
    [
        ("", {"affected": 0}),
        ("words", {"affected": 0}),
        ("[1]", {"affected": 0}),
        ('first\n{"affected": 3, "bytes": 9, "bad": -1, "x": "y"}\n', {"affected": 3, "bytes": 9}),
    ],
)
def test_counters_are_parsed_from_the_last_line(output: str, counts: dict[str, int]) -> None:
    assert executables.parse_counters(output) == counts


# ---- Python packages


def install(folder: Path, *names: str) -> None:
    """Install the example's module and its entry points as pip would."""
    shutil.copy(EXAMPLES / "python" / "raftchaos_flag_file.py", folder)
    info = folder / "raftchaos_flag_file-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: raftchaos-flag-file\nVersion: 1.0\n")
    points = "\n".join(f"{name} = raftchaos_flag_file" for name in names)
    (info / "entry_points.txt").write_text(f"[{ENTRY_POINT_GROUP}]\n{points}\n")


def test_the_project_file_of_the_example_has_the_entry_point() -> None:
    text = (EXAMPLES / "python" / "pyproject.toml").read_text()
    assert f'[project.entry-points."{ENTRY_POINT_GROUP}"]\nflag_file = "raftchaos_flag_file"' in text


@pytest.fixture
def loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    install(tmp_path, "flag_file", "another_name")
    monkeypatch.syspath_prepend(str(tmp_path))
    before = dict(FAULTS)
    refused = packages.load()
    yield refused  # type: ignore[misc]
    FAULTS.data = before
    PLUGIN_MODULES.clear()
    sys.modules.pop("raftchaos_flag_file", None)


async def test_a_package_provides_its_fault(loaded: dict[str, str], tmp_path: Path) -> None:
    assert list(FAULTS) == sorted(FAULTS)
    assert "must be a FaultType named another_name" in loaded["another_name"]
    host = Host(proxy=FakeDataPlane(SystemClock()), data_dir=tmp_path)
    fault = build_fault(host, "flag_file")
    path = tmp_path / "flag"
    parameters = fault.decode({"path": str(path)})
    (target,) = fault.resolve(parameters, NODE)
    await fault.inject(KEY, target, parameters, 1, 1e12)
    assert path.exists()
    with pytest.raises(Refused, match="exists on a already"):
        fault.resolve(parameters, NODE)
    journal = UndoJournal(tmp_path)
    with journal.lock(1.0):
        journal.record_open("r", "continuous", build_undo_plan([Injection(0, fault, target, parameters, KEY, 1)]))
        assert undo_open_records(journal) == {}
    assert not path.exists()
    assert journal.records()["r"].effects == ({"affected": 1},)
    journal.close()
    assert await fault.revert(KEY, target) == {"affected": 0}


def test_a_package_that_is_gone_leaves_its_record_open(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with journal.lock(1.0):
        journal.record_open("r", "continuous", [{"do": "plugin:nobody", "fault": 0}])
        left = undo_open_records(journal, "command")
    assert "fault nobody: no installed package provides it" in left["r"]
    journal.close()


def test_the_command_line_lists_the_fault_of_a_package(tmp_path: Path) -> None:
    install(tmp_path, "flag_file")
    path = os.pathsep.join([str(tmp_path), os.environ.get("PYTHONPATH", ""), str(EXAMPLES.parents[1])])
    process = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", "fault", "types", "flag_file", "-o", "json"],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert json.loads(process.stdout)["parameters"][0]["name"] == "path"
