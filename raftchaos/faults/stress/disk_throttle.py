"""The `disk_throttle` fault, which limits the disk I/O of processes through `io.max` of cgroup v2.

The target of an injection is one cgroup on one disk. The counter `affected` estimates the number of throttled
operations.

The fault's parameters are defined in `raftchaos.faults.catalog.disk_throttle`.
"""

import contextlib
import os
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.catalog.disk_throttle import FAULT, DiskThrottleParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import cgroups, selector
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.stress import undo
from raftchaos.faults.target_cache import TargetCache


@dataclass(frozen=True, slots=True)
class _CgroupDisk:
    """A cgroup and the disk for which it is throttled."""

    cgroup: Path
    device: str


@dataclass(slots=True)
class _Throttle:
    """The state of one injection."""

    cgroup_disk: _CgroupDisk
    step: UndoStep
    """The undo step: plain data that says how to restore the original limits."""
    initial_counters: dict[str, int]
    """The I/O counters at the time when the limits were last set."""
    latest_counters: dict[str, int]
    """The I/O counters at the latest poll."""
    cgroup_inode: int
    """The inode of the cgroup. A restarted unit gets a new cgroup with the same path, but without the limits."""
    limits: dict[str, int] = field(default_factory=dict)
    """The `io.max` limits that the fault has set."""
    throttled_operations: int = 0
    """The number of reads and writes in those polling intervals that had enough I/O to be throttled."""
    effect: dict[str, int] | None = None
    """The final counters, or None until the fault has been reverted."""

    def poll(self) -> None:
        """Account for the I/O since the previous poll. Raises `OSError`."""
        current = cgroups.read_io_stat(self.cgroup_disk.cgroup, self.cgroup_disk.device)
        delta = {counter: count - self.latest_counters[counter] for counter, count in current.items()}
        if cgroups.may_have_throttled(self.limits, delta):
            self.throttled_operations += delta["rios"] + delta["wios"]
        self.latest_counters = current

    def has_processes(self) -> bool:
        """Return whether the cgroup still exists, and has a process."""
        cgroup = self.cgroup_disk.cgroup
        try:
            is_populated = "populated 1" in (cgroup / "cgroup.events").read_text().splitlines()
            return is_populated and cgroup.stat().st_ino == self.cgroup_inode
        except OSError:
            return False


