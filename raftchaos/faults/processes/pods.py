"""The processes of a pod of Kubernetes, from /proc alone.

The kubelet names a pod's control group after its UID, and mounts a folder of its own into each container, whose path
names the container. So nobody has to be asked: neither Kubernetes nor the container runtime.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Final

from raftchaos.errors import NotFound
from raftchaos.faults.processes.containers import groups_of
from raftchaos.faults.processes.proc import first_of
from raftchaos.hints import InspectWith
from raftchaos.model.resolved import Pod

_UID: Final = re.compile(r"pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}|[0-9a-f]{32})(?![0-9a-f])")
"""systemd's names of slices have no hyphens within a part: the kubelet writes _ there. A pod that it has from a file of
the node, such as etcd, is named by a hash of that file."""
_OWNER: Final = re.compile(r"/pods/([0-9a-f-]{32,36})/")


def pod_of(groups: str) -> str | None:
    """The UID of the pod that control groups belong to, from the text of /proc/PID/cgroup; None if they are of none."""
    found = _UID.search(groups)
    return found[1].replace("_", "-") if found else None


def container_of(mounts: str, uid: str) -> str | None:
    """The name of the container that sees these mounts (/proc/PID/mountinfo); None if it is none of the pod's own, as
    the one that only holds its network."""
    found = re.search(rf"/pods/{re.escape(uid)}/containers/([^/ ]+)/", mounts)
    return found[1] if found else None


def processes_of(pod: Pod) -> frozenset[int]:
    """The processes of the chosen container of a pod. Raises `NotFound` if none runs here."""
    all_pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    inside = [pid for pid in all_pids if _pod_of_process(pid) == pod.uid]
    found = frozenset(pid for pid in inside if _container_of_process(pid, pod.uid) == pod.container)
    if not found:
        what = f"no process runs in its container {pod.container}" if inside else "it is no longer on this node"
        raise NotFound(f"the pod {pod}: {what}", hint=InspectWith("kubectl get pods", "what has become of it"))
    return found


def is_here(pod: Pod) -> bool:
    """Whether anything of a pod runs on this node, be it only what holds its network."""
    return any(_pod_of_process(int(name)) == pod.uid for name in os.listdir("/proc") if name.isdigit())


def volume_of(pod: Pod, path: str) -> str:
    """The folder on this node of the volume that a pod has mounted at a path: it is there without the pod's processes.
    Raises `NotFound`.

    Only the volume's own folder is taken: below it the container could set a link that leads elsewhere.
    """
    there = _mount_table(first_of(processes_of(pod)))
    here = _mount_table(os.getpid())
    for _, _, device, root, place, *_ in there:
        for _, _, other, above, seen_at, *_ in here:
            if place == path and device == other and os.path.commonpath((root, above)) == above:
                found = os.path.normpath(os.path.join(seen_at, os.path.relpath(root, above)))
                if f"/pods/{pod.uid}/volumes/" in found:
                    return found
    raise NotFound(
        f"the pod {pod} has no volume at {path} that this peer can see",
        hint="name the path at which the container mounts an emptyDir or a claim",
    )


def owners_of(path: str) -> frozenset[str]:
    """The UIDs of the pods whose volume, or whose container's own files, a folder of this node is in, by whatever name:
    a disk is also mounted outside of the pod that has it."""
    here = _mount_table(os.getpid())
    _, device, inside = max(
        (len(place), device, os.path.normpath(os.path.join(root, os.path.relpath(path, place))))
        for _, _, device, root, place, *_ in here
        if os.path.commonpath((path, place)) == place
    )
    found = set(_OWNER.findall(f"{path}/"))
    for _, _, other, root, place, *_ in here:
        if other == device and os.path.commonpath((inside, root)) == root:
            found.update(_OWNER.findall(f"{place}/"))
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        files = _mount_table(pid)
        if (uid := _pod_of_process(pid)) and any(words[2] == device and words[4] == "/" for words in files):
            found.add(uid)
    return frozenset(found)


def _pod_of_process(pid: int) -> str | None:
    groups = groups_of(pid)
    return None if groups is None else pod_of(groups)


def _container_of_process(pid: int, pod_uid: str) -> str | None:
    mounts = _mounts(pid)
    return None if mounts is None else container_of(mounts, pod_uid)


def _mount_table(pid: int) -> list[list[str]]:
    """Return the fields of each line of /proc/PID/mountinfo. A process that is gone has no mounts."""
    mounts = _mounts(pid)
    return [] if mounts is None else [line.split(" ") for line in mounts.splitlines()]


def _mounts(pid: int) -> str | None:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/mountinfo").read_text(errors="replace")
    return None
