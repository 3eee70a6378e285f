"""A network namespace whose only way out is a TUN device, from which the packets that were sent can be read."""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from typing import Final

_CLONE_NEWNET: Final = 0x4000_0000
_TUNSETIFF: Final = 0x4004_54CA
_TUN_WITHOUT_PACKET_INFO: Final = 0x1001
_MAX_PACKET_BYTES: Final = 65_535
_SETUP: Final = """
link set lo up
link set outside addrgenmode none
link set outside multicast off up
address add 203.0.113.250/32 dev outside
address add 2001:db8:ffff::250/128 dev outside nodad
route add 0.0.0.0/0 dev outside
route add ::/0 dev outside
"""
"""Commands of `ip`. Like a usual host, the namespace has an address and a default route."""
_libc: Final = ctypes.CDLL(None, use_errno=True)


class PrivateNetwork:
    """A namespace with its own loopback and without DNS. Creating it raises `OSError` without the rights of root."""

    def __init__(self) -> None:
        with _returning_to_current_namespace():
            _check(_libc.unshare(_CLONE_NEWNET))
            self._tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self._tun, _TUNSETIFF, struct.pack("16sH22x", b"outside", _TUN_WITHOUT_PACKET_INFO))
            subprocess.run(["ip", "-batch", "-"], input=_SETUP, text=True, check=True)
            for family in ("-4", "-6"):
                subprocess.run(["ip", family, "rule", "add", "dport", "53", "unreachable"], check=True)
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
