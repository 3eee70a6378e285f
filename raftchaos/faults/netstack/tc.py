"""Use `tc` to manage the queueing discipline (qdisc) that limits and delays packets.

Each peer installs its own root qdisc, of type htb, which passes packets unchanged by default. The nftables rules of an
active fault assign a packet to one of the qdisc's classes by setting the packet's priority. If H is the handle of the
peer's qdisc, the hierarchy is:

    H:            the root qdisc
      H:1         the link class: enforces the rate limit, or is unlimited if only a delay is active
        H:10      limited packets: a short queue
        H:30      limited and delayed packets: netem
      H:20        delayed packets: netem

The qdisc has two *parts*, the limit and the delay, which can be added and removed independently. A root qdisc that this
peer did not install is never changed, except that the kernel's default qdisc is replaced.

All functions are blocking. The reaper, a watchdog process that reverts faults, imports this module. The module must
therefore stay small and use no third-party libraries.
"""

import fcntl
import hashlib
import json
import re
import socket
import struct
import threading
from collections.abc import Sequence
from typing import Final

from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import CommandError, NetNamespace

LIMIT: Final = "limit"
DELAY: Final = "delay"
LIMITED_CLASS: Final = "10"
DELAYED_CLASS: Final = "20"
COMBINED_CLASS: Final = "30"
_LINK_CLASS: Final = "1"
_GUARANTEED_RATE: Final = "1000bps"
"""The guaranteed rate of a child of the link class.

It is negligible, so the child borrows nearly all of its bandwidth from the link class, where the limit applies.
"""
_UNLIMITED_RATE: Final = "rate 12500000000bps"
"""A rate of 100 Gbit/s. In `tc`, "bps" means bytes per second."""
_UNLIMITED_CEIL: Final = "ceil 12500000000bps cburst 10mb quantum 65536"
"""A ceiling of 100 Gbit/s."""
_QUEUE_SECONDS: Final = 0.2
"""The size of the limited class's queue, expressed as the time that a full queue takes to drain."""
_MIN_QUEUE_PACKETS: Final = 10
"""The minimum size of the limited class's queue, in packets of the largest size."""
_MAX_GSO_BYTES: Final = 65_536
"""The size of the largest packet that the kernel passes to a qdisc before segmenting it (GSO)."""
_SEGMENTING_RATE: Final = "rate 125000000bps"
"""The rate of the tbf qdisc whose only purpose is to split large packets.

Splitting is needed only for low rate limits, so this rate of 1 Gbit/s is never reached.
"""
_BURST_SECONDS: Final = 0.004
"""The burst size of the rate limit, expressed as the time that it takes to send at the limited rate."""
_MIN_BURST_BYTES: Final = 3_000
_NETEM_QUEUE_PACKETS: Final = 100_000
_FIFO_QUEUE_PACKETS: Final = 100
_KERNEL_HANDLES: Final = ("0:", "ffff:")
"""The handles of an interface's default qdisc and of the ingress qdisc."""
_SIOCGIFMTU: Final = 0x8921
_qdisc_lock: Final = threading.Lock()
"""Held between reading a qdisc and changing it, because limits and delays are changed from different threads.

The lock is normally held for a few milliseconds, and for a second at most.
"""


class ForeignQdiscError(Exception):
    """The interface has a qdisc that this peer did not configure. The message describes it."""


def handle_of(owner: str) -> str:
    """Derive a qdisc handle from a peer's ID, so that peers on one machine can tell their qdiscs apart."""
    number = int.from_bytes(hashlib.sha256(owner.encode()).digest()[:2], "big")
    return f"{0x8000 + number % 0x7F00:x}:"


def class_id(handle: str, minor: str) -> int:
    """Return the number by which the kernel knows a class, and which a packet of the class has as its priority."""
    return int(handle.removesuffix(":"), 16) << 16 | int(minor, 16)


def class_transitions(handle: str, part: str) -> list[tuple[str, str]]:
    """Return how the nftables rules of `part` (`LIMIT` or `DELAY`) reclassify packets.

    Each pair holds a packet's current class ("" for any) and its new class. A packet that the other part has already
    classified moves to the combined class.
    """
    own_class, other_class = (LIMITED_CLASS, DELAYED_CLASS) if part == LIMIT else (DELAYED_CLASS, LIMITED_CLASS)
    return [(handle + other_class, handle + COMBINED_CLASS), ("", handle + own_class)]


