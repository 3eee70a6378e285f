"""Pass the packets of a traffic class to a process through a TUN device, just before they leave their interface.

An nftables table of the netdev family takes the packets in the interface's egress hook (Linux 5.17). Routing, the
firewall and NAT are then done with them, so the process sends them on unchanged through a packet socket.

Everything here belongs to a file descriptor, and the kernel deletes it when that is closed. The functions are blocking,
and apply to the network namespace of the calling thread.

Routing the packets to the device, in place of the egress hook, would show them to the firewall and NAT twice, change
their MTU, miss loopback, and need a routing rule that survives a kill.

On loopback, packets return through a raw socket, untracked. A firewall must therefore accept loopback traffic in any
connection state, as the usual ones do.
"""

import contextlib
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftchaos.common.network.netlink_codec import decode_string
from raftchaos.faults.netstack import netlink, nftables
from raftchaos.faults.netstack.devices import DEVICE_QUEUE_PACKETS, LOOPBACK
from raftchaos.faults.netstack.rule_names import DELAYED_MARK

CONTROL_DEVICE: Final = "/dev/net/tun"
_NAME_TEMPLATE: Final = b"raftchaos%d"
_DEVICE_MTU: Final = 1279
"""Too small for IPv6, so the device gets no address and no route, and sends no packets of its own.

It does not limit the delayed packets, because they are not routed to the device.
"""
_SEND_BUFFER_BYTES: Final = 16 * 1024 * 1024

# From linux/if_tun.h, linux/sockios.h, linux/if.h and asm-generic/socket.h.
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x1
_SIOCSIFFLAGS: Final = 0x8914
_SIOCSIFMTU: Final = 0x8922
_SIOCSIFTXQLEN: Final = 0x8943
_IFF_UP: Final = 0x1
_SO_SNDBUFFORCE: Final = 32
_FLAGS_REQUEST: Final = struct.Struct("16sH22x")
_NUMBER_REQUEST: Final = struct.Struct("16si20x")


class TunDescriptors(NamedTuple):
    """The file descriptors with which a process takes packets from an interface and sends them on."""

    table_fds: list[int]
    """The netlink sockets that own the nftables tables. The first table feeds the devices."""
    socket_fds_by_device: dict[int, list[int]]
    """For each TUN device, its packet socket. On loopback, its raw sockets for IPv4 and IPv6 instead."""

    def all_fds(self) -> list[int]:
        """Return all of the descriptors."""
        fds = list(self.table_fds)
        for device_fd, socket_fds in self.socket_fds_by_device.items():
            fds += [device_fd, *socket_fds]
        return fds


def attach(stack: contextlib.ExitStack, table: str, interface: str, next_classes: Mapping[int, int]) -> TunDescriptors:
    """Create a TUN device for each traffic class, and the table that feeds them. `stack` closes the descriptors.

    Args:
        next_classes: Maps the ID of each class to that of the class in which its packets are sent on, or to 0 for none.

    Raises `OSError` or `CommandError`.
    """
    socket_fds_by_device = {}
    device_index_by_class = {}
    for traffic_class, next_class in next_classes.items():
        device_fd = os.open(CONTROL_DEVICE, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        stack.callback(os.close, device_fd)
        device_index_by_class[traffic_class] = create_device(device_fd)
        sockets = _open_sockets(stack, interface)
        for sock in sockets:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, struct.pack("=I", next_class))
            sock.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _SEND_BUFFER_BYTES)
        socket_fds_by_device[device_fd] = [sock.fileno() for sock in sockets]
    owner = stack.enter_context(netlink.open_socket())
    nftables.forward_classes(owner, table, interface, device_index_by_class)
    table_fds = [owner.fileno()]
    if interface == LOOPBACK:
        # These packets pass the output hook again, where NAT must not translate them a second time.
        second_owner = stack.enter_context(netlink.open_socket())
        nftables.untrack_mark(second_owner, table, DELAYED_MARK)
        table_fds.append(second_owner.fileno())
    return TunDescriptors(table_fds, socket_fds_by_device)


def create_device(device_fd: int, mtu: int = _DEVICE_MTU) -> int:
    """Create a TUN device, bring it up, and return its index."""
    name, _ = _FLAGS_REQUEST.unpack(fcntl.ioctl(device_fd, _TUNSETIFF, _FLAGS_REQUEST.pack(_NAME_TEMPLATE, _IFF_TUN)))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, _SIOCSIFMTU, _NUMBER_REQUEST.pack(name, mtu))
        fcntl.ioctl(sock, _SIOCSIFTXQLEN, _NUMBER_REQUEST.pack(name, DEVICE_QUEUE_PACKETS))
    bring_up(decode_string(name))
    return socket.if_nametoindex(decode_string(name))


def bring_up(interface: str) -> None:
    """Bring up a new interface. Raises `OSError`."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, _SIOCSIFFLAGS, _FLAGS_REQUEST.pack(interface.encode(), _IFF_UP))


def _open_sockets(stack: contextlib.ExitStack, interface: str) -> list[socket.socket]:
    if interface != LOOPBACK:
        return [stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))]
    # The kernel discards a packet from a local address unless it has routed that packet itself.
    sockets = []
    for family in (socket.AF_INET, socket.AF_INET6):
        try:
            sock = stack.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW))
        except OSError as error:
            if error.errno == errno.EAFNOSUPPORT:  # The kernel has no IPv6.
                continue
            raise
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, DELAYED_MARK)
        sockets.append(sock)
    return sockets