class DiskThrottle(CatalogFault[DiskThrottleParameters]):
    """A fault that throttles a disk for each cgroup that contains a selected process.

    Its targets are `io:<cgroup> <major>:<minor>`.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, DiskThrottleParameters, host)
        self._resolved: TargetCache[_CgroupDisk] = TargetCache()
        self._throttles: dict[tuple[str, str], _Throttle] = {}

    def resolve(self, parameters: DiskThrottleParameters, node: NodeContext) -> tuple[str, ...]:
        """Return one target per cgroup. A cgroup that contains the peer or cannot be limited is refused."""
        device = _resolve_disk(parameters.path)
        own_pids = {*self._host.own_pids(), os.getpid()}
        mount_point = cgroups.unified_mount_point()
        assert mount_point is not None  # Without cgroup v2, the fault is reported as unsupported.
        targets = set()
        for proc in selector.select(parameters, own_pids, node.pods):
            cgroup = unified_cgroup_path(read_cgroup_file(proc.pid))
            _check_cgroup(mount_point, cgroup, own_pids)
            target = selector.make_target_name("io", f"{cgroup} {device}")
            self._resolved[target] = _CgroupDisk(mount_point / cgroup.lstrip("/"), device)
            targets.add(target)
        return tuple(sorted(targets))

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Create the injection's state, and return the undo step that restores the cgroup's current limits."""
        cgroup_disk = self._resolved[target]
        step: UndoStep = {"do": "resources.restore_io", "group": str(cgroup_disk.cgroup), "device": cgroup_disk.device}
        try:
            # `before` holds the original limits, and `passed` holds the current values of the I/O counters.
            step |= {
                "before": cgroups.read_io_limits(cgroup_disk.cgroup, cgroup_disk.device),
                "passed": cgroups.read_io_stat(cgroup_disk.cgroup, cgroup_disk.device),
            }
            inode = cgroup_disk.cgroup.stat().st_ino
        except OSError as error:
            raise NotFound(f"the limits of {cgroup_disk.cgroup} cannot be read: {error}") from None
        self._throttles[key, target] = _Throttle(cgroup_disk, step, step["passed"], step["passed"], inode)
        return [step]

    async def inject(
        self, key: str, target: str, parameters: DiskThrottleParameters, seed: int, lease_end: float
    ) -> None:
        """Set the configured limits, and leave the cgroup's other limits unchanged."""
        throttle = self._throttles[key, target]
        cgroup_disk = throttle.cgroup_disk
        throttle.effect = None
        try:
            throttle.initial_counters = throttle.latest_counters = cgroups.read_io_stat(
                cgroup_disk.cgroup, cgroup_disk.device
            )
            throttle.limits = parameters.io_max_limits()
            throttle.throttled_operations = 0
            cgroups.write_io_limits(cgroup_disk.cgroup, cgroup_disk.device, throttle.limits)
        except OSError as error:
            raise InjectionFailed(f"the limits of {cgroup_disk.cgroup} cannot be set: {error}") from None

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Restore the original limits, and return the counters of the I/O during the fault."""
        throttle = self._throttles.get((key, target))
        if throttle is None:
            return {"affected": 0}
        if throttle.effect is None:
            with contextlib.suppress(OSError):  # The cgroup or the disk is gone.
                throttle.poll()
            effect = undo.restore_io_limits({**throttle.step, "passed": throttle.initial_counters})
            throttle.effect = {**effect, "affected": throttle.throttled_operations}
        return throttle.effect

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the counters of the I/O since the limits were set."""
        throttle = self._throttles.get((key, target))
        if throttle is None:
            return {"affected": 0}
        if throttle.effect is not None:
            return dict(throttle.effect)
        try:
            throttle.poll()
            transferred = cgroups.io_since(
                throttle.cgroup_disk.cgroup, throttle.cgroup_disk.device, throttle.initial_counters
            )
        except OSError:
            transferred = {}
        return {**transferred, "affected": throttle.throttled_operations}

    async def ended_early(self) -> EndedInjections:
        """Poll the I/O counters, and return the injections whose cgroup was removed or has no process left.

        The polling is done here because this method is called periodically. Throttling can be detected only from the
        amount of I/O in short intervals.
        """
        ended = {}
        for key_and_target, throttle in self._throttles.items():
            if not throttle.has_processes():
                name = throttle.cgroup_disk.cgroup.name
                ended[key_and_target] = TargetGone(f"the processes of the control group {name} have exited")
            elif throttle.effect is None:
                with contextlib.suppress(OSError):
                    throttle.poll()
        return ended

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection."""
        self._throttles.pop((key, target), None)

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return the key and target of each injection whose cgroup has limits that differ from the original ones."""
        active = []
        for (key, target), throttle in self._throttles.items():
            try:
                current_limits = cgroups.read_io_limits(throttle.cgroup_disk.cgroup, throttle.cgroup_disk.device)
            except OSError:
                continue
            if current_limits != throttle.step["before"]:
                active.append((key, target))
        return active


def unified_cgroup_path(text: str | None) -> str:
    """Return the cgroup v2 path from the contents of /proc/PID/cgroup, or "/" if there is none."""
    for line in (text or "").splitlines():
        hierarchy_id, _, path = line.split(":", 2)
        if hierarchy_id == "0":
            return path
    return "/"


def _resolve_disk(path: str) -> str:
    try:
        return cgroups.disk_device(path)
    except FileNotFoundError:
        raise NotFound(f"{path} does not exist; use a file or folder on the disk to throttle") from None
    except (OSError, ValueError) as error:
        raise Refused(f"{path} cannot be throttled: {error}", hint="choose a path on a local disk") from None


def _check_cgroup(root: Path, cgroup: str, own_pids: Collection[int]) -> None:
    """Raise `Refused` if a cgroup cannot or must not be throttled. `root` is the mount point of cgroup v2."""
    folder = root / cgroup.lstrip("/")
    if not cgroup.strip("/"):
        raise Refused(
            "a selected process is in the root control group, which cannot be limited",
            hint="run it as a systemd unit or in a container",
        )
    if any(contains_cgroup(cgroup, unified_cgroup_path(read_cgroup_file(pid))) for pid in own_pids):
        raise Refused(f"this peer itself is in the control group {cgroup}", hint="select other processes")
    if not (folder / "io.max").exists():
        raise Refused(
            f"the io controller is not enabled for the control group {cgroup}",
            hint="set IOAccounting=yes for its systemd unit, or add +io to cgroup.subtree_control of its parent groups",
        )
    if not os.access(folder / "io.max", os.W_OK):
        raise Refused(
            f"cannot write {folder / 'io.max'}: this peer has neither write permission nor the capability "
            "CAP_DAC_OVERRIDE",
            hint="start the peer as root",
        )


def contains_cgroup(cgroup: str, other: str) -> bool:
    """Return whether `cgroup` is `other` or one of its ancestors."""
    return other == cgroup or other.startswith(f"{cgroup}/")


def make(host: Host) -> DiskThrottle:
    """Create the fault."""
    return DiskThrottle(host)
