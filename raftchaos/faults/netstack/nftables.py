"""Read and change the nftables objects of injections in batches, directly over netlink.

An injection's objects are in one nftables table, and their names start with the *injection name* and a dot (see
`raftchaos.faults.netstack.rule_names`). Its rules apply only while its set `live` has elements, and those elements
expire unless they are renewed.

This module avoids the `nft` tool where it can. That tool reads all existing rules before each command, and starts over
if they change in the meantime. Version 1.0.6 takes ten times as long beside 500 small tables as beside one table with
the same contents. In contrast, the few netlink messages sent here take milliseconds and need no subprocess.

`nft` is needed only to compile new rules. It runs in a temporary, empty network namespace, where it has no existing
rules to read. The compiled rules are then exported from that namespace and imported into the target namespace.

All functions are blocking. Those that take no namespace use the network namespace of the calling thread, and raise
`CommandError` if the kernel reports an error. The reaper, a watchdog process that reverts faults, imports this module,
so the module must not use third-party libraries.
"""

import contextlib
import errno
import os
import socket
import struct
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from raftchaos.common.network.nat import NFPROTO_BY_IP_VERSION
from raftchaos.common.network.netlink_codec import (
    NFPROTO_INET,
    decode_string,
    encode_attribute,
    filter_attributes,
    find_attribute,
    parse_attribute_list,
    parse_attributes,
)
from raftchaos.faults.netstack import connection_sets, netlink, netns
from raftchaos.faults.netstack.netlink import GenerationChangedError, NetlinkMessage
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.sock_diag import Connection

# The NFT_MSG_* message types of linux/netfilter/nf_tables.h, followed by two netlink flags.
_NEW_TABLE = 0
_GET_TABLE = 1
_DELETE_TABLE = 2
_NEW_CHAIN = 3
_GET_CHAIN = 4
_DELETE_CHAIN = 5
_NEW_RULE = 6
_GET_RULE = 7
_DELETE_RULE = 8
_NEW_SET = 9
_GET_SET = 10
_DELETE_SET = 11
_NEW_ELEMENT = 12
_GET_ELEMENT = 13
_DELETE_ELEMENT = 14
_GET_GENERATION = 16
_NEW_OBJECT = 18
_GET_OBJECT = 19
_DELETE_OBJECT = 20
_NLM_F_CREATE = 0x400
_NLM_F_APPEND = 0x800

# The NFTA_* attribute types of the same header.
_TABLE_NAME = 1  # The attribute that holds the table's name has this number in every object type.
_CHAIN_NAME = 3
_RULE_CHAIN = 2
_RULE_EXPRESSIONS = 4
_RULE_USER_DATA = 7
_SET_NAME = 2  # Messages about set elements use the same number for the set's name.
_SET_USER_DATA = 13
_SET_ELEMENTS = 3
_LIST_ITEM = 1
_ELEMENT_KEY = 1
_ELEMENT_TIMEOUT = 4
_DATA_VALUE = 1
_OBJECT_NAME = 2
_OBJECT_TYPE = 3
_OBJECT_DATA = 4
_COUNTER_BYTES = 1
_COUNTER_PACKETS = 2
_GENERATION_ID = 1
_TABLE_FLAGS = 2
_CHAIN_HOOK = 4

