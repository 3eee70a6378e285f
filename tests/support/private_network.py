"""A network namespace whose only way out is a TUN device, from which the packets that were sent can be read."""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from typing import Final

from tests.support import rtnetlink

_CLONE_NEWNET: Final = 0x4000_0000
_TUNSETIFF: Final = 0x4004_54CA
_TUN_WITHOUT_PACKET_INFO: Final = 0x1001
_MAX_PACKET_BYTES: Final = 65_535
_DNS_PORT: Final = 53
_libc: Final = ctypes.CDLL(None, use_errno=True)


class PrivateNetwork:
    """A namespace with its own loopback and without DNS. Creating it raises `OSError` without the rights of root."""

    def __init__(self) -> None:
        with _returning_to_current_namespace():
            _check(_libc.unshare(_CLONE_NEWNET))
            self._tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self._tun, _TUNSETIFF, struct.pack("16sH22x", b"outside", _TUN_WITHOUT_PACKET_INFO))
            _set_up_like_a_host()
            self._namespace = _open_current_namespace()

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Move the calling thread into the namespace. The threads and processes that it starts inherit that."""
        with _returning_to_current_namespace():
            _check(_libc.setns(self._namespace, _CLONE_NEWNET))
            yield

    def take_destinations(self) -> set[str]:
        """Return the addresses beyond loopback to which packets were sent since the previous call."""
        destinations = set()
        with contextlib.suppress(BlockingIOError):
            while packet := os.read(self._tun, _MAX_PACKET_BYTES):
                if packet[0] >> 4 == 4:
                    destinations.add(socket.inet_ntop(socket.AF_INET, packet[16:20]))
                else:
                    destinations.add(socket.inet_ntop(socket.AF_INET6, packet[24:40]))
        # The kernel itself announces the device to the multicast groups of the link.
        return {address for address in destinations if not address.startswith("ff02:")}


def _set_up_like_a_host() -> None:
    """Give the current namespace an address and a default route of each family, but no way to a DNS server."""
    rtnetlink.bring_up("lo")
    rtnetlink.silence("outside")
    rtnetlink.bring_up("outside")
    rtnetlink.add_address("outside", "203.0.113.250/32")
    rtnetlink.add_address("outside", "2001:db8:ffff::250/128")
    rtnetlink.add_route("outside", "0.0.0.0/0")
    rtnetlink.add_route("outside", "::/0")
    rtnetlink.make_port_unreachable(_DNS_PORT)


def _open_current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def _returning_to_current_namespace() -> Iterator[None]:
    namespace = _open_current_namespace()
    try:
        _check(_libc.setns(namespace, _CLONE_NEWNET))  # Do not leave a namespace without the right to return.
        try:
            yield
        finally:
            _check(_libc.setns(namespace, _CLONE_NEWNET))
    finally:
        os.close(namespace)


def _check(result: int) -> None:
    if result != 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
