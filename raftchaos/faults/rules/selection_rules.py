"""Renders selected traffic as conditions of nftables rules. The module performs no I/O.

Each function returns alternatives, of which each needs its own rule. Whatever can change during a fault is in a named
set, because refilling a set cannot bring back rules that the reaper has deleted.

The kernel finds the cgroup of a packet in both directions. It knows the user only for outgoing packets, and only until
the program closes the socket. The connections of a user are therefore recorded in a set as they send packets.
"""

import os
from collections.abc import Iterable
from typing import Final

from raftchaos.common.network.nat import PROXY_SOCKET_MARK
from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder, base_chain_spec
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.traffic import SocketOwner, Traffic

_NFT_CGROUP_ROOT: Final = "/sys/fs/cgroup"
"""The directory from which `nft` looks up a cgroup, wherever the hierarchy is mounted."""
_RECORDING_PRIORITY: Final = -310
"""Connections are recorded before any fault's chain sees their packets."""
_CONNECTION_SET_OPTIONS: Final = "flags dynamic,timeout; timeout 10m; size 262144"


def requirements(owner: SocketOwner | None) -> tuple[str, ...]:
    """Return the names of the `capabilities` that the rules for an owner's sockets need."""
    if owner is None:
        return ()
    return ("cgroupMatch",) if owner.cgroups else ("socketMatch",)


def outgoing_conditions(builder: NftScriptBuilder, traffic: Traffic) -> list[str]:
    """Return the conditions for the packets that the client sends. The rules of `sparing_rules` must come first."""
    return _conditions(builder, traffic, is_outgoing=True)


def sent_conditions(builder: NftScriptBuilder, traffic: Traffic) -> list[str]:
    """Return the conditions for all that the client's open sockets send, even on loopback, where resolvers listen."""
    _add_changing_sets(builder, traffic)
    return sender_conditions(builder, traffic.client.owner)


def incoming_conditions(builder: NftScriptBuilder, traffic: Traffic) -> list[str]:
    """Return the conditions for the packets that the client receives. They need `record_connections`."""
    return _conditions(builder, traffic, is_outgoing=False)


def relayed_conditions(builder: NftScriptBuilder, traffic: Traffic) -> list[str]:
    """Return the conditions for the packets that the proxy sends to the destinations for a redirected client."""
    if traffic.destinations is None:
        return []
    sets = endpoint_sets(builder, "destinations", traffic.destinations)
    return [f"socket mark {PROXY_SOCKET_MARK} {destination_endpoint(version)} {name}" for version, name in sets.items()]


def sparing_rules(builder: NftScriptBuilder, traffic: Traffic, *, is_outgoing: bool = True) -> list[str]:
    """Return the rules that let the peer's own packets leave a chain.

    A negated condition would not do, because it matches no socket whose cgroup is above the given level.
    """
    spared = traffic.client.spared
    if spared is None:
        return []
    conditions = [
        condition
        for version in KEYWORD_BY_IP_VERSION
        for condition in _owner_conditions(builder, spared, version, is_outgoing)
    ]
    return [f"{condition} accept" for condition in dict.fromkeys(conditions)]


def record_connections(builder: NftScriptBuilder, traffic: Traffic) -> None:
    """Add the chain that records the TCP connections of the selected or spared users, if there are such users."""
    owner = traffic.client.owner or traffic.client.spared
    if owner is None or not owner.uids:
        return
    rules = [builder.lease_guard()]
    for version in KEYWORD_BY_IP_VERSION:
        element = (
            f"{connection_set(builder, version)} {{ {source_endpoint(version)} . {destination_endpoint(version)} }}"
        )
        # Another program may reuse the port of a connection that has ended.
        rules.append(f"tcp flags & syn == syn delete {element}")
        rules.append(f"{_user_condition(builder, owner)} update {element}")
    builder.add_chain("record", rules, base_chain_spec("filter", "output", _RECORDING_PRIORITY))


def sender_conditions(builder: NftScriptBuilder, owner: SocketOwner | None) -> list[str]:
    """Return the conditions for the packets of any protocol that an owner's open sockets send. None stands for all."""
    if owner is None:
        return [""]
    if owner.cgroups:
        return [f"socket cgroupv2 level {level} {_cgroup_set(builder, owner)}" for level in owner.levels]
    return [f"meta skuid {_user_set(builder, owner)}"]


def render_sets(table: str, name: str, traffic: Traffic) -> str:
    """Return the script with which `nftables.refill_sets` makes the rules of the injection `name` match `traffic`."""
    builder = NftScriptBuilder(table, name)
    _add_changing_sets(builder, traffic)
    return builder.render()


