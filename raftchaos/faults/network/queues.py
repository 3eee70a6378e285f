"""Manage the peer's queueing discipline (qdisc), which limits and delays packets, with `tc`.

The root is an htb qdisc that passes packets unchanged by default. While they are active, the nftables rules select a
class by setting a packet's priority. With H as the peer's handle, the hierarchy is:

    H:            root
      H:1         the link: the rate limit, or unlimited if only a delay is active
        H:10      limited: a short queue
        H:30      limited and delayed: netem
      H:20        delayed: netem

The two parts, limit and delay, can be added and removed independently. A root qdisc that the host has configured is
never changed. The functions block. The reaper imports this module, so it must stay small and use only the standard
library.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import re
import socket
import struct
import threading
from collections.abc import Sequence
from typing import Final

from raftchaos.faults.network import places
from raftchaos.faults.network.places import CommandFailed, Place

LIMIT: Final = "limit"
DELAY: Final = "delay"
LIMITED: Final = "10"
DELAYED: Final = "20"
BOTH: Final = "30"
_LINK: Final = "1"
_BORROWED: Final = "1000bps"
"""The rate of a child class without borrowing. It is negligible, so that the link's rate applies."""
_RATE: Final = "rate 12500000000bps"
"""A rate of 100 Gbit/s. In `tc`, "bps" means bytes per second."""
_UNBOUND: Final = "ceil 12500000000bps cburst 10mb quantum 65536"
"""A ceiling of 100 Gbit/s."""
_QUEUE_SECONDS: Final = 0.2
"""The length of a limited class's queue, as the time that it takes to drain."""
_QUEUE_PACKETS: Final = 10
"""The minimum length of that queue, in packets of the largest size."""
_AT_ONCE: Final = 65_536
"""The largest unsegmented packet that the kernel passes to a qdisc."""
_UNFELT: Final = "rate 125000000bps"
"""1 Gbit/s, far above the rate of any link whose queue is short enough to need segmentation."""
_BURST_SECONDS: Final = 0.004
_MIN_BURST_BYTES: Final = 3_000
_DELAYED_PACKETS: Final = 100_000
_WAITING_PACKETS: Final = 100
_NOBODYS: Final = ("0:", "ffff:")
"""The handles of an interface's default qdisc and of the ingress qdisc."""
_SIOCGIFMTU: Final = 0x8921
_turn: Final = threading.Lock()
"""Held between reading a qdisc and changing it, because limits and delays are changed from different threads.

The lock is normally held for a few milliseconds, and for a second at most.
"""


class ForeignQueue(Exception):
    """The interface has a qdisc that this peer did not configure. The message describes it."""


def handle_of(owner: str) -> str:
    """Return a peer's qdisc handle, by which peers on one machine tell their qdiscs apart."""
    number = int.from_bytes(hashlib.sha256(owner.encode()).digest()[:2], "big")
    return f"{0x8000 + number % 0x7F00:x}:"


def classes_of(handle: str, part: str) -> list[tuple[str, str]]:
    """Return how a part's rules reclassify packets, as pairs of current class ("" for any) and new class."""
    own_class, other_class = (LIMITED, DELAYED) if part == LIMIT else (DELAYED, LIMITED)
    return [(handle + other_class, handle + BOTH), ("", handle + own_class)]


def check(namespace: Place, interface: str, handle: str) -> set[str] | None:
    """Return the peer's leaf classes on an interface, or None if its qdisc is not installed.

    Raises `ForeignQdiscError`, `NamespaceGoneError` or `CommandError`.
    """
    is_installed = False
    classes = set()
    for qdisc in json.loads(places.run(namespace, ["tc", "-j", "qdisc", "show", "dev", interface])):
        parent = str(qdisc.get("parent", ""))
        if qdisc.get("root") and qdisc["handle"] == handle and qdisc["kind"] == "htb":
            is_installed = True
        elif parent.startswith(handle):
            classes.add(parent.removeprefix(handle))  # Each leaf class has its own qdisc.
        elif qdisc["handle"] not in _NOBODYS:
            position = "root" if qdisc.get("root") else f"parent {parent}"
            raise ForeignQueue(f"{qdisc['kind']} {qdisc['handle']} {position}")
    return classes if is_installed else None


def limit(namespace: Place, interface: str, handle: str, bytes_per_second: int, fds: Sequence[int] = ()) -> None:
    """Add the rate limit. `tc` inherits `fds`. Raises the same errors as `read_classes`."""
    with _turn:
        _limit(namespace, interface, handle, bytes_per_second, fds)


