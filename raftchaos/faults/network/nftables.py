"""The faults in nftables, read and changed without `nft`, many at once. Blocking, the standard library only: the reaper
imports it.

`nft` first reads all existing rules, and starts again if something changes meanwhile. These few messages to the kernel
take milliseconds and need no process. New rules are still written by `nft`, which knows their format (`putting`).

Works in the network namespace of the calling thread. A use of a fault is found by the table of its peer and the name of
its parts (`parts`). Raises `CommandFailed` with the kernel's error.
"""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Sequence
from typing import Final

from raftchaos.faults.network import netlink
from raftchaos.faults.network.netlink import Changed, Message, field, field_of, fields, only, text
from raftchaos.faults.network.places import CommandFailed

# NFT_MSG_… in linux/netfilter/nf_tables.h
_NEW_TABLE, _GET_TABLE, _DELETE_TABLE = 0, 1, 2
_NEW_CHAIN, _GET_CHAIN, _DELETE_CHAIN, _NEW_RULE, _GET_RULE, _DELETE_RULE = 3, 4, 5, 6, 7, 8
_NEW_SET, _GET_SET, _DELETE_SET, _NEW_ELEMENT, _GET_ELEMENT, _DELETE_ELEMENT = 9, 10, 11, 12, 13, 14
_GET_GENERATION, _NEW_OBJECT, _GET_OBJECT, _DELETE_OBJECT = 16, 18, 19, 20
_CREATE, _APPEND = 0x400, 0x800
_PROTOCOLS: Final = (2, 10)
"""ipv4 and ipv6, the elements of the set `live`."""
_COUNTER: Final = field(3, struct.pack(">I", 1))
_TOGETHER: Final = 250
"""Uses of one transaction: the kernel's answer fits into the buffers that it gives to everybody."""
_SET_NUMBER: Final = 10
_COMMENT: Final = 7
"""Among what libnftnl writes beside a set."""
_HOLDS: Final = (
    (_GET_TABLE, _NEW_TABLE, (1, 2, 6)),
    (_GET_OBJECT, _NEW_OBJECT, (1, 2, 3, 4, 8)),
    (_GET_SET, _NEW_SET, (1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 15)),
    (_GET_CHAIN, _NEW_CHAIN, (1, 3, 4, 5, 7, 10, 12)),
)
"""What a table holds but elements and rules, which need the others: how it is asked for and made, and the fields that
make it. The kernel tells more of each, and takes some of that for an error."""
_PARTS: Final = ((_DELETE_CHAIN, _GET_CHAIN, 3), (_DELETE_SET, _GET_SET, 2), (_DELETE_OBJECT, _GET_OBJECT, 2))
"""What a use has in a table: how it is deleted and asked for, and the field of its name."""
_TRIES: Final = 20


def tables() -> list[str]:
    """The names of all tables of the family inet."""
    return [text(fields(body)[1]) for body in netlink.dump(_GET_TABLE)]


def live(table: str) -> dict[str, str]:
    """The uses in a table whose rules are active, with their comments."""
    found = {}
    for body in _there(_GET_SET, field(1, table)):
        about = fields(body)
        name, _, part = text(about[2]).partition(".")
        if part == "live" and is_live(table, name):
            found[name] = _comment(about.get(13, b""))
    return found


def is_live(table: str, name: str) -> bool:
    """Whether the rules of a use are active: its set `live` has elements."""
    return any(fields(body).get(3) for body in _there(_GET_ELEMENT, _live(table, name)))


def counters(table: str) -> dict[str, dict[str, tuple[int, int]]]:
    """Packets and bytes of the counters in a table, by use and name."""
    found: dict[str, dict[str, tuple[int, int]]] = {}
    for body in _there(_GET_OBJECT, field(1, table) + _COUNTER):
        name, _, part = text(fields(body)[2]).partition(".")
        found.setdefault(name, {})[part] = _count(body)
    return found


def counters_of(table: str, name: str, parts: Sequence[str]) -> dict[str, tuple[int, int]]:
    """The named counters of one use, as far as it has them."""
    found = {}
    for part in parts:
        for body in _there(_GET_OBJECT, field(1, table) + field(2, f"{name}.{part}") + _COUNTER, one=True):
            found[part] = _count(body)
    return found