def _add_changing_sets(builder: NftScriptBuilder, traffic: Traffic) -> None:
    if traffic.destinations is None:
        endpoint_sets(builder, "listeners", traffic.client.listeners)
    else:
        endpoint_sets(builder, "destinations", traffic.destinations)
    if traffic.client.owner is not None:
        _cgroup_set(builder, traffic.client.owner)
        _user_set(builder, traffic.client.owner)


def _conditions(builder: NftScriptBuilder, traffic: Traffic, is_outgoing: bool) -> list[str]:
    _add_changing_sets(builder, traffic)
    owner = traffic.client.owner
    local_end, remote_end = (
        (source_endpoint, destination_endpoint) if is_outgoing else (destination_endpoint, source_endpoint)
    )
    conditions = []
    if traffic.destinations is not None:
        for version, name in endpoint_sets(builder, "destinations", traffic.destinations).items():
            is_called = f"{remote_end(version)} {name}"
            if owner is None:
                conditions.append(is_called)
            else:
                conditions += [f"{is_called} {own}" for own in _owner_conditions(builder, owner, version, is_outgoing)]
    elif owner is None:
        # The service has the namespace to itself, so what crosses loopback stays within the service.
        conditions.append('oifname != "lo"' if is_outgoing else 'iifname != "lo"')
    else:
        # A connection has no owner until the service has accepted it.
        for version, name in endpoint_sets(builder, "listeners", traffic.client.listeners).items():
            conditions.append(f"{local_end(version)} {name}")
            conditions += _owner_conditions(builder, owner, version, is_outgoing)
    return list(dict.fromkeys(conditions))


def own_socket_conditions(builder: NftScriptBuilder, owner: SocketOwner) -> list[str]:
    """Return the conditions for the packets that the open sockets of an owner send. An empty owner has none."""
    if owner.cgroups:
        return [f"socket cgroupv2 level {level} {_cgroup_set(builder, owner)}" for level in owner.levels]
    return [_user_condition(builder, owner)] if owner.uids else []


def _owner_conditions(builder: NftScriptBuilder, owner: SocketOwner, version: int, is_outgoing: bool) -> list[str]:
    if owner.cgroups:
        return own_socket_conditions(builder, owner)
    recorded = connection_set(builder, version)
    if is_outgoing:
        return [
            _user_condition(builder, owner),
            f"{source_endpoint(version)} . {destination_endpoint(version)} {recorded}",
        ]
    return [f"{destination_endpoint(version)} . {source_endpoint(version)} {recorded}"]


def _user_condition(builder: NftScriptBuilder, owner: SocketOwner) -> str:
    """Match the sockets of the users, except those that the proxy has opened for them, which would count twice."""
    return f"socket mark != {PROXY_SOCKET_MARK} meta skuid {_user_set(builder, owner)}"


def source_endpoint(version: int) -> str:
    """Return the expression for the source address and port of a TCP packet of an IP version."""
    return f"{KEYWORD_BY_IP_VERSION[version]} saddr . tcp sport"


def destination_endpoint(version: int) -> str:
    """Return the expression for the destination address and port of a TCP packet of an IP version."""
    return f"{KEYWORD_BY_IP_VERSION[version]} daddr . tcp dport"


def _endpoint_type(version: int) -> str:
    return f"ipv{version}_addr . inet_service"


def endpoint_sets(builder: NftScriptBuilder, name: str, endpoints: Iterable[Endpoint]) -> dict[int, str]:
    """Add one set for each IP version, and return their names by version."""
    sets = {}
    for version in KEYWORD_BY_IP_VERSION:
        elements = sorted(f"{address} . {port}" for address, port in endpoints if address.version == version)
        sets[version] = builder.add_set(f"{name}{version}", f"type {_endpoint_type(version)}", elements)
    return sets


def _cgroup_set(builder: NftScriptBuilder, owner: SocketOwner) -> str:
    paths = [f'"{os.path.relpath(cgroup.directory, _NFT_CGROUP_ROOT)}"' for cgroup in owner.cgroups]
    return builder.add_set("cgroups", "type cgroupsv2", paths)


def _user_set(builder: NftScriptBuilder, owner: SocketOwner) -> str:
    return builder.add_set("users", "type uid", [str(uid) for uid in owner.uids])


def connection_set(builder: NftScriptBuilder, version: int) -> str:
    """Add the set in which rules record connections by their local and remote end, and return its name."""
    definition = f"type {_endpoint_type(version)} . {_endpoint_type(version)}; {_CONNECTION_SET_OPTIONS}"
    return builder.add_set(f"connections{version}", definition, ())
