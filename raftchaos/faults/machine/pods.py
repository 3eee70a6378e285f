"""Find the processes and volumes of a Kubernetes pod using only /proc.

The kubelet names a pod's cgroup after the pod's UID, and gives each container a mount whose source path contains the
container's name. This module therefore needs neither the Kubernetes API nor the container runtime, and finds a
container again after a restart.
"""

import contextlib
import os
import re
from pathlib import Path
from typing import Final

from raftchaos.common.errors import NotFound, TargetNoLongerExists
from raftchaos.common.hints import InspectWith
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import oldest_pid
from raftchaos.faults.spec.resolved import Pod

_POD_UID_PATTERN: Final = re.compile(r"pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})(?![0-9a-f])")
"""Matches a pod's UID in a cgroup path.

In systemd slice names the kubelet replaces hyphens with underscores. A static pod, such as etcd, has the hash of its
manifest instead of a UID.
"""
_POD_DIRECTORY_PATTERN: Final = re.compile(r"/pods/([0-9a-f-]{32,36})/")


def parse_pod_uid(cgroup_text: str) -> str | None:
    """Return the pod UID from the contents of /proc/PID/cgroup, or None if the process is not in a pod."""
    match = _POD_UID_PATTERN.search(cgroup_text)
    return match[1].replace("_", "-") if match else None


def parse_container_name(mounts: str, uid: str) -> str | None:
    """Return the name of a process's container, given the contents of /proc/PID/mountinfo and the pod's UID.

    The result is None if the container is not declared in the pod's spec. An example is the pause container, which
    Kubernetes adds to every pod.
    """
    match = re.search(rf"/pods/{re.escape(uid)}/containers/([^/ ]+)/", mounts)
    return match[1] if match else None


def pod_pids(pod: Pod) -> frozenset[int]:
    """Return the PIDs of the processes in `pod.container`. Raises `TargetNoLongerExists` if none is on this node."""
    all_pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    pids_in_pod = [pid for pid in all_pids if _pod_of_process(pid) == pod.uid]
    pids = frozenset(pid for pid in pids_in_pod if _container_of_process(pid, pod.uid) == pod.container)
    if not pids:
        reason = f"no process runs in its container {pod.container}" if pids_in_pod else "it is no longer on this node"
        raise TargetNoLongerExists(
            f"the pod {pod}: {reason}", hint=InspectWith("kubectl get pods", "its current status")
        )
    return pids


def runs_on_this_node(pod: Pod) -> bool:
    """Return whether any process of the pod runs on this node. The pause container's process is sufficient."""
    return any(_pod_of_process(int(name)) == pod.uid for name in os.listdir("/proc") if name.isdigit())


def volume_host_path(pod: Pod, path: str) -> str:
    """Return the directory on the node that backs the volume mounted at `path` in the pod.

    The directory outlives the pod's processes. `path` must be the volume's mount point and not a subdirectory, because
    the container could replace a subdirectory with a symbolic link. Raises `NotFound` if there is no such volume.
    """
    pod_mounts = _mount_table(oldest_pid(pod_pids(pod)))
    host_mounts = _mount_table(os.getpid())
    # In mountinfo, `root` is the directory of the device's file system that appears at `mount_point`.
    for _, _, device, root, mount_point, *_ in pod_mounts:
        for _, _, host_device, host_root, host_mount_point, *_ in host_mounts:
            if mount_point == path and device == host_device and os.path.commonpath((root, host_root)) == host_root:
                host_path = os.path.normpath(os.path.join(host_mount_point, os.path.relpath(root, host_root)))
                if f"/pods/{pod.uid}/volumes/" in host_path:
                    return host_path
    raise NotFound(
        f"the pod {pod} has no volume at {path} that this peer can see",
        hint="use the path at which the container mounts an emptyDir or a PersistentVolumeClaim",
    )


def pods_owning_path(path: str) -> frozenset[str]:
    """Return the UIDs of the pods whose volumes or container file systems contain `path`, a path on the node.

    A pod's disk can be mounted at several paths on the node, so this function also checks every other mount of the
    device that holds `path`.
    """
    host_mounts = _mount_table(os.getpid())
    # The path is on the mount with the longest matching mount point.
    _, device, path_on_device = max(
        (len(mount_point), device, os.path.normpath(os.path.join(root, os.path.relpath(path, mount_point))))
        for _, _, device, root, mount_point, *_ in host_mounts
        if os.path.commonpath((path, mount_point)) == mount_point
    )
    uids = set(_POD_DIRECTORY_PATTERN.findall(f"{path}/"))
    for _, _, mount_device, root, mount_point, *_ in host_mounts:
        if mount_device == device and os.path.commonpath((path_on_device, root)) == root:
            uids.update(_POD_DIRECTORY_PATTERN.findall(f"{mount_point}/"))
    # Add the pods in which a process has this device as its root file system.
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        mounts = _mount_table(pid)
        root_devices = (mount_device for _, _, mount_device, _, mount_point, *_ in mounts if mount_point == "/")
        if (uid := _pod_of_process(pid)) and device in root_devices:
            uids.add(uid)
    return frozenset(uids)


def _pod_of_process(pid: int) -> str | None:
    cgroup_text = read_cgroup_file(pid)
    return None if cgroup_text is None else parse_pod_uid(cgroup_text)


def _container_of_process(pid: int, pod_uid: str) -> str | None:
    mounts = _read_mountinfo(pid)
    return None if mounts is None else parse_container_name(mounts, pod_uid)


def _mount_table(pid: int) -> list[list[str]]:
    """Return the fields of each line of /proc/PID/mountinfo. A process that is gone has no mounts."""
    mounts = _read_mountinfo(pid)
    return [] if mounts is None else [line.split(" ") for line in mounts.splitlines()]


def _read_mountinfo(pid: int) -> str | None:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/mountinfo").read_text(errors="replace")
    return None
