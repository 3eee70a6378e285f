"""Decides how a firewall rule can tell the sockets of a service from those of its neighbors.

The *neighbors* of a service are the other programs in its network namespace. The kernel knows the cgroup and the user
of a socket, but not its process, so one of the two must belong to the service alone.

If the service shares its namespace, its cgroup and its user, the fault is refused, since harm to a neighbor would be
blamed on the service. The check is repeated while the fault lasts.
"""

from collections.abc import Callable, Sequence
from pathlib import PurePosixPath

from raftchaos.common.errors import Refused
from raftchaos.common.text import join_names
from raftchaos.faults.results.inventory import LocalService
from raftchaos.faults.traffic import Cgroup, SocketOwner


def exclusive_owner(
    service: LocalService, neighbors: Sequence[LocalService], find_cgroup: Callable[[str], Cgroup | None]
) -> SocketOwner:
    """Return the cgroups that only the service uses, or else the users that only it runs as.

    Args:
        find_cgroup: Returns the cgroup with a path, or None if no rule can refer to it.

    Raises:
        Refused: A rule for the service would also match a neighbor.
    """
    cgroups = [find_cgroup(path) for path in _outermost(service.cgroups)]
    shares_cgroup = any(_is_within(path, service.cgroups) for neighbor in neighbors for path in neighbor.cgroups)
    if cgroups and all(cgroups) and not shares_cgroup:
        return SocketOwner(cgroups=tuple(filter(None, cgroups)))
    same_user = _with_same_user(service, neighbors)
    if not same_user:
        return exclusive_users(service, neighbors)
    if shares_cgroup:
        cgroup_problem = "no cgroup of its own"
        remedy = "run it as its own user, systemd unit or container"
    else:
        # A unit of its own would not help, and the service may already have one.
        cgroup_problem = "no cgroup v2 that the peer can see"
        remedy = "run it as its own user (`User=` in a systemd unit) or with its own network"
    raise Refused(
        f"{service.name} cannot be told apart from {join_names(same_user, 3)}: it has the same user, "
        f"and {cgroup_problem}",
        hint=f"{remedy}, or write a fault without `service`, which affects every program",
    )


def exclusive_users(service: LocalService, neighbors: Sequence[LocalService]) -> SocketOwner:
    """Return the users that only the service runs as. Unlike its cgroup, which systemd creates anew, they outlast it.

    Raises:
        Refused: A neighbor has one of those users.
    """
    if same_user := _with_same_user(service, neighbors):
        raise Refused(
            f"the new process of {service.name} could not be told apart from {join_names(same_user, 3)} in time: "
            "it has the same user",
            hint="run it as its own user (`User=` in a systemd unit)",
        )
    return SocketOwner(uids=tuple(sorted(set(service.user_ids))))


def _with_same_user(service: LocalService, neighbors: Sequence[LocalService]) -> list[str]:
    return sorted({neighbor.name for neighbor in neighbors if set(service.user_ids).intersection(neighbor.user_ids)})


def _outermost(paths: Sequence[str]) -> list[str]:
    return sorted(path for path in paths if not _is_within(path, [other for other in paths if other != path]))


def _is_within(path: str, ancestors: Sequence[str]) -> bool:
    return any(PurePosixPath(path).is_relative_to(ancestor) for ancestor in ancestors)
