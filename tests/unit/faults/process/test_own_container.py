"""Tests of the recognition of a container's main process, whose commands would be killed with it."""

import pytest

from raftchaos.faults.process.own_container import is_main_process

ROOT = "0::/\n"
DOCKER = f"0::/system.slice/docker-{'ab' * 32}.scope\n"
UNIT = "0::/system.slice/raftchaos.service\n"
INIT = "0::/init.scope\n"


@pytest.mark.parametrize(
    ("pid", "parent_pid", "cgroup", "parent_cgroup", "has_cgroup_namespace", "expected"),
    [
        pytest.param(1, 0, ROOT, "", True, True, id="PID 1"),
        pytest.param(7, 1, ROOT, ROOT, True, True, id="under tini"),
        pytest.param(900, 880, ROOT, "0::/../containerd.service\n", True, True, id="with the host's PIDs"),
        pytest.param(900, 880, DOCKER, "0::/system.slice/containerd.service\n", False, True, id="and its cgroups"),
        pytest.param(30, 20, ROOT, ROOT, True, False, id="from a shell in a container"),
        pytest.param(30, 1, UNIT, INIT, True, False, id="a unit in a system container"),
        pytest.param(900, 1, UNIT, INIT, False, False, id="a unit on a host"),
        pytest.param(900, 1, ROOT, ROOT, False, False, id="a daemon on a host without systemd"),
    ],
)
def test_only_the_main_process_takes_its_container_along(
    pid: int, parent_pid: int, cgroup: str, parent_cgroup: str, has_cgroup_namespace: bool, expected: bool
) -> None:
    assert (
        is_main_process(pid, parent_pid, cgroup, parent_cgroup, has_cgroup_namespace=has_cgroup_namespace) is expected
    )