def _limit(namespace: Place, interface: str, handle: str, bytes_per_second: int, fds: Sequence[int]) -> None:
    classes = check(namespace, interface, handle)
    rate = f"{bytes_per_second}bps"
    burst = str(max(_MIN_BURST_BYTES, int(bytes_per_second * _BURST_SECONDS)))
    mtu = places.inside(namespace, lambda: _mtu(interface))
    queue_bytes = max(int(bytes_per_second * _QUEUE_SECONDS), _QUEUE_PACKETS * mtu)
    # A short queue would drop an unsegmented packet of up to 64 KiB as a whole. tbf splits such packets, and its own
    # rate is too high to matter.
    queue = "bfifo" if queue_bytes >= _QUEUE_PACKETS * _AT_ONCE else f"tbf {_UNFELT} burst {2 * mtu}"
    link_options = f"rate {rate} ceil {rate} burst {burst} cburst {burst} quantum 1514"
    child_options = f"rate {_BORROWED} ceil {rate} cburst {burst} quantum 1514"
    _tc(
        namespace,
        *_root(interface, handle, classes),
        _class(interface, handle, "", _LINK, link_options),
        _class(interface, handle, _LINK, LIMITED, child_options),
        _leaf(interface, handle, LIMITED, f"{queue} limit {queue_bytes}"),
        fds=fds,
    )


def delay(namespace: Place, interface: str, handle: str, netem: Sequence[str], fds: Sequence[int] = ()) -> None:
    """Add the delay, with `netem` as netem's arguments. `tc` inherits `fds`. Raises as `read_classes` does."""
    with _turn:
        _delay(namespace, interface, handle, netem, fds)


def _delay(namespace: Place, interface: str, handle: str, netem: Sequence[str], fds: Sequence[int]) -> None:
    classes = check(namespace, interface, handle)
    leaf = f"netem {' '.join(netem)} limit {_DELAYED_PACKETS}"
    # The kernel does not accept a second netem next to one that duplicates packets.
    combined_leaf = f"pfifo limit {_WAITING_PACKETS}" if "duplicate" in netem else leaf
    _tc(
        namespace,
        *_root(interface, handle, classes),
        *(
            []
            if LIMITED in (classes or ())
            else [_class(interface, handle, "", _LINK, f"{_RATE} burst 10mb {_UNBOUND}")]
        ),
        _class(interface, handle, "", DELAYED, f"{_RATE} burst 10mb {_UNBOUND}"),
        _leaf(interface, handle, DELAYED, leaf),
        _class(interface, handle, _LINK, BOTH, f"rate {_BORROWED} burst 1600 {_UNBOUND}"),
        _leaf(interface, handle, BOTH, combined_leaf),
        fds=fds,
    )


def held_up(namespace: Place, interface: str, handle: str) -> int:
    """Return how often the limit has delayed packets. Raises `NamespaceGoneError` or `CommandError`."""
    text = places.run(namespace, ["tc", "-s", "class", "show", "dev", interface])  # `tc` has no JSON for this.
    matches = re.findall(rf"^class htb {handle}(\w+) [^\n]*\n[^\n]*overlimits (\d+)", text, re.MULTILINE)
    return sum(int(count) for name, count in matches if name in (LIMITED, BOTH))


def name_of(namespace: Place, index: int) -> str | None:
    """Return the current name of an interface, or None. Raises `NamespaceGoneError` or `CommandError`."""
    return dict(places.inside(namespace, socket.if_nameindex)).get(index)


def remove(namespace: Place, interface: str, handle: str, part: str) -> None:
    """Remove the limit or the delay, and the whole qdisc with the last part. A missing qdisc is ignored."""
    with _turn:
        _remove(namespace, interface, handle, part)


def _remove(namespace: Place, interface: str, handle: str, part: str) -> None:
    try:
        classes = check(namespace, interface, handle)
    except ForeignQueue:
        return
    if classes is None:
        return
    if (DELAYED if part == LIMIT else LIMITED) not in classes:
        _tc(namespace, f"qdisc del dev {interface} root handle {handle}")
    elif part == LIMIT and LIMITED in classes:
        link = _class(interface, handle, "", _LINK, f"{_RATE} burst 10mb {_UNBOUND}")
        _tc(namespace, link, _gone(interface, handle, LIMITED))
    elif part == DELAY:
        _tc(namespace, *(_gone(interface, handle, name) for name in (BOTH, DELAYED) if name in classes))


def _root(interface: str, handle: str, classes: set[str] | None) -> list[str]:
    return [f"qdisc add dev {interface} root handle {handle} htb default 0"] if classes is None else []


def _class(interface: str, handle: str, parent: str, name: str, arguments: str) -> str:
    return f"class replace dev {interface} parent {handle}{parent} classid {handle}{name} htb {arguments}"


def _leaf(interface: str, handle: str, parent: str, arguments: str) -> str:
    return f"qdisc replace dev {interface} parent {handle}{parent} {arguments}"


def _gone(interface: str, handle: str, name: str) -> str:
    return f"class del dev {interface} classid {handle}{name}"


def _tc(namespace: Place, *lines: str, fds: Sequence[int] = ()) -> None:
    """Run several `tc` commands in one process, stopping at the first failure."""
    places.run(namespace, ["tc", "-batch", "-"], "\n".join([*lines, ""]), fds)


def _mtu(interface: str) -> int:
    """Return the MTU in bytes of an interface in the calling thread's namespace (see netdevice(7))."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        request = struct.pack("16si12x", interface.encode(), 0)
        try:
            return int(struct.unpack("16si12x", fcntl.ioctl(sock, _SIOCGIFMTU, request))[1])
        except OSError as error:
            raise CommandFailed(f"the interface {interface} reports no MTU: {error.strerror}") from None