def delete(table: str, names: Sequence[str]) -> dict[str, str]:
    """Delete uses from a table, and the table with the last one. Returns which are still there, and why. One that is
    not there is a success.

    Deletes only what was read: if anything has changed meanwhile the kernel refuses, and this reads again. So no new
    rules of others are deleted with the table.
    """
    failed: dict[str, str] = {}
    wanted = set(names)
    for _ in range(_TRIES + len(names) // _TOGETHER):
        generation = fields(netlink.get(_GET_GENERATION)[0])[1]
        uses = _uses(table)
        last = uses.keys() <= wanted
        mine = [name for name in uses if name in wanted]
        some = mine if last else mine[:_TOGETHER]
        groups = [[(_DELETE_TABLE, 0, field(1, table))]] if last else [_deletion(table, uses[name]) for name in some]
        try:
            wrong = netlink.transact(groups, generation) if groups else {}
        except Changed:
            continue
        if last:
            gone = wrong.get(0, errno.ENOENT) == errno.ENOENT
            return {} if gone else dict.fromkeys(some, os.strerror(wrong[0]))
        failed |= _said(some, wrong)
        wanted -= failed.keys()
        if not wrong and some == mine:
            return failed
    raise CommandFailed("nftables is changed all the time")


def renew(table: str, names: Sequence[str], timeout: float) -> dict[str, str]:
    """Let uses live for `timeout` seconds from now. Returns those that are gone or not active any more, and why: a
    lease that has ended is not extended. The others are renewed."""
    milliseconds = struct.pack(">Q", max(1, int(timeout * 1000)))
    old, new = _elements(b""), _elements(field(4, milliseconds))
    failed: dict[str, str] = {}
    for first in range(0, len(names), _TOGETHER):
        some = {name: _live(table, name) for name in names[first : first + _TOGETHER]}
        while some:
            groups = [[(_DELETE_ELEMENT, 0, live + old), (_NEW_ELEMENT, _CREATE, live + new)] for live in some.values()]
            wrong = _said(list(some), netlink.transact(groups))
            if not wrong:
                break
            failed |= wrong
            some = {name: live for name, live in some.items() if name not in failed}
    return failed


def lapse(table: str, name: str) -> None:
    """Let a use do nothing more, as at the end of its lease. One that is gone is a success."""
    netlink.transact([[(_DELETE_ELEMENT, 0, _live(table, name) + _elements(b""))]])


def everything() -> list[Message]:
    """The whole content of the tables of the family inet, as `put` takes it."""
    found: list[Message] = []
    elements: list[bytes] = []
    for ask, make, needed in _HOLDS:
        for number, body in enumerate(netlink.dump(ask), 1):
            more = b""
            if make == _NEW_SET:
                more = field(_SET_NUMBER, struct.pack(">I", number))
                elements += netlink.dump(_GET_ELEMENT, only(body, (1, 2)))
            found.append((make, _CREATE, only(body, needed) + more))
            if make == _NEW_SET:
                found.append((_DELETE_ELEMENT, 0, only(body, (1, 2))))
            if make == _NEW_CHAIN:
                found.append((_DELETE_RULE, 0, only(body, (1,)) + field(2, fields(body)[3])))
    found += [(_NEW_ELEMENT, _CREATE, body) for body in elements if fields(body).get(3)]
    return found + [(_NEW_RULE, _CREATE | _APPEND, only(body, (1, 2, 4, 7))) for body in netlink.dump(_GET_RULE)]


def put(said: Sequence[Message]) -> None:
    """Create what `everything` returned. Existing sets and chains get the new content only."""
    for number in netlink.transact([said]).values():
        raise netlink.failed(number)


def refill(said: Sequence[Message]) -> None:
    """Replace the elements of the sets that `everything` returned, if they exist."""
    put([message for message in said if message[0] in (_NEW_ELEMENT, _DELETE_ELEMENT)])


def _there(kind: int, body: bytes, *, one: bool = False) -> list[bytes]:
    """The kernel's answers; none if the object does not exist."""
    try:
        return netlink.get(kind, body) if one else netlink.dump(kind, body)
    except CommandFailed as error:
        if error.nothing_there:
            return []
        raise


def _uses(table: str) -> dict[str, list[tuple[int, bytes]]]:
    """The uses in a table, each with its parts: the message that deletes one, and its full name."""
    found: dict[bytes, list[tuple[int, bytes]]] = {}
    whose = table.encode() + b"\0"
    for kind, ask, name in _PARTS:
        for body in _there(ask, field(1, table)):
            full = field_of(body, name)
            use, _, part = full.partition(b".")
            if part and field_of(body, 1) == whose:  # the kernel lists the chains of all tables
                found.setdefault(use, []).append((kind, full))
    return {text(use): parts for use, parts in found.items()}


def _deletion(table: str, parts: Sequence[tuple[int, bytes]]) -> list[Message]:
    """The rules first, since they refer to the rest."""
    of_it = field(1, table)
    found = [(_DELETE_RULE, 0, of_it + field(2, full)) for kind, full in parts if kind == _DELETE_CHAIN]
    for kind, full in parts:
        which = field(3, full) if kind == _DELETE_CHAIN else field(2, full)
        found.append((kind, 0, of_it + which + (_COUNTER if kind == _DELETE_OBJECT else b"")))
    return found


def _said(names: Sequence[str], wrong: dict[int, int]) -> dict[str, str]:
    return {names[index]: os.strerror(number) for index, number in wrong.items()}


def _live(table: str, name: str) -> bytes:
    return field(1, table) + field(2, f"{name}.live")


def _elements(more: bytes) -> bytes:
    keys = (field(1, field(1, bytes([protocol])), nested=True) for protocol in _PROTOCOLS)
    return field(3, b"".join(field(1, key + more, nested=True) for key in keys), nested=True)


def _count(body: bytes) -> tuple[int, int]:
    counts = fields(fields(body)[4])
    return int.from_bytes(counts[2], "big"), int.from_bytes(counts[1], "big")


def _comment(beside: bytes) -> str:
    """The comment, from a list of kind (one byte), length (one byte) and value."""
    at = 0
    while at + 2 <= len(beside):
        if beside[at] == _COMMENT:
            return text(beside[at + 2 : at + 2 + beside[at + 1]])
        at += 2 + beside[at + 1]
    return ""
