"""Tests of the plugin that keeps tests away from the developer's own raftchaos, home directory and settings."""

import os
import pwd
import subprocess
import sys
from pathlib import Path

import pytest

from raftchaos.common.identity.local_data_dirs import local_data_dirs
from raftchaos.common.system.runtime_directory import candidate_directories
from tests.support.paths import REPOSITORY_ROOT

TESTS = """
import os, subprocess, sys
from pathlib import Path

from raftchaos.common.identity.local_data_dirs import local_data_dirs

def test_variables():
    inherited = subprocess.run(["env"], capture_output=True, text=True, check=True).stdout.splitlines()
    assert [line for line in inherited if line.endswith("=/of-the-developer")] == ["RAFTCHAOS_TEST_X=/of-the-developer"]

def test_service():
    assert local_data_dirs() == []
    subprocess.run("rm -f /var/lib/raftchaos/journal /run/raftchaos/journal", shell=True, check=True)
"""
# The service is a stand-in, in the mount namespace of this script. Its mounts are shared, as systemd makes them.
BESIDE_A_SERVICE = """
mount -t tmpfs tmpfs /var/lib
mount -t tmpfs tmpfs /run
mount --make-rshared /
for folder in /var/lib/raftchaos /run/raftchaos; do mkdir -m 700 $folder; echo intact > $folder/journal; done
"$@" || echo "exit code $?"
cat /var/lib/raftchaos/journal /run/raftchaos/journal
"""


def run_guarded(tmp_path: Path, test: str, *wrapper: str, **variables: str) -> str:
    """Run one of `TESTS` under the plugin, and return all output."""
    file = tmp_path / "test_guarded.py"
    file.write_text(TESTS)
    options = ["--disable-plugin-autoload", "-p", "tests.support.installation_guard", "-p", "no:cacheprovider"]
    return subprocess.run(
        [*wrapper, sys.executable, "-m", "pytest", *options, f"{file}::{test}"],
        cwd=REPOSITORY_ROOT,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    ).stdout


def beside_a_service(*wrapper: str) -> list[str]:
    return ["unshare", "--mount", "sh", "-ec", BESIDE_A_SERVICE, "sh", *wrapper]


def test_this_test_has_folders_of_its_own() -> None:
    assert str(Path.home()) not in {user.pw_dir for user in pwd.getpwall()}
    assert [folder.name[:3] for folder in candidate_directories()] == ["rc-"]
    assert Path("/var/lib/raftchaos") not in local_data_dirs()


def test_a_child_process_inherits_only_the_settings_of_the_tests(tmp_path: Path) -> None:
    names = ["HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "KUBECONFIG", "DOCKER_HOST"]
    names += ["RAFTCHAOS_PEER", "RAFTCHAOS_TOKEN", "RAFTCHAOS_RUNTIME_DIR", "RAFTCHAOS_TEST_X"]
    output = run_guarded(tmp_path, "test_variables", **dict.fromkeys(names, "/of-the-developer"))
    assert "= 1 passed" in output, output


@pytest.mark.root
def test_neither_a_test_nor_its_child_reaches_an_installed_service(tmp_path: Path) -> None:
    output = run_guarded(tmp_path, "test_service", *beside_a_service())
    assert "= 1 passed" in output, output
    assert output.endswith("intact\nintact\n"), output


@pytest.mark.root
def test_no_test_runs_if_the_service_is_accessible_and_cannot_be_hidden(tmp_path: Path) -> None:
    without_mounting = ("setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")
    output = run_guarded(tmp_path, "test_service", *beside_a_service(*without_mounting))
    assert "cannot hide it from the tests" in output, output
    assert output.endswith(f"exit code {pytest.ExitCode.USAGE_ERROR:d}\nintact\nintact\n"), output