def read_classes(namespace: NetNamespace, interface: str, handle: str) -> set[str] | None:
    """Return the IDs of the leaf classes of the peer's qdisc, or None if the interface does not have that qdisc.

    Raises `ForeignQdiscError`, `NamespaceGoneError` or `CommandError`.
    """
    is_installed = False
    classes = set()
    for qdisc in json.loads(netns.run(namespace, ["tc", "-j", "qdisc", "show", "dev", interface])):
        parent = str(qdisc.get("parent", ""))
        if qdisc.get("root") and qdisc["handle"] == handle and qdisc["kind"] == "htb":
            is_installed = True
        elif parent.startswith(handle):
            classes.add(parent.removeprefix(handle))  # Each leaf class is the parent of one qdisc.
        elif qdisc["handle"] not in _KERNEL_HANDLES:
            attachment = "root" if qdisc.get("root") else f"parent {parent}"
            raise ForeignQdiscError(f"{qdisc['kind']} {qdisc['handle']} {attachment}")
    return classes if is_installed else None


def add_limit(
    namespace: NetNamespace, interface: str, handle: str, bytes_per_second: int, fds: Sequence[int] = ()
) -> None:
    """Add the rate limit. `tc` inherits the file descriptors `fds`. Raises the same errors as `read_classes`."""
    with _qdisc_lock:
        _add_limit(namespace, interface, handle, bytes_per_second, fds)


def _add_limit(namespace: NetNamespace, interface: str, handle: str, bytes_per_second: int, fds: Sequence[int]) -> None:
    classes = read_classes(namespace, interface, handle)
    rate = f"{bytes_per_second}bps"
    burst = str(max(_MIN_BURST_BYTES, int(bytes_per_second * _BURST_SECONDS)))
    mtu = netns.call_in(namespace, lambda: _mtu(interface))
    queue_bytes = max(int(bytes_per_second * _QUEUE_SECONDS), _MIN_QUEUE_PACKETS * mtu)
    # A short queue would drop an entire unsegmented packet of up to 64 KiB. In that case the queue is a tbf qdisc,
    # which splits such packets. The rate of the tbf is too high to limit anything.
    queue = "bfifo" if queue_bytes >= _MIN_QUEUE_PACKETS * _MAX_GSO_BYTES else f"tbf {_SEGMENTING_RATE} burst {2 * mtu}"
    link_options = f"rate {rate} ceil {rate} burst {burst} cburst {burst} quantum 1514"
    child_options = f"rate {_GUARANTEED_RATE} ceil {rate} cburst {burst} quantum 1514"
    _run_tc(
        namespace,
        *_root_commands(interface, handle, classes),
        _class_command(interface, handle, "", _LINK_CLASS, link_options),
        _class_command(interface, handle, _LINK_CLASS, LIMITED_CLASS, child_options),
        _leaf_command(interface, handle, LIMITED_CLASS, f"{queue} limit {queue_bytes}"),
        fds=fds,
    )


def add_delay(
    namespace: NetNamespace, interface: str, handle: str, netem: Sequence[str], fds: Sequence[int] = ()
) -> None:
    """Add the delay. `netem` holds the arguments for tc-netem(8), and `tc` inherits the file descriptors `fds`.

    Raises the same errors as `read_classes`.
    """
    with _qdisc_lock:
        _add_delay(namespace, interface, handle, netem, fds)


def _add_delay(namespace: NetNamespace, interface: str, handle: str, netem: Sequence[str], fds: Sequence[int]) -> None:
    classes = read_classes(namespace, interface, handle)
    netem_qdisc = f"netem {' '.join(netem)} limit {_NETEM_QUEUE_PACKETS}"
    # If a netem qdisc duplicates packets, the kernel rejects a second netem in the same hierarchy. The combined class
    # then gets a plain queue.
    combined_qdisc = f"pfifo limit {_FIFO_QUEUE_PACKETS}" if "duplicate" in netem else netem_qdisc
    link_commands = []
    if LIMITED_CLASS not in (classes or ()):
        link_options = f"{_UNLIMITED_RATE} burst 10mb {_UNLIMITED_CEIL}"
        link_commands.append(_class_command(interface, handle, "", _LINK_CLASS, link_options))
    _run_tc(
        namespace,
        *_root_commands(interface, handle, classes),
        *link_commands,
        _class_command(interface, handle, "", DELAYED_CLASS, f"{_UNLIMITED_RATE} burst 10mb {_UNLIMITED_CEIL}"),
        _leaf_command(interface, handle, DELAYED_CLASS, netem_qdisc),
        _class_command(
            interface, handle, _LINK_CLASS, COMBINED_CLASS, f"rate {_GUARANTEED_RATE} burst 1600 {_UNLIMITED_CEIL}"
        ),
        _leaf_command(interface, handle, COMBINED_CLASS, combined_qdisc),
        fds=fds,
    )