_NFPROTO_NETDEV: Final = 5
_NF_INET_LOCAL_OUT: Final = 3
_NF_IP_PRI_RAW: Final = -300
_NFT_META_MARK: Final = 3
_NF_NETDEV_EGRESS: Final = 1
_NFT_TABLE_F_OWNER: Final = 2
_NFT_META_PRIORITY: Final = 2
_NFT_CMP_EQ: Final = 0
_NFT_REG_1: Final = 1
_NFT_REG32_00: Final = 8
_REGISTER_BYTES: Final = 4
_NFT_META_NFPROTO: Final = 15
_NFT_META_L4PROTO: Final = 16
_NFT_META_SKUID: Final = 10
_NFT_META_SKGID: Final = 11
_NFT_PAYLOAD_NETWORK_HEADER: Final = 1
_NFT_PAYLOAD_TRANSPORT_HEADER: Final = 2
_NFT_DYNSET_OP_ADD: Final = 0
_NFT_DYNSET_OP_DELETE: Final = 2
_SOURCE_ADDRESS_BY_IP_VERSION: Final = {4: (12, 4), 6: (8, 16)}
"""The offset and the length of the source address in an IP header, in bytes."""
_NFT_OBJECT_COUNTER: Final = 1
_PROTOCOLS: Final = (2, 10)
"""NFPROTO_IPV4 and NFPROTO_IPV6, the elements of an injection's `live` set."""
_COUNTER_TYPE_ATTRIBUTE: Final = encode_attribute(_OBJECT_TYPE, struct.pack(">I", _NFT_OBJECT_COUNTER))
_MAX_BATCH_SIZE: Final = 250
"""The limit on injections per transaction, so that the kernel's replies fit into a default socket buffer."""
_NFTA_SET_ID: Final = 10
_UDATA_SET_COMMENT: Final = 7
"""The type number of the comment entry in the user data that libnftnl attaches to a set."""
_EXPORTED_OBJECT_TYPES: Final = (
    (_GET_TABLE, _NEW_TABLE, (1, 2, 6)),
    (_GET_OBJECT, _NEW_OBJECT, (1, 2, 3, 4, 8)),
    (_GET_SET, _NEW_SET, (1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 15)),
    (_GET_CHAIN, _NEW_CHAIN, (1, 3, 4, 5, 7, 10, 12)),
)
"""The object types that must exist before set elements and rules can be created.

Each entry holds the message type that lists the objects, the message type that creates one, and the NFTA_* numbers of
the attributes to copy. Other attributes are not copied, because the kernel reports some that it rejects in a request.
"""
_INJECTION_OBJECT_TYPES: Final = (
    (_DELETE_CHAIN, _GET_CHAIN, _CHAIN_NAME),
    (_DELETE_SET, _GET_SET, _SET_NAME),
    (_DELETE_OBJECT, _GET_OBJECT, _OBJECT_NAME),
)
"""The object types that an injection owns.

Each entry holds the message type that deletes an object, the message type that lists the objects, and the attribute
that contains an object's name.
"""
_NAME_ATTRIBUTE_BY_DELETE_TYPE: Final = {kind: attribute for kind, _, attribute in _INJECTION_OBJECT_TYPES}
_MAX_DELETE_ATTEMPTS: Final = 20

LEASE_GRACE_SECONDS: Final = 1.5
"""For how long rules outlast the lease for which they were renewed, unless they are reverted.

Renewals are a second apart, and one that a busy host begins just before the end of the lease needs time to reach the
kernel. The grace is shorter than `limits.REVERT_BUDGET`, within which every fault has to end.
"""

NamespacedScript = tuple[NetNamespace, str]
"""A namespace and the `nft -f` script that creates rules in it."""


def list_tables() -> list[str]:
    """Return the names of all tables of the inet family."""
    return [decode_string(parse_attributes(body)[_TABLE_NAME]) for body in netlink.dump(_GET_TABLE)]


def list_live(table: str) -> dict[str, str]:
    """Return the comment on the `live` set of each active injection in a table, by injection name."""
    comments = {}
    for body in _query(_GET_SET, encode_attribute(_TABLE_NAME, table)):
        attributes = parse_attributes(body)
        name, _, suffix = decode_string(attributes[_SET_NAME]).partition(".")
        if suffix == "live" and is_live(table, name):
            comments[name] = _parse_comment(attributes.get(_SET_USER_DATA, b""))
    return comments


def is_live(table: str, name: str) -> bool:
    """Return whether an injection's rules are active, which means that its `live` set has elements."""
    return any(
        parse_attributes(body).get(_SET_ELEMENTS) for body in _query(_GET_ELEMENT, _live_set_attributes(table, name))
    )


def read_connections(table: str, name: str) -> set[Connection]:
    """Return the connections in the `connection_sets` of one injection."""
    return {
        connection_sets.decode_element(version, key)
        for version, set_name in connection_sets.SET_NAME_BY_IP_VERSION.items()
        for key in _read_set_keys(table, f"{name}.{set_name}")
    }


