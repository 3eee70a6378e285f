"""The cgroups that hold one node of the test cluster, on a machine with cgroup v1 or v2."""

import contextlib
import os
from pathlib import Path
from typing import Final

_ROOT: Final = Path("/sys/fs/cgroup")
_CPU_WEIGHT: Final = 20
"""The node's share of the CPU, in processes. By default, it would get as much as one process of another test."""
_V1_SHARES_OF_A_PROCESS: Final = 1024
_V2_WEIGHT_OF_A_PROCESS: Final = 100
_V2_CONTROLLERS: Final = frozenset({"cpu", "cpuset", "hugetlb", "io", "memory", "pids"})
"""The controllers that the kubelet and the faults use, as far as the kernel has them."""


class NodeCgroups:
    """One cgroup in each hierarchy, which becomes the root of the node's cgroup namespace."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._is_v2 = (_ROOT / "cgroup.controllers").exists()
        self.paths: list[Path] = []

    def create(self) -> None:
        """Create the cgroups."""
        if self._is_v2:
            self._create_v2()
        else:
            self._create_v1()

    def make_room_for_pods(self) -> None:
        """Move the node's processes into a group `system`, like the system.slice of a real node.

        In the root group, each component would weigh as much as all pods together. And cgroup v2 gives controllers only
        to the children of a group that has no processes.
        """
        (root,) = (path for path in self.paths if self._is_v2 or (path / "cpu.shares").exists())
        (root / "system").mkdir()
        for pid in (root / "cgroup.procs").read_text().split():
            (root / "system" / "cgroup.procs").write_text(pid)
        if self._is_v2:
            _delegate_controllers(root)

    def thaw(self) -> None:
        """Thaw all processes. In cgroup v1, a frozen process does not die."""
        for cgroup in self.paths:
            for state in cgroup.rglob("freezer.state"):
                with contextlib.suppress(FileNotFoundError):
                    state.write_text("THAWED")

    def remove(self) -> bool:
        """Remove the cgroups and return True. Raises `OSError` while one of them still has a process."""
        for cgroup in self.paths:
            for path, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(path)
        return True

    def _create_v1(self) -> None:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, own_path = line.split(":", 2)
            parent = _ROOT / (controllers.removeprefix("name=") or "unified") / own_path.lstrip("/")
            if not parent.is_dir():
                continue
            cgroup = self._create_in(parent)
            if "cpu" in controllers.split(","):
                (cgroup / "cpu.shares").write_text(str(_CPU_WEIGHT * _V1_SHARES_OF_A_PROCESS))
            if "cpuset" in controllers.split(","):  # A new cpuset is empty, and accepts no process.
                for name in ("cpuset.cpus", "cpuset.mems"):
                    (cgroup / name).write_text((parent / name).read_text())

    def _create_v2(self) -> None:
        # The group of this process has a process, so its children could not have controllers.
        _delegate_controllers(_ROOT)
        (self._create_in(_ROOT) / "cpu.weight").write_text(str(_CPU_WEIGHT * _V2_WEIGHT_OF_A_PROCESS))

    def _create_in(self, parent: Path) -> Path:
        cgroup = parent / self._name
        cgroup.mkdir()
        self.paths.append(cgroup)
        return cgroup


def _delegate_controllers(cgroup: Path) -> None:
    """Give the controllers of a v2 cgroup to its children, as a container runtime does."""
    controllers = _V2_CONTROLLERS.intersection((cgroup / "cgroup.controllers").read_text().split())
    (cgroup / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in sorted(controllers)))