def count_overlimits(namespace: NetNamespace, interface: str, handle: str) -> int:
    """Return how often the limit has delayed packets. Raises `NamespaceGoneError` or `CommandError`."""
    # The text output is parsed, because `tc class show` of iproute2 6.1 accepts -j, but prints text all the same.
    text = netns.run(namespace, ["tc", "-s", "class", "show", "dev", interface])
    matches = re.findall(rf"^class htb {handle}(\w+) [^\n]*\n[^\n]*overlimits (\d+)", text, re.MULTILINE)
    return sum(int(count) for name, count in matches if name in (LIMITED_CLASS, COMBINED_CLASS))


def interface_name(namespace: NetNamespace, index: int) -> str | None:
    """Return the current name of the interface with this index, or None if there is no such interface.

    Raises `NamespaceGoneError` or `CommandError`.
    """
    return dict(netns.call_in(namespace, socket.if_nameindex)).get(index)


def remove_part(namespace: NetNamespace, interface: str, handle: str, part: str) -> None:
    """Remove the limit or the delay. If neither remains, remove the whole qdisc. A missing qdisc is ignored."""
    with _qdisc_lock:
        _remove_part(namespace, interface, handle, part)


def _remove_part(namespace: NetNamespace, interface: str, handle: str, part: str) -> None:
    try:
        classes = read_classes(namespace, interface, handle)
    except ForeignQdiscError:
        return
    if classes is None:
        return
    other_part_class = DELAYED_CLASS if part == LIMIT else LIMITED_CLASS
    if other_part_class not in classes:
        _run_tc(namespace, f"qdisc del dev {interface} root handle {handle}")
    elif part == LIMIT and LIMITED_CLASS in classes:
        unlimit_link_command = _class_command(
            interface, handle, "", _LINK_CLASS, f"{_UNLIMITED_RATE} burst 10mb {_UNLIMITED_CEIL}"
        )
        _run_tc(namespace, unlimit_link_command, _delete_class_command(interface, handle, LIMITED_CLASS))
    elif part == DELAY:
        _run_tc(
            namespace,
            *(
                _delete_class_command(interface, handle, name)
                for name in (COMBINED_CLASS, DELAYED_CLASS)
                if name in classes
            ),
        )


def _root_commands(interface: str, handle: str, classes: set[str] | None) -> list[str]:
    return [f"qdisc add dev {interface} root handle {handle} htb default 0"] if classes is None else []


def _class_command(interface: str, handle: str, parent: str, name: str, arguments: str) -> str:
    return f"class replace dev {interface} parent {handle}{parent} classid {handle}{name} htb {arguments}"


def _leaf_command(interface: str, handle: str, parent: str, arguments: str) -> str:
    return f"qdisc replace dev {interface} parent {handle}{parent} {arguments}"


def _delete_class_command(interface: str, handle: str, name: str) -> str:
    return f"class del dev {interface} classid {handle}{name}"


def _run_tc(namespace: NetNamespace, *lines: str, fds: Sequence[int] = ()) -> None:
    """Run several `tc` commands in one process, stopping at the first failure."""
    netns.run(namespace, ["tc", "-batch", "-"], "\n".join([*lines, ""]), fds)


def _mtu(interface: str) -> int:
    """Return the MTU in bytes of an interface in the calling thread's namespace (see netdevice(7))."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        request = struct.pack("16si12x", interface.encode(), 0)
        try:
            return int(struct.unpack("16si12x", fcntl.ioctl(sock, _SIOCGIFMTU, request))[1])
        except OSError as error:
            raise CommandError(f"cannot read the MTU of the interface {interface}: {error.strerror}") from None