def _read_set_keys(table: str, set_name: str) -> list[bytes]:
    """Return the keys of a set's elements, or an empty list if the set does not exist."""
    keys = []
    for body in _query(_GET_ELEMENT, encode_attribute(_TABLE_NAME, table) + encode_attribute(_SET_NAME, set_name)):
        elements = parse_attribute_list(find_attribute(body, _SET_ELEMENTS))
        keys += [find_attribute(find_attribute(element, _ELEMENT_KEY), _DATA_VALUE) for element in elements]
    return keys


def read_table_counters(table: str) -> dict[str, dict[str, tuple[int, int]]]:
    """Return the (packets, bytes) of all counters in a table, by injection name and counter name."""
    counts: dict[str, dict[str, tuple[int, int]]] = {}
    for body in _query(_GET_OBJECT, encode_attribute(_TABLE_NAME, table) + _COUNTER_TYPE_ATTRIBUTE):
        name, _, counter_name = decode_string(parse_attributes(body)[_OBJECT_NAME]).partition(".")
        counts.setdefault(name, {})[counter_name] = _parse_counter(body)
    return counts


def read_counters(table: str, name: str, counter_names: Sequence[str]) -> dict[str, tuple[int, int]]:
    """Return the (packets, bytes) of the given counters of one injection, skipping those that do not exist."""
    counts = {}
    for counter_name in counter_names:
        for body in _query(
            _GET_OBJECT,
            encode_attribute(_TABLE_NAME, table)
            + encode_attribute(_OBJECT_NAME, f"{name}.{counter_name}")
            + _COUNTER_TYPE_ATTRIBUTE,
            single=True,
        ):
            counts[counter_name] = _parse_counter(body)
    return counts


