"""Limit the size of an inventory that leaves its node. Nothing here performs I/O.

Any user can start any number of programs and listeners. The users therefore share the space fairly, as in fair queuing,
so that one of them cannot displace the services of the others. The result says which names it may lack.
"""

from collections import Counter
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.faults.results.inventory import (
    DiscoveryGap,
    DiscoveryGapKind,
    LocalService,
    NodeInventory,
    name_checksum,
)

MAX_SERVICE_BYTES: Final = 768 * 1024
"""The size limit of the services with their namespaces and calls, as JSON. About two thousand ordinary ones fit."""
MAX_TRANSLATION_BYTES: Final = 2 * 1024 * 1024
"""The size limit of the translations, as JSON. With the services, they must fit into one message between peers."""
MAX_OMITTED_NAMES: Final = 32_768
_MAX_CALLS_SHARE: Final = 0.5
"""The share of `MAX_SERVICE_BYTES` that the calls of one service may take."""
_MAX_UNOWNED_LISTENERS: Final = 1_024
"""The limit for each namespace. Only a peer without root has more than a few."""


def truncate_inventory(inventory: NodeInventory) -> NodeInventory:
    """Return the inventory without what exceeds the limits, and with a record of what it has lost."""
    namespaces = tuple(
        replace(namespace, unowned_listeners=namespace.unowned_listeners[:_MAX_UNOWNED_LISTENERS])
        for namespace in inventory.namespaces
    )
    inventory = _truncate_calls(replace(inventory, namespaces=namespaces))
    selected_keys = _fair_selection(inventory)
    translations_fit = _size(inventory.translations) <= MAX_TRANSLATION_BYTES
    services = tuple(service for service in inventory.services if _key(service) in selected_keys)
    omitted = [service for service in inventory.services if _key(service) not in selected_keys]
    if not omitted and translations_fit:
        return inventory
    checksums = {name_checksum(name) for service in omitted for name in (service.name, *service.aliases)}
    can_list_omissions = translations_fit and len(checksums) <= MAX_OMITTED_NAMES
    inodes = {service.namespace for service in services} | {local.inode for local in namespaces if local.is_host}
    calls = tuple(
        call
        for call in inventory.calls
        if (call.namespace, call.service) in selected_keys or (call.service is None and call.namespace in inodes)
    )
    return replace(
        inventory,
        services=services,
        namespaces=tuple(namespace for namespace in namespaces if namespace.inode in inodes),
        translations=inventory.translations if translations_fit else (),
        calls=calls,
        omitted_names=tuple(sorted(checksums)) if can_list_omissions else None,
        gaps=(*inventory.gaps, DiscoveryGap(DiscoveryGapKind.TRUNCATED, ("services",))),
    )


def _truncate_calls(inventory: NodeInventory) -> NodeInventory:
    """Keep the first calls of each service, which are its busiest, so that their number cannot displace the service."""
    sizes = Counter[tuple[int, str | None]]()
    calls = []
    for call in inventory.calls:
        sizes[call.namespace, call.service] += _size(call)
        if sizes[call.namespace, call.service] <= _MAX_CALLS_SHARE * MAX_SERVICE_BYTES:
            calls.append(call)
    if len(calls) == len(inventory.calls):
        return inventory
    gaps = dict.fromkeys([*inventory.gaps, DiscoveryGap(DiscoveryGapKind.TRUNCATED)])
    return replace(inventory, calls=tuple(calls), gaps=tuple(gaps))


def _fair_selection(inventory: NodeInventory) -> set[tuple[int, str]]:
    """Return the services that fit if the user who has had the least space always adds the next one."""
    sizes = _sizes(inventory)
    bytes_by_starters = Counter[frozenset[int | None]]()
    finish_by_service = {}
    for service in sorted(inventory.services, key=lambda service: (not service.listeners, sizes[_key(service)])):
        starters = frozenset(program.starter for program in service.programs)
        bytes_by_starters[starters] += sizes[_key(service)]
        finish_by_service[_key(service)] = bytes_by_starters[starters]
    selected_keys = set()
    free_bytes = MAX_SERVICE_BYTES
    for key in sorted(finish_by_service, key=finish_by_service.__getitem__):
        if sizes[key] <= free_bytes:
            selected_keys.add(key)
            free_bytes -= sizes[key]
    return selected_keys


def _sizes(inventory: NodeInventory) -> Counter[tuple[int, str]]:
    """Return the bytes that each service needs, including its calls and any namespace but the host's."""
    namespace_sizes = {local.inode: _size(local) for local in inventory.namespaces if not local.is_host}
    sizes = Counter[tuple[int, str]]()
    for service in inventory.services:
        sizes[_key(service)] += _size(service) + namespace_sizes.get(service.namespace, 0)
    for call in inventory.calls:
        if call.service is not None:
            sizes[call.namespace, call.service] += _size(call)
    return sizes


def _key(service: LocalService) -> tuple[int, str]:
    return service.namespace, service.name


def _size(value: object) -> int:
    return len(msgspec.json.encode(value))
