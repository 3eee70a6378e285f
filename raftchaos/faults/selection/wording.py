"""Describes selected traffic for a dry run."""

from pathlib import PurePosixPath

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.text import join_names
from raftchaos.faults.traffic import Client, Selection, Traffic


def describe_traffic(selection: Selection, traffic: Traffic) -> str:
    """Return a phrase such as "the calls of shop (user 1000) to 10.0.0.7:6379"."""
    client = describe_client(selection, traffic.client)
    if traffic.destinations is None:
        return f"all traffic of {client}"
    addresses = sorted(str(TcpAddress(str(address), port)) for address, port in traffic.destinations)
    calls = f"the calls of {client} to {join_names(addresses, 3)}"
    if not selection.reconnected:
        return calls
    return f"{calls}, and closes its connections to {join_names(list(selection.reconnected), 3)}"


def describe_client(selection: Selection, client: Client) -> str:
    """Return a phrase such as "shop (user 1000)"."""
    if client.namespace.pod:
        return f"the pod {client.namespace.pod}"
    if selection.service is None:
        return "every program but the peer"
    if client.owner is None:
        return f"{selection.service} (network namespace {client.namespace.inode})"
    owners = [f"cgroup {PurePosixPath(cgroup.directory).name}" for cgroup in client.owner.cgroups]
    owners += [f"user {uid}" for uid in client.owner.uids]
    return f"{selection.service} ({join_names(owners, 3)})"