def delete(table: str, names: Sequence[str]) -> dict[str, str]:
    """Delete the named injections from a table. If no other injection remains, delete the whole table.

    Each attempt reads the ruleset's *generation* (version number) before it lists the objects, and includes that number
    in the transaction. If the ruleset has changed in between, the kernel rejects the transaction and this function
    starts over. Deleting the table therefore never removes rules that were added concurrently.

    Returns:
        The error message for each injection that could not be deleted. A missing injection counts as deleted.
    """
    failures: dict[str, str] = {}
    to_delete = set(names)
    for _ in range(_MAX_DELETE_ATTEMPTS + len(names) // _MAX_BATCH_SIZE):
        generation = parse_attributes(netlink.get(_GET_GENERATION)[0])[_GENERATION_ID]
        objects = _list_injection_objects(table)
        empties_table = objects.keys() <= to_delete
        existing = [name for name in objects if name in to_delete]
        batch = existing if empties_table else existing[:_MAX_BATCH_SIZE]
        groups = (
            [[(_DELETE_TABLE, 0, encode_attribute(_TABLE_NAME, table))]]
            if empties_table
            else [_deletion_messages(table, objects[name]) for name in batch]
        )
        try:
            errors = netlink.transact(groups, generation) if groups else {}
        except GenerationChangedError:
            continue
        if empties_table:
            # The table counts as deleted if there was no error, or if it did not exist (ENOENT).
            is_deleted = errors.get(0, errno.ENOENT) == errno.ENOENT
            return {} if is_deleted else dict.fromkeys(batch, os.strerror(errors[0]))
        failures |= _describe_errors(batch, errors)
        to_delete -= failures.keys()
        if not errors and batch == existing:
            return failures
    raise CommandError("the nftables ruleset keeps changing")


def renew(table: str, names: Sequence[str], timeout: float) -> dict[str, str]:
    """Make the named injections expire `timeout` seconds from now.

    Returns:
        The error message for each injection that is missing or has already expired. Such an injection stays inactive.
        All others are renewed.
    """
    failures: dict[str, str] = {}
    for start in range(0, len(names), _MAX_BATCH_SIZE):
        batch = {name: _live_set_attributes(table, name) for name in names[start : start + _MAX_BATCH_SIZE]}
        # One error aborts the whole transaction, so repeat it without the injections that failed.
        while batch:
            groups = [_renewal_messages(live_set, timeout) for live_set in batch.values()]
            errors = _describe_errors(list(batch), netlink.transact(groups))
            if not errors:
                break
            failures |= errors
            batch = {name: live_set for name, live_set in batch.items() if name not in failures}
    return failures


def renew_for_lease(table: str, names: Sequence[str], lease_end: float) -> dict[str, str]:
    """Make the named injections expire `LEASE_GRACE_SECONDS` after a time of CLOCK_BOOTTIME. See `renew`.

    The clock is read only here, because the calling thread may have waited long for its turn.
    """
    return renew(table, names, lease_end + LEASE_GRACE_SECONDS - time.clock_gettime(time.CLOCK_BOOTTIME))


def encode_renewal(table: str, name: str, timeout: float) -> bytes:
    """Return the transaction with which `renew` would renew one injection, for the owner of a table to send."""
    return netlink.encode_transaction([_renewal_messages(_live_set_attributes(table, name), timeout)])


def _renewal_messages(live_set: bytes, timeout: float) -> list[NetlinkMessage]:
    milliseconds = struct.pack(">Q", max(1, int(timeout * 1000)))
    new_elements = _live_elements(encode_attribute(_ELEMENT_TIMEOUT, milliseconds))
    return [
        (_DELETE_ELEMENT, 0, live_set + _live_elements(b"")),
        (_NEW_ELEMENT, _NLM_F_CREATE, live_set + new_elements),
    ]


def forward_classes(owner: socket.socket, table: str, interface: str, device_index_by_class: Mapping[int, int]) -> None:
    """Create a table that passes the packets of some traffic classes to other devices as they leave an interface.

    Each rule is `meta priority CLASS fwd to DEVICE`. The kernel deletes the table when the netlink socket `owner` is
    closed, which is why `nft` cannot create it.
    """
    rules = []
    for traffic_class, device_index in device_index_by_class.items():
        forward = _expression("immediate", _NFT_REG_1, _register_value(device_index)) + _expression("fwd", _NFT_REG_1)
        rules.append(_meta_equals(_NFT_META_PRIORITY, traffic_class) + forward)
    _create_owned_table(owner, _NFPROTO_NETDEV, table, _numbered_attributes(_NF_NETDEV_EGRESS, 0, interface), rules)


def untrack_mark(owner: socket.socket, table: str, mark: int) -> None:
    """Create a table with the output rule `meta mark MARK notrack`, which lasts until the socket `owner` is closed."""
    rule = _meta_equals(_NFT_META_MARK, mark) + _expression("notrack")
    _create_owned_table(owner, NFPROTO_INET, table, _numbered_attributes(_NF_INET_LOCAL_OUT, _NF_IP_PRI_RAW), [rule])


def record_user_rule(table: str, chain: str, map_name: str, ip_version: int) -> NetlinkMessage:
    """Return the rule that stores the user and the group of a TCP packet under its two ports and its source address.

    `nft` 1.0.6 cannot compile it: it loads the value into registers that hold a part of a key longer than 16 bytes.
    It accepts such a rule without a warning, and the elements of IPv6 are then stored under a wrong key.
    """
    address_offset, address_bytes = _SOURCE_ADDRESS_BY_IP_VERSION[ip_version]
    key_register = _NFT_REG32_00
    value_register = key_register + 2 + address_bytes // _REGISTER_BYTES
    expressions = [
        # Without these conditions, `nft list` would print the fields in a form that it cannot read again.
        _meta_equals(_NFT_META_NFPROTO, NFPROTO_BY_IP_VERSION[ip_version]),
        _meta_equals(_NFT_META_L4PROTO, bytes([socket.IPPROTO_TCP])),
        _expression("payload", key_register, _NFT_PAYLOAD_TRANSPORT_HEADER, 0, 2),
        _expression("payload", key_register + 1, _NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2),
        _expression("payload", key_register + 2, _NFT_PAYLOAD_NETWORK_HEADER, address_offset, address_bytes),
        _expression("meta", value_register, _NFT_META_SKUID),
        _expression("meta", value_register + 1, _NFT_META_SKGID),
        # Another user may have had this port before, and adding an element does not change an existing one.
        _expression("dynset", map_name, 0, _NFT_DYNSET_OP_DELETE, key_register, value_register),
        _expression("dynset", map_name, 0, _NFT_DYNSET_OP_ADD, key_register, value_register),
    ]
    return _new_rule(table, chain, b"".join(expressions))


def _new_rule(table: str, chain: str, expressions: bytes) -> NetlinkMessage:
    names = encode_attribute(_TABLE_NAME, table) + encode_attribute(_RULE_CHAIN, chain)
    body = names + encode_attribute(_RULE_EXPRESSIONS, expressions, nested=True)
    return _NEW_RULE, _NLM_F_CREATE | _NLM_F_APPEND, body


def _create_owned_table(owner: socket.socket, family: int, table: str, hook: bytes, rules: Sequence[bytes]) -> None:
    """Create a table with one base chain. `hook` holds the attributes of its hook, and each rule its expressions."""
    table_name = encode_attribute(_TABLE_NAME, table)
    flags = encode_attribute(_TABLE_FLAGS, struct.pack(">I", _NFT_TABLE_F_OWNER))
    chain = encode_attribute(_CHAIN_NAME, "packets") + encode_attribute(_CHAIN_HOOK, hook, nested=True)
    messages = [(_NEW_TABLE, _NLM_F_CREATE, table_name + flags), (_NEW_CHAIN, _NLM_F_CREATE, table_name + chain)]
    messages += [_new_rule(table, "packets", expressions) for expressions in rules]
    for error_number in netlink.transact([messages], family=family, owner=owner).values():
        raise netlink.kernel_error(error_number)


def _meta_equals(key: int, value: int | bytes) -> bytes:
    return _expression("meta", _NFT_REG_1, key) + _expression("cmp", _NFT_REG_1, _NFT_CMP_EQ, _register_value(value))


def _expression(name: str, *arguments: int | str | bytes) -> bytes:
    return encode_attribute(_LIST_ITEM, _numbered_attributes(name, _numbered_attributes(*arguments)), nested=True)


def _register_value(value: int | bytes) -> bytes:
    return encode_attribute(_DATA_VALUE, struct.pack("=I", value) if isinstance(value, int) else value)


def _numbered_attributes(*values: int | str | bytes) -> bytes:
    """Encode values as the attributes 1, 2 and so on. Bytes stand for nested attributes."""
    attributes = b""
    for number, value in enumerate(values, 1):
        data = struct.pack(">i", value) if isinstance(value, int) else value
        attributes += encode_attribute(number, data, nested=isinstance(value, bytes))
    return attributes


def export_ruleset() -> list[NetlinkMessage]:
    """Return messages that recreate all tables of the inet family when passed to `import_ruleset`."""
    messages: list[NetlinkMessage] = []
    elements: list[bytes] = []
    for list_type, create_type, attribute_types in _EXPORTED_OBJECT_TYPES:
        for number, body in enumerate(netlink.dump(list_type), 1):
            set_id = b""
            if create_type == _NEW_SET:
                set_id = encode_attribute(_NFTA_SET_ID, struct.pack(">I", number))
                elements += netlink.dump(_GET_ELEMENT, filter_attributes(body, (_TABLE_NAME, _SET_NAME)))
            messages.append((create_type, _NLM_F_CREATE, filter_attributes(body, attribute_types) + set_id))
            if create_type == _NEW_SET:
                # This message flushes the set, in case it already exists where the ruleset is imported.
                messages.append((_DELETE_ELEMENT, 0, filter_attributes(body, (_TABLE_NAME, _SET_NAME))))
            if create_type == _NEW_CHAIN:
                chain_attribute = encode_attribute(_RULE_CHAIN, parse_attributes(body)[_CHAIN_NAME])
                # This message flushes the chain, in case it already exists where the ruleset is imported.
                messages.append((_DELETE_RULE, 0, filter_attributes(body, (_TABLE_NAME,)) + chain_attribute))
    messages += [(_NEW_ELEMENT, _NLM_F_CREATE, body) for body in elements if parse_attributes(body).get(_SET_ELEMENTS)]
    rule_attributes = (_TABLE_NAME, _RULE_CHAIN, _RULE_EXPRESSIONS, _RULE_USER_DATA)
    return messages + [
        (_NEW_RULE, _NLM_F_CREATE | _NLM_F_APPEND, filter_attributes(body, rule_attributes))
        for body in netlink.dump(_GET_RULE)
    ]


def import_ruleset(messages: Sequence[NetlinkMessage]) -> None:
    """Create the exported objects. The contents of existing sets and chains are replaced."""
    for error_number in netlink.transact([messages]).values():
        raise netlink.kernel_error(error_number)


def import_set_elements(messages: Sequence[NetlinkMessage]) -> None:
    """Replace the elements of existing sets with the exported ones, without creating any set."""
    import_ruleset([(kind, flags, body) for kind, flags, body in messages if kind in (_NEW_ELEMENT, _DELETE_ELEMENT)])


def _query(kind: int, body: bytes, *, single: bool = False) -> list[bytes]:
    """Return the kernel's replies to a get or dump request, or an empty list if the object does not exist."""
    try:
        return netlink.get(kind, body) if single else netlink.dump(kind, body)
    except CommandError as error:
        if error.is_not_found:
            return []
        raise


def _list_injection_objects(table: str) -> dict[str, list[tuple[int, bytes]]]:
    """Return the objects in a table, by injection name.

    Each object is a pair of the message type that deletes it and its full name.
    """
    objects: dict[bytes, list[tuple[int, bytes]]] = {}
    encoded_table = table.encode() + b"\0"
    for delete_type, list_type, name_attribute in _INJECTION_OBJECT_TYPES:
        for body in _query(list_type, encode_attribute(_TABLE_NAME, table)):
            full_name = find_attribute(body, name_attribute)
            prefix, _, suffix = full_name.partition(b".")
            # Check the table's name, because the kernel lists the chains of all tables regardless of the request.
            if suffix and find_attribute(body, _TABLE_NAME) == encoded_table:
                objects.setdefault(prefix, []).append((delete_type, full_name))
    return {decode_string(prefix): entries for prefix, entries in objects.items()}


def _deletion_messages(table: str, objects: Sequence[tuple[int, bytes]]) -> list[NetlinkMessage]:
    """Return the messages that delete an injection's objects.

    The rules are deleted first, because they refer to the other objects.
    """
    table_attribute = encode_attribute(_TABLE_NAME, table)
    messages = [
        (_DELETE_RULE, 0, table_attribute + encode_attribute(_RULE_CHAIN, full_name))
        for kind, full_name in objects
        if kind == _DELETE_CHAIN
    ]
    for kind, full_name in objects:
        name_attribute = encode_attribute(_NAME_ATTRIBUTE_BY_DELETE_TYPE[kind], full_name)
        type_attribute = _COUNTER_TYPE_ATTRIBUTE if kind == _DELETE_OBJECT else b""
        messages.append((kind, 0, table_attribute + name_attribute + type_attribute))
    return messages


def _describe_errors(names: Sequence[str], errors: dict[int, int]) -> dict[str, str]:
    return {names[index]: os.strerror(number) for index, number in errors.items()}


def _live_set_attributes(table: str, name: str) -> bytes:
    return encode_attribute(_TABLE_NAME, table) + encode_attribute(_SET_NAME, f"{name}.live")


def _live_elements(extra_attributes: bytes) -> bytes:
    elements = b""
    for protocol in _PROTOCOLS:
        key = encode_attribute(_ELEMENT_KEY, encode_attribute(_DATA_VALUE, bytes([protocol])), nested=True)
        elements += encode_attribute(_LIST_ITEM, key + extra_attributes, nested=True)
    return encode_attribute(_SET_ELEMENTS, elements, nested=True)


def _parse_counter(body: bytes) -> tuple[int, int]:
    counts = parse_attributes(parse_attributes(body)[_OBJECT_DATA])
    return int.from_bytes(counts[_COUNTER_PACKETS], "big"), int.from_bytes(counts[_COUNTER_BYTES], "big")


def _parse_comment(user_data: bytes) -> str:
    """Return the comment from a set's user data.

    The user data is a sequence of entries, each with a one-byte type, a one-byte length and a value.
    """
    offset = 0
    while offset + 2 <= len(user_data):
        if user_data[offset] == _UDATA_SET_COMMENT:
            return decode_string(user_data[offset + 2 : offset + 2 + user_data[offset + 1]])
        offset += 2 + user_data[offset + 1]
    return ""


def install_rules(scripts: Sequence[NamespacedScript], fds: Sequence[int] = ()) -> list[Exception | None]:
    """Install the rules of several scripts, in one batch per namespace. `nft` inherits the file descriptors `fds`.

    If a batch fails, its scripts are retried one at a time, so that a failing script does not affect the others.

    Returns:
        For each script, None on success, or else the `NamespaceGoneError` or `CommandError` that it caused.
    """
    errors: list[Exception | None] = [None] * len(scripts)
    for namespace in dict.fromkeys(namespace for namespace, _ in scripts):
        indexes = [index for index, (script_namespace, _) in enumerate(scripts) if script_namespace == namespace]
        try:
            _install_script(namespace, "".join(scripts[index][1] for index in indexes), fds)
        except (CommandError, NamespaceGoneError) as error:
            for index in indexes:
                errors[index] = error if len(indexes) == 1 else install_rules([scripts[index]], fds)[0]
    return errors


def _install_script(namespace: NetNamespace, script: str, fds: Sequence[int]) -> None:
    with contextlib.suppress(CommandError):
        messages = netns.call_in_empty_namespace(partial(_compile_script, script, fds))
        netns.call_in(namespace, partial(import_ruleset, messages))
        return
    # Fall back to running `nft` in the target namespace. This needs no temporary namespace and gives better error
    # messages.
    netns.run(namespace, ["nft", "-f", "-"], script, fds)


def install_owned_table(namespace: NetNamespace, script: str, rules: Sequence[NetlinkMessage] = ()) -> socket.socket:
    """Install the one table of a script with further encoded rules, and return the netlink socket that owns it.

    Only that socket can change the table, and the kernel deletes the table when the socket is closed. Raises
    `NamespaceGoneError` or `CommandError`.
    """
    (_, flags, table), *contents = netns.call_in_empty_namespace(partial(_compile_script, script, ()))
    owner_flag = encode_attribute(_TABLE_FLAGS, struct.pack(">I", _NFT_TABLE_F_OWNER))
    creation = (_NEW_TABLE, flags, filter_attributes(table, (_TABLE_NAME,)) + owner_flag)
    with contextlib.ExitStack() as stack:
        owner = stack.enter_context(netns.call_in(namespace, netlink.open_socket))
        errors = netlink.transact([[creation], [*contents, *rules]], owner=owner)
        if 0 in errors:
            raise CommandError(f"a table that ends with its process needs Linux 5.13: {os.strerror(errors[0])}")
        if errors:
            raise netlink.kernel_error(errors[1])
        stack.pop_all()
    return owner


def refill_sets(namespace: NetNamespace, script: str, fds: Sequence[int] = ()) -> None:
    """Replace the elements of existing sets. `script` must define those sets and nothing else.

    Raises `NamespaceGoneError` or `CommandError`.
    """
    with contextlib.suppress(CommandError):
        messages = netns.call_in_empty_namespace(partial(_compile_script, script, fds))
        netns.call_in(namespace, partial(import_set_elements, messages))
        return
    # Fall back to running `nft` in the target namespace. Omit the declarations, so that no table or set is created.
    lines = [line for line in script.splitlines() if not line.startswith(("add table ", "add set "))]
    netns.run(namespace, ["nft", "-f", "-"], "\n".join([*lines, ""]), fds)


def _compile_script(script: str, fds: Sequence[int]) -> list[NetlinkMessage]:
    """Load a script with `nft` and export the resulting ruleset. The calling thread must be in an empty namespace."""
    # With `own_namespace()`, `netns.run` does not switch namespaces, so `nft` inherits this thread's empty one.
    netns.run(netns.own_namespace(), ["nft", "-f", "-"], script, fds)
    return export_ruleset()
